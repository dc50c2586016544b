about: Sends alerts to a Kafka topic through the Confluent REST Proxy.
api: https://docs.confluent.io/platform/current/kafka-rest/api.html#post--topics-(string-topic_name)
mode: archive
options:
  topic: {about: Topic name., default: falco}
content_type: application/vnd.kafka.json.v2+json
path: /topics/{{ options.topic }}
body: |
  {"records": [
    {% for alert in alerts %}{"key": {{ alert.tiercel.alert_id }}, "value": {{ alert }}}{% if not loop.last %},{% endif %}{% endfor %}
  ]}
error: "{{ response.offsets | selectattr('error') | map(attribute='error') | first }}"
example: "url: http://kafka-rest:8082"
