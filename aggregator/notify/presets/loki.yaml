about: Stores alerts in Grafana Loki.
api: https://grafana.com/docs/loki/latest/reference/loki-http-api/#ingest-logs
mode: archive
options:
  tenant: {about: Tenant ID for multi-tenant Loki., default: ""}
  format: {about: "Log line format: `text` for the rule's output, or `json` for the full alert.", default: text, values: [text, json]}
path: /loki/api/v1/push
headers: {X-Scope-OrgID: "{{ options.tenant }}"}
labels:
  rule: "{{ rule }}"
  priority: "{{ priority }}"
  source: "{{ source }}"
  hostname: "{{ hostname }}"
  tags: "{{ tags | sort(case_sensitive=true) | join(',') }}"
  k8s_ns_name: "{{ output_fields['k8s.ns.name'] }}"
  k8s_pod_name: "{{ output_fields['k8s.pod.name'] }}"
body: |
  {"streams": [
    {% for alert in alerts %}
    {
      "stream": {{ alert | labels }},
      "values": [[{{ alert.time | unix("ns") | string }}, {% if options.format == "json" %}{{ alert | json_text }}{% else %}{{ alert.output }}{% endif %}]]
    }{% if not loop.last %},{% endif %}
    {% endfor %}
  ]}
example: "url: http://loki:3100"
