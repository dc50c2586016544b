//! Uplink status and metrics.

use std::time::Instant;

use bytes::Bytes;
use metrics::{Counter, Gauge};
use tiercel_agent_host::internal_alert::{self, number};
use tiercel_agent_host::metrics::{counter, counter_with, gauge, gauge_with};
use tiercel_alert::{Alert, InternalRule, Priority, Timestamp};
use tiercel_detection::OutputContext;

use super::spool::{SkipReason, SpoolCounts};

/// The state of the connection to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionState {
    /// There is no connection.
    Disconnected {
        /// Why the last attempt failed or the last connection closed. `None` before the first
        /// attempt.
        reason: Option<String>,
    },
    Connecting {
        /// The aggregator's address.
        address: String,
    },
    Connected {
        /// The aggregator's address.
        address: String,
    },
}

/// Counters since startup, plus the connection state. The spool counters are a consistent snapshot,
/// so `recovered + spooled = acked + skipped + pending`.
#[derive(Debug, Clone)]
pub struct UplinkStatus {
    /// The spool counters.
    pub spool: SpoolCounts,
    /// Alerts sent, including retransmissions.
    pub sent: u64,
    /// Alerts that were resent.
    pub retransmitted: u64,
    /// Connections after the first one.
    pub reconnects: u64,
    /// Batches that an aggregator rejected or deferred.
    pub rejected_batches: u64,
    /// Messages that were skipped because their type is unknown.
    pub unknown_messages: u64,
    pub connection: ConnectionState,
    /// When the agent last had a working connection, or when it started if it never had one.
    pub last_contact_at: Instant,
    /// When the worker last finished a loop iteration, which it does at least every 500ms unless
    /// the disk hangs.
    pub last_progress_at: Instant,
}

/// The heartbeat data that the rest of the agent provides.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Events evaluated since startup.
    pub events_total: u64,
    /// Events lost since startup.
    pub lost_total: u64,
    /// The state of each hook.
    pub capabilities: Vec<String>,
    pub dropped_by_class: Vec<(&'static str, u64)>,
    /// The kinds of activity that aren't monitored because their hooks failed.
    pub not_monitored: Vec<&'static str>,
    /// The digest of the rule files.
    pub rules_sha256: String,
    /// A description of the rules, sent when the cluster requests it.
    pub rules_description: Bytes,
    /// The digest of the BPF programs.
    pub bpf_programs_sha256: String,
    /// `None` if the node has no responder.
    pub is_response_suspended: Option<bool>,
    pub watches_version: u64,
}

impl UplinkStatus {
    /// Returns an internal alert if the previous run was killed while it held alerts only in
    /// memory. Call this after startup.
    pub fn data_loss_alert(&self, context: &OutputContext, now: Timestamp) -> Option<Alert> {
        let lost = *self.spool.skipped.get(&SkipReason::DiskFailed)?;
        let alerts = if lost == 1 { "alert" } else { "alerts" };
        let rule = InternalRule::AlertsLost;
        let message = format!(
            "{rule}. Lost {lost} {alerts} because the agent was killed while the spool \
             disk was full or failing."
        );
        Some(internal_alert::alert(
            context,
            rule,
            Priority::Critical,
            &message,
            vec![number("n_lost", lost)],
            now,
        ))
    }
}

/// The metrics that export an [`UplinkStatus`].
#[derive(Debug)]
pub struct UplinkMetrics {
    recovered: Counter,
    spooled: Counter,
    acked: Counter,
    dropped: [Counter; SkipReason::EXPORTED.len()],
    pending: Gauge,
    write_errors: Counter,
    disk_bytes: Gauge,
    memory_bytes: Gauge,
    sent: Counter,
    retransmitted: Counter,
    reconnects: Counter,
    rejected_batches: Counter,
    unknown_messages: Counter,
    connected: Gauge,
}

impl Default for UplinkMetrics {
    fn default() -> Self {
        let bytes = |location| {
            gauge_with(
                "tiercel_agent_spool_bytes",
                "Spool size in bytes, by location.",
                &[("location", location)],
            )
        };
        Self {
            recovered: counter(
                "tiercel_agent_spool_alerts_recovered_total",
                "Alerts from earlier runs recovered from the spool at startup.",
            ),
            spooled: counter(
                "tiercel_agent_alerts_spooled_total",
                "Alerts written to the spool.",
            ),
            acked: counter(
                "tiercel_agent_alerts_acked_total",
                "Alerts stored by a quorum of cluster members.",
            ),
            dropped: SkipReason::EXPORTED.map(|reason| {
                let description = "Alerts dropped from the spool, by reason.";
                counter_with(
                    "tiercel_agent_spool_alerts_dropped_total",
                    description,
                    &[("reason", reason.name())],
                )
            }),
            pending: gauge(
                "tiercel_agent_spool_alerts_pending",
                "Alerts in the spool that are waiting for an ack.",
            ),
            write_errors: counter(
                "tiercel_agent_spool_write_errors_total",
                "Failed spool writes.",
            ),
            disk_bytes: bytes("disk"),
            memory_bytes: bytes("memory"),
            sent: counter(
                "tiercel_agent_uplink_alerts_sent_total",
                "Alerts sent to an aggregator, including retransmissions.",
            ),
            retransmitted: counter(
                "tiercel_agent_uplink_alerts_retransmitted_total",
                "Alerts resent because they were not acked.",
            ),
            reconnects: counter(
                "tiercel_agent_uplink_reconnects_total",
                "Reconnections to the cluster.",
            ),
            rejected_batches: counter(
                "tiercel_agent_uplink_batches_rejected_total",
                "Batches that an aggregator rejected or deferred.",
            ),
            unknown_messages: counter(
                "tiercel_agent_uplink_unknown_messages_total",
                "Messages from aggregators that the agent skipped because it does not know their type.",
            ),
            connected: gauge(
                "tiercel_agent_uplink_connected",
                "Whether the agent is connected to an aggregator (1) or not (0).",
            ),
        }
    }
}

impl UplinkMetrics {
    /// Publishes a status snapshot.
    pub fn publish(&self, status: &UplinkStatus) {
        let spool = &status.spool;
        self.recovered.absolute(spool.recovered);
        self.spooled.absolute(spool.spooled);
        self.acked.absolute(spool.acked);
        for (reason, counter) in SkipReason::EXPORTED.iter().zip(&self.dropped) {
            counter.absolute(spool.skipped.get(reason).copied().unwrap_or_default());
        }
        self.pending.set(spool.pending as f64);
        self.write_errors.absolute(spool.write_errors);
        self.disk_bytes.set(spool.disk_bytes as f64);
        self.memory_bytes.set(spool.memory_bytes as f64);

        self.sent.absolute(status.sent);
        self.retransmitted.absolute(status.retransmitted);
        self.reconnects.absolute(status.reconnects);
        self.rejected_batches.absolute(status.rejected_batches);
        self.unknown_messages.absolute(status.unknown_messages);
        let is_connected = matches!(status.connection, ConnectionState::Connected { .. });
        self.connected.set(if is_connected { 1.0 } else { 0.0 });
    }
}
