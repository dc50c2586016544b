about: Sends a push notification through Gotify.
api: https://gotify.net/docs/pushmsg
human_facing: true
options:
  token: {about: Application token., secret: true}
path: /message
headers: {X-Gotify-Key: "{{ options.token }}"}
body: |
  {
    "title": {{ title }},
    "message": {{ [summary, advice, "" if brief else text] | select | join("\n\n") | shorten(8000) }},
    "priority": {{ {"Emergency": 10, "Alert": 9, "Critical": 8, "Error": 7, "Warning": 5, "Notice": 4, "Informational": 2, "Debug": 1}[priority] }}
    {% if link %}, "extras": {"client::notification": {"click": {"url": {{ link }}}}}{% endif %}
  }
example: |-
  url: https://gotify.example.org
  token_file: /etc/tiercel/secrets/gotify-token
