//! Decides the outcome of each accepted alert: its incident, and the receivers for which it is news.

use std::sync::Arc;

use tiercel_alert::{Priority, Text};
use tiercel_proto::AlertId;

use super::notify::{Offer, Passed};
use super::responses;
use crate::delivery::conversation::Subject;
use crate::delivery::digest::Entry;
use crate::suppress::rate_limits::RateLimited;
use crate::triage::finding::{Mark, Reported};
use crate::triage::incident::Novelty;
use crate::triage::incidents::Placement;
use crate::{
    AlertOutcome, Audience, Effect, IncidentStatus, Policy, Record, State, StoredAlert, Target,
};

/// An accepted alert that has been added to its incident.
#[derive(Debug, Clone, Copy)]
struct Placed<'a> {
    id: AlertId,
    alert: &'a StoredAlert,
    placement: Placement,
    /// Whether the alert is one of many in a finding of an overflow incident.
    is_overflow: bool,
}

impl State {
    /// Decides whether a new alert is suppressed, a duplicate or notified, and emits its record for
    /// the history.
    pub(super) fn take_alert(
        &mut self,
        id: AlertId,
        alert: StoredAlert,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        self.counters.accepted += 1;
        self.counters.inhibition_sources_dropped +=
            self.inhibition_sources.record(id, &alert, self.now);
        if alert.is_recovery {
            self.resolve_recovered(&alert, effects);
        }

        let mut record = Record {
            id,
            number: self.counters.accepted,
            received_at: self.now,
            alert,
            outcome: AlertOutcome::NoRoute,
            seen: 1,
            incident: None,
        };

        if let Some(response) = responses::record_of(&record.alert) {
            self.log_response(&record.alert, response);
        } else if let Some(silence) = self.silences.suppress(&record.alert, self.now) {
            // A silenced alert is only stored. It neither begins an incident nor changes one.
            record.outcome = AlertOutcome::Silenced {
                by: silence.id,
                author: silence.author.clone(),
            };
        } else {
            self.triage(&mut record, policy, effects);
        }

        self.counters.count_outcome(&record.outcome);
        effects.push(Effect::Record(record));
    }

    /// Adds the alert of the record to its incident, notifies its receivers, and completes the record.
    fn triage(&mut self, record: &mut Record, policy: &Policy, effects: &mut Vec<Effect>) {
        let substitute = self.incidents.overflow(&record.alert, self.now);
        let alert = substitute.as_ref().unwrap_or(&record.alert);
        let placement = self
            .incidents
            .add(record.id, alert, self.now, policy.dedup_window_ms);

        self.counters.overflowed += u64::from(substitute.is_some());
        self.counters.incidents += u64::from(placement.is_first_warning);
        if placement.has_reopened {
            self.update_messages_about(&[placement.incident].into(), effects);
        }

        let placed = Placed {
            id: record.id,
            alert,
            placement,
            is_overflow: substitute.is_some(),
        };
        record.incident = Some(placement.incident);
        record.outcome = match self.suppressed_by(placed) {
            Some(outcome) => outcome,
            None => self.notify(placed, policy, effects),
        };

        if matches!(
            record.outcome,
            AlertOutcome::Inhibited { .. } | AlertOutcome::Muted { .. }
        ) {
            self.mark_untold(placed);
        }
        if matches!(record.outcome, AlertOutcome::Duplicate { .. }) {
            let finding = self
                .incidents
                .finding(placement.incident, alert.fingerprint);
            record.seen = finding.map_or(1, |finding| finding.seen());
        }
    }

    /// Returns the acknowledgement, inhibition or time interval that suppresses the alert.
    fn suppressed_by(&self, placed: Placed<'_>) -> Option<AlertOutcome> {
        let incident = self.incidents.get(placed.placement.incident)?;

        // The alerts of an overflow finding differ, so whoever has acknowledged it has not seen this one.
        let is_known = placed.placement.novelty == Novelty::Repetition && !placed.is_overflow;
        if incident.status == IncidentStatus::Acknowledged && is_known {
            let by = incident.assignee.clone().unwrap_or_default();
            return Some(AlertOutcome::Acknowledged { by });
        }

        if let Some(by) = self.inhibition_sources.source_of(placed.alert, self.now) {
            return Some(AlertOutcome::Inhibited { by });
        }
        let by = placed.alert.muted_by.clone()?;
        Some(AlertOutcome::Muted { by })
    }

    /// Passes the alert to the conversation of each receiver for which it is no duplicate.
    fn notify(
        &mut self,
        placed: Placed<'_>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> AlertOutcome {
        let alert = placed.alert;
        let mut notified: Vec<Text> = Vec::new();
        let mut is_summarised = false;

        // The rate limit is charged once for an alert, however many receivers it has.
        let mut rate_limit: Option<Result<(), RateLimited>> = None;

        for target in alert.targets.iter() {
            let Some(offer) = self.offer_for(placed, target, policy) else {
                continue;
            };
            let number = offer.entry.number;

            self.counters.routed += 1;
            let passed = self.pass(offer, &mut rate_limit, policy, effects);

            let mark = Mark {
                receiver: target.receiver.clone(),
                priority: alert.priority,
                until: self
                    .now
                    .plus_ms(policy.dedup_window_ms.max(passed.repeat_ms)),
                number,
                cancellations: passed.is_only_counted.then_some(self.cancellations),
            };
            self.set_mark(placed, mark);

            if passed.is_only_counted {
                self.mark_untold(placed);
            }
            if passed.is_rate_limited {
                is_summarised = true;
            } else {
                notified.push(target.receiver.clone());
            }
        }

        let outcome = if !notified.is_empty() {
            let receivers = notified.into();
            AlertOutcome::Notified { receivers }
        } else if is_summarised {
            AlertOutcome::RateLimited
        } else if let Some(of) = self.original_of(placed, policy) {
            return AlertOutcome::Duplicate { of };
        } else {
            AlertOutcome::NoRoute
        };
        self.set_reported(placed);
        outcome
    }

    /// Returns what the alert offers to a receiver, or `None` if it is a duplicate for that receiver.
    fn offer_for<'a>(
        &self,
        placed: Placed<'a>,
        target: &'a Target,
        policy: &Policy,
    ) -> Option<Offer<'a>> {
        let Placed {
            alert, placement, ..
        } = placed;
        let incident = self.incidents.get(placement.incident)?;
        let finding = incident.finding(alert.fingerprint)?;

        let mark = finding.mark_of(&target.receiver);
        let is_known =
            mark.is_some_and(|mark| mark.covers(alert.priority, self.now, self.cancellations));
        let is_further_place = match placement.novelty {
            Novelty::SecondSender => true,
            // People are told of a new place if it has reopened the incident, or if it fits into
            // the incident's limited list of places. Otherwise a CronJob, which has a new pod at
            // each run, would cause replies for ever.
            Novelty::NewPlace => {
                target.audience == Audience::People
                    && (placement.has_reopened || incident.lists_place_of(alert))
            }
            Novelty::NewFinding | Novelty::Repetition => false,
        };
        if is_known && !is_further_place && !placed.is_overflow {
            return None;
        }

        let mut entry = Entry::new(placed.id, alert, self.now);
        entry.incident = Some(incident.id);
        entry.number = finding.alerts;
        entry.suppressed = mark.map_or(0, |mark| finding.alerts - mark.number - 1);
        if is_known && is_further_place {
            entry.resource = further_resource(alert);
        }

        let subject = match (&target.group, target.audience) {
            (Some(grouping), audience) => Subject::group(grouping, audience, policy),
            (None, Audience::People) => Subject::row(incident.row, policy),
            (None, Audience::Programs) => Subject::activity(&entry, policy.dedup_window_ms),
        };
        Some(Offer {
            receiver: &target.receiver,
            subject: Arc::new(subject),
            alert,
            entry,
            // The alerts of an overflow finding are no duplicates of each other, so they are counted.
            must_summarise: is_known && placed.is_overflow,
        })
    }

    /// Returns the earlier alert of which an alert without a notification is a duplicate.
    fn original_of(&self, placed: Placed<'_>, policy: &Policy) -> Option<AlertId> {
        let reported = self
            .incidents
            .finding(placed.placement.incident, placed.alert.fingerprint)?
            .reported?;

        let has_receivers = !placed.alert.targets.is_empty();
        let is_in_window = self.now.since_ms(reported.at) < policy.dedup_window_ms;
        (has_receivers || is_in_window).then_some(reported.alert)
    }

    /// Records that no notification names the alert, if it is news that needs a decision.
    fn mark_untold(&mut self, placed: Placed<'_>) {
        let is_news = placed.placement.novelty != Novelty::Repetition || placed.is_overflow;
        if is_news && placed.alert.priority.is_at_least(Priority::Warning) {
            self.incidents.mark_untold(placed.placement.incident);
        }
    }

    fn set_mark(&mut self, placed: Placed<'_>, mark: Mark) {
        let incident = placed.placement.incident;
        if let Some(finding) = self
            .incidents
            .finding_mut(incident, placed.alert.fingerprint)
        {
            finding.set_mark(mark);
        }
    }

    fn set_reported(&mut self, placed: Placed<'_>) {
        let incident = placed.placement.incident;
        if let Some(finding) = self
            .incidents
            .finding_mut(incident, placed.alert.fingerprint)
        {
            finding.reported = Some(Reported {
                alert: placed.id,
                number: finding.alerts,
                at: self.now,
            });
        }
    }
}

/// Names the further place of a known finding, such as `shop/cart on node-7`. An agent is named by
/// its certificate, because it can claim anything else.
fn further_resource(alert: &StoredAlert) -> Text {
    let node = if alert.sender.is_agent() {
        &alert.sender.name
    } else {
        &alert.hostname
    };
    format!("{} on {node}", alert.resource).into()
}
