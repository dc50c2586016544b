//! Requests to the HTTP input of this node, and why alerts were rejected.
//!
//! Falco does not read the response, so this is the only place where an operator learns of a lost
//! alert.

use std::collections::VecDeque;

use metrics::{Counter, counter};
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_state::UnixMillis;

/// Limit for the rejections that are kept. Older ones are in the log.
const REJECTIONS_MAX: usize = 20;

/// Counts the requests to the HTTP input since this process has started.
#[derive(Debug)]
pub struct InputStats {
    accepted: Counter,
    rejected: Counter,
    corrected_alerts: Counter,
    /// Indexed by [`RejectionReason`].
    rejected_alerts: [Counter; RejectionReason::ALL.len()],
    /// The latest rejections, newest first, each with its time and the address of its sender.
    latest: Mutex<VecDeque<(UnixMillis, Text, Rejection)>>,
}

/// Why the HTTP input rejected an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RejectionReason {
    /// The request has no valid token.
    Token,
    /// The method is not POST.
    Method,
    /// The body is too large, incomplete or compressed in an unknown format.
    Body,
    /// The body is not valid JSON.
    Json,
    /// The alert has no rule or no valid priority.
    Alert,
    /// The cluster could not store the alert in time, or too many alerts were pending.
    NotStored,
}

impl RejectionReason {
    pub const ALL: [Self; 6] = [
        Self::Token,
        Self::Method,
        Self::Body,
        Self::Json,
        Self::Alert,
        Self::NotStored,
    ];

    /// Returns the name in logs, metrics and the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A rejected alert, or several alerts of one request that were rejected together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// Why it was rejected.
    pub reason: RejectionReason,
    /// Describes the error.
    pub message: String,
    /// Name of the rule, if known.
    pub rule: String,
    /// Name of the node, if known.
    pub hostname: String,
    /// Number of alerts, as far as known.
    pub alerts: u64,
}

impl Default for InputStats {
    /// Registers the counters with the current metrics recorder.
    fn default() -> Self {
        let requests = |status: &'static str| {
            counter!(
                description: "Requests to the HTTP input of this member.",
                "falcosecurity_falcosidekick_inputs_total",
                "source" => "requests",
                "status" => status,
            )
        };
        Self {
            accepted: requests("accepted"),
            rejected: requests("rejected"),
            corrected_alerts: counter!(
                description: "Alerts from the HTTP input of this member with values that were not valid JSON.",
                "tiercel_aggregator_http_input_alerts_corrected_total",
            ),
            rejected_alerts: RejectionReason::ALL.map(|reason| {
                counter!(
                    description: "Alerts that the HTTP input of this member rejected, by reason. Falco does not send them again.",
                    "tiercel_aggregator_http_input_alerts_rejected_total",
                    "reason" => reason.name(),
                )
            }),
            latest: Mutex::default(),
        }
    }
}

impl InputStats {
    /// Counts a request. It is accepted if all its alerts were stored.
    pub fn count_request(&self, is_accepted: bool) {
        let count = if is_accepted {
            &self.accepted
        } else {
            &self.rejected
        };
        count.increment(1);
    }

    /// Counts a rejection and keeps it for the REST API.
    pub fn reject(&self, at: UnixMillis, sender: &Text, rejection: Rejection) {
        self.rejected_alerts[rejection.reason as usize].increment(rejection.alerts);

        let mut latest = self.latest.lock();
        latest.truncate(REJECTIONS_MAX - 1);
        latest.push_front((at, sender.clone(), rejection));
    }

    /// Counts an alert with values that were not valid JSON.
    pub fn count_corrected(&self) {
        self.corrected_alerts.increment(1);
    }

    /// The latest rejections with their time and sender, newest first.
    pub fn latest_rejections(&self) -> Vec<(UnixMillis, Text, Rejection)> {
        self.latest.lock().iter().cloned().collect()
    }
}
