# yaml-language-server: $schema=aggregator.schema.json
# /etc/tiercel/aggregator.yaml on member 1 of 3. Unknown keys are errors.
# Each key is also an environment variable: TIERCEL_AGGREGATOR__MEMBER__NAME=aggregator-1
# Sizes: 1GiB, 1GB (both 1024 x 1024 x 1024) or a number of bytes. Durations: 250ms, 5m, 30d.

member: {id: 1, name: aggregator-1}   # never reuse the ID of another member
data_dir: /var/lib/tiercel/aggregator

listen:
  ingest: 0.0.0.0:5050              # agents, mutual TLS
  raft: 0.0.0.0:5051                # other members, mutual TLS
  http_input: 127.0.0.1:2801        # http_output of Falco, /metrics: plain HTTP; for other hosts, set http_input.tls
  api: 0.0.0.0:2802                 # REST API and web UI, TLS

tls:
  ca_file: /etc/tiercel/certs/ca.pem
  cert_file: /etc/tiercel/certs/aggregator-1.pem
  key_file: /etc/tiercel/certs/aggregator-1.key

cluster:
  # A member that is added later has neither member.id nor cluster.members, but: join: {token_file: /etc/tiercel/token}
  bootstrap: true                   # form the cluster when all members are new and reachable
  members:                          # the same list on every member
    - {id: 1, raft: "aggregator-1.example.org:5051", ingest: "aggregator-1.example.org:5050"}
    - {id: 2, raft: "aggregator-2.example.org:5051", ingest: "aggregator-2.example.org:5050"}
    - {id: 3, raft: "aggregator-3.example.org:5051", ingest: "aggregator-3.example.org:5050"}
  heartbeat_interval: 250ms
  election_timeout: {min: 2s, max: 3s}
  checksum_interval: 5m             # how often the members compare checksums of their states

# The sections from here to `watchdog` are the same on all members. Change them on any member: all use them without a restart.
dedup: {window: 5m}                 # alerts of the same finding within it are counted, but not sent again

rate_limit: {per_minute: 60, burst: 60, summary_interval: 1m}    # for each rule; alerts above it are sent as a summary

agents: {offline_after: 60s}        # an agent without a heartbeat for this time raises an alert; at least 45s

route:
  receiver: default
  routes:
    - {matchers: ["priority <= critical"], receiver: pager}
    # Without group_by, each finding is sent alone. With it, findings with equal labels are sent in one notification: the
    # first after group_wait, then at most one per group_interval, the same finding again after repeat_interval.
    - {matchers: ["priority >= notice"], receiver: default, group_by: [rule, hostname], group_wait: 30s, group_interval: 5m, repeat_interval: 4h}

inhibit_rules:                      # while a source is active, targets with equal labels are muted
  - {source_matchers: ["rule = Privileged container started"], target_matchers: ["priority >= warning"], equal: [container.id], resolve_timeout: 10m}

# external_url: https://tiercel.example.org    # URL of the web UI, for links in notifications

receivers:
  - {name: default, mode: notify, file: {path: /var/log/tiercel/aggregator/notifications.jsonl}}
  # An archive gets every accepted alert, without a route. This is the default mode of `file`.
  - {name: archive, file: {path: /var/log/tiercel/aggregator/alerts.jsonl}}
  # delivery: at_least_once (a retry may be a duplicate, and is marked) or at_most_once
  - {name: pager, delivery: at_least_once, webhook: {url: "https://pager.example.org/hook", timeout: 5s}}

# Notification at intervals, on the way of all others. An external service alarms you when it stops (dead man's switch).
# watchdog: {receiver: deadman, interval: 60s}

# One member writes the state of the cluster, with all pending notifications, and reads the file back. Use another disk than
# that of data_dir, if possible one that all members share.
backup: {interval: 24h, directory: /var/backups/tiercel, keep: 14}    # keep: a number or an age (30d)

# Bearer tokens, as an alternative to client certificates. Roles: viewer, analyst, responder, admin.
# api: {tokens: [{name: web-ui, role: analyst, token_file: /etc/tiercel/api-token}]}

history: {retention_time: 30d, retention_size: 1GiB}
