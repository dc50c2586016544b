//! Kubernetes audit events.

use serde_json::Value as Json;
use tiercel_alert::Timestamp;

/// An audit log entry for one stage of a Kubernetes API request.
#[derive(Debug, Clone, PartialEq)]
pub struct AuditEvent {
    /// Per-agent sequence number, starting at 1 (`evt.num`).
    pub number: u64,
    /// When the request reached this stage (`evt.time`).
    pub time: Timestamp,
    /// The JSON object from the audit log.
    pub value: Json,
}

impl AuditEvent {
    /// The annotation that the API server or the agent sets to `true` on an incomplete event.
    pub const TRUNCATED_ANNOTATION: &str = "audit.k8s.io/truncated";

    /// Returns whether part of the event is missing.
    pub fn is_truncated(&self) -> bool {
        self.value["annotations"][Self::TRUNCATED_ANNOTATION] == "true"
    }
}
