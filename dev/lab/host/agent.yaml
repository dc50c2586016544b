# The agent uses the built-in rules and sees only its own host's PID namespace.
uplink:
  aggregators: ["aggregator:5050"]
  server_name: localhost
  tls: {ca_file: /etc/tiercel/ca.pem, cert_file: /etc/tiercel/agent.pem, key_file: /etc/tiercel/agent.key}
webserver: {listen: 127.0.0.1:8765}
response:
  mode: enforce
  targets: all
  actions: &all [collect, kill, pause, isolate]
  manual: *all
  budget: {per_hour: 100}
