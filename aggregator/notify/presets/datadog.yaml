about: "Creates a Datadog event. For sites other than US1, set `url`, for example to https://api.datadoghq.eu/api/v1/events."
api: https://docs.datadoghq.com/api/latest/events/#post-an-event
options:
  api_key: {about: API key., secret: true}
url: https://api.datadoghq.com/api/v1/events
headers: {DD-API-KEY: "{{ options.api_key }}"}
body: |
  {
    "title": {{ title | mute_mentions | shorten(100) }},
    "text": {{ text | mute_mentions | shorten(3900) }},
    "date_happened": {{ time | unix("s") }},
    "alert_type": {{ {"Warning": "warning", "Notice": "info", "Informational": "info", "Debug": "info"}[priority] | default("error") }},
    "source_type_name": "falco",
    "aggregation_key": {{ key }},
    {% if hostname %}"host": {{ hostname }},{% endif %}
    "tags": [{% for field in fields if field.short and field.name != "tags" %}{{ field.name ~ ":" ~ field.value }}, {% endfor %}"source:falco"]
  }
error: "{{ text if response.errors }}"
example: "api_key_file: /etc/tiercel/secrets/datadog-key"
