# Page on warnings and above, and send all findings to the webhook.
route:
  receiver: webhook
  routes:
    - {matchers: ["priority <= warning"], receiver: pagerduty, continue: true}
    - {receiver: webhook}
receivers:
  - name: pagerduty
    pagerduty: {url: "http://127.0.0.1/pagerduty", routing_key_file: "@LAB@/keys/pagerduty"}
  - name: webhook
    webhook: {url: "http://127.0.0.1/webhook"}
