//! The metric families that are read at scrape time.

use super::exposition::{Family, counter, gauge, histogram};

pub(super) const EVENT_EXPORTER_ACTIVE: Family = gauge(
    "tiercel_aggregator_event_exporter_active",
    "1 on the member that exports falco_events for the whole cluster.",
);
// No `_total` suffix, for compatibility with falco-exporter.
pub(super) const FALCO_EVENTS: Family = counter(
    "falco_events",
    "Alerts, with falco-exporter labels. Priority 0 is emergency and 7 is debug.",
);

// For compatibility with falcosidekick, which numbers priorities in reverse.
pub(super) const SIDEKICK_EVENTS: Family = counter(
    "falcosecurity_falcosidekick_falco_events_total",
    "Alerts, with falcosidekick labels. Priority 8 is emergency and 1 is debug.",
);

// Alertmanager-compatible metrics.
pub(super) const ALERTMANAGER_RECEIVED: Family = counter(
    "alertmanager_alerts_received_total",
    "Accepted alerts (replicated).",
);
pub(super) const ALERTMANAGER_INVALID: Family = counter(
    "alertmanager_alerts_invalid_total",
    "Invalid alerts received (replicated).",
);
pub(super) const ALERTMANAGER_SILENCES: Family =
    gauge("alertmanager_silences", "Silences by state (replicated).");

pub(super) const BUILD_INFO: Family = gauge(
    "tiercel_aggregator_build_info",
    "A constant 1, labeled with the aggregator version.",
);

// Alertmanager has a metric with the same suffix and meaning.
pub(super) const CONFIG_RELOAD_SUCCESSFUL: Family = gauge(
    "tiercel_aggregator_config_last_reload_successful",
    "Whether this member's configuration files are valid.",
);
pub(super) const CONFIG_ERRORS: Family = gauge(
    "tiercel_aggregator_config_errors",
    "Errors that prevent this member from using parts of the shared configuration, such as \
     missing files.",
);

// The following metrics come from the replicated state, so members that have applied the same log
// entries report the same values. Aggregate them across members with `max`, never `sum`.
pub(super) const ACCEPTED: Family = counter(
    "tiercel_aggregator_alerts_accepted_total",
    "Accepted alerts, excluding retransmissions (replicated).",
);
pub(super) const OUTCOMES: Family = counter(
    "tiercel_aggregator_alert_outcomes_total",
    "Accepted alerts by outcome. The sum equals alerts_accepted_total (replicated).",
);
pub(super) const RETRANSMITTED: Family = counter(
    "tiercel_aggregator_ingest_retransmitted_total",
    "Alerts received again with the same ID (replicated).",
);
pub(super) const ACKED_BY_PREVIOUS_CLUSTER: Family = counter(
    "tiercel_aggregator_ingest_acked_by_previous_cluster_total",
    "Alerts that agents skipped because they were acked by a previous cluster whose state was \
     lost (replicated).",
);
pub(super) const AGENT_ALERTS_DROPPED: Family = counter(
    "tiercel_aggregator_agent_alerts_dropped_total",
    "Alerts dropped by agents, by reason (replicated).",
);
pub(super) const REJECTED_BATCHES: Family = counter(
    "tiercel_aggregator_ingest_batches_rejected_total",
    "Rejected batches by reason (replicated).",
);
pub(super) const OVERFLOWED: Family = counter(
    "tiercel_aggregator_alerts_overflowed_total",
    "Alerts added to an overflow incident because their sender exceeded its quota (replicated).",
);
pub(super) const NOTIFICATIONS_DELIVERED: Family = counter(
    "tiercel_aggregator_notifications_delivered_total",
    "Notifications delivered (replicated).",
);
pub(super) const NOTIFICATIONS_FAILED: Family = counter(
    "tiercel_aggregator_notifications_failed_total",
    "Failed notifications by reason (replicated).",
);
pub(super) const INCIDENTS: Family = gauge(
    "tiercel_aggregator_incidents",
    "Incidents by status. Closed incidents are kept for 90 days, and true positives longer (replicated).",
);
pub(super) const INCIDENTS_EXPIRED: Family = counter(
    "tiercel_aggregator_incidents_expired_total",
    "Incidents that expired without being triaged because their sender exceeded its quota \
     (replicated).",
);
pub(super) const INHIBITION_SOURCES_DROPPED: Family = counter(
    "tiercel_aggregator_inhibition_sources_dropped_total",
    "Inhibition source alerts ignored because their sender exceeded its quota (replicated).",
);
pub(super) const REPEATS_UNTRACKED: Family = counter(
    "tiercel_aggregator_repeats_untracked_total",
    "Notifications whose repeats will notify people again, because too many are being tracked \
     (replicated).",
);
pub(super) const EXECS_EVICTED: Family = counter(
    "tiercel_aggregator_execs_evicted_total",
    "Exec sessions and requests that can no longer be matched because their sender reached a limit \
     (replicated).",
);
pub(super) const DEAD_LETTERS: Family = gauge(
    "tiercel_aggregator_dead_letters",
    "Undeliverable notifications and archive alerts that can be resent (replicated).",
);
pub(super) const MESSAGES_EVICTED: Family = counter(
    "tiercel_aggregator_messages_evicted_total",
    "Sent messages that are no longer updated because the tracking limit was reached (replicated).",
);
pub(super) const DEAD_LETTERS_EVICTED: Family = counter(
    "tiercel_aggregator_dead_letters_evicted_total",
    "Dead letters evicted because the limit was reached (replicated).",
);
pub(super) const NOTIFICATIONS_CANCELED: Family = counter(
    "tiercel_aggregator_notifications_canceled_total",
    "Pending notifications canceled by a silence or replaced by a later incident change (replicated).",
);
pub(super) const AGENTS: Family = gauge(
    "tiercel_aggregator_agents",
    "Known agents by state (replicated).",
);
pub(super) const HOSTS: Family = gauge(
    "tiercel_aggregator_hosts",
    "Expected hosts by state: `protected` or `unprotected` (replicated).",
);
pub(super) const AGENT_LIMIT_EXCEEDED: Family = counter(
    "tiercel_aggregator_agent_limit_exceeded_total",
    "Heartbeats from agents that could not be registered because the agent limit was reached \
     (replicated).",
);
pub(super) const IMBALANCE: Family = gauge(
    "tiercel_aggregator_accounting_imbalance",
    "Difference between counters that must be equal. A nonzero value indicates a bug (replicated).",
);
pub(super) const NOTIFICATIONS_PENDING: Family = gauge(
    "tiercel_aggregator_notifications_pending",
    "Undelivered notifications by receiver and state (replicated).",
);
pub(super) const OLDEST_PENDING: Family = gauge(
    "tiercel_aggregator_notifications_oldest_pending_timestamp_seconds",
    "Creation time of the oldest undelivered notification (replicated).",
);
pub(super) const ARCHIVE_ALERTS: Family = counter(
    "tiercel_aggregator_archive_alerts_total",
    "Alerts by archive and result. Missed alerts were removed from the history before they were archived (replicated).",
);
pub(super) const ARCHIVE_LAG: Family = gauge(
    "tiercel_aggregator_archive_lag_alerts",
    "Accepted alerts that have not been archived yet (replicated).",
);

// The following metrics describe only this member.
pub(super) const NOTIFICATION_ATTEMPTS: Family = counter(
    "tiercel_aggregator_notification_attempts_total",
    "Delivery attempts made by this member, by receiver and outcome.",
);
pub(super) const NOTIFICATION_LATENCY: Family = histogram(
    "tiercel_aggregator_notification_latency_seconds",
    "Duration of this member's delivery attempts.",
);
pub(super) const INGEST_STREAMS: Family = gauge(
    "tiercel_aggregator_ingest_streams",
    "Agents connected to this member.",
);
pub(super) const RAFT_TERM: Family = gauge("tiercel_aggregator_raft_term", "Current Raft term.");
pub(super) const RAFT_HAS_LEADER: Family = gauge(
    "tiercel_aggregator_raft_has_leader",
    "1 if this member has a leader, 0 otherwise.",
);
pub(super) const RAFT_LEADER: Family = gauge(
    "tiercel_aggregator_raft_leader_id",
    "Member ID of the leader, or 0 if there is no leader.",
);
pub(super) const RAFT_LAST_LOG: Family = gauge(
    "tiercel_aggregator_raft_last_log_index",
    "Index of this member's last log entry.",
);
pub(super) const RAFT_APPLIED: Family = gauge(
    "tiercel_aggregator_raft_applied_index",
    "Index of the last log entry applied by this member.",
);
pub(super) const RAFT_LAST_QUORUM_CONTACT: Family = gauge(
    "tiercel_aggregator_raft_last_quorum_contact_seconds",
    "Time since a quorum last responded to this leader. Absent on followers.",
);
pub(super) const RAFT_LOG_BYTES: Family = gauge(
    "tiercel_aggregator_raft_log_size_bytes",
    "Size of the Raft log.",
);
pub(super) const RAFT_PEER_REACHABLE: Family = gauge(
    "tiercel_aggregator_raft_peer_reachable",
    "1 if the peer responded to this member's last probe, 0 otherwise.",
);
pub(super) const RAFT_PEER_ROUND_TRIP: Family = gauge(
    "tiercel_aggregator_raft_peer_round_trip_time_seconds",
    "Round-trip time of the last probe to the peer.",
);
pub(super) const RAFT_PEER_CLOCK_SKEW: Family = gauge(
    "tiercel_aggregator_raft_peer_clock_skew_seconds",
    "Peer clock skew, positive if the peer is ahead. Accurate to within the round-trip time.",
);
pub(super) const QUARANTINED: Family = gauge(
    "tiercel_aggregator_quarantined",
    "1 if this member's state has diverged from the quorum's. A quarantined member does not vote \
     or serve requests and must be replaced.",
);
pub(super) const COMPONENT_STATE: Family = gauge(
    "tiercel_aggregator_component_state",
    "1 for the current state (ok, degraded or failed) of each component and receiver on this \
     member.",
);
pub(super) const BACKUP_INTERVAL: Family = gauge(
    "tiercel_aggregator_backup_interval_seconds",
    "Configured backup interval. Absent if backups are not scheduled.",
);
pub(super) const BACKUP_SUCCEEDED_AT: Family = gauge(
    "tiercel_aggregator_backup_last_success_timestamp_seconds",
    "Timestamp of the newest backup in this member's backup directory, or 0 if there is none. \
     Aggregate across members with max.",
);
pub(super) const DISK_FREE: Family = gauge(
    "tiercel_aggregator_disk_free_bytes",
    "Free disk space in data_dir.",
);
pub(super) const DISK_TOTAL: Family = gauge(
    "tiercel_aggregator_disk_size_bytes",
    "Size of the disk that contains data_dir.",
);
pub(super) const HISTORY_BYTES: Family = gauge(
    "tiercel_aggregator_history_bytes",
    "Size of the history on disk.",
);
pub(super) const HISTORY_MISSING: Family = gauge(
    "tiercel_aggregator_history_missing_alerts",
    "Alerts missing from the history. They are backfilled if another member has them.",
);
pub(super) const HISTORY_QUEUED: Family = gauge(
    "tiercel_aggregator_history_queued_alerts",
    "Alerts waiting for the history writer.",
);
pub(super) const HISTORY_DROPPED: Family = counter(
    "tiercel_aggregator_history_dropped_alerts_total",
    "Alerts not written from the log to the history, because the disk failed or this member \
     installed a snapshot that skipped them.",
);
pub(super) const HISTORY_CACHE_EVICTED: Family = counter(
    "tiercel_aggregator_history_cache_evicted_alerts_total",
    "Alerts evicted from the search cache. They remain in the history.",
);
pub(super) const HISTORY_REMOVED: Family = counter(
    "tiercel_aggregator_history_removed_alerts_total",
    "Alerts removed from the history: expired by retention_time, or evicted by retention_size.",
);
pub(super) const SERIES_OVERFLOW: Family = counter(
    "tiercel_aggregator_event_series_overflow_alerts_total",
    "Alerts labeled 'other' because the series limit was reached.",
);
pub(super) const CONNECTIONS_REJECTED: Family = counter(
    "tiercel_aggregator_connections_rejected_total",
    "Connections and requests that this member rejected because the TLS handshake failed or a \
     limit was exceeded, by reason.",
);
pub(super) const CERTIFICATE_EXPIRES_IN: Family = gauge(
    "tiercel_aggregator_certificate_expiry_seconds",
    "Time until this member's certificate expires. Negative if it has already expired.",
);
