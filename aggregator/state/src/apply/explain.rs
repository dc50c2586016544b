//! Predicts the outcome of an alert: a copy of the state accepts it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::{AlertId, Sequence};
use uuid::Uuid;

use crate::{
    AlertOutcome, Effect, Incident, IncidentStatus, Policy, SilenceState, State, StoredAlert,
    UnixMillis, direct_id,
};

/// What would happen to an alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub outcome: AlertOutcome,
    /// When each receiver would be notified. Receivers that already know the finding are absent.
    pub notified_at: BTreeMap<Text, UnixMillis>,
    /// Silences that match.
    pub silences: Vec<Uuid>,
    /// The running incident of the alert's origin, if it is acknowledged.
    pub acknowledged: Option<Arc<Incident>>,
    /// The source alert that would inhibit the alert.
    pub inhibited_by: Option<AlertId>,
    /// If the alert is a duplicate: from when on an alert of the finding triggers a notification
    /// again.
    pub duplicate_until: Option<UnixMillis>,
}

impl State {
    /// Predicts what would happen to the alert at this time, and collects everything that matches
    /// it.
    pub fn explain(&self, alert: &StoredAlert, policy: &Policy, now: UnixMillis) -> Explanation {
        let mut copy = self.clone();
        let mut effects = Vec::new();
        copy.advance_time(now, &mut effects);

        // Collect what matches before the copy accepts the alert, which changes these tables.
        let active = copy
            .silences()
            .filter(|silence| silence.state(now) == SilenceState::Active);
        let silences = active
            .filter(|silence| silence.matchers.hold(alert))
            .map(|silence| silence.id)
            .collect();
        let acknowledged = copy
            .incidents
            .running(alert.origin.key, now)
            .filter(|incident| incident.status == IncidentStatus::Acknowledged)
            .cloned();
        let inhibited_by = copy.inhibition_sources.source_of(alert, now);
        let before = copy.conversations.clone();

        // The real logic decides about the alert, but only in the copy.
        let placeholder_id = direct_id(alert, Sequence(0));
        copy.take_alert(placeholder_id, alert.clone(), policy, &mut effects);
        let record = effects.into_iter().find_map(|effect| match effect {
            Effect::Record(record) => Some(record),
            Effect::RecordActivity(_) | Effect::NotificationPending { .. } => None,
        });
        let record = record.expect("an accepted alert has a record");

        // A receiver is notified now, unless the alert has joined findings that wait.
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

    /// Returns from when on an alert like this one is news again for one of its receivers.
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
        let window_end = finding.reported?.at.plus_ms(policy.dedup_window_ms);
        Some(logged.map(|entry| entry.until).min().unwrap_or(window_end))
    }
}
