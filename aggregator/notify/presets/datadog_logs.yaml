about: "Stores alerts in Datadog Logs. For sites other than US1, set `url`, for example to https://http-intake.logs.datadoghq.eu/api/v2/logs."
api: https://docs.datadoghq.com/api/latest/logs/#send-logs
mode: archive
options:
  api_key: {about: API key., secret: true}
  service: {about: Value of the `service` attribute., default: falco}
  tags: {about: "Additional tags, such as env:prod,team:security.", default: ""}
url: https://http-intake.logs.datadoghq.com/api/v2/logs
headers: {DD-API-KEY: "{{ options.api_key }}"}
body: |
  [
    {% for alert in alerts %}
    {
      "ddsource": "falco",
      "service": {{ options.service }},
      "ddtags": {{ options.tags }},
      "hostname": {{ alert.hostname }},
      "status": {{ alert.priority | lower }},
      "timestamp": {{ alert.time | unix("ms") }},
      "message": {{ alert | json_text }}
    }{% if not loop.last %},{% endif %}
    {% endfor %}
  ]
error: "{{ text if response.errors }}"
example: "api_key_file: /etc/tiercel/secrets/datadog-key"
