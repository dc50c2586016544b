listen: {ingest: 0.0.0.0:5050, http_input: 0.0.0.0:2801, api: 0.0.0.0:2802}
tls: {ca_file: /certs/ca.pem, cert_file: /certs/aggregator-1.pem, key_file: /certs/aggregator-1.key}
agent_ca: {cert_file: /certs/agent-ca.pem, key_file: /certs/agent-ca.key, token_file: /certs/agent-token}
cluster: {bootstrap: true, config_file: /etc/tiercel/shared.yaml}
