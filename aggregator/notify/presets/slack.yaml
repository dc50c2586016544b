about: "Posts to a Slack channel. With a bot token (`chat:write` scope), each incident gets a thread: the first message is kept up to date, and later findings are posted as replies. To use an incoming webhook instead, set `url_file`."
api: https://api.slack.com/methods/chat.postMessage
human_facing: true
markup: html
options:
  username: {about: "Sender name. Bots need the `chat:write.customize` scope to set it. Defaults to the app name.", default: ""}
  channel: {about: "Channel to post to, such as #security. Defaults to the webhook's channel.", default: ""}
url: https://slack.com/api/chat.postMessage
# Slack must not fetch URLs that appear in command lines. `verbatim` disables automatic linking.
body: |
  {
    {% if options.username %}"username": {{ options.username }},{% endif %}
    {% if thread %}"channel": {{ thread.channel }}, "thread_ts": {{ thread.ts }}, "reply_broadcast": {{ event == "alert" and not (tiercel.thread and tiercel.thread.reply) }},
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
      "blocks": [{% if not brief %}{"type": "context", "elements": [{"type": "mrkdwn", "verbatim": true, "text": {{ text | default("-", true) | shorten(3000) }}}]},{% endif %}
        {"type": "section", "fields": [{% for field in (fields | rejectattr("redundant") | list)[:10] %}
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
