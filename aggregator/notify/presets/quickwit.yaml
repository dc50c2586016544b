about: Stores alerts in an existing Quickwit index.
api: https://quickwit.io/docs/reference/rest-api#ingest-data-into-an-index
mode: archive
options:
  index: {about: Index ID., default: falco}
content_type: application/x-ndjson
path: /api/v1/{{ options.index }}/ingest
body: |
  {% for alert in alerts %}{{ alert }}
  {% endfor %}
error: "{{ text if response.num_rejected_docs }}"
example: "url: http://quickwit:7280"
