about: Stores alerts in a ZincSearch index.
api: https://zincsearch-docs.zinc.dev/api/document/multi/
mode: archive
options:
  index: {about: Index name., default: falco}
path: /api/{{ options.index }}/_multi
body: |
  {% for alert in alerts %}{{ alert }}
  {% endfor %}
error: "{{ response.error }}"
example: |-
  url: http://zincsearch:4080
  basic_auth: {username: admin, password_file: /etc/tiercel/secrets/zincsearch-password}
