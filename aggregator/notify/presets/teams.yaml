about: Posts an Adaptive Card to a Microsoft Teams channel. Requires a workflow with the "When a Teams webhook request is received" trigger.
api: https://learn.microsoft.com/en-us/power-automate/teams/send-a-message-in-teams
human_facing: true
markup: markdown
# Teams rejects messages larger than 28 KiB.
body: |
  {
    "type": "message",
    "attachments": [{
      "contentType": "application/vnd.microsoft.card.adaptive",
      "content": {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "msteams": {"width": "Full"},
        "body": [
          {"type": "TextBlock", "size": "Medium", "weight": "Bolder", "wrap": true, "text": {{ title | shorten_bytes(500) }},
           "color": {{ {"Notice": "accent", "Informational": "default", "Debug": "default", "Warning": "warning"}[priority] | default("attention") }}},
          {"type": "TextBlock", "wrap": true, "text": {{ summary | replace("\n", "\n\n") | shorten_bytes(4000) }}}
          {% if links %}, {"type": "ActionSet", "actions": [{% for link in links %}{"type": "Action.OpenUrl", "title": {{ link.text }}, "url": {{ link.url }}}{% if not loop.last %},{% endif %}{% endfor %}]}{% endif %}
          {% if advice %}, {"type": "TextBlock", "wrap": true, "text": {{ advice | shorten_bytes(600) }}}{% endif %}
          {% if not brief %}, {"type": "TextBlock", "wrap": true, "isSubtle": true, "size": "Small", "separator": true, "text": {{ text | shorten_bytes(4000) }}}{% endif %}
        ],
        "actions": [{"type": "Action.ShowCard", "title": "Fields", "card": {"type": "AdaptiveCard", "body": [
          {"type": "FactSet", "facts": [
            {% for field in fields[:30] %}
            {"title": {{ field.name }}, "value": {{ field.value | shorten_bytes(400) }}}{% if not loop.last %},{% endif %}
            {% endfor %}
          ]}
        ]}}]
      }
    }]
  }
error: "{{ text if 'delivery failed' in text or 'returned HTTP error' in text }}"
example: "url_file: /etc/tiercel/secrets/teams-url"
