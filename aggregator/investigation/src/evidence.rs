//! The inputs to an investigation.

use tiercel_alert::{Alert, Text};
use tiercel_proto::v1::JournalEntry;
use tiercel_state::{Sender, SenderKind};

/// A journal entry and the host that recorded it.
#[derive(Debug, Clone)]
pub struct JournalRecord {
    /// The host that recorded the entry.
    pub hostname: Text,
    /// The entry, as the agent sent it.
    pub entry: JournalEntry,
}

/// An alert that belongs to the incident.
#[derive(Debug, Clone)]
pub struct IncidentAlert {
    /// The alert with its processes.
    pub alert: Alert,
    /// The agent or HTTP client that sent the alert.
    pub sender: Sender,
    /// The position of the alert's finding in the timeline.
    pub finding_index: usize,
    /// Whether this alert opened its finding.
    pub is_first_in_finding: bool,
}

impl IncidentAlert {
    /// Returns whether the alert is about a process that appears in an agent's journal.
    pub fn has_journaled_process(&self) -> bool {
        self.sender.kind == SenderKind::Agent && !self.alert.processes.is_empty()
    }
}
