//! The metric families that are read at scrape time.

use super::exposition::{Family, counter, gauge, histogram};

pub(super) const EVENT_EXPORTER_ACTIVE: Family = gauge(
    "tiercel_aggregator_event_exporter_active",
    "1 on the member that exports falco_events for the whole cluster.",
);
// This counter has no suffix `_total`, because falco-exporter names it so.
pub(super) const FALCO_EVENTS: Family = counter(
    "falco_events",
    "Alerts by the labels of falco-exporter. Priority 0 is emergency, 7 is debug.",
);

// These metrics have the names of falcosidekick, which numbers priorities in the opposite order.
pub(super) const SIDEKICK_EVENTS: Family = counter(
    "falcosecurity_falcosidekick_falco_events_total",
    "Alerts by the labels of falcosidekick. Priority 8 is emergency, 1 is debug.",
);
pub(super) const INPUT_PENDING_BYTES: Family = gauge(
    "tiercel_aggregator_http_input_pending_bytes",
    "Size of the alerts from the HTTP input of this member that wait for the cluster.",
);

// These metrics have the names of Alertmanager.
pub(super) const ALERTMANAGER_RECEIVED: Family = counter(
    "alertmanager_alerts_received_total",
    "Accepted alerts (replicated).",
);
pub(super) const ALERTMANAGER_INVALID: Family = counter(
    "alertmanager_alerts_invalid_total",
    "Items that were no valid alerts (replicated).",
);
pub(super) const ALERTMANAGER_SILENCES: Family =
    gauge("alertmanager_silences", "Silences by state (replicated).");

pub(super) const BUILD_INFO: Family = gauge(
    "tiercel_aggregator_build_info",
    "Version of the aggregator, as a label with the value 1.",
);

pub(super) const CONFIG_VERSION: Family = gauge(
    "tiercel_aggregator_config_version",
    "Version of the shared configuration that this member uses; 0 until the cluster has one.",
);
// Alertmanager has a metric with the same suffix and meaning.
pub(super) const CONFIG_RELOAD_SUCCESSFUL: Family = gauge(
    "tiercel_aggregator_config_last_reload_successful",
    "Whether the configuration file of this member is valid.",
);
pub(super) const CONFIG_ERRORS: Family = gauge(
    "tiercel_aggregator_config_errors",
    "Errors because of which this member cannot use some receivers of the shared configuration, such as missing files.",
);

// The following metrics are replicated: they are equal on all members at the same log index.
// Aggregate them over members with max, never with sum.
pub(super) const ACCEPTED: Family = counter(
    "tiercel_aggregator_alerts_accepted_total",
    "Accepted alerts, without retransmissions (replicated).",
);
pub(super) const OUTCOMES: Family = counter(
    "tiercel_aggregator_alert_outcomes_total",
    "Accepted alerts by outcome. The sum equals alerts_accepted_total (replicated).",
);
pub(super) const RETRANSMITTED: Family = counter(
    "tiercel_aggregator_ingest_retransmitted_total",
    "Alerts received again with the same ID (replicated).",
);
pub(super) const INVALID: Family = counter(
    "tiercel_aggregator_ingest_invalid_total",
    "Received items that are no valid alerts (replicated).",
);
pub(super) const ACKED_BY_PREVIOUS_CLUSTER: Family = counter(
    "tiercel_aggregator_ingest_acked_by_previous_cluster_total",
    "Alerts skipped by agents because a previous cluster, whose state was lost, had acked them (replicated).",
);
pub(super) const AGENT_ALERTS_DROPPED: Family = counter(
    "tiercel_aggregator_agent_alerts_dropped_total",
    "Alerts dropped by agents, by reason (replicated).",
);
pub(super) const REJECTED_BATCHES: Family = counter(
    "tiercel_aggregator_ingest_batches_rejected_total",
    "Rejected batches by reason (replicated).",
);
pub(super) const PRODUCERS_EXPIRED: Family = counter(
    "tiercel_aggregator_producers_expired_total",
    "Spool lanes removed because they were inactive (replicated).",
);
pub(super) const OVERFLOWED: Family = counter(
    "tiercel_aggregator_alerts_overflowed_total",
    "Alerts counted in an overflow incident because their sender had used up its share (replicated).",
);
pub(super) const ROUTED: Family = counter(
    "tiercel_aggregator_routed_alerts_total",
    "Pairs of alert and receiver by outcome (replicated).",
);
pub(super) const NOTIFICATIONS: Family = counter(
    "tiercel_aggregator_notifications_total",
    "Created notifications (replicated).",
);
pub(super) const DELIVERED: Family = counter(
    "tiercel_aggregator_notifications_delivered_total",
    "Delivered notifications (replicated).",
);
pub(super) const FAILED: Family = counter(
    "tiercel_aggregator_notifications_failed_total",
    "Failed notifications by reason (replicated).",
);
pub(super) const INCIDENTS: Family = gauge(
    "tiercel_aggregator_incidents",
    "Incidents by status. Closed ones are kept for 90 days (replicated).",
);
pub(super) const INCIDENTS_OPENED: Family = counter(
    "tiercel_aggregator_incidents_opened_total",
    "Incidents that have needed a decision (replicated).",
);
pub(super) const INCIDENTS_EXPIRED: Family = counter(
    "tiercel_aggregator_incidents_expired_total",
    "Incidents that left the queue without a decision because their sender had too many (replicated).",
);
pub(super) const WAITING: Family = gauge(
    "tiercel_aggregator_findings_pending",
    "Pairs of finding and receiver that wait for a reply, a group or a summary (replicated).",
);
pub(super) const INHIBITION_SOURCES_DROPPED: Family = counter(
    "tiercel_aggregator_inhibition_sources_dropped_total",
    "Source alerts of inhibition rules that inhibit nothing because their sender had too many (replicated).",
);
pub(super) const DEAD_LETTERS: Family = gauge(
    "tiercel_aggregator_dead_letters",
    "Undeliverable notifications and archive alerts that can be resent (replicated).",
);
pub(super) const MESSAGES_EVICTED: Family = counter(
    "tiercel_aggregator_messages_evicted_total",
    "Messages that are not updated any more because there were too many (replicated).",
);
pub(super) const DEAD_LETTERS_EVICTED: Family = counter(
    "tiercel_aggregator_dead_letters_evicted_total",
    "Dead letters evicted because there were too many (replicated).",
);
pub(super) const RESENT: Family = counter(
    "tiercel_aggregator_notifications_resent_total",
    "Resent dead letters (replicated).",
);
pub(super) const CANCELLED: Family = counter(
    "tiercel_aggregator_notifications_cancelled_total",
    "Pending notifications cancelled by a silence (replicated).",
);
pub(super) const SILENCES: Family = gauge(
    "tiercel_aggregator_silences",
    "Silences by state (replicated).",
);
pub(super) const AGENTS: Family = gauge(
    "tiercel_aggregator_agents",
    "Listed agents by state (replicated).",
);
pub(super) const AGENT_LIMIT_EXCEEDED: Family = counter(
    "tiercel_aggregator_agent_limit_exceeded_total",
    "Heartbeats of agents that were not listed because there are too many (replicated).",
);
pub(super) const RETRIES: Family = counter(
    "tiercel_aggregator_notification_retries_total",
    "Failed delivery attempts that are retried (replicated).",
);
pub(super) const RESULT_UNKNOWN: Family = counter(
    "tiercel_aggregator_notification_result_unknown_total",
    "Delivery attempts with an unknown result (replicated).",
);
pub(super) const IMBALANCE: Family = gauge(
    "tiercel_aggregator_accounting_imbalance",
    "Difference between counters that must be equal. Any value except 0 is a bug (replicated).",
);
pub(super) const PENDING: Family = gauge(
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
    "Accepted alerts that are not archived yet (replicated).",
);

// The following metrics describe only this member.
pub(super) const ATTEMPTS: Family = counter(
    "tiercel_aggregator_notification_attempts_total",
    "Delivery attempts of this member by receiver and outcome.",
);
pub(super) const LATENCY: Family = histogram(
    "tiercel_aggregator_notification_latency_seconds",
    "Duration of delivery attempts of this member.",
);
pub(super) const INGEST_STREAMS: Family = gauge(
    "tiercel_aggregator_ingest_streams",
    "Agents connected to this member.",
);
pub(super) const RAFT_ROLE: Family = gauge(
    "tiercel_aggregator_raft_role",
    "Role of this member: 1 for the current role, else 0.",
);
pub(super) const RAFT_TERM: Family = gauge("tiercel_aggregator_raft_term", "Current Raft term.");
pub(super) const RAFT_HAS_LEADER: Family = gauge(
    "tiercel_aggregator_raft_has_leader",
    "1 if this member has a leader, else 0.",
);
pub(super) const RAFT_LEADER: Family = gauge(
    "tiercel_aggregator_raft_leader_id",
    "Member ID of the leader, 0 without a leader.",
);
pub(super) const RAFT_LAST_LOG: Family = gauge(
    "tiercel_aggregator_raft_last_log_index",
    "Index of the last log entry of this member.",
);
pub(super) const RAFT_APPLIED: Family = gauge(
    "tiercel_aggregator_raft_applied_index",
    "Index of the last log entry applied by this member.",
);
pub(super) const RAFT_SNAPSHOT: Family = gauge(
    "tiercel_aggregator_raft_snapshot_index",
    "Index of the last log entry in the snapshot of this member.",
);
pub(super) const RAFT_LAST_QUORUM_CONTACT: Family = gauge(
    "tiercel_aggregator_raft_last_quorum_contact_seconds",
    "Time since a quorum last responded to this leader. Absent on followers.",
);
pub(super) const RAFT_MEMBERS: Family = gauge(
    "tiercel_aggregator_raft_members",
    "Members of the cluster, voters and learners.",
);
pub(super) const RAFT_MATCH_INDEX: Family = gauge(
    "tiercel_aggregator_raft_match_index",
    "Index of the last log entry replicated to each member. Absent on followers.",
);
pub(super) const RAFT_LOG_BYTES: Family = gauge(
    "tiercel_aggregator_raft_log_size_bytes",
    "Size of the Raft log.",
);
pub(super) const RAFT_PEER_REACHABLE: Family = gauge(
    "tiercel_aggregator_raft_peer_reachable",
    "1 if the member responded to the last probe of this member, else 0.",
);
pub(super) const RAFT_PEER_ROUND_TRIP: Family = gauge(
    "tiercel_aggregator_raft_peer_round_trip_time_seconds",
    "Round-trip time of the last probe to the member.",
);
pub(super) const RAFT_PEER_CLOCK: Family = gauge(
    "tiercel_aggregator_raft_peer_clock_skew_seconds",
    "Clock skew of the member; positive if its clock is ahead. Accurate to the round-trip time.",
);
pub(super) const QUARANTINED: Family = gauge(
    "tiercel_aggregator_quarantined",
    "1 if the state of this member differs from the quorum's. It does not vote or serve requests and must be replaced.",
);
pub(super) const COMPONENT_STATE: Family = gauge(
    "tiercel_aggregator_component_state",
    "1 for the current state of each component of this member, and of each receiver: ok, degraded or failed.",
);
pub(super) const BACKUP_INTERVAL: Family = gauge(
    "tiercel_aggregator_backup_interval_seconds",
    "Configured time between backups. Absent without a schedule.",
);
pub(super) const BACKUP_SUCCEEDED: Family = gauge(
    "tiercel_aggregator_backup_last_success_timestamp_seconds",
    "Time of the newest backup in the directory of this member, 0 if there is none. Use max over members.",
);
pub(super) const BACKUP_FAILED: Family = gauge(
    "tiercel_aggregator_backup_last_failure_timestamp_seconds",
    "Time of the last failed backup of this member, 0 if the last attempt succeeded.",
);
pub(super) const DISK_FREE: Family = gauge(
    "tiercel_aggregator_disk_free_bytes",
    "Free disk space in data_dir.",
);
pub(super) const DISK_TOTAL: Family = gauge(
    "tiercel_aggregator_disk_size_bytes",
    "Size of the disk of data_dir.",
);
pub(super) const HISTORY_ALERTS: Family = gauge(
    "tiercel_aggregator_history_alerts",
    "Alerts in the history.",
);
pub(super) const HISTORY_BYTES: Family = gauge(
    "tiercel_aggregator_history_bytes",
    "Size of the files of the history.",
);
pub(super) const HISTORY_MISSING: Family = gauge(
    "tiercel_aggregator_history_missing_alerts",
    "Alerts that the history lacks, and copies if a member has them.",
);
pub(super) const HISTORY_QUEUED: Family = gauge(
    "tiercel_aggregator_history_queued_alerts",
    "Alerts waiting for the history writer.",
);
pub(super) const HISTORY_DROPPED: Family = counter(
    "tiercel_aggregator_history_dropped_alerts_total",
    "Alerts that did not reach the history through the log: its disk failed, or this member got a snapshot without them.",
);
pub(super) const HISTORY_CACHE_EVICTED: Family = counter(
    "tiercel_aggregator_history_cache_evicted_alerts_total",
    "Alerts evicted from the cache of searches. They are still in the history.",
);
pub(super) const HISTORY_REMOVED: Family = counter(
    "tiercel_aggregator_history_removed_alerts_total",
    "Alerts removed from the history: expired by retention_time, or evicted by retention_size.",
);
pub(super) const HISTORY_ERRORS: Family = counter(
    "tiercel_aggregator_history_write_errors_total",
    "Failed writes to the history. The writer retries them.",
);
pub(super) const HISTORY_NEWEST: Family = gauge(
    "tiercel_aggregator_history_newest_timestamp_seconds",
    "Time of the newest alert in the history.",
);
pub(super) const SERIES: Family = gauge(
    "tiercel_aggregator_event_series",
    "Series of falco_events. Alerts beyond the limit have the label value other.",
);
pub(super) const SERIES_OVERFLOW: Family = counter(
    "tiercel_aggregator_event_series_overflow_alerts_total",
    "Alerts with the label value other because there were too many series.",
);
pub(super) const CONNECTIONS_REJECTED: Family = counter(
    "tiercel_aggregator_connections_rejected_total",
    "Connections and requests that this member has ended because the TLS handshake failed or a limit was exceeded, by reason.",
);
pub(super) const CERTIFICATE_EXPIRATION: Family = gauge(
    "tiercel_aggregator_certificate_expiration_timestamp_seconds",
    "Expiration time of the certificate of this member.",
);
pub(super) const CERTIFICATE_EXPIRY: Family = gauge(
    "tiercel_aggregator_certificate_expiry_seconds",
    "Time until the certificate of this member expires. Negative after expiration.",
);
