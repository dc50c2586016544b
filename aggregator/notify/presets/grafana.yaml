about: Adds an annotation to Grafana dashboards.
api: https://grafana.com/docs/grafana/latest/developers/http_api/annotations/
path: /api/annotations
body: |
  {
    "time": {{ time | unix("ms") }},
    "tags": {{ ["falco", priority | lower, rule, source] + tags }},
    "text": {{ text | escape_html }}
  }
example: |-
  url: https://grafana.example.org
  bearer_token_file: /etc/tiercel/secrets/grafana-token
