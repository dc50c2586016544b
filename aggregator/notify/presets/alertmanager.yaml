about: Sends alerts to Alertmanager. An alert resolves when its incident does, or after `resolve_timeout` without another notification for its finding.
api: https://github.com/prometheus/alertmanager/blob/main/api/v2/openapi.yaml
options:
  resolve_timeout: {about: How long an alert keeps firing after its last notification., default: 1h}
path: /api/v2/alerts
# Labels identify the alert, so per-event values would turn every event into a new alert.
labels:
  alertname: "{{ rule }}"
  rule: "{{ rule }}"
  severity: "{{ priority | severity }}"
  priority: "{{ priority }}"
  source: falco
  eventsource: "{{ source }}"
  hostname: "{{ hostname }}"
  tags: "{{ tags | sort(case_sensitive=true) | join(',') }}"
  k8s_ns_name: "{{ output_fields['k8s.ns.name'] }}"
  k8s_pod_name: "{{ output_fields['k8s.pod.name'] }}"
  container_name: "{{ output_fields['container.name'] }}"
annotations: {info: "{{ output }}"}
body: |
  [{
    "labels": {{ dict(dict(alert | labels, **(alerts | map("labels") | list | common)), **({"finding": key} if tiercel.fingerprint else {"group": key})) }},
    "annotations": {{ dict({"summary": title, "description": text}, **(alert | annotations)) }},
    "startsAt": {{ tiercel.first_seen }},
    "endsAt": {{ now() if event == "resolved" else now() | after(options.resolve_timeout) }}
    {% if link %}, "generatorURL": {{ link }}{% endif %}
  }]
update: {on: [open, resolved]}
example: "url: http://alertmanager:9093"
