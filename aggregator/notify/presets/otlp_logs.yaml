about: Sends alerts as log records to an OpenTelemetry collector over HTTP.
api: https://opentelemetry.io/docs/specs/otlp/#otlphttp
mode: archive
path: /v1/logs
body: |
  {"resourceLogs": [{
    "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "falco"}}]},
    "scopeLogs": [{
      "scope": {"name": "tiercel"},
      "logRecords": [
        {% for alert in alerts %}
        {
          "timeUnixNano": {{ alert.time | unix("ns") | string }},
          "severityNumber": {{ {"Emergency": 24, "Alert": 22, "Critical": 21, "Error": 17, "Warning": 13, "Notice": 10, "Informational": 9, "Debug": 5}[alert.priority] }},
          "severityText": {{ alert.priority }},
          "body": {"stringValue": {{ alert.output }}},
          "attributes": [
            {% for name, value in alert.output_fields | items %}{% if value is not none %}{"key": {{ name }}, "value": {"stringValue": {{ value | string }}}}, {% endif %}{% endfor %}
            {"key": "alert_id", "value": {"stringValue": {{ alert.tiercel.alert_id }}}},
            {"key": "source", "value": {"stringValue": {{ alert.source }}}},
            {"key": "rule", "value": {"stringValue": {{ alert.rule }}}},
            {"key": "hostname", "value": {"stringValue": {{ alert.hostname }}}},
            {"key": "tags", "value": {"stringValue": {{ alert.tags | join(",") }}}}
          ]
        }{% if not loop.last %},{% endif %}
        {% endfor %}
      ]
    }]
  }]}
error: "{{ text if response.partialSuccess.rejectedLogRecords | int }}"
example: "url: http://otel-collector:4318"
