//! The table of conversations and messages, with its timers and the shares of the senders.
//!
//! Each receiver has shares of its own, so that a receiver that is down takes no room from others.
//! Findings are charged when they are added. They leave the table in many ways, so nothing is
//! released then. Instead, [`Conversations::sweep`] counts everything anew.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::conversation::{Conversation, Message, SubjectKey};
use super::digest::REFERENCE_BYTES;
use super::outbox::Outbox;
use crate::collections::shares::{ShareLimits, Shares};
use crate::triage::incidents::Incidents;
use crate::{MessageKey, Sender, UnixMillis};

/// Limits for the conversations, messages and pending notifications of one receiver, in bytes. One
/// sender can have about 4,000 pending notifications. Beyond its share, the receiver gets summaries
/// of its alerts, for example after hours of downtime.
const LIMITS: ShareLimits = ShareLimits {
    pool: 64 << 20,
    sender: 16 << 20,
};

/// What a conversation, a message or a notification takes of a share without its findings.
pub(crate) const RECORD_BYTES: usize = 700;

/// Limit for the rules of which a receiver gets separate rate-limit summaries at one time.
pub(crate) const LIMIT_SUBJECTS_MAX: usize = 1_000;

/// Time between two sweeps, and the same while a sender has no room.
const SWEEP_INTERVAL_MS: u64 = 60_000;
const EARLY_SWEEP_INTERVAL_MS: u64 = 1_000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Conversations {
    by_receiver: BTreeMap<Text, Receiver>,
    /// A timer is never taken back. One that has become obsolete has no effect when it is due.
    timers: BTreeSet<(UnixMillis, Text, Timer)>,
    swept_at: UnixMillis,
}

/// Everything that one receiver has been told, and is going to be told.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Receiver {
    pub(crate) conversations: BTreeMap<SubjectKey, Conversation>,
    pub(crate) messages: BTreeMap<MessageKey, Message>,
    pub(crate) shares: Shares,
    /// The number of conversations about rate limits.
    pub(crate) limit_subjects: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Timer {
    /// The waiting findings of a conversation are due.
    Send(SubjectKey),
    /// The number of alerts in a message may be outdated.
    Recount(MessageKey),
}

impl Conversations {
    pub(crate) fn receiver(&self, name: &Text) -> Option<&Receiver> {
        self.by_receiver.get(name)
    }

    pub(crate) fn receiver_mut(&mut self, name: &Text) -> &mut Receiver {
        self.by_receiver.entry(name.clone()).or_default()
    }

    pub(crate) fn receivers(&self) -> impl Iterator<Item = (&Text, &Receiver)> {
        self.by_receiver.iter()
    }

    pub(crate) fn receivers_mut(&mut self) -> impl Iterator<Item = (&Text, &mut Receiver)> {
        self.by_receiver.iter_mut()
    }

    pub(crate) fn get(&self, receiver: &Text, subject: &SubjectKey) -> Option<&Conversation> {
        self.receiver(receiver)?.conversations.get(subject)
    }

    pub(crate) fn get_mut(
        &mut self,
        receiver: &Text,
        subject: &SubjectKey,
    ) -> Option<&mut Conversation> {
        self.by_receiver
            .get_mut(receiver)?
            .conversations
            .get_mut(subject)
    }

    /// Returns all conversations, each with its receiver.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Text, &Conversation)> {
        self.receivers().flat_map(|(name, receiver)| {
            let conversations = receiver.conversations.values();
            conversations.map(move |conversation| (name, conversation))
        })
    }

    pub(crate) fn message(&self, receiver: &str, key: MessageKey) -> Option<&Message> {
        self.by_receiver.get(receiver)?.messages.get(&key)
    }

    pub(crate) fn message_mut(&mut self, receiver: &Text, key: MessageKey) -> Option<&mut Message> {
        self.by_receiver.get_mut(receiver)?.messages.get_mut(&key)
    }

    /// Returns whether the sender may add a finding for the receiver.
    pub(crate) fn has_room(&self, receiver: &Text, sender: &Sender) -> bool {
        self.receiver(receiver)
            .is_none_or(|receiver| receiver.shares.has_room(sender, LIMITS))
    }

    /// Returns whether the receiver can get a rate-limit summary for this rule alone.
    pub(crate) fn has_room_for_limit(&self, receiver: &Text, subject: &SubjectKey) -> bool {
        self.receiver(receiver).is_none_or(|receiver| {
            receiver.limit_subjects < LIMIT_SUBJECTS_MAX
                || receiver.conversations.contains_key(subject)
        })
    }

    pub(crate) fn set_timer(&mut self, due: UnixMillis, receiver: &Text, timer: Timer) {
        self.timers.insert((due, receiver.clone(), timer));
    }

    pub(crate) fn next_due(&self) -> Option<UnixMillis> {
        self.timers.first().map(|(due, _, _)| *due)
    }

    /// Removes the first timer if it is due, and returns it with its receiver.
    pub(crate) fn take_due(&mut self, now: UnixMillis) -> Option<(Text, Timer)> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, receiver, timer) = self.timers.pop_first()?;
        Some((receiver, timer))
    }

    /// Moves the times after `now` back to it, and makes all timers due.
    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        self.swept_at = now;
        let timers = std::mem::take(&mut self.timers).into_iter();
        self.timers = timers
            .map(|(_, receiver, timer)| (now, receiver, timer))
            .collect();

        for receiver in self.by_receiver.values_mut() {
            for conversation in receiver.conversations.values_mut() {
                conversation.due = conversation.due.min(now);
                conversation.sent_at = conversation.sent_at.min(Some(now));
                conversation.active_at = conversation.active_at.min(now);
            }
            for message in receiver.messages.values_mut() {
                message.posted_at = message.posted_at.min(now);
            }
        }
    }

    /// Returns whether it is time for a sweep. `is_urgent` says that a sender has no room.
    pub(crate) fn is_sweep_due(&self, now: UnixMillis, is_urgent: bool) -> bool {
        let interval_ms = if is_urgent {
            EARLY_SWEEP_INTERVAL_MS
        } else {
            SWEEP_INTERVAL_MS
        };
        now.since_ms(self.swept_at) >= interval_ms
    }

    /// Removes the conversations and messages that are no longer needed, and counts the shares anew.
    /// Returns how many messages were evicted, although they could still have been updated.
    pub(crate) fn sweep(&mut self, outbox: &Outbox, incidents: &Incidents, now: UnixMillis) -> u64 {
        self.swept_at = now;

        for (name, receiver) in &mut self.by_receiver {
            receiver.remove_obsolete(name, outbox, incidents, now);
            receiver.recount();
        }
        self.by_receiver.retain(|_, receiver| {
            !receiver.conversations.is_empty() || !receiver.messages.is_empty()
        });

        for (_, row) in outbox.iter() {
            if let Some(receiver) = self.by_receiver.get_mut(&row.receiver) {
                receiver.shares.charge(&row.owner, RECORD_BYTES);
                row.digest.charge_to(&mut receiver.shares, &row.owner);
            }
        }

        let receivers = self.by_receiver.iter_mut();
        receivers
            .map(|(name, receiver)| receiver.evict_messages(name, outbox, incidents))
            .sum()
    }
}

impl Receiver {
    fn remove_obsolete(
        &mut self,
        name: &Text,
        outbox: &Outbox,
        incidents: &Incidents,
        now: UnixMillis,
    ) {
        self.conversations.retain(|_, conversation| {
            let is_pending = conversation.last.is_some_and(|id| outbox.get(id).is_some());
            is_pending || !conversation.is_over(now)
        });

        let conversations = &self.conversations;
        self.messages.retain(|key, message| {
            let is_lead = conversations
                .get(&message.subject.key)
                .is_some_and(|conversation| conversation.lead == Some(*key));
            let can_change = message.reference.is_some()
                && message
                    .incidents
                    .iter()
                    .any(|id| incidents.get(*id).is_some());
            can_change || is_lead || outbox.has_rows_about(name, *key)
        });
    }

    fn recount(&mut self) {
        self.shares = Shares::default();
        self.limit_subjects = 0;

        for (subject, conversation) in &self.conversations {
            self.limit_subjects += usize::from(matches!(subject, SubjectKey::Limit(_)));
            self.shares.charge(&conversation.owner, RECORD_BYTES);
            if let Some(waiting) = &conversation.waiting {
                waiting.charge_to(&mut self.shares, &conversation.owner);
            }
        }
        for message in self.messages.values() {
            self.shares.charge(&message.owner, message_bytes(message));
        }
    }

    /// Evicts delivered messages of crowded senders: first the closed ones, and of each the oldest.
    /// A message stays while it follows an incident of another sender that is not closed. Returns
    /// the number of evicted messages that were not closed and had a `reference` for updates.
    fn evict_messages(&mut self, name: &Text, outbox: &Outbox, incidents: &Incidents) -> u64 {
        let concerns_others = |message: &Message| {
            let mut followed = message.incidents.iter().filter_map(|id| incidents.get(*id));
            !message.status.is_closed()
                && followed.any(|it| it.has_several_senders() || it.sender != message.owner)
        };

        let mut candidates: Vec<(bool, UnixMillis, MessageKey)> = self
            .messages
            .iter()
            .filter(|(key, message)| {
                self.shares.is_crowded(&message.owner, LIMITS)
                    && !outbox.has_rows_about(name, **key)
                    && !concerns_others(message)
            })
            .map(|(key, message)| (!message.status.is_closed(), message.posted_at, *key))
            .collect();
        candidates.sort_unstable();

        let mut evicted = 0;
        for (is_open, _, key) in candidates {
            let message = &self.messages[&key];
            if self.shares.is_crowded(&message.owner, LIMITS) {
                evicted += u64::from(is_open && message.reference.is_some());
                self.shares.release(&message.owner, message_bytes(message));
                self.messages.remove(&key);
            }
        }
        evicted
    }
}

/// Returns what a message takes of the share of its owner. A message that is not delivered yet has
/// the same digest as its notification, which is charged for it.
fn message_bytes(message: &Message) -> usize {
    let digest = if message.is_delivered {
        message.digest.bytes()
    } else {
        0
    };
    let rules: usize = message
        .rules
        .iter()
        .map(|rule| REFERENCE_BYTES + rule.len())
        .sum();
    RECORD_BYTES + digest + rules + REFERENCE_BYTES * message.incidents.len()
}
