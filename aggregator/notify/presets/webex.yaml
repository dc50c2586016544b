about: Posts to a Webex space through an incoming webhook.
api: https://apphub.webex.com/applications/incoming-webhooks-cisco-systems-38054-23307-75252
human_facing: true
# Webex limits messages to 7,439 bytes.
body: |
  {"text": {{ [title ~ "\n" ~ summary, link, advice, "" if brief else text] | select | join("\n\n") | shorten_bytes(7000) }}}
example: "url_file: /etc/tiercel/secrets/webex-url"
