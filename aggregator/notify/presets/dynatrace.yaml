about: Stores alerts in Dynatrace using the log ingestion API.
api: https://docs.dynatrace.com/docs/discover-dynatrace/references/dynatrace-api/environment-api/log-monitoring-v2/post-ingest-logs
mode: archive
options:
  api_token: {about: API token with the `logs.ingest` scope., secret: true}
path: /api/v2/logs/ingest
headers: {Authorization: "Api-Token {{ options.api_token }}"}
body: |
  [
    {% for alert in alerts %}
    {
      "timestamp": {{ alert.time }},
      "event.id": {{ alert.tiercel.alert_id }},
      "event.name": {{ alert.rule }},
      "event.provider": "Falco",
      "severity": {{ alert.priority }},
      "log.source": {{ alert.source }},
      {% if alert.hostname %}"host.name": {{ alert.hostname }},{% endif %}
      {% for field, attribute in [["container.id", "container.id"], ["container.name", "container.name"], ["container.image.repository", "container.image.name"], ["k8s.ns.name", "k8s.namespace.name"], ["k8s.pod.name", "k8s.pod.name"], ["proc.name", "process.executable.name"]] %}
      {% if alert.output_fields[field] %}{{ attribute }}: {{ alert.output_fields[field] | string }},{% endif %}
      {% endfor %}
      "content": {{ alert | json_text }}
    }{% if not loop.last %},{% endif %}
    {% endfor %}
  ]
error: "{{ response.error.message if response.error else response.success.message }}"
example: |-
  url: https://ENVIRONMENT.live.dynatrace.com
  api_token_file: /etc/tiercel/secrets/dynatrace-token
