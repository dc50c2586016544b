//! Tracks the messages posted to receivers, and enqueues an update when a message's status or alert
//! count is out of date.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::AlertId;

use super::State;
use crate::alert::Audience;
use crate::delivery::conversation::{Message, Purpose, Update};
use crate::delivery::conversations::Timer;
use crate::delivery::digest::INCIDENTS_MAX;
use crate::delivery::outbox::OutboxEntry;
use crate::effect::Effect;
use crate::keys::MessageKey;
use crate::notification::{NotificationEvent, NotificationId};
use crate::triage::decision::{IncidentEvent, IncidentStatus};
use crate::triage::incident::RULES_MAX;

impl State {
    /// Starts tracking the message that a notification will post. Skips rate-limit summaries and
    /// the watchdog, which aren't tied to an incident.
    pub(super) fn track_message(&mut self, id: NotificationId, outbox_entry: &OutboxEntry) {
        if outbox_entry.digest.incidents.is_empty() {
            return;
        }
        let mut message = Message::new(
            Arc::clone(&outbox_entry.subject),
            outbox_entry.owner.clone(),
            Arc::clone(&outbox_entry.digest),
            id,
            self.now,
        );

        // Pagers treat messages with the same key as one message. Carry over the earlier message's
        // state, which remains accurate until the new notification is delivered.
        let messages = &mut self
            .conversations
            .receiver_mut(&outbox_entry.receiver)
            .messages;
        if let Some(earlier) = messages
            .remove(&outbox_entry.message)
            .filter(|earlier| earlier.reference.is_some())
        {
            message.reference = earlier.reference;
            message.status = earlier.status;
            message.incidents = earlier.incidents;
            message.rules = earlier.rules;
        }
        messages.insert(outbox_entry.message, message);
    }

    /// Updates the tracked message after a delivery. `reference` is the receiver's ID for the
    /// message, if it supports updates.
    pub(super) fn record_delivery(
        &mut self,
        id: NotificationId,
        outbox_entry: &OutboxEntry,
        reference: Option<Text>,
    ) {
        if let Purpose::Update { event, .. } = &outbox_entry.purpose {
            if let Some(message) = self
                .conversations
                .message_mut(&outbox_entry.receiver, outbox_entry.message)
            {
                message.status = event.status();
            }
            return;
        }

        for incident in outbox_entry.digest.incidents.keys() {
            self.log_notified(*incident, &outbox_entry.receiver);
        }

        // If the notification is a resent dead letter, its message may no longer be tracked.
        if self
            .conversations
            .message(&outbox_entry.receiver, outbox_entry.message)
            .is_none()
        {
            self.track_message(id, outbox_entry);
        }
        let Some(message) = self
            .conversations
            .message_mut(&outbox_entry.receiver, outbox_entry.message)
        else {
            return;
        };

        // A silence may have removed findings since the notification was enqueued.
        if !message.is_delivered && message.reference.is_none() {
            message.incidents.clear();
        }
        let capacity = INCIDENTS_MAX.saturating_sub(message.incidents.len());
        message
            .incidents
            .extend(outbox_entry.digest.incidents.keys().take(capacity));
        for entry in outbox_entry.digest.named() {
            if message.rules.len() < RULES_MAX {
                message.rules.insert(entry.rule.clone());
            }
        }

        // A delivery resets the message's status to open. The exception is a reply to an editable
        // message, which keeps showing its old status. Pager messages aren't editable, so a reply
        // retriggers them.
        let keeps_status = outbox_entry.purpose == Purpose::Reply
            && message.is_editable()
            && message.reference == reference;
        if !keeps_status {
            message.status = IncidentStatus::Open;
        }

        // A less severe notification, such as a resent dead letter, can arrive after a page was
        // raised.
        let would_lower_page = message.subject.audience == Audience::EscalatingPager
            && message
                .digest
                .priority
                .is_above(outbox_entry.digest.priority);
        if outbox_entry.purpose != Purpose::Reply && !would_lower_page {
            message.digest = Arc::clone(&outbox_entry.digest);
            message.reported_alert_count =
                outbox_entry.digest.single().map_or(0, |entry| entry.number);
        }
        message.is_delivered = true;
        message.reference = reference;

        if message.is_editable() && outbox_entry.purpose != Purpose::Reply {
            let recount_at = self.now.plus_ms(message.recount_delay_ms());
            self.conversations.set_timer(
                recount_at,
                &outbox_entry.receiver,
                Timer::Recount(outbox_entry.message),
            );
        }
    }

    fn log_notified(&mut self, id: AlertId, receiver: &Text) {
        let is_first = self
            .incidents
            .get(id)
            .is_some_and(|incident| !incident.was_notified(receiver));
        if is_first {
            let receiver = receiver.clone();
            let now = self.now;
            self.incidents.update(id, |incident| {
                incident.log(IncidentEvent::Notified { receiver }, now);
            });
        }
    }

    /// Updates the status of all messages about these incidents.
    pub(super) fn update_messages_about(
        &mut self,
        incidents: &BTreeSet<AlertId>,
        effects: &mut Vec<Effect>,
    ) {
        self.update_messages(|message| !message.incidents.is_disjoint(incidents), effects);
    }

    /// Updates the status of the selected messages.
    pub(super) fn update_messages(
        &mut self,
        is_selected: impl Fn(&Message) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let mut selected = Vec::new();
        for (name, receiver) in self.conversations.receivers() {
            let messages = receiver
                .messages
                .iter()
                .filter(|(_, message)| is_selected(message));
            selected.extend(messages.map(|(key, _)| (name.clone(), *key)));
        }
        for (receiver, key) in selected {
            self.update_message(&receiver, key, Update::Status, effects);
        }
    }

    /// Enqueues an update if the message's status is stale. With `Update::Count`, a stale alert
    /// count also triggers an update.
    ///
    /// Does nothing while another notification for the message is pending. The message is checked
    /// again when that notification completes.
    pub(super) fn update_message(
        &mut self,
        receiver: &Text,
        key: MessageKey,
        reason: Update,
        effects: &mut Vec<Effect>,
    ) {
        if self
            .outbox
            .entries_for(receiver, key)
            .any(|(_, outbox_entry)| outbox_entry.is_blocking())
        {
            return;
        }
        let Some(message) = self.conversations.message_mut(receiver, key) else {
            return;
        };
        let update = message.needed_update(&self.incidents);
        let Some(update) = update.filter(|update| *update == Update::Status || *update == reason)
        else {
            return;
        };
        let Some(incident) = message.primary_incident(&self.incidents) else {
            return;
        };

        message.status = incident.status;
        message.reported_alert_count = message.current_alert_count(&self.incidents);
        let purpose = Purpose::Update {
            event: NotificationEvent::for_incident(incident),
            is_new_status: update == Update::Status,
        };
        let outbox_entry = OutboxEntry::new(
            receiver,
            Arc::clone(&message.subject),
            message.owner.clone(),
            (purpose, key),
            Arc::clone(&message.digest),
            self.now,
        );
        self.enqueue(outbox_entry, effects);
    }
}
