//! Routes an alert before it is proposed to Raft. The routing result is stored in the log entry, so
//! members don't evaluate routes when they apply the entry.

use prost::Message as _;
use tiercel_alert::Alert;
use tiercel_proto::{ConvertError, v1};

use super::route::{InhibitRule, Route};
use crate::alert::{Sender, StoredAlert};
use crate::time::UnixMillis;

/// The route tree and the inhibition rules.
#[derive(Debug, Clone)]
pub struct Router {
    /// The top-level route, which matches every alert.
    pub root: Route,
    /// Rules that let an active alert suppress other alerts.
    pub inhibit_rules: Vec<InhibitRule>,
}

impl Router {
    /// Converts an alert to its stored form, with its fingerprint, receivers and inhibitions.
    /// Oversized values are truncated. Time intervals are evaluated at `now`.
    ///
    /// # Errors
    ///
    /// Fails if the message is not a valid alert.
    pub fn route(
        &self,
        mut message: v1::Alert,
        sender: Sender,
        now: UnixMillis,
    ) -> Result<StoredAlert, ConvertError> {
        message.truncate();

        // Processes are stored separately from the rest of the alert.
        let processes = v1::AlertProcesses {
            processes: std::mem::take(&mut message.processes),
        };
        let body = message.encode_to_vec();
        let alert = Alert::try_from(message)?;

        let inhibitions = self
            .inhibit_rules
            .iter()
            .filter_map(|rule| rule.evaluate(&alert, sender.kind))
            .collect();

        let targets = self.root.targets(&alert, now);

        Ok(StoredAlert {
            targets: targets.receivers.into(),
            muted_by: targets.muted_by,
            inhibitions,
            processes: processes.encode_to_vec().into(),
            ..StoredAlert::new(&alert, sender, body.into())
        })
    }
}
