//! Request and rejection statistics for this member's HTTP input.
//!
//! Falco ignores the HTTP response, so operators rely on these statistics and the log to find out
//! that an alert was lost.

use std::collections::VecDeque;

use metrics::{Counter, counter};
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_state::UnixMillis;

/// Number of recent rejections to keep in memory. Older ones appear only in the log.
const REJECTIONS_MAX: usize = 20;

/// HTTP input statistics since process startup.
#[derive(Debug)]
pub struct InputStats {
    accepted_requests: Counter,
    rejected_requests: Counter,
    corrected_alerts: Counter,
    /// Indexed by [`RejectionReason`].
    rejected_alerts: [Counter; RejectionReason::ALL.len()],
    /// Recent rejections with their timestamps and sender addresses, newest first.
    recent_rejections: Mutex<VecDeque<(UnixMillis, Text, Rejection)>>,
}

/// Why the HTTP input rejected an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RejectionReason {
    /// The request has no valid token, or the input is disabled.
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

    /// Returns the name used in logs, metrics and the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// One or more alerts from the same request that were rejected together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// Why the alerts were rejected.
    pub reason: RejectionReason,
    /// Describes the error.
    pub message: String,
    /// The rule name, if known.
    pub rule: String,
    /// The node's hostname, if known.
    pub hostname: String,
    /// A best-effort count of the rejected alerts.
    pub alerts: u64,
}

impl Default for InputStats {
    /// Registers the counters with the current metrics recorder.
    fn default() -> Self {
        let requests = |status: &'static str| {
            counter!(
                description: "Requests to this member's HTTP input.",
                "falcosecurity_falcosidekick_inputs_total",
                "source" => "requests",
                "status" => status,
            )
        };
        Self {
            accepted_requests: requests("accepted"),
            rejected_requests: requests("rejected"),
            corrected_alerts: counter!(
                description: "Alerts received by this member's HTTP input that contained invalid JSON \
                     values.",
                "tiercel_aggregator_http_input_alerts_corrected_total",
            ),
            rejected_alerts: RejectionReason::ALL.map(|reason| {
                counter!(
                    description: "Alerts rejected by this member's HTTP input, by reason. Falco does not \
                         retry them.",
                    "tiercel_aggregator_http_input_alerts_rejected_total",
                    "reason" => reason.name(),
                )
            }),
            recent_rejections: Mutex::default(),
        }
    }
}

impl InputStats {
    /// Counts a request. A request is accepted if all of its alerts were stored.
    pub fn count_request(&self, is_accepted: bool) {
        let request_counter = if is_accepted {
            &self.accepted_requests
        } else {
            &self.rejected_requests
        };
        request_counter.increment(1);
    }

    /// Counts a rejection and keeps it for the REST API.
    pub fn record_rejection(&self, at: UnixMillis, sender: &Text, rejection: Rejection) {
        self.rejected_alerts[rejection.reason as usize].increment(rejection.alerts);

        let mut recent = self.recent_rejections.lock();
        recent.truncate(REJECTIONS_MAX - 1);
        recent.push_front((at, sender.clone(), rejection));
    }

    /// Counts an alert whose invalid JSON values were corrected.
    pub fn count_corrected(&self) {
        self.corrected_alerts.increment(1);
    }

    /// Returns recent rejections with their timestamps and senders, newest first.
    pub fn recent_rejections(&self) -> Vec<(UnixMillis, Text, Rejection)> {
        self.recent_rejections.lock().iter().cloned().collect()
    }
}
