# yaml-language-server: $schema=shared.schema.json
# Example shared configuration, which applies to all members without a restart. Unknown keys are rejected.
# Use it with `tiercelctl config apply`, or as the file that `cluster.config_file` names in aggregator.yaml.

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
  - {source_matchers: ["rule = Privileged container started"], target_matchers: ["priority >= warning"], equal: [hostname, container.id], resolve_timeout: 10m}

# external_url: https://tiercel.example.org    # web UI URL, used for links in notifications

# http_input: {token_file: /etc/tiercel/secrets/falco-token}    # accepts alerts from Falco; disabled by default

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
# Add `recipients: [AGE_PUBLIC_KEY]` to encrypt backups and include the CA keys and secrets.
backup: {interval: 24h, directory: /var/backups/tiercel, keep: 14}    # `keep` is a count or an age, such as 30d

history: {retention_time: 30d, retention_size: 1GiB}
