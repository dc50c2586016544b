about: Posts to a Rocket.Chat channel through an incoming integration.
api: https://docs.rocket.chat/docs/integrations
human_facing: true
markup: markdown
options:
  username: {about: Sender name., default: Tiercel}
body: |
  {
    "username": {{ options.username }},
    "text": {{ (title | mute_mentions) ~ "\n" ~ (summary | mute_mentions | shorten(2000)) ~ "\n" ~ (links | format_links("[{text}]({url})")) }},
    "attachments": [{
      "fallback": {{ text | mute_mentions | shorten(2000) }},
      "color": {{ color }},
      "text": {{ [advice, text] | select | join("\n\n") | mute_mentions | shorten(7000) }},
      "fields": [
        {% for field in fields[:30] %}
        {"title": {{ field.key | mute_mentions }}, "value": {{ field.value | mute_mentions | shorten(1000) }}, "short": {{ field.short }}}{% if not loop.last %},{% endif %}
        {% endfor %}
      ]
    }]
  }
error: "{{ text if response.success == false }}"
example: "url_file: /etc/tiercel/secrets/rocketchat-url"
