about: Sends a message to a Telegram chat, group or channel. An incident's first message is updated when its status changes.
api: https://core.telegram.org/bots/api#sendmessage
human_facing: true
options:
  token: {about: Bot token., secret: true}
  chat_id: {about: "Chat ID, such as -1001234567890 or @channel."}
  thread_id: {about: ID of the group topic to post to., default: ""}
url: https://api.telegram.org/bot{{ options.token }}/sendMessage
# Telegram limits messages to 4,096 characters, excluding markup.
body: |
  {
    "chat_id": {{ options.chat_id }},
    {% if reference %}"message_id": {{ reference.message_id }},
    {% elif options.thread_id %}"message_thread_id": {{ options.thread_id | int }},{% endif %}
    "parse_mode": "HTML",
    "link_preview_options": {"is_disabled": true},
    "text": {{ (title | escape_html | shorten(300)) ~ "\n" ~ (summary | escape_html | shorten(1500))
      ~ "\n\n" ~ (links | format_links("<a href=\"{url}\">{text}</a>"))
      ~ ("\n\n" ~ ((status or advice) | escape_html | shorten(300)) if status or advice else "")
      ~ ("" if brief else "\n\n" ~ (text | escape_html | shorten(1500))) }}
  }
error: "{{ response.description if response.ok == false }}"
update:
  on: [alert, open, acknowledged, resolved, expired]
  url: editMessageText
  reference: {message_id: /result/message_id}
example: |-
  token_file: /etc/tiercel/secrets/telegram-token
  chat_id: "-1001234567890"
