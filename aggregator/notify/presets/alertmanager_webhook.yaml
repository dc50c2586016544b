about: Posts notifications in Alertmanager's `webhook_configs` format, for integrations that expect that payload.
api: https://prometheus.io/docs/alerting/latest/configuration/#webhook_config
options:
  send_resolved: {about: Whether to notify about resolved incidents., default: "true", values: ["true", "false"]}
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
annotations: {summary: "{{ rule }}", description: "{{ output }}", info: "{{ output }}"}
body: |
  {% set state = "resolved" if event == "resolved" else "firing" %}
  {% set shared = alerts | map("labels") | list | common %}
  {
    "version": "4",
    "groupKey": {{ key }},
    "truncatedAlerts": {{ [(output_fields["tiercel.group.findings"] or 1) - alerts | length, 0] | max }},
    "status": {{ state }},
    "receiver": {{ tiercel.receiver }},
    "groupLabels": {
      {% for name, value in (tiercel.group or {"rule": rule}) | items %}
      {{ "alertname" if name == "rule" else name | replace(".", "_") }}: {{ value }}{% if not loop.last %},{% endif %}
      {% endfor %}
    },
    "commonLabels": {{ shared }},
    "commonAnnotations": {{ alerts | map("annotations") | list | common }},
    "externalURL": {{ external_url or "" }},
    "alerts": [
      {% for alert in alerts %}
      {
        "status": {{ state }},
        "labels": {{ alert | labels }},
        "annotations": {{ alert | annotations }},
        "startsAt": {{ alert.tiercel.first_seen }},
        "endsAt": {{ now() if event == "resolved" else "0001-01-01T00:00:00Z" }},
        "generatorURL": {{ link or "" }},
        "fingerprint": {{ (alert.tiercel.fingerprint or tiercel.notification_id | replace("-", ""))[-16:] }}
      }{% if not loop.last %},{% endif %}
      {% endfor %}
    ]
  }
update: {on: [open, resolved]}
example: "url: https://example.org/alertmanager-webhook"
