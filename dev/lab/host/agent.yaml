# The agent has the default rules. It sees only the PID namespace of its host.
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
