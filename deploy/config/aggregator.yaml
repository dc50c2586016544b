# yaml-language-server: $schema=aggregator.schema.json
# Example /etc/tiercel/aggregator.yaml for member 1 of 3. Unknown keys are rejected.
# Any key can also be set with an environment variable: TIERCEL_AGGREGATOR__MEMBER__NAME=aggregator-1
# Sizes: 1GiB, 1GB (both 1024 x 1024 x 1024) or a number of bytes. Durations: 250ms, 5m, 30d.

member: {id: 1, name: aggregator-1}   # never reuse another member's ID
data_dir: /var/lib/tiercel/aggregator
# Where the shared configuration may use files, besides /etc/tiercel/secrets, /var/log/tiercel and /var/backups/tiercel.
# directories: {secrets: [/run/secrets], outputs: [/srv/alerts], backups: [/mnt/backups]}

listen:
  ingest: 0.0.0.0:5050              # agents, mutual TLS
  raft: 0.0.0.0:5051                # other members, mutual TLS
  http_input: 127.0.0.1:2801        # Falco's http_output and /metrics, plain HTTP; set http_input.tls for remote senders
  api: 0.0.0.0:2802                 # REST API and web UI, TLS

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
  heartbeat_interval: 250ms
  election_timeout: {min: 2s, max: 3s}
  checksum_interval: 5m             # how often members compare state checksums

# The sections from here through `watchdog` are shared. Changes on any member apply to the whole cluster without a restart.
dedup: {window: 5m}                 # repeats of a finding within this window are counted but not sent

rate_limit: {per_minute: 60, burst: 60, summary_interval: 1m}    # per rule; excess alerts are sent as a summary

agents: {offline_after: 60s}        # alert after this long without an agent heartbeat; minimum 45s

route:
  receiver: default
  routes:
    - {matchers: ["priority <= critical"], receiver: pager}
    # By default, each finding is sent separately. group_by combines findings with the same labels into one notification. A group is
    # first sent after group_wait, then at most once per group_interval. A finding is repeated after repeat_interval.
    - {matchers: ["priority >= notice"], receiver: default, group_by: [rule, hostname], group_wait: 30s, group_interval: 5m, repeat_interval: 4h}

inhibit_rules:                      # an active source alert mutes target alerts with the same `equal` labels
  - {source_matchers: ["rule = Privileged container started"], target_matchers: ["priority >= warning"], equal: [container.id], resolve_timeout: 10m}

# external_url: https://tiercel.example.org    # web UI URL, used for links in notifications

receivers:
  - {name: default, mode: notify, file: {path: /var/log/tiercel/aggregator/notifications.jsonl}}
  # An archive bypasses routing and gets every accepted alert. `file` receivers are archives by default.
  - {name: archive, file: {path: /var/log/tiercel/aggregator/alerts.jsonl}}
  # `delivery` is at_least_once (retries are flagged as possible duplicates) or at_most_once.
  - {name: pager, delivery: at_least_once, webhook: {url: "https://pager.example.org/hook", timeout: 5s}}

# Sends periodic notifications through the normal delivery path to a dead man's switch, which pages you if they stop.
# watchdog: {receiver: deadman, interval: 60s}

# One member backs up the cluster state, including pending notifications, and verifies the file. Use a different disk from data_dir,
# ideally one shared by all members.
backup: {interval: 24h, directory: /var/backups/tiercel, keep: 14}    # `keep` is a count or an age, such as 30d

# Bearer tokens, as an alternative to client certificates. Roles: viewer, analyst, responder, admin.
# api: {tokens: [{name: web-ui, role: analyst, token_file: /etc/tiercel/api-token}]}

history: {retention_time: 30d, retention_size: 1GiB}
