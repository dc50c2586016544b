about: Sends a push notification through ntfy.
api: https://docs.ntfy.sh/publish/#publish-as-json
human_facing: true
options:
  topic: {about: "Topic name. On a public server, anyone who knows the name can subscribe."}
url: https://ntfy.sh/
# ntfy turns messages over 4,096 bytes into attachments.
body: |
  {
    "topic": {{ options.topic }},
    "title": {{ title | shorten(250) }},
    "message": {{ [summary, advice, "" if brief else text] | select | join("\n\n") | shorten_bytes(4000) }},
    {% if link %}"click": {{ link }},{% endif %}
    "actions": [{% for link in links[:3] %}{"action": "view", "label": {{ link.text }}, "url": {{ link.url }}}{% if not loop.last %},{% endif %}{% endfor %}],
    "tags": [{{ priority | lower }}],
    "priority": {{ {"Emergency": 5, "Alert": 5, "Critical": 5, "Error": 4, "Warning": 3, "Notice": 3, "Informational": 2, "Debug": 1}[priority] }}
  }
example: |-
  url: https://ntfy.example.org/
  topic: security
  bearer_token_file: /etc/tiercel/secrets/ntfy-token
