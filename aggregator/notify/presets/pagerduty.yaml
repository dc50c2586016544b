about: "Triggers an incident in PagerDuty. The further findings of the same incident group belong to it unless they are more severe, and it is acknowledged and resolved with their incidents. European accounts: set `url` to https://events.eu.pagerduty.com/v2/enqueue."
api: https://developer.pagerduty.com/docs/send-alert-event
people: true
options:
  routing_key: {about: Integration key of the service (Events API v2)., secret: true}
  webhook_secret: {about: "Secret of a webhook subscription (V3) for the events `incident.acknowledged` and `incident.resolved`, with the URL `/api/v1/receivers/NAME/incidents` of an aggregator: what people do in PagerDuty then happens to the incidents in Tiercel too. PagerDuty must be able to reach it, for example through a proxy.", secret: true, default: ""}
url: https://events.pagerduty.com/v2/enqueue
body: |
  {
    "routing_key": {{ options.routing_key }},
    "event_action": {{ {"acknowledged": "acknowledge", "resolved": "resolve"}[event] | default("trigger") }},
    "dedup_key": {{ key }}
    {% if event in ["alert", "open"] %},
    "client": "Tiercel",
    {% if link %}"client_url": {{ link }},{% endif %}
    "links": [{% for link in links %}{"href": {{ link.url }}, "text": {{ link.text }}}{% if not loop.last %},{% endif %}{% endfor %}],
    "payload": {
      "summary": {{ (title ~ ". " ~ (summary | replace("\n", " "))) | shorten(1024) }},
      "source": {{ hostname | default("tiercel", true) }},
      "severity": {{ {"Error": "error", "Warning": "warning", "Notice": "warning", "Informational": "info", "Debug": "info"}[priority] | default("critical") }},
      "timestamp": {{ time }},
      "class": {{ rule }},
      "custom_details": {
        "summary": {{ summary }}, {% if advice %}"advice": {{ advice }}, {% endif %}"output": {{ text | shorten(20000) }}
        {% for field in fields %}, {{ field.name }}: {{ field.value | shorten(2000) }}{% endfor %}
      }
    }
    {% endif %}
  }
update: {on: [open, acknowledged, resolved]}
example: "routing_key_file: /etc/tiercel/secrets/pagerduty-key"
