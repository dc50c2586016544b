about: "Stores alerts in InfluxDB as points in the `events` measurement. For InfluxDB 1, include the path in `url`, as in http://influxdb:8086/write?db=falco."
api: https://docs.influxdata.com/influxdb/v2/api/write-data/
mode: archive
options:
  token: {about: "API token. Omit it when using InfluxDB 1 with `basic_auth`.", secret: true, default: ""}
  organization: {about: Organization name or ID., default: ""}
  bucket: {about: Bucket name., default: falco}
path: /api/v2/write
query: {org: "{{ options.organization }}", bucket: "{{ options.bucket }}"}
headers: {Authorization: "{% if options.token %}Token {{ options.token }}{% endif %}"}
content_type: text/plain; charset=utf-8
body: |
  {% for alert in alerts -%}
  events,rule={{ alert.rule | escape_tag }},priority={{ alert.priority }},source={{ alert.source | escape_tag }},hostname={{ alert.hostname | default("") | escape_tag }}
  {%- if alert.output_fields["k8s.ns.name"] %},k8s_ns_name={{ alert.output_fields["k8s.ns.name"] | string | escape_tag }}{% endif %} value={{ alert.output | json_text }},alert_id={{ alert.tiercel.alert_id | json_text }} {{ alert.time | unix("ns") }}
  {% endfor %}
example: |-
  url: http://influxdb:8086
  organization: example
  token_file: /etc/tiercel/secrets/influxdb-token
