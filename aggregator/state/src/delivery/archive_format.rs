//! The JSON format for archived alerts, written by archives and read by ClickHouse searches.

use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiercel_alert::{Alert, FalcoDocument, ProcessSummary, Text};

use super::archives::ArchiveAlert;
use crate::alert::{Sender, SenderKind};
use crate::effect::AlertOutcome;
use crate::time::{UnixMillis, rfc3339};

/// The `tiercel` object in an archived alert.
#[derive(Debug, Serialize, Deserialize)]
struct ArchiveEnvelope {
    alert_id: String,
    fingerprint: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incident: Option<String>,
    received_at: String,
    log_index: u64,
    log_offset: u32,
    duplicates: u64,
    #[serde(flatten)]
    outcome: AlertOutcome,
    sender: ArchivedSender,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    processes: Vec<ProcessSummary>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ArchivedSender {
    kind: String,
    name: Text,
}

impl ArchiveAlert {
    /// Returns a single line of JSON with Falco's keys plus the `tiercel` object.
    pub fn to_json(&self) -> String {
        self.document().to_line()
    }

    /// Like [`Self::to_json`], as a JSON value.
    pub fn to_value(&self) -> Value {
        self.document().to_value()
    }

    fn document(&self) -> FalcoDocument<'_, ArchiveEnvelope> {
        tiercel_panic::plant("rendering", &self.alert.output);

        let envelope = ArchiveEnvelope {
            alert_id: self.alert_id.to_string(),
            fingerprint: self.fingerprint.to_string(),
            incident: self.incident.map(|id| id.to_string()),
            received_at: rfc3339(self.received_at),
            log_index: self.log_index,
            log_offset: self.log_offset,
            duplicates: self.seen.saturating_sub(1),
            outcome: self.outcome.clone(),
            sender: ArchivedSender {
                kind: self.sender.kind.name().to_owned(),
                name: self.sender.name.clone(),
            },
            processes: self.alert.processes.clone(),
        };
        self.alert.document_with(envelope)
    }

    /// Parses the output of [`Self::to_json`]: a Falco alert with cluster metadata in an extra
    /// `tiercel` object.
    pub fn from_json(text: &str) -> anyhow::Result<Self> {
        let document: Value = serde_json::from_str(text)?;
        let envelope = ArchiveEnvelope::deserialize(&document["tiercel"])
            .context("invalid `tiercel` object")?;

        let received_at = envelope
            .received_at
            .parse::<jiff::Timestamp>()?
            .as_millisecond();
        let kinds = [
            SenderKind::Agent,
            SenderKind::HttpInput,
            SenderKind::Cluster,
        ];
        let kind = kinds
            .into_iter()
            .find(|kind| kind.name() == envelope.sender.kind);

        Ok(Self {
            alert_id: envelope.alert_id.parse()?,
            received_at: UnixMillis(u64::try_from(received_at)?),
            log_index: envelope.log_index,
            log_offset: envelope.log_offset,
            fingerprint: envelope.fingerprint.parse()?,
            incident: envelope.incident.map(|id| id.parse()).transpose()?,
            // `seen` includes the finding's first alert.
            seen: envelope.duplicates + 1,
            outcome: envelope.outcome,
            sender: Sender {
                kind: kind.ok_or_else(|| anyhow!("unknown sender kind"))?,
                name: envelope.sender.name,
            },
            alert: Alert {
                processes: envelope.processes,
                ..Alert::from_falco_value(&document)?
            }
            .into(),
        })
    }
}
