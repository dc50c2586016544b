about: Sends a CloudEvent, for example to Knative.
api: https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/bindings/http-protocol-binding.md
mode: both
content_type: application/cloudevents+json
body: |
  {
    "specversion": "1.0",
    "id": {{ tiercel.notification_id or tiercel.alert_id }},
    "source": "https://falco.org",
    "type": "falco.rule.output.v1",
    "time": {{ time }},
    "datacontenttype": "application/json",
    "priority": {{ priority }},
    "rule": {{ rule }},
    "eventsource": {{ source }},
    {% if hostname %}"hostname": {{ hostname }},{% endif %}
    "data": {
      "output": {{ output }}, "priority": {{ priority }}, "rule": {{ rule }}, "time": {{ time }}, "source": {{ source }},
      "hostname": {{ hostname }}, "tags": {{ tags }}, "output_fields": {{ output_fields }}
    }
  }
example: "url: http://broker-ingress.knative-eventing.svc/default/default"
