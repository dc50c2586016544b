about: Stores alerts in an OpenObserve stream.
api: https://openobserve.ai/docs/api/ingestion/logs/json/
mode: archive
options:
  organization: {about: Organization name., default: default}
  stream: {about: Stream name., default: falco}
path: /api/{{ options.organization }}/{{ options.stream }}/_json
body: |
  {{ alerts }}
error: "{{ text if response.error or response.status | selectattr('failed') | list }}"
example: |-
  url: http://openobserve:5080
  basic_auth: {username: tiercel@example.org, password_file: /etc/tiercel/secrets/openobserve-password}
