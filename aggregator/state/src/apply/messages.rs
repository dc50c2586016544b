//! Tracks what each posted message shows, and enqueues an update when it becomes outdated.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::AlertId;

use crate::delivery::conversation::{Message, Update};
use crate::delivery::conversations::Timer;
use crate::delivery::digest::INCIDENTS_MAX;
use crate::delivery::outbox::{OutboxEntry, Purpose};
use crate::triage::incident::RULES_MAX;
use crate::{
    Effect, IncidentEvent, IncidentStatus, MessageKey, NotificationEvent, NotificationId, State,
};

impl State {
    /// Records the message that a notification is going to post. Rate-limit summaries and the
    /// watchdog follow no incident, and need no record.
    pub(super) fn begin_message(&mut self, id: NotificationId, row: &OutboxEntry) {
        if row.digest.incidents.is_empty() {
            return;
        }
        let mut message = Message::new(
            Arc::clone(&row.subject),
            row.owner.clone(),
            Arc::clone(&row.digest),
            id,
            self.now,
        );

        // To a pager, an earlier message with the same key is the same message. What the receiver
        // knows stays true until the new notification has arrived.
        let messages = &mut self.conversations.receiver_mut(&row.receiver).messages;
        if let Some(earlier) = messages
            .remove(&row.message)
            .filter(|it| it.reference.is_some())
        {
            message.reference = earlier.reference;
            message.status = earlier.status;
            message.incidents = earlier.incidents;
            message.rules = earlier.rules;
        }
        messages.insert(row.message, message);
    }

    /// Records what a delivered notification has told its receiver. `reference` is how the receiver
    /// identifies the message, if it can update it.
    pub(super) fn record_delivery(
        &mut self,
        id: NotificationId,
        row: &OutboxEntry,
        reference: Option<Text>,
    ) {
        if let Purpose::Update { event, .. } = &row.purpose {
            if let Some(message) = self.conversations.message_mut(&row.receiver, row.message) {
                message.status = event.status();
            }
            return;
        }

        for incident in row.digest.incidents.keys() {
            self.log_notified(*incident, &row.receiver);
        }

        // The record is gone if the notification was a dead letter.
        if self
            .conversations
            .message(&row.receiver, row.message)
            .is_none()
        {
            self.begin_message(id, row);
        }
        let Some(message) = self.conversations.message_mut(&row.receiver, row.message) else {
            return;
        };

        // A silence may have taken findings out of the notification since it was enqueued.
        if !message.is_delivered && message.reference.is_none() {
            message.incidents.clear();
        }
        let room = INCIDENTS_MAX.saturating_sub(message.incidents.len());
        message
            .incidents
            .extend(row.digest.incidents.keys().take(room));
        for entry in row.digest.named() {
            if message.rules.len() < RULES_MAX {
                message.rules.insert(entry.rule.clone());
            }
        }

        // A delivered notification shows its message as open again. The exception is a reply to a
        // message with a text, which stays as it is. A pager has no such text, and a reply triggers
        // it again.
        let keeps_text =
            row.purpose == Purpose::Reply && message.has_text() && message.reference == reference;
        if !keeps_text {
            message.status = IncidentStatus::Open;
        }
        if row.purpose != Purpose::Reply {
            message.digest = Arc::clone(&row.digest);
            message.last_number = row.digest.single().map_or(0, |entry| entry.number);
        }
        message.is_delivered = true;
        message.reference = reference;

        if message.has_text() && row.purpose != Purpose::Reply {
            let recount_at = self.now.plus_ms(message.recount_after_ms());
            self.conversations
                .set_timer(recount_at, &row.receiver, Timer::Recount(row.message));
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
            self.incidents.change(id, |incident| {
                incident.log(IncidentEvent::Notified { receiver }, now);
            });
        }
    }

    /// Sends the current status to all messages about these incidents.
    pub(super) fn update_messages_about(
        &mut self,
        incidents: &BTreeSet<AlertId>,
        effects: &mut Vec<Effect>,
    ) {
        self.update_messages(|message| !message.incidents.is_disjoint(incidents), effects);
    }

    /// Sends the current status to the selected messages.
    pub(super) fn update_messages(
        &mut self,
        is_selected: impl Fn(&Message) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let mut selected = Vec::new();
        for (name, receiver) in self.conversations.receivers() {
            let messages = receiver.messages.iter().filter(|(_, it)| is_selected(it));
            selected.extend(messages.map(|(key, _)| (name.clone(), *key)));
        }
        for (receiver, key) in selected {
            self.update_message(&receiver, key, Update::Status, effects);
        }
    }

    /// Enqueues an update if the message has an outdated status. With `Update::Count`, an outdated
    /// number of alerts is a reason too.
    ///
    /// While another notification about the message is pending, nothing is enqueued: the message is
    /// compared again when that notification has ended.
    pub(super) fn update_message(
        &mut self,
        receiver: &Text,
        key: MessageKey,
        reason: Update,
        effects: &mut Vec<Effect>,
    ) {
        if self
            .outbox
            .about(receiver, key)
            .any(|(_, row)| row.is_awaited())
        {
            return;
        }
        let Some(message) = self.conversations.message_mut(receiver, key) else {
            return;
        };
        let update = message.update(&self.incidents);
        let Some(update) = update.filter(|update| *update == Update::Status || *update == reason)
        else {
            return;
        };
        let Some(incident) = message.deciding_incident(&self.incidents) else {
            return;
        };

        message.status = incident.status;
        message.last_number = message.alerts_now(&self.incidents);
        let purpose = Purpose::Update {
            event: NotificationEvent::of(incident),
            is_new_status: update == Update::Status,
        };
        let row = OutboxEntry::new(
            receiver,
            Arc::clone(&message.subject),
            message.owner.clone(),
            (purpose, key),
            Arc::clone(&message.digest),
            self.now,
        );
        self.enqueue(row, effects);
    }
}
