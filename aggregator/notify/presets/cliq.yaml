about: Posts to a Zoho Cliq channel. The URL includes the webhook token.
api: https://www.zoho.com/cliq/help/restapi/v2/
human_facing: true
markup: markdown
body: |
  {
    "text": {{ (title ~ "\n" ~ summary) | shorten(4000) }},
    "bot": {"name": "Tiercel"},
    "slides": [
      {"type": "text", "data": {{ [advice, text] | select | join("\n\n") | shorten(4000) }}},
      {"type": "table", "data": {
        "headers": ["field", "value"],
        "rows": [
          {% for field in fields[:30] %}
          {"field": {{ field.name }}, "value": {{ field.value | shorten(500) }}}{% if not loop.last %},{% endif %}
          {% endfor %}
        ]
      }}
    ]
  }
example: "url_file: /etc/tiercel/secrets/cliq-url"
