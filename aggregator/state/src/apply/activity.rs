//! Passes the activity of agents to the history. Activity is no alert: it changes no incident, and is
//! neither counted as an alert nor routed. The state only numbers it and finds its incident.

use tiercel_proto::{AlertId, Sequence};

use crate::{AlertOutcome, Effect, Item, Record, State, StoredAlert, UnixMillis, direct_id};

impl State {
    /// Returns the incident that wants this activity: the running one of its origin, if it has a
    /// warning, and if the sender has added an alert to it.
    pub fn incident_of_activity(&self, activity: &StoredAlert, now: UnixMillis) -> Option<AlertId> {
        let incident = self.incidents.running(activity.origin.key, now)?;
        let is_wanted = incident.needs_decision() && incident.lists(&activity.sender);
        is_wanted.then_some(incident.id)
    }

    /// Emits the record of an activity, unless its incident has ended since it was proposed.
    pub(super) fn take_activity(&mut self, item: Item, effects: &mut Vec<Effect>) {
        let Item::Alert(activity) = item else {
            return;
        };
        let Some(incident) = self.incident_of_activity(&activity, self.now) else {
            return;
        };

        self.counters.activity += 1;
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
