about: Posts to a Discord channel.
api: https://discord.com/developers/docs/resources/webhook#execute-webhook
human_facing: true
markup: markdown
options:
  username: {about: Sender name., default: Tiercel}
# Discord limits embeds to 25 fields and 6,000 characters in total.
body: |
  {
    "username": {{ options.username }},
    "allowed_mentions": {"parse": []},
    "embeds": [{
      "title": {{ title | shorten(250) }},
      {% if link %}"url": {{ link }},{% endif %}
      "description": {{ [summary, advice, "" if brief else text] | select | join("\n\n") | shorten(2000) }},
      "color": {{ color | color_number }},
      "timestamp": {{ time }},
      "fields": [
        {% for field in (fields | rejectattr("redundant") | list)[:12] %}
        {"name": {{ field.name | shorten(50) }}, "value": {{ field.value | shorten(170) }}, "inline": {{ field.short }}},
        {% endfor %}
        {"name": "\u200b", "value": {{ links | format_links("[{text}]({url})") | default("\u200b", true) | shorten(1000) }}}
      ]
    }]
  }
example: "url_file: /etc/tiercel/secrets/discord-url"
