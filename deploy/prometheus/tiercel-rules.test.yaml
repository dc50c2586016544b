# Run with `promtool test rules`.
rule_files: [tiercel-rules.yaml]
evaluation_interval: 1m
tests:
  - name: totals sum across agents and count replicated metrics once
    interval: 1m
    input_series:
      - {series: 'tiercel_agent_events_received_total{job="agent",instance="web-1"}', values: '0+600x10'}
      - {series: 'tiercel_agent_events_received_total{job="agent",instance="web-2"}', values: '0+600x10'}
      - {series: 'tiercel_agent_events_dropped_total{job="agent",instance="web-1"}', values: '0+60x10'}
      - {series: 'tiercel_aggregator_alerts_accepted_total{job="aggregator",instance="a-1"}', values: '0+120x10'}
      - {series: 'tiercel_aggregator_alerts_accepted_total{job="aggregator",instance="a-2"}', values: '0+120x10'}
    promql_expr_test:
      - expr: '{__name__=~"job:.*"}'
        eval_time: 10m
        exp_samples:
          - {labels: 'job:tiercel_agent_events_received:rate5m{job="agent"}', value: 20}
          - {labels: 'job:tiercel_agent_events_dropped:rate5m{job="agent"}', value: 1}
          - {labels: 'job:tiercel_aggregator_alerts_accepted:rate5m{job="aggregator"}', value: 2}

  - name: no alerts fire when healthy
    interval: 1m
    input_series:
      - {series: 'tiercel_agent_hook_state{instance="web-1",hook="sys_exit",state="failed"}', values: '0x90'}
      - {series: 'tiercel_agent_hook_state{instance="web-1",hook="sys_exit",state="tp_btf"}', values: '1x90'}
      - {series: 'tiercel_agent_events_dropped_total{instance="web-1",class="bulk"}', values: '0x90'}
      # Rate-limited events are excluded because the agent raises its own alert, which identifies the cgroup.
      - {series: 'tiercel_agent_events_dropped_total{instance="web-1",class="rate_limited"}', values: '0+100x90'}
      - {series: 'tiercel_agent_queue_alerts_dropped_total{instance="web-1",reason="uplink_stopped"}', values: '0x90'}
      - {series: 'tiercel_agent_spool_alerts_dropped_total{instance="web-1",reason="acked_by_previous_cluster"}', values: '0+1x90'}
      # A reboot, a node that an autoscaler removed, and a target that isn't an agent.
      - {series: 'up{instance="web-1"}', values: '1x30 0x10 1x50'}
      - {series: 'up{instance="web-2"}', values: '1x30 0x2 stale'}
      - {series: 'up{instance="printer"}', values: '0x90'}
      - {series: 'tiercel_agent_rules_enabled{instance="web-1"}', values: '90x90'}
      - {series: 'tiercel_agent_rules_enabled{instance="web-2"}', values: '90x30'}
      - {series: 'tiercel_aggregator_agents{instance="a-1",state="stopped"}', values: '0x30 1x60'}
      # Disconnected for only one minute.
      - {series: 'tiercel_agent_uplink_connected{instance="web-1"}', values: '1x30 0 1x60'}
      - {series: 'tiercel_agent_spool_write_errors_total{instance="web-1"}', values: '0x90'}
      - {series: 'tiercel_agent_rule_reloads_total{instance="web-1",result="failed"}', values: '0x90'}
      - {series: 'tiercel_agent_rule_reloads_total{instance="web-1",result="loaded"}', values: '0+1x90'}
      - {series: 'tiercel_aggregator_raft_has_leader{instance="a-1"}', values: '1x90'}
      - {series: 'tiercel_aggregator_raft_has_leader{instance="a-2"}', values: '0x90'}
      - {series: 'tiercel_aggregator_raft_peer_reachable{instance="a-1",member="2"}', values: '1x90'}
      - {series: 'tiercel_aggregator_raft_peer_reachable{instance="a-3",member="2"}', values: '0x90'}
      - {series: 'tiercel_aggregator_agents{instance="a-1",state="offline"}', values: '0x90'}
      - {series: 'tiercel_aggregator_raft_leader_changes_total{instance="a-1"}', values: '1x30 2x60'}
      - {series: 'tiercel_aggregator_raft_log_fsync_duration_seconds_bucket{instance="a-1",le="0.5"}', values: '0+100x90'}
      - {series: 'tiercel_aggregator_raft_log_fsync_duration_seconds_bucket{instance="a-1",le="+Inf"}', values: '0+100x90'}
      - {series: 'tiercel_aggregator_raft_proposals_failed_total{instance="a-1"}', values: '0+1x90'}
      - {series: 'tiercel_aggregator_raft_peer_round_trip_time_seconds{instance="a-1",member="2"}', values: '0.001x90'}
      - {series: 'tiercel_aggregator_raft_peer_clock_skew_seconds{instance="a-1",member="2"}', values: '-0.5x90'}
      - {series: 'tiercel_aggregator_disk_free_bytes{instance="a-1"}', values: '900x90'}
      - {series: 'tiercel_aggregator_disk_size_bytes{instance="a-1"}', values: '1000x90'}
      - {series: 'tiercel_aggregator_raft_log_size_bytes{instance="a-1"}', values: '800000000x90'}
      - {series: 'tiercel_aggregator_history_dropped_alerts_total{instance="a-1"}', values: '7x90'}
      - {series: 'tiercel_aggregator_config_last_reload_successful{instance="a-1"}', values: '1x90'}
      - {series: 'tiercel_aggregator_config_errors{instance="a-1"}', values: '0x90'}
      - {series: 'tiercel_aggregator_certificate_expiry_seconds{instance="a-1"}', values: '5000000-60x90'}
      # Only one member writes backups. Time starts at 0 in these tests.
      - {series: 'tiercel_aggregator_backup_last_success_timestamp_seconds{instance="a-1"}', values: '0+60x90'}
      - {series: 'tiercel_aggregator_backup_last_success_timestamp_seconds{instance="a-2"}', values: '0x90'}
      - {series: 'tiercel_aggregator_backup_interval_seconds{instance="a-1"}', values: '600x90'}
      - {series: 'tiercel_aggregator_accounting_imbalance{instance="a-1"}', values: '0x90'}
      - {series: 'tiercel_aggregator_quarantined{instance="a-1"}', values: '0x90'}
      - {series: 'tiercel_aggregator_http_input_alerts_rejected_total{instance="a-1",reason="json"}', values: '0x90'}
      - {series: 'tiercel_aggregator_notifications_oldest_pending_timestamp_seconds{instance="a-1",receiver="pager"}', values: '0+60x90'}
      - {series: 'tiercel_aggregator_notifications_failed_total{instance="a-1",reason="expired"}', values: '7x90'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[90m])', eval_time: 90m}

  - name: every alert fires
    interval: 1m
    input_series:
      - {series: 'tiercel_agent_hook_state{instance="web-1",hook="sys_exit",state="failed"}', values: '1x90'}
      - {series: 'tiercel_agent_events_dropped_total{instance="web-1",class="critical"}', values: '0x85 1x5'}
      - {series: 'tiercel_agent_queue_alerts_dropped_total{instance="web-1",reason="uplink_stopped"}', values: '0x90'}
      - {series: 'tiercel_agent_spool_alerts_dropped_total{instance="web-1",reason="over_quota"}', values: '0x85 1x5'}
      - {series: 'up{instance="web-2"}', values: '1x30 0x60'}
      - {series: 'tiercel_agent_rules_enabled{instance="web-2"}', values: '90x30'}
      - {series: 'tiercel_agent_uplink_connected{instance="web-1"}', values: '0x90'}
      - {series: 'tiercel_agent_spool_write_errors_total{instance="web-1"}', values: '0x85 1x5'}
      - {series: 'tiercel_agent_rule_reloads_total{instance="web-1",result="failed"}', values: '0x85 1x5'}
      - {series: 'tiercel_aggregator_http_input_alerts_rejected_total{instance="a-1",reason="json"}', values: '0x85 1x5'}
      - {series: 'tiercel_aggregator_raft_has_leader{instance="a-1"}', values: '0x90'}
      - {series: 'tiercel_aggregator_raft_peer_reachable{instance="a-1",member="2"}', values: '0x90'}
      - {series: 'tiercel_aggregator_agents{instance="a-1",state="offline"}', values: '1x90'}
      - {series: 'tiercel_aggregator_raft_leader_changes_total{instance="a-1"}', values: '0+1x90'}
      - {series: 'tiercel_aggregator_raft_log_fsync_duration_seconds_bucket{instance="a-1",le="0.5"}', values: '0+90x90'}
      - {series: 'tiercel_aggregator_raft_log_fsync_duration_seconds_bucket{instance="a-1",le="1"}', values: '0+100x90'}
      - {series: 'tiercel_aggregator_raft_log_fsync_duration_seconds_bucket{instance="a-1",le="+Inf"}', values: '0+100x90'}
      - {series: 'tiercel_aggregator_raft_proposals_failed_total{instance="a-1"}', values: '0+600x90'}
      - {series: 'tiercel_aggregator_raft_peer_round_trip_time_seconds{instance="a-1",member="2"}', values: '0.2x90'}
      - {series: 'tiercel_aggregator_raft_peer_clock_skew_seconds{instance="a-1",member="2"}', values: '-3x90'}
      - {series: 'tiercel_aggregator_disk_free_bytes{instance="a-1"}', values: '130-1x90'}
      - {series: 'tiercel_aggregator_disk_size_bytes{instance="a-1"}', values: '1000x90'}
      - {series: 'tiercel_aggregator_raft_log_size_bytes{instance="a-1"}', values: '3000000000x90'}
      - {series: 'tiercel_aggregator_history_dropped_alerts_total{instance="a-1"}', values: '0x85 1x5'}
      - {series: 'tiercel_aggregator_component_state{instance="a-1",component="retention",state="degraded"}', values: '1x90'}
      - {series: 'tiercel_aggregator_config_errors{instance="a-1"}', values: '1x90'}
      - {series: 'tiercel_aggregator_certificate_expiry_seconds{instance="a-1"}', values: '86400-60x90'}
      - {series: 'tiercel_aggregator_backup_last_success_timestamp_seconds{instance="a-1"}', values: '0x90'}
      - {series: 'tiercel_aggregator_backup_interval_seconds{instance="a-1"}', values: '600x90'}
      - {series: 'tiercel_aggregator_accounting_imbalance{instance="a-1"}', values: '1x90'}
      - {series: 'tiercel_aggregator_quarantined{instance="a-1"}', values: '1x90'}
      - {series: 'tiercel_aggregator_memory_used_bytes{instance="a-1"}', values: '95x90'}
      - {series: 'tiercel_aggregator_memory_limit_bytes{instance="a-1"}', values: '100x90'}
      - {series: 'tiercel_aggregator_notifications_oldest_pending_timestamp_seconds{instance="a-1",receiver="pager"}', values: '60x90'}
      - {series: 'tiercel_aggregator_notifications_failed_total{instance="a-1",reason="expired"}', values: '0x85 1x5'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="TiercelAgentHookFailed"}', value: 1}
          - {labels: '{alertname="TiercelAgentDroppingEvents"}', value: 1}
          - {labels: '{alertname="TiercelAgentDroppingAlerts"}', value: 1}
          - {labels: '{alertname="TiercelAgentDown"}', value: 1}
          - {labels: '{alertname="TiercelAgentDisconnected"}', value: 1}
          - {labels: '{alertname="TiercelAgentSpoolWriteErrors"}', value: 1}
          - {labels: '{alertname="TiercelAgentRulesReloadFailed"}', value: 1}
          - {labels: '{alertname="TiercelNoLeader"}', value: 1}
          - {labels: '{alertname="TiercelMemberDown"}', value: 1}
          - {labels: '{alertname="TiercelAgentsOffline"}', value: 1}
          - {labels: '{alertname="TiercelFrequentLeaderChanges"}', value: 1}
          - {labels: '{alertname="TiercelHighFsyncLatency"}', value: 1}
          - {labels: '{alertname="TiercelProposalsFailing"}', value: 1}
          - {labels: '{alertname="TiercelHighPeerLatency"}', value: 1}
          - {labels: '{alertname="TiercelClockSkew"}', value: 1}
          - {labels: '{alertname="TiercelDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="TiercelDiskFillingUp"}', value: 1}
          - {labels: '{alertname="TiercelMemoryAlmostFull"}', value: 1}
          - {labels: '{alertname="TiercelRaftLogTooLarge"}', value: 1}
          - {labels: '{alertname="TiercelHistoryIncomplete"}', value: 1}
          - {labels: '{alertname="TiercelHistoryFull"}', value: 1}
          - {labels: '{alertname="TiercelConfigInvalid"}', value: 1}
          - {labels: '{alertname="TiercelCertificateExpiring"}', value: 1}
          - {labels: '{alertname="TiercelBackupOverdue"}', value: 1}
          - {labels: '{alertname="TiercelAccountingImbalance"}', value: 1}
          - {labels: '{alertname="TiercelMemberQuarantined"}', value: 1}
          - {labels: '{alertname="TiercelAlertsRejected"}', value: 1}
          - {labels: '{alertname="TiercelNotificationsStuck"}', value: 1}
          - {labels: '{alertname="TiercelNotificationsFailed"}', value: 1}
