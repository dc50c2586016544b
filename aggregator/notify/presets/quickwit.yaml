about: Stores alerts in an index of Quickwit, which must exist.
api: https://quickwit.io/docs/reference/rest-api#ingest-data-into-an-index
mode: archive
options:
  index: {about: ID of the index., default: falco}
content_type: application/x-ndjson
path: /api/v1/{{ options.index }}/ingest
body: |
  {% for alert in alerts %}{{ alert }}
  {% endfor %}
error: "{{ text if response.num_rejected_docs }}"
example: "url: http://quickwit:7280"
