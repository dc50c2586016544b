//! Predicts the outcome of an alert: a copy of the state accepts it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::{AlertId, Sequence};
use uuid::Uuid;

use crate::{
    AlertOutcome, Effect, Policy, SilenceState, State, StoredAlert, TrackedFinding, UnixMillis,
    direct_id,
};

/// What would happen to an alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub outcome: AlertOutcome,
    /// When its receivers are notified. Those that were already notified about the finding are absent.
    pub notified_at: BTreeMap<Text, UnixMillis>,
    /// Silences that match.
    pub silences: Vec<Uuid>,
    /// The finding, if it is acknowledged.
    pub acknowledged: Option<Arc<TrackedFinding>>,
    /// Source alert that inhibits it.
    pub inhibited_by: Option<AlertId>,
    /// If it is a duplicate: when the next alert of the finding triggers a notification.
    pub duplicate_until: Option<UnixMillis>,
}

impl State {
    /// Predicts what would happen to the alert at this time, and collects everything that matches it.
    pub fn explain(&self, alert: &StoredAlert, policy: &Policy, now: UnixMillis) -> Explanation {
        let mut copy = self.clone();
        let mut effects = Vec::new();
        copy.advance_time(now, &mut effects);
        let active = copy
            .silences()
            .filter(|silence| silence.state(now) == SilenceState::Active);
        let silences = active
            .filter(|silence| silence.matchers.hold(alert))
            .map(|silence| silence.id)
            .collect();
        let finding = copy.tracked_findings.get(alert.fingerprint);
        let acknowledged = finding
            .filter(|finding| finding.acknowledgement(now).is_some())
            .cloned();
        let inhibited_by = copy.inhibition_sources.source_of(alert, now);
        let window_end = copy.findings.window_end(alert.fingerprint).unwrap_or(now);
        let groups = copy.groups.clone();
        let summaries = copy.rate_limit_summaries.clone();

        copy.take_alert(
            direct_id(alert, Sequence(0)),
            alert.clone(),
            policy,
            &mut effects,
        );
        let outcome = effects.into_iter().find_map(|effect| match effect {
            Effect::Record(record) => Some(record.outcome),
            Effect::NotificationPending { .. } => None,
        });
        let outcome = outcome.expect("an accepted alert has a record");
        let summary_end = |receiver: &Text| {
            let mut changed = copy.rate_limit_summaries.iter().filter(|(key, summary)| {
                key.1 == *receiver
                    && summaries
                        .iter()
                        .all(|(known_key, known)| known_key != *key || known != *summary)
            });
            changed.next().map(|(_, summary)| summary.ends_at)
        };
        let notified_at = |receiver: &Text| {
            let due = copy
                .groups
                .due_for(receiver, alert.fingerprint, &groups)
                .or_else(|| summary_end(receiver));
            (receiver.clone(), due.unwrap_or(now))
        };
        let notified_at = match &outcome {
            AlertOutcome::Notified { receivers } => receivers.iter().map(notified_at).collect(),
            AlertOutcome::RateLimited => {
                let receivers = alert.targets.iter().map(|target| &target.receiver);
                receivers
                    .filter_map(|receiver| Some((receiver.clone(), summary_end(receiver)?)))
                    .collect()
            }
            AlertOutcome::Duplicate { .. }
            | AlertOutcome::NoRoute
            | AlertOutcome::Acknowledged { .. }
            | AlertOutcome::Inhibited { .. }
            | AlertOutcome::Muted { .. }
            | AlertOutcome::Expected { .. }
            | AlertOutcome::Silenced { .. } => BTreeMap::new(),
        };
        let known_until = |receiver| {
            copy.groups
                .known_until(receiver, alert.fingerprint)
                .map_or(window_end, |it| it.max(window_end))
        };
        let is_duplicate = matches!(outcome, AlertOutcome::Duplicate { .. });
        let targets = alert.targets.iter().filter(|_| is_duplicate);
        let duplicate_until = targets.map(|target| known_until(&target.receiver)).min();
        Explanation {
            outcome,
            notified_at,
            silences,
            acknowledged,
            inhibited_by,
            duplicate_until,
        }
    }
}
