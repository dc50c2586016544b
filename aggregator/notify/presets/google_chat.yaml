about: Posts to a Google Chat space.
api: https://developers.google.com/workspace/chat/quickstart/webhooks
human_facing: true
# Messages about the same finding share a thread.
query: {messageReplyOption: REPLY_MESSAGE_FALLBACK_TO_NEW_THREAD}
# Google Chat limits messages to 32,000 bytes.
body: |
  {
    "thread": {"threadKey": {{ key }}},
    "cardsV2": [{
      "cardId": "alert",
      "card": {
        "header": {"title": {{ title | escape_html | shorten_bytes(500) }}, "subtitle": {{ time }}},
        "sections": [{
          "widgets": [
            {"textParagraph": {"text": {{ summary | escape_html | shorten_bytes(3000) }}}},
            {% if links %}{"buttonList": {"buttons": [{% for link in links %}{"text": {{ link.text }}, "onClick": {"openLink": {"url": {{ link.url }}}}}{% if not loop.last %},{% endif %}{% endfor %}]}},{% endif %}
            {"textParagraph": {"text": {{ [advice, "" if brief else text] | select | join("\n\n") | default(" ", true) | escape_html | shorten_bytes(5000) }}}}
            {% for field in (fields | rejectattr("redundant") | list)[:30] %}
            , {"decoratedText": {"topLabel": {{ field.name | escape_html }}, "text": {{ field.value | escape_html | shorten_bytes(500) }}, "wrapText": true}}
            {% endfor %}
          ]
        }]
      }
    }]
  }
example: "url_file: /etc/tiercel/secrets/google-chat-url"
