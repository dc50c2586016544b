# The routes of routing.yaml, an archive, and a receiver whose URL the soak test keeps changing.
route:
  receiver: webhook
  routes:
    - {condition: proc.cmdline contains reroute-, receiver: moving}
    - {matchers: ["priority <= warning"], receiver: pagerduty, continue: true}
    - {receiver: webhook}
receivers:
  - name: pagerduty
    pagerduty: {url: "http://127.0.0.1/pagerduty", routing_key_file: "@LAB@/keys/pagerduty"}
  - name: webhook
    webhook: {url: "http://127.0.0.1/webhook"}
  - name: moving
    webhook: {url: "http://127.0.0.1/reroute-initial"}
  - name: archive
    mode: archive
    webhook: {url: "http://127.0.0.1/archive", batch_size: 100}
