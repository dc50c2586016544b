//! Determines the outcome of each accepted alert. The stages run in this order:
//!
//! 1. If the alert is silenced or records a response action, it's stored and processing stops.
//! 2. The alert joins an incident.
//! 3. An acknowledgment, an inhibition or a time interval may suppress the alert.
//! 4. `notify.rs` queues the alert for every receiver that hasn't already been notified about it.

use tiercel_alert::Priority;
use tiercel_proto::AlertId;

use super::State;
use crate::alert::StoredAlert;
use crate::effect::{AlertOutcome, Effect, Record};
use crate::policy::Policy;
use crate::triage::decision::IncidentStatus;
use crate::triage::incidents::TriagedAlert;

impl State {
    /// Determines a new alert's outcome and emits its history record.
    pub(super) fn accept_alert(
        &mut self,
        id: AlertId,
        alert: StoredAlert,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        self.counters.accepted += 1;
        self.counters.inhibition_sources_dropped +=
            self.inhibition_sources.record(id, &alert, self.now);
        self.record_exec_request(&alert, policy, effects);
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

        if let Some(response) = record.alert.response.as_deref().cloned() {
            self.log_response(&record.alert, &response, policy, effects);
        } else if let Some(silence) = self.silences.suppress(&record.alert, self.now) {
            // A silenced alert is stored but doesn't open or update an incident.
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

    /// Adds the alert to its incident, notifies its receivers, and fills in the rest of `record`.
    fn triage(&mut self, record: &mut Record, policy: &Policy, effects: &mut Vec<Effect>) {
        let overflow_alert = self.incidents.redirect_to_overflow(&record.alert, self.now);
        let alert = overflow_alert.as_ref().unwrap_or(&record.alert);
        let triaged = self
            .incidents
            .add(record.id, alert, self.now, policy.dedup_window_ms);
        self.record_exec_session(alert, triaged.incident, policy, effects);

        self.counters.overflowed += u64::from(triaged.is_overflow());
        self.counters.incidents += u64::from(triaged.is_first_warning);
        if triaged.reopened_incident {
            self.announce_reopening(triaged.incident, effects);
        }

        record.incident = Some(triaged.incident);
        record.outcome = match self.suppressed_by(&triaged) {
            Some(outcome) => outcome,
            None => self.notify(&triaged, policy, effects),
        };

        if matches!(
            record.outcome,
            AlertOutcome::Inhibited { .. } | AlertOutcome::Muted { .. }
        ) {
            self.flag_unreported(&triaged);
        }
        if matches!(record.outcome, AlertOutcome::Duplicate { .. }) {
            let finding = self.incidents.finding(triaged.incident, alert.fingerprint);
            record.seen = finding.map_or(1, |finding| finding.alerts_since_report());
        }
    }

    /// Returns the acknowledgment, inhibition or time interval that suppresses the alert, if any.
    fn suppressed_by(&self, triaged: &TriagedAlert<'_>) -> Option<AlertOutcome> {
        let incident = self.incidents.get(triaged.incident)?;
        if incident.status == IncidentStatus::Acknowledged && triaged.is_repeat() {
            let by = incident
                .assignee
                .clone()
                .unwrap_or_else(|| "a notification link".into());
            return Some(AlertOutcome::Acknowledged { by });
        }

        if let Some(by) = self
            .inhibition_sources
            .inhibited_by(triaged.alert, self.now)
        {
            return Some(AlertOutcome::Inhibited { by });
        }
        let by = triaged.alert.muted_by.clone()?;
        Some(AlertOutcome::Muted { by })
    }

    /// Records on the incident that this alert was left out of notifications. Does nothing if the
    /// alert repeats a known finding or its priority is below `Warning`.
    pub(super) fn flag_unreported(&mut self, triaged: &TriagedAlert<'_>) {
        if !triaged.is_repeat() && triaged.alert.priority.is_at_least(Priority::Warning) {
            self.incidents.mark_unreported(triaged.incident);
        }
    }
}
