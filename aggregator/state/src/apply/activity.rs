//! Passes incident activity (entries from an agent's journal) to the history. Activity is wrapped
//! in a [`StoredAlert`], but it isn't routed and doesn't affect alert counts. The state only
//! assigns it a sequence number and counts it toward its incident.

use tiercel_proto::{AlertId, Sequence};

use super::{State, direct_id};
use crate::alert::StoredAlert;
use crate::command::Item;
use crate::effect::{AlertOutcome, Effect, Record};
use crate::time::UnixMillis;

impl State {
    /// Returns the ongoing incident for the activity's origin, provided that the incident needs
    /// triage and contains an alert from the same sender.
    pub fn incident_for_activity(
        &self,
        activity: &StoredAlert,
        now: UnixMillis,
    ) -> Option<AlertId> {
        let incident = self.incidents.ongoing(activity.origin.key, now)?;
        let is_eligible = incident.needs_decision() && incident.has_contributor(&activity.sender);
        is_eligible.then_some(incident.id)
    }

    /// Emits an activity record, unless the incident ended after the activity was proposed.
    pub(super) fn accept_activity(&mut self, item: Item, effects: &mut Vec<Effect>) {
        let Item::Alert(activity) = item else {
            return;
        };
        let Some(incident) = self.incident_for_activity(&activity, self.now) else {
            return;
        };

        self.counters.activity += 1;
        self.incidents.count_activity(incident);
        effects.push(Effect::RecordActivity(Record {
            id: direct_id(&activity, Sequence(self.counters.activity)),
            number: self.counters.activity,
            received_at: self.now,
            alert: activity,
            outcome: AlertOutcome::NoRoute,
            seen: 1,
            incident: Some(incident),
        }));
    }
}
