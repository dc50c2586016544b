//! Predicts an alert's outcome by applying it to a copy of the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::{AlertId, Sequence};
use uuid::Uuid;

use super::{State, direct_id};
use crate::alert::StoredAlert;
use crate::effect::{AlertOutcome, Effect};
use crate::policy::Policy;
use crate::suppress::silences::SilenceState;
use crate::time::UnixMillis;
use crate::triage::decision::IncidentStatus;
use crate::triage::incident::Incident;

/// An alert's predicted outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub outcome: AlertOutcome,
    /// When each receiver would be notified. Omits receivers that were already notified about the
    /// finding.
    pub notified_at: BTreeMap<Text, UnixMillis>,
    /// The active silences that match the alert.
    pub silences: Vec<Uuid>,
    /// The ongoing incident for the alert's origin, if it's acknowledged.
    pub acknowledged: Option<Arc<Incident>>,
    /// The earlier alert that would inhibit this one.
    pub inhibited_by: Option<AlertId>,
    /// For a duplicate, when the finding can next trigger a notification.
    pub duplicate_until: Option<UnixMillis>,
}

impl State {
    /// Predicts the outcome if the alert arrived at `now`, and collects the silences,
    /// acknowledgment and inhibition that would apply to it.
    pub fn explain(&self, alert: &StoredAlert, policy: &Policy, now: UnixMillis) -> Explanation {
        let mut copy = self.clone();
        let mut effects = Vec::new();
        copy.advance_time(now, &mut effects);

        // Look up the silences, acknowledgment and inhibition first, because accepting the alert
        // can change them.
        let active = copy
            .silences()
            .filter(|silence| silence.state(now) == SilenceState::Active);
        let silences = active
            .filter(|silence| silence.matchers.all_match(alert))
            .map(|silence| silence.id)
            .collect();
        let acknowledged = copy
            .incidents
            .ongoing(alert.origin.key, now)
            .filter(|incident| incident.status == IncidentStatus::Acknowledged)
            .cloned();
        let inhibited_by = copy.inhibition_sources.inhibited_by(alert, now);
        let before = copy.conversations.clone();

        // Run the real logic against the copy.
        let placeholder_id = direct_id(alert, Sequence(0));
        copy.accept_alert(placeholder_id, alert.clone(), policy, &mut effects);
        let record = effects.into_iter().find_map(|effect| match effect {
            Effect::Record(record) => Some(record),
            Effect::RecordActivity(_) | Effect::NotificationPending { .. } => None,
        });
        let record = record.expect("an accepted alert has a record");

        // Receivers are notified immediately unless the alert was batched.
        let mut notified_at = BTreeMap::new();
        if let AlertOutcome::Notified { receivers } = &record.outcome {
            notified_at.extend(receivers.iter().map(|receiver| (receiver.clone(), now)));
        }
        for (receiver, conversation) in copy.conversations.iter() {
            let waiting_before = before
                .get(receiver, &conversation.subject.key)
                .and_then(|earlier| earlier.waiting.as_ref());
            if conversation.waiting.is_some() && conversation.waiting.as_ref() != waiting_before {
                notified_at.insert(receiver.clone(), conversation.due.max(now));
            }
        }

        let duplicate_until = match (&record.outcome, record.incident) {
            (AlertOutcome::Duplicate { .. }, Some(id)) => copy.duplicate_until(id, alert, policy),
            _ => None,
        };
        Explanation {
            outcome: record.outcome,
            notified_at,
            silences,
            acknowledged,
            inhibited_by,
            duplicate_until,
        }
    }

    /// Returns the earliest time at which this alert would no longer be a duplicate for at least
    /// one receiver.
    fn duplicate_until(
        &self,
        incident: AlertId,
        alert: &StoredAlert,
        policy: &Policy,
    ) -> Option<UnixMillis> {
        let finding = self.incidents.finding(incident, alert.fingerprint)?;
        let logged = alert
            .targets
            .iter()
            .filter_map(|target| finding.last_notification(&target.receiver));
        let window_end = finding.last_reported?.at.plus_ms(policy.dedup_window_ms);
        Some(
            logged
                .map(|entry| entry.expires_at)
                .min()
                .unwrap_or(window_end),
        )
    }
}
