//! Removes silenced or resolved findings from unsent notifications.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::AlertId;

use super::State;
use crate::delivery::digest::{CountKey, Digest, DigestEntry, RemovedFindings};
use crate::effect::Effect;
use crate::notification::NotificationId;
use crate::suppress::silences::Silences;
use crate::time::UnixMillis;
use crate::triage::incidents::Incidents;

impl State {
    /// Cancels findings that are now silenced, whether they're waiting in a conversation or already
    /// in the outbox. Skips notifications that the leader has claimed for delivery, since they may
    /// be in flight.
    pub(super) fn cancel_silenced(&mut self, effects: &mut Vec<Effect>) {
        let mut canceled = Vec::new();
        for (name, receiver) in self.conversations.receivers_mut() {
            for conversation in receiver.conversations.values_mut() {
                let Some(waiting) = &mut conversation.waiting else {
                    continue;
                };
                let removed = remove_silenced(waiting, &self.silences, &self.incidents, self.now);
                conversation.waiting.take_if(|waiting| waiting.len() == 0);
                canceled.push((name.clone(), removed));
            }
        }

        for (receiver, removed) in canceled {
            self.counters.routed_canceled += removed.len();
            self.clear_notification_log(&receiver, &removed);
        }

        let ids: Vec<NotificationId> = self.outbox.iter().map(|(id, _)| *id).collect();
        for id in ids {
            self.apply_silences(id, effects);
        }
    }

    /// Removes silenced findings from a pending notification, and cancels it if none are left.
    pub(super) fn apply_silences(&mut self, id: NotificationId, effects: &mut Vec<Effect>) {
        let entry = self.outbox.get(id);
        let Some(entry) = entry.filter(|entry| !entry.is_claimed() && !entry.is_update()) else {
            return;
        };
        if !self.silences.any_active(self.now) {
            return;
        }

        let (receiver, message) = (entry.receiver.clone(), entry.message);
        let mut remaining = Digest::clone(&entry.digest);
        let removed = remove_silenced(&mut remaining, &self.silences, &self.incidents, self.now);

        // If the notification may have been delivered, its content can't change, because receivers
        // deduplicate by ID. It can only be canceled entirely.
        if removed.len() == 0 || (entry.result_unknown && remaining.len() > 0) {
            return;
        }
        self.clear_notification_log(&receiver, &removed);

        if remaining.len() > 0 {
            // Also update the message that this notification posts. The message's priority may have
            // dropped, in which case a later finding could need a new message instead of a reply.
            let remaining = Arc::new(remaining);
            let message = self.conversations.message_mut(&receiver, message);
            if let Some(message) = message.filter(|message| message.post == id) {
                message.digest = Arc::clone(&remaining);
            }
            self.outbox.update(id, |entry| entry.digest = remaining);
        } else if let Some(entry) = self.outbox.take(id) {
            self.counters.canceled += 1;
            self.unblock_dependents(&entry, effects);
        }
    }

    /// Clears the notification log entries for canceled findings, so that their first alerts after
    /// the silence aren't treated as duplicates.
    fn clear_notification_log(&mut self, receiver: &Text, removed: &RemovedFindings) {
        for entry in &removed.named {
            let finding = entry
                .incident
                .and_then(|incident| self.incidents.finding_mut(incident, entry.fingerprint));
            if let Some(finding) = finding {
                finding.clear_notification(receiver);
            }
        }

        self.forget_repeats(removed.named.iter().filter_map(|entry| entry.incident));

        if removed.counted > 0 {
            self.cancellations = self.cancellations.wrapping_add(1);
        }
    }

    /// Cancels waiting findings from resolved incidents so that they don't page anyone.
    /// Integrations still receive them.
    pub(super) fn cancel_resolved(&mut self, resolved: &BTreeSet<AlertId>) {
        let conversations = self
            .conversations
            .receivers_mut()
            .flat_map(|(_, receiver)| receiver.conversations.values_mut())
            .filter(|conversation| conversation.subject.audience.is_human());

        for conversation in conversations {
            let Some(waiting) = &mut conversation.waiting else {
                continue;
            };

            let is_resolved =
                |entry: &DigestEntry| entry.incident.is_some_and(|id| resolved.contains(&id));
            self.counters.routed_canceled += waiting.remove(is_resolved, |_| false).len();

            // The digest keeps only a count of some findings, so they can't be canceled
            // individually. Cancel them once all of the digest's incidents are resolved.
            waiting.incidents.retain(|id, _| !resolved.contains(id));
            if let Some(remaining) = conversation
                .waiting
                .take_if(|digest| digest.has_no_incidents())
            {
                self.counters.routed_canceled += remaining.len();
            }
        }
    }
}

fn remove_silenced(
    digest: &mut Digest,
    silences: &Silences,
    incidents: &Incidents,
    now: UnixMillis,
) -> RemovedFindings {
    // Each finding is represented by its first alert. If later alerts may have come from other
    // hosts, a silence that covers only the first alert's host must not cancel the finding.
    let has_other_hosts = |entry: &DigestEntry| {
        let incident = entry.incident.and_then(|id| incidents.get(id));
        entry.can_span_hosts
            && incident.is_none_or(|incident| {
                let finding = incident.finding(entry.fingerprint);
                incident.locations.len() > 1 && finding.is_none_or(|finding| finding.alerts > 1)
            })
    };

    digest.remove(
        |entry| silences.covers_entry(entry, has_other_hosts(entry), now),
        |key: &CountKey| silences.covers_counted_findings(key, now),
    )
}
