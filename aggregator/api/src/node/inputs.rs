//! Requests to the HTTP input of this node, and why alerts were rejected.
//!
//! Falco does not read the response, so this is the only place where an operator learns of a lost
//! alert.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_state::UnixMillis;

/// Limit for the rejections that are kept. Older ones are in the log.
const REJECTIONS_MAX: usize = 20;

/// Counts the requests to the HTTP input since this process has started.
#[derive(Debug, Default)]
pub struct InputStats {
    accepted: AtomicU64,
    rejected: AtomicU64,
    corrected_alerts: AtomicU64,
    rejections: Mutex<Rejections>,
}

#[derive(Debug, Default)]
struct Rejections {
    alerts: [u64; RejectionReason::ALL.len()],
    /// The latest rejections, newest first, each with its time and the address of its sender.
    latest: VecDeque<(UnixMillis, Text, Rejection)>,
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

impl InputStats {
    /// Counts a request. It is accepted if all its alerts were stored.
    pub fn count_request(&self, is_accepted: bool) {
        let count = if is_accepted {
            &self.accepted
        } else {
            &self.rejected
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a rejection and keeps it for the REST API.
    pub fn reject(&self, at: UnixMillis, sender: &Text, rejection: Rejection) {
        let mut rejections = self.rejections.lock();
        rejections.alerts[rejection.reason as usize] += rejection.alerts;
        rejections.latest.truncate(REJECTIONS_MAX - 1);
        rejections
            .latest
            .push_front((at, sender.clone(), rejection));
    }

    /// Counts an alert with values that were not valid JSON.
    pub fn count_corrected(&self) {
        self.corrected_alerts.fetch_add(1, Ordering::Relaxed);
    }

    /// Alerts with values that were not valid JSON.
    pub fn corrected_alerts(&self) -> u64 {
        self.corrected_alerts.load(Ordering::Relaxed)
    }

    /// Accepted requests.
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Rejected requests.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// Rejected alerts by reason.
    pub fn rejected_alerts(&self) -> [(&'static str, u64); RejectionReason::ALL.len()] {
        let alerts = self.rejections.lock().alerts;
        RejectionReason::ALL.map(|reason| (reason.name(), alerts[reason as usize]))
    }

    /// The latest rejections with their time and sender, newest first.
    pub fn latest_rejections(&self) -> Vec<(UnixMillis, Text, Rejection)> {
        self.rejections.lock().latest.iter().cloned().collect()
    }
}
