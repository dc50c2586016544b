//! Puts the records of responses into the logs of their incidents.
//!
//! A record arrives as an alert, and the history and the archives keep it as one. But it is no finding: it
//! begins no incident, opens none again, and notifies nobody.

use tiercel_proto::AlertId;
use tiercel_proto::response::{self, Record};

use crate::{State, StoredAlert};

/// Returns the record that an alert of an agent carries, if it does.
pub(super) fn record_of(alert: &StoredAlert) -> Option<Record> {
    let may_be_record = *alert.rule == *response::RULE && alert.sender.is_agent();
    may_be_record.then(|| Record::of(&alert.decode().ok()?))?
}

impl State {
    /// Adds a record to the incident from which a person has asked, or else to the latest incident of its
    /// origin. An agent can only write to an incident to which it has added an alert.
    pub(super) fn log_response(&mut self, alert: &StoredAlert, record: Record) {
        let named = record.incident.parse::<AlertId>().ok();
        if let Some(id) = named.or_else(|| self.incidents.latest_of(alert.origin.key)) {
            self.incidents
                .log_response(id, &alert.sender, record, self.now);
        }
    }
}
