//! Changes the status of incidents, and lets the receivers know.

use std::collections::BTreeSet;

use tiercel_alert::{OriginKind, Priority, Text};
use tiercel_proto::AlertId;

use crate::{
    Author, AuthorKind, Change, Classification, Decision, Effect, Incident, MessageKey,
    SeenIncident, State, StoredAlert, UnixMillis, UserActionError,
};

/// The name in the origin of the incident about two machines with the certificate of one agent.
const STOLEN_CERTIFICATE_ORIGIN: &str = "component identity";

impl State {
    /// Applies the decision of a person to all of the incidents or to none. Returns its description
    /// for the audit log, or `None` if nothing had to change.
    pub(super) fn decide_incidents(
        &mut self,
        seen: &[SeenIncident],
        decision: &Decision,
        note: &Text,
        author: &Author,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Change>, UserActionError> {
        self.check_decision(seen, decision)?;

        let author: Text = author.to_string().into();
        let now = self.now;
        let mut changed = BTreeSet::new();
        for SeenIncident { id, revision } in seen {
            let must_change = self
                .incidents
                .get(*id)
                .is_some_and(|incident| incident.is_changed_by(decision, &author));
            if must_change && changed.insert(*id) {
                self.incidents.change(*id, |incident| {
                    incident.decide(decision, &author, note, *revision, now);
                });
            }
        }
        if changed.is_empty() {
            return Ok(None);
        }

        match decision {
            Decision::Acknowledge => self.announce_decision(&changed, effects),
            Decision::Resolve(_) => {
                self.cancel_resolved(&changed);
                self.announce_decision(&changed, effects);
            }
            Decision::Reopen => self.update_messages_about(&changed, effects),
            Decision::Assign(_) | Decision::Comment => {}
        }
        Ok(Some(self.describe_decision(&changed, decision, note)))
    }

    fn check_decision(
        &self,
        seen: &[SeenIncident],
        decision: &Decision,
    ) -> Result<(), UserActionError> {
        let mut exists = false;
        for SeenIncident { id, revision } in seen {
            let Some(incident) = self.incidents.get(*id) else {
                continue;
            };
            exists = true;

            if matches!(decision, Decision::Resolve(_)) && incident.has_news_since(*revision) {
                return Err(UserActionError::UnseenFindings);
            }
            if *decision == Decision::Comment && !incident.has_room_for_comment() {
                return Err(UserActionError::TooMany);
            }
        }

        if exists {
            Ok(())
        } else {
            Err(UserActionError::Unknown)
        }
    }

    fn describe_decision(
        &self,
        incidents: &BTreeSet<AlertId>,
        decision: &Decision,
        note: &Text,
    ) -> Change {
        let (action, result) = match decision {
            Decision::Acknowledge => ("acknowledge incident", ""),
            Decision::Resolve(classification) => ("resolve incident", classification.name()),
            Decision::Reopen => ("reopen incident", ""),
            Decision::Assign(assignee) => ("assign incident", assignee.as_deref().unwrap_or("")),
            Decision::Comment => ("comment on incident", ""),
        };
        let separator = if result.is_empty() || note.is_empty() {
            ""
        } else {
            ": "
        };
        self.describe_change(action, incidents, &format!("{result}{separator}{note}"))
    }

    /// Describes a change for the audit log, with the IDs as its object and the origins as "before".
    fn describe_change(&self, action: &str, incidents: &BTreeSet<AlertId>, after: &str) -> Change {
        // The audit log cuts its texts after a few names.
        const NAMED_MAX: usize = 20;

        let named = incidents.iter().take(NAMED_MAX);
        let ids: Vec<String> = named.clone().map(ToString::to_string).collect();
        let origins: Vec<String> = named
            .filter_map(|id| self.incidents.get(*id))
            .map(|incident| incident.origin.to_string())
            .collect();
        Change::new(action, ids.join(", "), origins.join("; "), after)
    }

    /// Resolves the incident of the component whose recovery the alert reports.
    pub(super) fn resolve_recovered(&mut self, alert: &StoredAlert, effects: &mut Vec<Effect>) {
        let now = self.now;
        let running = self.incidents.running(alert.origin.key, now);
        let Some(id) = running.filter(|it| it.needs_decision()).map(|it| it.id) else {
            return;
        };

        self.incidents.change(id, |incident| incident.recover(now));
        let recovered = BTreeSet::from([id]);
        self.cancel_resolved(&recovered);
        self.announce_decision(&recovered, effects);
    }

    /// Removes an agent from the list, and resolves the incidents about its outages, which could
    /// never end otherwise. Incidents about attacks stay, also that about a stolen certificate.
    pub(super) fn remove_agent(
        &mut self,
        agent: &Text,
        author: &Author,
        note: &str,
        effects: &mut Vec<Effect>,
    ) -> Result<(), UserActionError> {
        self.agents
            .remove(agent, self.now)
            .ok_or(UserActionError::Unknown)?;

        let outages: Vec<SeenIncident> = self
            .incidents
            .iter()
            .filter(|incident| {
                let origin = &incident.origin;
                origin.kind == OriginKind::Component
                    && origin.host == *agent
                    && &*origin.name != STOLEN_CERTIFICATE_ORIGIN
                    && !incident.status.is_closed()
            })
            .map(|incident| SeenIncident {
                id: incident.id,
                revision: Some(incident.revision),
            })
            .collect();
        if !outages.is_empty() {
            let decision = Decision::Resolve(Classification::Benign);
            self.decide_incidents(&outages, &decision, &note.into(), author, effects)?;
        }
        Ok(())
    }

    /// Removes the data that is no longer needed of incidents that had ended by `time`. Incidents
    /// that expire to make room are counted and written to the audit log. Then the status of all
    /// messages is updated.
    pub(super) fn sweep_incidents(&mut self, time: UnixMillis, effects: &mut Vec<Effect>) {
        let expired = BTreeSet::from_iter(self.incidents.sweep(time));
        if !expired.is_empty() {
            self.counters.incidents_expired += expired.len() as u64;
            let reason = format!("{} without a decision, to make room", expired.len());
            let change = self.describe_change("expire incident", &expired, &reason);
            self.record_change(Author::new(AuthorKind::Member, "leader"), change);
            self.mark_decided(&expired);
        }

        // A message may also have been kept open by an incident of notices that is gone now.
        self.update_messages(|_| true, effects);
    }

    fn announce_decision(&mut self, incidents: &BTreeSet<AlertId>, effects: &mut Vec<Effect>) {
        self.mark_decided(incidents);
        self.update_messages_about(incidents, effects);
    }

    fn mark_decided(&mut self, incidents: &BTreeSet<AlertId>) {
        for (_, receiver) in self.conversations.receivers_mut() {
            for message in receiver.messages.values_mut() {
                message.is_decided |= !message.incidents.is_disjoint(incidents);
            }
        }
    }

    /// Returns the incidents of a message, as somebody has seen them who reads only that message and
    /// its replies. The result is empty if the message is too old.
    ///
    /// An incident has a revision of 0 if this person has not seen all of it: the incident is more
    /// severe than the message, it has a rule or a finding with a warning that no message has named,
    /// or further findings wait for the receiver or are in a later message.
    pub fn incidents_in_message(&self, receiver: &str, key: MessageKey) -> Vec<SeenIncident> {
        let receiver: Text = receiver.into();
        let Some(told) = self.conversations.receiver(&receiver) else {
            return Vec::new();
        };
        let Some(message) = told.messages.get(&key) else {
            return Vec::new();
        };

        let mut elsewhere: BTreeSet<AlertId> = self
            .undelivered_digests()
            .filter(|(_, to)| **to == receiver)
            .flat_map(|(digest, _)| digest.incidents.keys().copied())
            .collect();
        for later in told.messages.values().filter(|it| it.post > message.post) {
            elsewhere.extend(&later.incidents);
        }

        // Earlier messages count too, because a more severe finding begins a new one.
        let has_named_all_rules = |incident: &Incident| {
            let messages = told
                .messages
                .values()
                .filter(|it| it.incidents.contains(&incident.id));
            let named: BTreeSet<&Text> = messages.flat_map(|it| &it.rules).collect();
            let mut rules = incident.rules.iter();
            rules.all(|rule| {
                named.contains(&rule.name) || !rule.priority.is_at_least(Priority::Warning)
            })
        };

        let incidents = message.incidents.iter().filter_map(|id| self.incident(*id));
        incidents
            .map(|incident| {
                let is_more_severe = incident.priority.is_above(message.digest.priority);
                let has_seen_all = !is_more_severe
                    && !incident.has_untold_findings
                    && !elsewhere.contains(&incident.id)
                    && has_named_all_rules(incident);
                SeenIncident {
                    id: incident.id,
                    revision: Some(if has_seen_all { incident.revision } else { 0 }),
                }
            })
            .collect()
    }
}
