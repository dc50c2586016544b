//! Predicts the outcome of an alert: a copy of the state accepts it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::{AlertId, Sequence};
use uuid::Uuid;

use crate::suppress::rate_limit_summaries::RateLimitSummaries;
use crate::{
    AlertOutcome, Effect, Policy, SilenceState, State, StoredAlert, TrackedFinding, UnixMillis,
    direct_id,
};

/// What would happen to an alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub outcome: AlertOutcome,
    /// When each receiver would be notified. Receivers that already know the finding are absent.
    pub notified_at: BTreeMap<Text, UnixMillis>,
    /// Silences that match.
    pub silences: Vec<Uuid>,
    /// The finding, if it is acknowledged.
    pub acknowledged: Option<Arc<TrackedFinding>>,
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
        let finding = copy.tracked_findings.get(alert.fingerprint);
        let acknowledged = finding
            .filter(|finding| finding.acknowledgement(now).is_some())
            .cloned();
        let inhibited_by = copy.inhibition_sources.source_of(alert, now);
        let window_end = copy.findings.window_end(alert.fingerprint).unwrap_or(now);
        let groups_before = copy.groups.clone();
        let summaries_before = copy.rate_limit_summaries.clone();

        // The real logic decides about the alert, but only in the copy.
        let placeholder_id = direct_id(alert, Sequence(0));
        copy.take_alert(placeholder_id, alert.clone(), policy, &mut effects);
        let outcome = effects.into_iter().find_map(|effect| match effect {
            Effect::Record(record) => Some(record.outcome),
            Effect::NotificationPending { .. } => None,
        });
        let outcome = outcome.expect("an accepted alert has a record");

        // If the alert was added to a group or a summary, the receiver is notified when that group
        // or summary is due. Otherwise it is notified now.
        let summary_end = |receiver: &Text| {
            changed_summary_end(&summaries_before, &copy.rate_limit_summaries, receiver)
        };
        let notified_at = match &outcome {
            AlertOutcome::Notified { receivers } => receivers
                .iter()
                .map(|receiver| {
                    let group_due =
                        copy.groups
                            .due_for(receiver, alert.fingerprint, &groups_before);
                    let due = group_due.or_else(|| summary_end(receiver));
                    (receiver.clone(), due.unwrap_or(now))
                })
                .collect(),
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

        // A receiver is notified again when both the deduplication window and the repeat interval
        // of its group have ended. The alert is a duplicate until that holds for any receiver.
        let mut duplicate_until = None;
        if matches!(outcome, AlertOutcome::Duplicate { .. }) {
            let ends = alert.targets.iter().map(|target| {
                let repeat_at = copy.groups.known_until(&target.receiver, alert.fingerprint);
                repeat_at.map_or(window_end, |repeat_at| repeat_at.max(window_end))
            });
            duplicate_until = ends.min();
        }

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

/// Returns the end of a rate-limit summary for the receiver that is new or different in `after`.
fn changed_summary_end(
    before: &RateLimitSummaries,
    after: &RateLimitSummaries,
    receiver: &Text,
) -> Option<UnixMillis> {
    after
        .iter()
        .filter(|((_, summary_receiver), _)| summary_receiver == receiver)
        .find(|entry| before.iter().all(|known| known != *entry))
        .map(|(_, summary)| summary.ends_at)
}
