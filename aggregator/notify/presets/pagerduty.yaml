about: "Triggers a PagerDuty incident, which is acknowledged and resolved along with the Tiercel incidents. Later findings in the same incident group are added to it. A more severe finding raises its severity in the first five minutes, and triggers a new incident after that. For EU accounts, set `url` to https://events.eu.pagerduty.com/v2/enqueue."
api: https://developer.pagerduty.com/docs/send-alert-event
human_facing: true
options:
  routing_key: {about: The service's Events API v2 integration key., secret: true}
  webhook_secret: {about: "Secret for a V3 webhook subscription that syncs PagerDuty actions back to Tiercel. Subscribe to `incident.acknowledged` and `incident.resolved`, and point the webhook at `/api/v1/receivers/NAME/incidents` on an aggregator. PagerDuty must be able to reach that URL, for example through a proxy.", secret: true, default: ""}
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
      "severity": {{ {"Error": "error", "Warning": "warning", "Notice": "warning", "Informational": "info", "Debug": "info"}[thread_priority] | default("critical") }},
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
