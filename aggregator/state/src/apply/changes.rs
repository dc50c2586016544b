//! Notifies subscribers, such as ticket systems, when an incident's status or assignee changes.
//!
//! A change is queued under the key of the subscriber's first message about the incident. The
//! outbox therefore delivers that message first, and then the changes in order.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{Alert, InternalRule, Text};
use tiercel_proto::{AlertId, Sequence};

use super::{State, direct_id};
use crate::alert::{StoredAlert, internal_alert};
use crate::delivery::conversation::{Purpose, Subject};
use crate::delivery::conversations::RECORD_BYTES;
use crate::delivery::digest::{Digest, DigestEntry};
use crate::delivery::outbox::OutboxEntry;
use crate::effect::Effect;
use crate::notification::{IncidentChange, NotificationEvent};
use crate::time::UnixMillis;
use crate::triage::incident::{Incident, Recipient};

impl State {
    pub(super) fn publish_changes(
        &mut self,
        incidents: &BTreeSet<AlertId>,
        author_and_note: Option<(&Text, &Text)>,
        effects: &mut Vec<Effect>,
    ) {
        self.flush_findings_of(incidents, |subject| subject.wants_changes, effects);

        let (by, note) = author_and_note.unzip();
        for id in incidents {
            let Some(incident) = self.incidents.get(*id).cloned() else {
                continue;
            };
            for subscriber in incident
                .recipients
                .iter()
                .filter(|recipient| recipient.wants_changes)
            {
                let change = IncidentChange {
                    status: incident.status,
                    assignee: incident.assignee.clone(),
                    classification: incident.classification,
                    by: by.cloned(),
                    note: note.cloned().unwrap_or_default(),
                };
                self.enqueue_change(subscriber, &incident, change, effects);
            }
        }
    }

    /// Sends batched findings early, so that a notice about their incidents can follow them.
    pub(super) fn flush_findings_of(
        &mut self,
        incidents: &BTreeSet<AlertId>,
        gets_notice: fn(&Subject) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let mut affected = Vec::new();
        for (receiver, conversation) in self.conversations.iter() {
            if gets_notice(&conversation.subject)
                && let Some(waiting) = &conversation.waiting
                && waiting.incidents.keys().any(|id| incidents.contains(id))
            {
                affected.push((receiver.clone(), conversation.subject.key.clone()));
            }
        }
        for (receiver, subject) in affected {
            self.flush(&receiver, &subject, effects);
        }
    }

    fn enqueue_change(
        &mut self,
        subscriber: &Recipient,
        incident: &Incident,
        change: IncidentChange,
        effects: &mut Vec<Effect>,
    ) {
        let receiver = &subscriber.receiver;
        let entry = describe(incident, self.now);
        if !self.conversations.has_room(receiver, &entry.quota_owner()) {
            self.cancel_oldest_change(subscriber, incident.id);
        }
        self.charge_quota(receiver, &entry, RECORD_BYTES);

        let purpose = Purpose::Update {
            event: NotificationEvent::Changed(Box::new(change)),
            is_new_status: false,
        };
        let outbox_entry = OutboxEntry::new(
            receiver,
            Arc::new(Subject::activity(&entry, 0)),
            entry.quota_owner(),
            (purpose, subscriber.first_message),
            Arc::new(Digest::from_entry(entry)),
            self.now,
        );
        self.enqueue(outbox_entry, effects);
    }

    /// Every change has the full triage state, so the subscriber still ends up in sync.
    fn cancel_oldest_change(&mut self, subscriber: &Recipient, incident: AlertId) {
        let oldest = self
            .outbox
            .entries_for(&subscriber.receiver, subscriber.first_message)
            .find(|(_, entry)| {
                entry.is_update()
                    && !entry.is_claimed()
                    && entry.digest.incidents.contains_key(&incident)
            })
            .map(|(id, _)| id);
        if let Some(id) = oldest {
            self.outbox.take(id);
            self.counters.canceled += 1;
        }
    }
}

/// Describes the incident in an alert, which is what receivers and their templates expect.
fn describe(incident: &Incident, now: UnixMillis) -> DigestEntry {
    let message = format!(
        "{}: {}, assigned to {}",
        incident.origin,
        incident.status.name(),
        incident.assignee.as_deref().unwrap_or("nobody")
    );
    let rule = InternalRule::IncidentChanged;
    let alert = StoredAlert::from_cluster(&Alert {
        hostname: incident.origin.host.clone(),
        ..internal_alert(rule, incident.priority, &message, now)
    });
    DigestEntry {
        incident: Some(incident.id),
        ..DigestEntry::new(direct_id(&alert, Sequence(0)), &alert, now)
    }
}
