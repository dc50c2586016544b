//! Records responses, such as killing a process or isolating a container, in incident logs.
//!
//! An agent reports a response by attaching a record to an alert. That alert is stored in the
//! history and archives, but it never opens or reopens an incident or triggers a notification.

use tiercel_proto::AlertId;
use tiercel_proto::response::{Record, Requester};

use crate::{State, StoredAlert};

impl State {
    /// Adds a record to the incident that the user requested the response from, falling back to the
    /// origin's latest incident. An agent can write only to incidents that contain one of its
    /// alerts.
    pub(super) fn log_response(&mut self, alert: &StoredAlert, record: Record) {
        let requested_from = match &record.requester {
            Requester::User { incident, .. } => incident.parse::<AlertId>().ok(),
            Requester::Policy { .. } => None,
        };
        if let Some(id) = requested_from.or_else(|| self.incidents.latest_for(alert.origin.key)) {
            self.incidents
                .log_response(id, &alert.sender, record, self.now);
        }
    }
}
