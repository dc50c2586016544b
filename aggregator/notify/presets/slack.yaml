about: "Posts to a channel of Slack. With the token of a bot (scope `chat:write`), a finding is one thread: the first message is updated, and important changes are replies. With `url_file`, messages are sent through an incoming webhook."
api: https://api.slack.com/methods/chat.postMessage
markup: html
options:
  username: {about: "Name of the sender. Bots need the scope `chat:write.customize`. Default: the name of the app.", default: ""}
  channel: {about: "Channel, such as #security. Default: that of the webhook.", default: ""}
url: https://slack.com/api/chat.postMessage
# Buttons of attachments open links without a server for interactions, which buttons of blocks need.
body: |
  {
    {% if options.username %}"username": {{ options.username }},{% endif %}
    {% if thread %}"channel": {{ thread.channel }}, "thread_ts": {{ thread.ts }}, "reply_broadcast": {{ event == "alert" }},
    {% elif reference %}"channel": {{ reference.channel }}, "ts": {{ reference.ts }},
    {% elif options.channel %}"channel": {{ options.channel }},{% endif %}
    {% if thread and status %}"text": {{ status | shorten(300) }}{% else %}
    "text": {{ title }},
    "attachments": [{
      "fallback": {{ text | shorten(2000) }},
      "color": {{ "#2da44e" if event == "resolved" else color }},
      "text": {{ text | shorten(7000) }},
      "footer": {{ status | default("", true) | shorten(300) }},
      "ts": {{ tiercel.last_seen | unix("s") }},
      "actions": [{% for link in links %}{"type": "button", "text": {{ link.text }}, "url": {{ link.url }}}{% if not loop.last %},{% endif %}{% endfor %}],
      "fields": [
        {% for field in fields[:30] %}
        {"title": {{ field.name }}, "value": {{ field.value | shorten(1000) }}, "short": {{ field.short }}}{% if not loop.last %},{% endif %}
        {% endfor %}
      ]
    }]
    {% endif %}
  }
error: "{{ response.error }}"
update:
  on: [alert, open, acknowledged, resolved]
  url: chat.update
  reference: {channel: /channel, ts: /ts}
  threads: true
example: |-
  bearer_token_file: /etc/tiercel/secrets/slack-token
  channel: "#security"
