about: Posts an Adaptive Card to a channel of Microsoft Teams. Create a workflow with the trigger "When a Teams webhook request is received".
api: https://learn.microsoft.com/en-us/power-automate/teams/send-a-message-in-teams
markup: markdown
# Teams rejects messages above 28 KiB.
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
          {"type": "TextBlock", "wrap": true, "text": {{ text | shorten_bytes(8000) }}},
          {"type": "FactSet", "facts": [
            {% for field in fields[:30] %}
            {"title": {{ field.name }}, "value": {{ field.value | shorten_bytes(450) }}}{% if not loop.last %},{% endif %}
            {% endfor %}
          ]}
        ]
        , "actions": [{% for link in links %}{"type": "Action.OpenUrl", "title": {{ link.text }}, "url": {{ link.url }}}{% if not loop.last %},{% endif %}{% endfor %}]
      }
    }]
  }
error: "{{ text if 'delivery failed' in text or 'returned HTTP error' in text }}"
example: "url_file: /etc/tiercel/secrets/teams-url"
