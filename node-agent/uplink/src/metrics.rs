//! Uplink status and metrics.

use std::time::Instant;

use bytes::Bytes;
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

    pub fn publish_metrics(&self) {
        publish_spool_metrics(&self.spool);

        counter(
            "tiercel_agent_uplink_unknown_messages_total",
            "Messages from aggregators that the agent skipped because it does not know their type.",
        )
        .absolute(self.unknown_messages);
        let is_connected = matches!(self.connection, ConnectionState::Connected { .. });
        gauge(
            "tiercel_agent_uplink_connected",
            "Whether the agent is connected to an aggregator (1) or not (0).",
        )
        .set(u8::from(is_connected));
    }
}

fn publish_spool_metrics(spool: &SpoolCounts) {
    counter(
        "tiercel_agent_spool_alerts_recovered_total",
        "Alerts from earlier runs recovered from the spool at startup.",
    )
    .absolute(spool.recovered);
    counter(
        "tiercel_agent_alerts_spooled_total",
        "Alerts written to the spool.",
    )
    .absolute(spool.spooled);
    counter(
        "tiercel_agent_alerts_acked_total",
        "Alerts stored by a quorum of cluster members.",
    )
    .absolute(spool.acked);
    for reason in SkipReason::EXPORTED {
        counter_with(
            "tiercel_agent_spool_alerts_dropped_total",
            "Alerts dropped from the spool, by reason.",
            &[("reason", reason.name())],
        )
        .absolute(spool.skipped.get(&reason).copied().unwrap_or_default());
    }
    gauge(
        "tiercel_agent_spool_alerts_pending",
        "Alerts in the spool that are waiting for an ack.",
    )
    .set(spool.pending as f64);

    counter(
        "tiercel_agent_spool_write_errors_total",
        "Failed spool writes.",
    )
    .absolute(spool.write_errors);
    for (location, bytes) in [
        ("disk", spool.disk_bytes as f64),
        ("memory", spool.memory_bytes as f64),
    ] {
        gauge_with(
            "tiercel_agent_spool_bytes",
            "Spool size in bytes, by location.",
            &[("location", location)],
        )
        .set(bytes);
    }
}
