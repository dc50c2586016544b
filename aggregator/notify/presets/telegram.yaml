about: Sends a message to a chat, group or channel of Telegram. The first message about an incident is updated with its status.
api: https://core.telegram.org/bots/api#sendmessage
people: true
options:
  token: {about: Token of the bot., secret: true}
  chat_id: {about: "ID of the chat, such as -1001234567890, or @channel."}
  thread_id: {about: Topic of a group., default: ""}
url: https://api.telegram.org/bot{{ options.token }}/sendMessage
# Telegram accepts 4,096 characters without markup.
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
      ~ "\n\n" ~ (text | escape_html | shorten(1500)) }}
  }
error: "{{ response.description if response.ok == false }}"
update:
  on: [alert, open, acknowledged, resolved, expired]
  url: editMessageText
  reference: {message_id: /result/message_id}
example: |-
  token_file: /etc/tiercel/secrets/telegram-token
  chat_id: "-1001234567890"
