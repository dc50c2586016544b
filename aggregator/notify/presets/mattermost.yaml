about: Posts to a Mattermost channel through an incoming webhook.
api: https://developers.mattermost.com/integrate/webhooks/incoming/
human_facing: true
markup: markdown
options:
  username: {about: Sender name., default: Tiercel}
  channel: {about: "Channel to post to. Defaults to the webhook's channel.", default: ""}
body: |
  {
    "username": {{ options.username }},
    {% if options.channel %}"channel": {{ options.channel }},{% endif %}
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
example: "url_file: /etc/tiercel/secrets/mattermost-url"
