# yaml-language-server: $schema=aggregator.schema.json
# Example /etc/tiercel/aggregator.yaml for member 1 of 3. Unknown keys are rejected.
# Any key can also be set with an environment variable: TIERCEL_AGGREGATOR__MEMBER__NAME=aggregator-1
# Sizes: 1GiB, 1GB (both 1024 x 1024 x 1024) or a number of bytes. Durations: 250ms, 5m, 30d.

member: {id: 1, name: aggregator-1}   # never reuse another member's ID
data_dir: /var/lib/tiercel/aggregator
# Where the shared configuration may use files, besides /etc/tiercel/secrets, /var/log/tiercel/aggregator and
# /var/backups/tiercel.
# directories: {secrets: [/run/secrets], outputs: [/srv/alerts], backups: [/mnt/backups]}

listen:
  ingest: 0.0.0.0:5050              # agents, mutual TLS
  raft: 0.0.0.0:5051                # other members, mutual TLS
  http_input: 127.0.0.1:2801        # Falco's http_output and /metrics, plain HTTP; set http_input_tls for remote senders
  api: 0.0.0.0:2802                 # REST API and web UI, TLS
  metrics: 127.0.0.1:2804           # /metrics only, plain HTTP without a login

tls:
  ca_file: /etc/tiercel/certs/ca.pem
  cert_file: /etc/tiercel/certs/aggregator-1.pem
  key_file: /etc/tiercel/certs/aggregator-1.key

cluster:
  # To join an existing cluster, omit member.id and cluster.members, and set `join: {token_file: /etc/tiercel/token}`.
  bootstrap: true                   # bootstrap the cluster if all members are new and reachable
  members:                          # must be identical on every member
    - {id: 1, raft: "aggregator-1.example.org:5051", ingest: "aggregator-1.example.org:5050"}
    - {id: 2, raft: "aggregator-2.example.org:5051", ingest: "aggregator-2.example.org:5050"}
    - {id: 3, raft: "aggregator-3.example.org:5051", ingest: "aggregator-3.example.org:5050"}
  config_file: /etc/tiercel/shared.yaml    # owns routes, receivers, retention and so on; omit to manage them with tiercelctl
  heartbeat_interval: 250ms
  election_timeout: {min: 2s, max: 3s}
  checksum_interval: 5m             # how often members compare state checksums

# Bearer tokens, as an alternative to client certificates. Roles: viewer, analyst, responder, admin.
# api: {tokens: [{name: web-ui, role: analyst, token_file: /etc/tiercel/api-token}]}
