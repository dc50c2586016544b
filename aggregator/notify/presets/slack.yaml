about: "Posts to a channel of Slack. With the token of a bot (scope `chat:write`), an incident is one thread: the first message is updated, and further findings are replies. With `url_file`, messages are sent through an incoming webhook."
api: https://api.slack.com/methods/chat.postMessage
people: true
markup: html
options:
  username: {about: "Name of the sender. Bots need the scope `chat:write.customize`. Default: the name of the app.", default: ""}
  channel: {about: "Channel, such as #security. Default: that of the webhook.", default: ""}
url: https://slack.com/api/chat.postMessage
# Slack must not fetch the URLs in commands. `verbatim` keeps them from becoming links.
body: |
  {
    {% if options.username %}"username": {{ options.username }},{% endif %}
    {% if thread %}"channel": {{ thread.channel }}, "thread_ts": {{ thread.ts }}, "reply_broadcast": {{ event == "alert" and not (tiercel.incident and tiercel.incident.reply) }},
    {% elif reference %}"channel": {{ reference.channel }}, "ts": {{ reference.ts }},
    {% elif options.channel %}"channel": {{ options.channel }},{% endif %}
    {% if thread or not reference %}"unfurl_links": false, "unfurl_media": false,{% endif %}
    {% if thread and status %}"text": {{ status | shorten(300) }}{% else %}
    "text": {{ (title | shorten(500)) ~ "\n" ~ (summary | shorten(2500)) }},
    "blocks": [
      {"type": "section", "text": {"type": "mrkdwn", "verbatim": true, "text": {{ ("*" ~ (title | shorten(500)) ~ "*\n" ~ summary) | shorten(3000) }}}}
      {% if links %}, {"type": "actions", "elements": [{% for link in links %}
        {"type": "button", "text": {"type": "plain_text", "text": {{ link.text }}}, "url": {{ link.url }}{% if loop.first %}, "style": "primary"{% endif %}}{% if not loop.last %},{% endif %}
      {% endfor %}]}{% endif %}
      {% if status or advice %}, {"type": "section", "text": {"type": "mrkdwn", "verbatim": true, "text": {{ (status or advice) | shorten(2000) }}}}{% endif %}
    ],
    "attachments": [{
      "color": {{ "#2da44e" if event == "resolved" else color }},
      "blocks": [{"type": "context", "elements": [{"type": "mrkdwn", "verbatim": true, "text": {{ text | default("-", true) | shorten(3000) }}}]},
        {"type": "section", "fields": [{% for field in fields[:10] %}
          {"type": "mrkdwn", "verbatim": true, "text": {{ ("*" ~ field.name ~ "*\n" ~ field.value) | shorten(1000) }}}{% if not loop.last %},{% endif %}
        {% endfor %}]}]
    }]
    {% endif %}
  }
error: "{{ response.error }}"
update:
  on: [alert, open, acknowledged, resolved, expired]
  url: chat.update
  reference: {channel: /channel, ts: /ts}
  threads: true
example: |-
  bearer_token_file: /etc/tiercel/secrets/slack-token
  channel: "#security"
