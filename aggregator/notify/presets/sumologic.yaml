about: Stores alerts in Sumo Logic through an HTTP source.
api: https://help.sumologic.com/docs/send-data/hosted-collectors/http-source/logs-metrics/upload-logs/
mode: archive
options:
  category: {about: "Source category. Defaults to the category configured on the HTTP source.", default: ""}
headers: {X-Sumo-Category: "{{ options.category }}"}
body: |
  {% for alert in alerts %}{{ alert }}
  {% endfor %}
example: "url_file: /etc/tiercel/secrets/sumologic-url"
