//! Applies triage decisions and other status changes to incidents, and notifies receivers.

use std::collections::BTreeSet;

use tiercel_alert::{OriginKind, Priority, Text};
use tiercel_proto::AlertId;

use super::State;
use crate::alert::StoredAlert;
use crate::audit::{Author, AuthorKind, Change};
use crate::effect::Effect;
use crate::error::UserActionError;
use crate::keys::MessageKey;
use crate::time::UnixMillis;
use crate::triage::decision::{Decision, Seen, SeenIncident};
use crate::triage::incident::Incident;

impl State {
    /// Applies a user's decision to the incidents atomically. Returns the audit log entry, or
    /// `None` if nothing changed.
    pub(super) fn apply_decision(
        &mut self,
        incidents: &[SeenIncident],
        decision: &Decision,
        note: &Text,
        author: &Author,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Change>, UserActionError> {
        self.check_decision(incidents, decision)?;

        let name: Text = author.to_string().into();
        let now = self.now;
        let mut changed = BTreeSet::new();
        for SeenIncident { id, seen } in incidents {
            let would_change = self
                .incidents
                .get(*id)
                .is_some_and(|incident| incident.is_changed_by(decision, &name));
            if would_change && changed.insert(*id) {
                self.incidents.update(*id, |incident| {
                    incident.decide(decision, author, note, *seen, now);
                });
            }
        }
        if changed.is_empty() {
            return Ok(None);
        }

        match decision {
            Decision::Acknowledge | Decision::AcknowledgeFromMessage => {
                self.announce_decision(&changed, effects)
            }
            Decision::Resolve(_) => {
                self.forget_repeats(changed.iter().copied());
                self.cancel_resolved(&changed);
                self.announce_decision(&changed, effects);
            }
            Decision::Reopen => self.update_messages_about(&changed, effects),
            Decision::Assign(_) | Decision::Comment => {}
        }
        if *decision != Decision::Comment {
            self.publish_changes(&changed, Some((&name, note)), effects);
        }
        Ok(Some(self.describe_decision(&changed, decision, note)))
    }

    fn check_decision(
        &self,
        incidents: &[SeenIncident],
        decision: &Decision,
    ) -> Result<(), UserActionError> {
        let mut exists = false;
        for SeenIncident { id, seen } in incidents {
            let Some(incident) = self.incidents.get(*id) else {
                continue;
            };
            exists = true;

            if matches!(decision, Decision::Resolve(_)) && incident.has_unseen_findings(*seen) {
                return Err(UserActionError::UnseenFindings);
            }
            if *decision == Decision::Comment && !incident.has_room_for_comment() {
                return Err(UserActionError::TooMany);
            }
        }

        if exists {
            Ok(())
        } else {
            Err(UserActionError::NotFound)
        }
    }

    fn describe_decision(
        &self,
        incidents: &BTreeSet<AlertId>,
        decision: &Decision,
        note: &Text,
    ) -> Change {
        let (action, result) = match decision {
            Decision::Acknowledge | Decision::AcknowledgeFromMessage => {
                ("acknowledge incident", "")
            }
            Decision::Resolve(classification) => (
                "resolve incident",
                classification.map_or("", |verdict| verdict.name()),
            ),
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

    /// Builds an audit log entry with the incident IDs as `object` and their origins as `before`.
    fn describe_change(&self, action: &str, incidents: &BTreeSet<AlertId>, after: &str) -> Change {
        // The audit log would truncate a longer list anyway.
        const LISTED_MAX: usize = 20;

        let listed = incidents.iter().take(LISTED_MAX);
        let ids: Vec<String> = listed.clone().map(ToString::to_string).collect();
        let origins: Vec<String> = listed
            .filter_map(|id| self.incidents.get(*id))
            .map(|incident| incident.origin.to_string())
            .collect();
        Change::new(action, ids.join(", "), origins.join("; "), after)
    }

    /// Resolves a component's ongoing incident in response to a recovery alert.
    pub(super) fn resolve_recovered(&mut self, alert: &StoredAlert, effects: &mut Vec<Effect>) {
        let now = self.now;
        let ongoing = self.incidents.ongoing(alert.origin.key, now);
        let Some(id) = ongoing
            .filter(|incident| incident.needs_decision())
            .map(|incident| incident.id)
        else {
            return;
        };

        self.incidents.update(id, |incident| incident.recover(now));
        let recovered = BTreeSet::from([id]);
        self.cancel_resolved(&recovered);
        self.announce_decision(&recovered, effects);
        self.publish_changes(&recovered, None, effects);
    }

    pub(super) fn remove_agent(
        &mut self,
        agent: &Text,
        author: &Author,
        note: &str,
        effects: &mut Vec<Effect>,
    ) -> Result<(), UserActionError> {
        self.agents
            .remove(agent, self.now)
            .ok_or(UserActionError::NotFound)?;
        self.resolve_outages(agent, author, note, effects);
        Ok(())
    }

    /// Resolves the outage incidents of an agent that won't come back, which would otherwise stay
    /// open forever. Security incidents, including stolen certificate incidents, stay open.
    pub(super) fn resolve_outages(
        &mut self,
        agent: &Text,
        author: &Author,
        note: &str,
        effects: &mut Vec<Effect>,
    ) {
        let outages: Vec<SeenIncident> = self
            .incidents
            .iter()
            .filter(|incident| {
                let origin = &incident.origin;
                let outage = incident.outage.as_ref();
                origin.kind == OriginKind::Component
                    && origin.host == *agent
                    && outage.is_none_or(|outage| outage.resolves_automatically)
                    && !incident.status.is_closed()
            })
            .map(|incident| incident.as_seen())
            .collect();
        // This fails only if there are no such incidents.
        let decision = Decision::Resolve(None);
        drop(self.apply_decision(&outages, &decision, &note.into(), author, effects));
    }

    /// Prunes data from incidents that ended by `time`, then refreshes the status of all messages.
    /// Any incidents that had to be expired to free up space are counted and recorded in the audit
    /// log.
    pub(super) fn sweep_incidents(&mut self, time: UnixMillis, effects: &mut Vec<Effect>) {
        let expired = BTreeSet::from_iter(self.incidents.sweep(time));
        self.repeats.expire(time);
        self.forget_repeats(expired.iter().copied());
        self.containments
            .retain_incidents(|id| self.incidents.get(id).is_some());
        if !expired.is_empty() {
            self.counters.incidents_expired += expired.len() as u64;
            let reason = format!("{} expired without triage to free up space", expired.len());
            let change = self.describe_change("expire incident", &expired, &reason);
            self.record_change(Author::new(AuthorKind::Member, "leader"), change);
            self.mark_decided(&expired);
            self.publish_changes(&expired, None, effects);
        }

        // Check every message, not just those about expired incidents. A message may still show as
        // open only because of a low-priority incident that the sweep just removed.
        self.update_messages(|_| true, effects);
    }

    pub(super) fn announce_reopening(&mut self, id: AlertId, effects: &mut Vec<Effect>) {
        let reopened = BTreeSet::from([id]);
        self.update_messages_about(&reopened, effects);
        self.publish_changes(&reopened, None, effects);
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

    /// Returns a message's incidents as seen by someone who has read only that message and its
    /// replies. Returns an empty list if the message is no longer tracked.
    ///
    /// An incident is returned with revision 0 if the reader hasn't seen all of it. That's the case
    /// if the incident:
    /// - is more severe than the message,
    /// - has a rule or finding at `Warning` priority or above that no message has listed, or
    /// - has additional findings that are undelivered or in a later message.
    pub fn incidents_in_message(&self, receiver: &str, key: MessageKey) -> Vec<SeenIncident> {
        let receiver: Text = receiver.into();
        let Some(receiver_state) = self.conversations.receiver(&receiver) else {
            return Vec::new();
        };
        let Some(message) = receiver_state.messages.get(&key) else {
            return Vec::new();
        };

        let mut unseen_incidents: BTreeSet<AlertId> = self
            .undelivered_digests()
            .filter(|(_, name)| **name == receiver)
            .flat_map(|(digest, _)| digest.incidents.keys().copied())
            .collect();
        for later in receiver_state
            .messages
            .values()
            .filter(|other| other.post > message.post)
        {
            unseen_incidents.extend(&later.incidents);
        }

        // Rules listed in other messages about the incident count too. An incident can span several
        // messages, because a more severe finding starts a new one.
        let lists_all_rules = |incident: &Incident| {
            let messages = receiver_state
                .messages
                .values()
                .filter(|other| other.incidents.contains(&incident.id));
            let listed: BTreeSet<&Text> = messages.flat_map(|other| &other.rules).collect();
            let mut rules = incident.rules.iter();
            rules.all(|rule| {
                listed.contains(&rule.name) || !rule.priority.is_at_least(Priority::Warning)
            })
        };

        let incidents = message.incidents.iter().filter_map(|id| self.incident(*id));
        incidents
            .map(|incident| {
                let is_more_severe = incident.priority.is_above(message.digest.priority);
                let has_seen_all = !is_more_severe
                    && !incident.has_unreported_findings
                    && !unseen_incidents.contains(&incident.id)
                    && lists_all_rules(incident);
                let seen = if has_seen_all {
                    Seen::Through(incident.revision)
                } else {
                    Seen::Partly
                };
                SeenIncident {
                    id: incident.id,
                    seen,
                }
            })
            .collect()
    }
}
