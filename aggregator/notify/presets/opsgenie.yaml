about: "Creates an Opsgenie alert, which is acknowledged and closed along with the incident. Later notifications for the same incident increase the alert's count. For EU accounts, set `url` to https://api.eu.opsgenie.com/v2/alerts."
api: https://docs.opsgenie.com/docs/alert-api
human_facing: true
options:
  api_key: {about: API integration key., secret: true}
url: https://api.opsgenie.com/v2/alerts
headers: {Authorization: "GenieKey {{ options.api_key }}"}
body: |
  {
    {% if event in ["acknowledged", "resolved"] %}"source": "Tiercel", "note": {{ status | escape_html | shorten(25000) }}{% else %}
    "message": {{ title | shorten(130) }},
    "alias": {{ key }},
    "description": {{ [summary, advice, "" if brief else text] | select | join("\n\n") | escape_html | shorten(15000) }},
    "entity": {{ hostname | shorten(500) }},
    "source": "Tiercel",
    "tags": [{% for tag in tags[:20] %}{{ tag | shorten(50) }}{% if not loop.last %},{% endif %}{% endfor %}],
    "details": {
      {% for field in fields[:30] %}{{ field.name }}: {{ field.value | shorten(200) }}{% if not loop.last %},{% endif %}{% endfor %}
    },
    "priority": {{ {"Emergency": "P1", "Alert": "P1", "Critical": "P2", "Error": "P3", "Warning": "P4"}[thread_priority] | default("P5") }}
    {% endif %}
  }
update:
  on: [open, acknowledged, resolved]
  url: alerts{% if event != "open" %}/{{ key }}/{{ "close" if event == "resolved" else "acknowledge" }}?identifierType=alias{% endif %}
example: "api_key_file: /etc/tiercel/secrets/opsgenie-key"
