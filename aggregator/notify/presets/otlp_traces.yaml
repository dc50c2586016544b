about: Sends alerts as spans to an OpenTelemetry collector over HTTP, with one trace per finding.
api: https://opentelemetry.io/docs/specs/otlp/#otlphttp
mode: archive
path: /v1/traces
# The span ID must be 16 hex digits, so it's a truncated hash of the alert ID.
body: |
  {"resourceSpans": [{
    "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "falco"}}]},
    "scopeSpans": [{
      "scope": {"name": "tiercel"},
      "spans": [
        {% for alert in alerts %}
        {
          "traceId": {{ alert.tiercel.fingerprint }},
          "spanId": {{ (alert.tiercel.alert_id | sha256)[:16] }},
          "name": {{ alert.rule }},
          "kind": 1,
          "startTimeUnixNano": {{ alert.time | unix("ns") | string }},
          "endTimeUnixNano": {{ alert.time | unix("ns") | string }},
          "attributes": [
            {% for name, value in alert.output_fields | items %}{% if value is not none %}{"key": {{ name }}, "value": {"stringValue": {{ value | string }}}}, {% endif %}{% endfor %}
            {"key": "alert_id", "value": {"stringValue": {{ alert.tiercel.alert_id }}}},
            {"key": "priority", "value": {"stringValue": {{ alert.priority }}}},
            {"key": "source", "value": {"stringValue": {{ alert.source }}}},
            {"key": "hostname", "value": {"stringValue": {{ alert.hostname }}}},
            {"key": "output", "value": {"stringValue": {{ alert.output }}}}
          ]
        }{% if not loop.last %},{% endif %}
        {% endfor %}
      ]
    }]
  }]}
error: "{{ text if response.partialSuccess.rejectedSpans | int }}"
example: "url: http://otel-collector:4318"
