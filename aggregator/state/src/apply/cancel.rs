//! Takes findings out of notifications that are not sent yet, after a silence or a resolution.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_proto::AlertId;

use crate::delivery::digest::{Digest, DigestEntry, Kind, Removed};
use crate::suppress::silences::Silences;
use crate::triage::incidents::Incidents;
use crate::{Audience, Effect, NotificationId, State, UnixMillis};

impl State {
    /// Cancels all waiting and pending findings that are silenced now. Claimed notifications are left
    /// alone, because they may already be on their way.
    pub(super) fn cancel_silenced(&mut self, effects: &mut Vec<Effect>) {
        let mut cancelled = Vec::new();
        for (name, receiver) in self.conversations.receivers_mut() {
            for conversation in receiver.conversations.values_mut() {
                let Some(waiting) = &mut conversation.waiting else {
                    continue;
                };
                let removed = remove_silenced(waiting, &self.silences, &self.incidents, self.now);
                conversation.waiting.take_if(|waiting| waiting.len() == 0);
                cancelled.push((name.clone(), removed));
            }
        }

        for (receiver, removed) in cancelled {
            self.counters.routed_cancelled += removed.len();
            self.unmark(&receiver, &removed);
        }

        let ids: Vec<NotificationId> = self.outbox.iter().map(|(id, _)| *id).collect();
        for id in ids {
            self.apply_silences(id, effects);
        }
    }

    /// Removes silenced findings from a pending notification, and cancels it if none is left.
    pub(super) fn apply_silences(&mut self, id: NotificationId, effects: &mut Vec<Effect>) {
        let row = self.outbox.get(id);
        let Some(row) = row.filter(|row| !row.is_claimed() && !row.is_update()) else {
            return;
        };
        if !self.silences.are_any_active(self.now) {
            return;
        }

        let (receiver, message) = (row.receiver.clone(), row.message);
        let mut rest = Digest::clone(&row.digest);
        let removed = remove_silenced(&mut rest, &self.silences, &self.incidents, self.now);

        // A notification that may have arrived keeps its content, because receivers detect
        // duplicates by its ID. It can only be cancelled as a whole.
        if removed.len() == 0 || (row.result_unknown && rest.len() > 0) {
            return;
        }
        self.unmark(&receiver, &removed);

        if rest.len() > 0 {
            // The message that this notification posts gets the remaining findings too. It may be
            // less severe now, so that a later finding may need a new message instead of a reply.
            let rest = Arc::new(rest);
            let message = self.conversations.message_mut(&receiver, message);
            if let Some(message) = message.filter(|message| message.post == id) {
                message.digest = Arc::clone(&rest);
            }
            self.outbox.update(id, |row| row.digest = rest);
        } else if let Some(row) = self.outbox.take(id) {
            self.counters.cancelled += 1;
            self.continue_after(&row, effects);
        }
    }

    /// Forgets that the receiver was to be notified about cancelled findings, so that their next
    /// alerts after the silence are no duplicates.
    fn unmark(&mut self, receiver: &Text, removed: &Removed) {
        for entry in &removed.named {
            let finding = entry
                .incident
                .and_then(|incident| self.incidents.finding_mut(incident, entry.fingerprint));
            if let Some(finding) = finding {
                finding.clear_notification(receiver);
            }
        }

        if removed.counted > 0 {
            self.cancellations = self.cancellations.wrapping_add(1);
        }
    }

    /// Cancels the waiting findings of resolved incidents, so that they wake nobody. Programs still
    /// get these findings.
    pub(super) fn cancel_resolved(&mut self, resolved: &BTreeSet<AlertId>) {
        let conversations = self
            .conversations
            .receivers_mut()
            .flat_map(|(_, receiver)| receiver.conversations.values_mut())
            .filter(|conversation| conversation.subject.audience == Audience::People);

        for conversation in conversations {
            let Some(waiting) = &mut conversation.waiting else {
                continue;
            };

            let is_resolved =
                |entry: &DigestEntry| entry.incident.is_some_and(|id| resolved.contains(&id));
            self.counters.routed_cancelled += waiting.remove(is_resolved, |_| false).len();

            // Counted findings can be cancelled only all together.
            waiting.incidents.retain(|id, _| !resolved.contains(id));
            if let Some(rest) = conversation.waiting.take_if(|it| it.is_without_incidents()) {
                self.counters.routed_cancelled += rest.len();
            }
        }
    }
}

fn remove_silenced(
    digest: &mut Digest,
    silences: &Silences,
    incidents: &Incidents,
    now: UnixMillis,
) -> Removed {
    // A finding is represented by one of its alerts. If it has had later ones, possibly on other
    // hosts, a silence for the host of that alert must not cancel it.
    let has_other_hosts = |entry: &DigestEntry| {
        let incident = entry.incident.and_then(|id| incidents.get(id));
        entry.can_span_hosts
            && incident.is_none_or(|incident| {
                let finding = incident.finding(entry.fingerprint);
                incident.places.len() > 1 && finding.is_none_or(|finding| finding.alerts > 1)
            })
    };

    digest.remove(
        |entry| silences.cover_entry(entry, has_other_hosts(entry), now),
        |kind: &Kind| silences.cover_kind(kind, now),
    )
}
