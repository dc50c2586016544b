about: "Stores alerts in New Relic. For EU accounts, set `url` to https://log-api.eu.newrelic.com/log/v1."
api: https://docs.newrelic.com/docs/logs/log-api/introduction-log-api/
mode: archive
options:
  license_key: {about: License key., secret: true}
url: https://log-api.newrelic.com/log/v1
headers: {Api-Key: "{{ options.license_key }}"}
body: |
  [{
    "common": {"attributes": {"logtype": "falco"}},
    "logs": [
      {% for alert in alerts %}
      {"timestamp": {{ alert.time | unix("ms") }}, "message": {{ alert.output }}, "attributes": {{ alert }}}{% if not loop.last %},{% endif %}
      {% endfor %}
    ]
  }]
example: "license_key_file: /etc/tiercel/secrets/newrelic-key"
