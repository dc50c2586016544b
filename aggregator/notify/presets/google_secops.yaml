about: "Stores alerts in Google Security Operations (Chronicle). Create a webhook feed with `\\n` as the delimiter, and use its URL and secret."
api: https://docs.cloud.google.com/chronicle/docs/ingestion/setup-siem-webhook
mode: archive
options:
  api_key: {about: Chronicle API key., secret: true}
  secret: {about: Feed secret key., secret: true}
headers: {X-goog-api-key: "{{ options.api_key }}", X-Webhook-Access-Key: "{{ options.secret }}"}
body: |
  {% for alert in alerts %}{{ alert }}
  {% endfor %}
example: |-
  url: https://eu-chronicle.googleapis.com/v1alpha/projects/my-project/locations/eu/instances/my-instance/feeds/my-feed:importPushLogs
  api_key_file: /etc/tiercel/secrets/google-api-key
  secret_file: /etc/tiercel/secrets/google-feed-secret
