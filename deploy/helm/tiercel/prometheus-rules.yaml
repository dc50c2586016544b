# Prometheus alerting rules for Tiercel. Add this file to `rule_files`. The cluster thresholds are based on etcd's.
# Replicated metrics have the same value on all members, so the rules use `max`, not `sum`.
groups:
  - name: tiercel-totals
    rules:
      - record: job:tiercel_agent_events_received:rate5m
        expr: sum by (job) (rate(tiercel_agent_events_received_total[5m]))
      - record: job:tiercel_agent_events_dropped:rate5m
        expr: sum by (job) (rate(tiercel_agent_events_dropped_total[5m]))
      - record: job:tiercel_aggregator_alerts_accepted:rate5m
        expr: max by (job) (rate(tiercel_aggregator_alerts_accepted_total[5m]))

  - name: tiercel-agent
    rules:
      - alert: TiercelAgentHookFailed
        expr: max by (instance, hook) (tiercel_agent_hook_state{state="failed"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} failed to attach the {{ $labels.hook }} hook, which its rules depend on.
          action: Run `tiercel-agent doctor` on the node.
          runbook_url: docs/reference/alerts.md#tiercelagenthookfailed

      - alert: TiercelAgentDroppingEvents
        expr: sum by (instance) (increase(tiercel_agent_events_dropped_total{class!="rate_limited"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} dropped {{ $value | humanize }} events in the last 10 minutes.
          action: Increase capture.ring_buffer_size or throttle the workload that generates the events.
          runbook_url: docs/reference/alerts.md#tiercelagentdroppingevents

      - alert: TiercelAgentDroppingAlerts
        expr: >-
          sum by (instance) (increase(tiercel_agent_queue_alerts_dropped_total[10m])) > 0
          or sum by (instance) (increase(tiercel_agent_spool_alerts_dropped_total{reason!="acked_by_previous_cluster"}[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} dropped {{ $value | humanize }} undelivered alerts.
          action: Check the agent logs for the cause. If the spool is full, restore the connection to the cluster or increase uplink.spool.max_size.
          runbook_url: docs/reference/alerts.md#tiercelagentdroppingalerts

      # Job names vary, so an agent is any target that recently exported an agent metric.
      - alert: TiercelAgentDown
        expr: up == 0 and on (job, instance) max_over_time(tiercel_agent_rules_enabled[1d])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} is not responding; its node may not be monitored.
          action: Check the agent service or pod. If the node was decommissioned, remove it from the scrape targets.
          runbook_url: docs/reference/alerts.md#tiercelagentdown

      - alert: TiercelAgentDisconnected
        expr: tiercel_agent_uplink_connected == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} is not connected to any aggregator and is spooling its alerts.
          action: Check the agent logs for connection errors.
          runbook_url: docs/reference/alerts.md#tiercelagentdisconnected

      - alert: TiercelAgentSpoolWriteErrors
        expr: increase(tiercel_agent_spool_write_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} cannot write alerts to its spool.
          action: Check disk health and free space.
          runbook_url: docs/reference/alerts.md#tiercelagentspoolwriteerrors

      - alert: TiercelAgentRulesReloadFailed
        expr: increase(tiercel_agent_rule_reloads_total{result="failed"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} failed to reload its rules and is still using the previous ones.
          action: Run `tiercel-agent rules check` on the rule files.
          runbook_url: docs/reference/alerts.md#tiercelagentrulesreloadfailed

  - name: tiercel-aggregator
    rules:
      - alert: TiercelNoLeader
        expr: max(tiercel_aggregator_raft_has_leader) == 0 or absent(tiercel_aggregator_raft_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The aggregator cluster has no leader. Agents are spooling alerts, and no notifications are being sent.
          action: Run `tiercelctl cluster doctor` and start the members that are down.
          runbook_url: docs/reference/alerts.md#tiercelnoleader

      - alert: TiercelMemberDown
        expr: max by (member) (tiercel_aggregator_raft_peer_reachable) == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} is unreachable from all other members.
          action: Start the member, or replace it with `tiercelctl cluster replace`.
          runbook_url: docs/reference/alerts.md#tiercelmemberdown

      - alert: TiercelAgentsOffline
        expr: max(tiercel_aggregator_agents{state="offline"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents are offline; their nodes are not monitored."
          action: Run `tiercelctl agents list --state offline`. Remove decommissioned agents with `tiercelctl agents remove`.
          runbook_url: docs/reference/alerts.md#tiercelagentsoffline

      - alert: TiercelFrequentLeaderChanges
        expr: max(increase(tiercel_aggregator_raft_leader_changes_total[15m])) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader changed at least four times in the last 15 minutes.
          action: Check the members' disk latency (TiercelHighFsyncLatency) and network latency (TiercelHighPeerLatency).
          runbook_url: docs/reference/alerts.md#tiercelfrequentleaderchanges

      - alert: TiercelHighFsyncLatency
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(tiercel_aggregator_raft_log_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile Raft log fsync latency on {{ $labels.instance }} is above 0.5 s.
          action: Use a dedicated disk for data_dir.
          runbook_url: docs/reference/alerts.md#tiercelhighfsynclatency

      - alert: TiercelProposalsFailing
        expr: rate(tiercel_aggregator_raft_proposals_failed_total[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: More than five proposals per second are failing on leader {{ $labels.instance }}.
          action: Run `tiercelctl cluster doctor` to check the quorum.
          runbook_url: docs/reference/alerts.md#tiercelproposalsfailing

      - alert: TiercelHighPeerLatency
        expr: min_over_time(tiercel_aggregator_raft_peer_round_trip_time_seconds[5m]) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The round-trip time between {{ $labels.instance }} and member {{ $labels.member }} is above 150 ms.
          action: Check the network. All members should be in the same region.
          runbook_url: docs/reference/alerts.md#tiercelhighpeerlatency

      - alert: TiercelClockSkew
        expr: abs(tiercel_aggregator_raft_peer_clock_skew_seconds) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Clock skew between {{ $labels.instance }} and member {{ $labels.member }} is above 2 s.
          action: Check the NTP service on both members.
          runbook_url: docs/reference/alerts.md#tiercelclockskew

      - alert: TiercelDiskAlmostFull
        expr: tiercel_aggregator_disk_free_bytes / tiercel_aggregator_disk_size_bytes < 0.05
        labels: {severity: critical}
        annotations:
          summary: The disk on {{ $labels.instance }} has less than 5% free space. The aggregator exits if it cannot write its Raft log.
          action: Free up disk space or reduce history.retention_size.
          runbook_url: docs/reference/alerts.md#tierceldiskalmostfull

      - alert: TiercelDiskFillingUp
        expr: predict_linear(tiercel_aggregator_disk_free_bytes[4h], 4 * 3600) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk on {{ $labels.instance }} is predicted to fill up within four hours.
          action: Free up disk space or reduce history.retention_size.
          runbook_url: docs/reference/alerts.md#tierceldiskfillingup

      - alert: TiercelMemoryAlmostFull
        expr: tiercel_aggregator_memory_used_bytes / tiercel_aggregator_memory_limit_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The aggregator on {{ $labels.instance }} is using more than 90% of its memory limit.
          action: Raise memory_limit or the container's memory limit.
          runbook_url: docs/reference/alerts.md#tiercelmemoryalmostfull

      - alert: TiercelRaftLogTooLarge
        expr: tiercel_aggregator_raft_log_size_bytes > 2 * 1024 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The Raft log on {{ $labels.instance }} is larger than 2 GiB. It normally holds 384 MiB of entries.
          action: Check the member's logs for failed snapshots.
          runbook_url: docs/reference/alerts.md#tiercelraftlogtoolarge

      - alert: TiercelHistoryIncomplete
        expr: increase(tiercel_aggregator_history_dropped_alerts_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The history on {{ $labels.instance }} is missing alerts. They will be backfilled if another member has them.
          action: Check the member's logs for failed writes. Stop alerting on this after the member has been down for a long time.
          runbook_url: docs/reference/alerts.md#tiercelhistoryincomplete

      - alert: TiercelHistoryFull
        expr: tiercel_aggregator_component_state{component="retention",state="degraded"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The history on {{ $labels.instance }} is full and has evicted recent alerts or incident evidence.
          action: Increase history.retention_size, lower history.retention_time, or tune noisy rules.
          runbook_url: docs/reference/alerts.md#tiercelhistoryfull

      - alert: TiercelConfigInvalid
        expr: tiercel_aggregator_config_last_reload_successful == 0 or tiercel_aggregator_config_errors > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} failed to load its configuration file or a receiver in the shared configuration."
          action: Check the member's /readyz endpoint, then fix the configuration or add the missing file.
          runbook_url: docs/reference/alerts.md#tiercelconfiginvalid

      - alert: TiercelCertificateExpiring
        expr: tiercel_aggregator_certificate_expiry_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate for {{ $labels.instance }} expires in less than 14 days.
          action: Run `tiercel-certs renew`. The new certificate is loaded automatically.
          runbook_url: docs/reference/alerts.md#tiercelcertificateexpiring

      - alert: TiercelBackupOverdue
        expr: time() - max(tiercel_aggregator_backup_last_success_timestamp_seconds) > 2 * max(tiercel_aggregator_backup_interval_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The aggregator cluster has not been backed up for more than two backup intervals.
          action: Run `tiercelctl cluster doctor` to find the cause, and `tiercelctl cluster backup FILE` to take a backup now.
          runbook_url: docs/reference/alerts.md#tiercelbackupoverdue

      - alert: TiercelAccountingImbalance
        expr: max(tiercel_aggregator_accounting_imbalance) != 0
        labels: {severity: critical}
        annotations:
          summary: The aggregator cluster's counters do not add up. This is a bug.
          action: Create a backup with `tiercelctl cluster backup FILE` and report the bug.
          runbook_url: docs/reference/alerts.md#tiercelaccountingimbalance

      - alert: TiercelMemberQuarantined
        expr: tiercel_aggregator_quarantined == 1
        labels: {severity: critical}
        annotations:
          summary: Member {{ $labels.instance }} is quarantined because its state has diverged from the quorum's.
          action: Replace the member. `tiercelctl cluster doctor` shows the commands.
          runbook_url: docs/reference/alerts.md#tiercelmemberquarantined

      - alert: TiercelAlertsRejected
        expr: sum by (instance, reason) (increase(tiercel_aggregator_http_input_alerts_rejected_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The HTTP input on {{ $labels.instance }} rejected alerts ({{ $labels.reason }}). Falco does not retry them.
          action: Run `tiercelctl cluster status` on this member to see the sender and the error.
          runbook_url: docs/reference/alerts.md#tiercelalertsrejected

      - alert: TiercelNotificationsStuck
        expr: time() - max by (receiver) (tiercel_aggregator_notifications_oldest_pending_timestamp_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A notification for receiver {{ $labels.receiver }} has been pending for more than 15 minutes.
          action: Run `tiercelctl receiver list` to see the last error.
          runbook_url: docs/reference/alerts.md#tiercelnotificationsstuck

      - alert: TiercelNotificationsFailed
        expr: max by (reason) (increase(tiercel_aggregator_notifications_failed_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Notifications failed permanently ({{ $labels.reason }}).
          action: Run `tiercelctl dead-letters list`, fix the receiver, and then run `tiercelctl dead-letters resend --all`.
          runbook_url: docs/reference/alerts.md#tiercelnotificationsfailed
