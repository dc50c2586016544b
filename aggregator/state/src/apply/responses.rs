//! Puts the records of responses into the logs of their incidents.
//!
//! A record arrives attached to an alert, which the history and the archives keep. But it is no finding: it
//! begins no incident, opens none again, and notifies nobody.

use tiercel_proto::AlertId;
use tiercel_proto::response::{Record, Requester};

use crate::{State, StoredAlert};

impl State {
    /// Adds a record to the incident from which a person has asked, or else to the latest incident of its
    /// origin. An agent can only write to an incident to which it has added an alert.
    pub(super) fn log_response(&mut self, alert: &StoredAlert, record: Record) {
        let named = match &record.requester {
            Requester::User { incident, .. } => incident.parse::<AlertId>().ok(),
            Requester::Policy { .. } => None,
        };
        if let Some(id) = named.or_else(|| self.incidents.latest_of(alert.origin.key)) {
            self.incidents
                .log_response(id, &alert.sender, record, self.now);
        }
    }
}
