//! The table of conversations and messages, including timers and sender quotas.
//!
//! Quotas are per receiver, so an unavailable receiver can't starve the others. Adding a finding
//! charges its sender's quota. Removing one doesn't release the charge, because findings can be
//! removed in many ways. Instead, [`Conversations::sweep`] recomputes usage from scratch.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::conversation::{Conversation, Message, SubjectKey};
use super::digest::REFERENCE_BYTES;
use super::outbox::Outbox;
use crate::alert::Sender;
use crate::collections::quotas::{QuotaLimits, Quotas, TableLimits};
use crate::keys::MessageKey;
use crate::time::UnixMillis;
use crate::triage::incidents::Incidents;

/// Byte limits for one receiver's conversations, messages and pending notifications. They allow
/// about 4,000 pending notifications per agent. Once a sender exceeds its quota, for example after
/// hours of receiver downtime, its alerts are summarized.
pub(crate) const LIMITS: TableLimits = TableLimits {
    agent: QuotaLimits::from_mib(48, 16),
    http_input: QuotaLimits::from_mib(24, 8),
    cluster: QuotaLimits::from_mib(12, 4),
};

/// The quota cost of a conversation, message or notification, excluding its findings.
pub(crate) const RECORD_BYTES: usize = 700;

/// The maximum number of rules per receiver that can have their own rate-limit summary at a time.
pub(crate) const SUMMARIES_MAX: usize = 1_000;

/// The normal sweep interval, and the shorter one used while a sender is over quota.
const SWEEP_INTERVAL_MS: u64 = 60_000;
const URGENT_SWEEP_INTERVAL_MS: u64 = 1_000;

/// The reason to remove obsolete conversations.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sweep {
    Routine,
    OverQuota,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Conversations {
    by_receiver: BTreeMap<Text, Receiver>,
    /// Timers are never canceled. A stale timer is a no-op when it fires.
    timers: BTreeSet<(UnixMillis, Text, Timer)>,
    swept_at: UnixMillis,
}

/// One receiver's conversations and messages.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Receiver {
    pub(crate) conversations: BTreeMap<SubjectKey, Conversation>,
    pub(crate) messages: BTreeMap<MessageKey, Message>,
    pub(crate) quotas: Quotas,
    /// The number of conversations for rate-limit summaries.
    pub(crate) summary_count: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Timer {
    /// A conversation's waiting findings are due.
    Send(SubjectKey),
    /// A message's alert count may be stale.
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
            .is_none_or(|receiver| receiver.quotas.has_room(sender, LIMITS.for_sender(sender)))
    }

    /// Returns whether the rule in `subject` can have its own rate-limit summary for the receiver.
    pub(crate) fn has_room_for_summary(&self, receiver: &Text, subject: &SubjectKey) -> bool {
        self.receiver(receiver).is_none_or(|receiver| {
            receiver.summary_count < SUMMARIES_MAX || receiver.conversations.contains_key(subject)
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

    /// Clamps future timestamps to `now` and makes all timers due.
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

    /// Returns whether a sweep is due.
    pub(crate) fn is_sweep_due(&self, now: UnixMillis, sweep: Sweep) -> bool {
        let interval_ms = match sweep {
            Sweep::Routine => SWEEP_INTERVAL_MS,
            Sweep::OverQuota => URGENT_SWEEP_INTERVAL_MS,
        };
        now.since_ms(self.swept_at) >= interval_ms
    }

    /// Removes obsolete conversations and messages, and recomputes quota usage. Then evicts
    /// messages from senders that are near their quota. Returns the number of evicted messages that
    /// were still open and updatable.
    pub(crate) fn sweep(&mut self, outbox: &Outbox, incidents: &Incidents, now: UnixMillis) -> u64 {
        self.swept_at = now;

        for (name, receiver) in &mut self.by_receiver {
            receiver.remove_obsolete(name, outbox, incidents, now);
            receiver.recompute_usage();
        }
        self.by_receiver.retain(|_, receiver| {
            !receiver.conversations.is_empty() || !receiver.messages.is_empty()
        });

        for (_, entry) in outbox.iter() {
            let quotas = &mut self.receiver_mut(&entry.receiver).quotas;
            quotas.charge(&entry.owner, RECORD_BYTES);
            entry.digest.charge_to(quotas, &entry.owner);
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
            let is_pending = conversation
                .last_notification
                .is_some_and(|id| outbox.get(id).is_some());
            is_pending || !conversation.is_obsolete(now)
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
            can_change || is_lead || outbox.has_entries_for(name, *key)
        });
    }

    fn recompute_usage(&mut self) {
        self.quotas = Quotas::default();
        self.summary_count = 0;

        for (subject, conversation) in &self.conversations {
            self.summary_count += usize::from(matches!(subject, SubjectKey::RateLimit(_)));
            self.quotas.charge(&conversation.owner, RECORD_BYTES);
            if let Some(waiting) = &conversation.waiting {
                waiting.charge_to(&mut self.quotas, &conversation.owner);
            }
        }
        for message in self.messages.values() {
            self.quotas.charge(&message.owner, message_bytes(message));
        }
    }

    /// Evicts delivered messages from senders that are near their quota, starting with closed
    /// messages and then going by age. Keeps open messages that cover another sender's incident.
    /// Returns the number of evicted messages that were still open and updatable.
    fn evict_messages(&mut self, name: &Text, outbox: &Outbox, incidents: &Incidents) -> u64 {
        let involves_other_senders = |message: &Message| {
            let mut covered = message.incidents.iter().filter_map(|id| incidents.get(*id));
            !message.status.is_closed()
                && covered.any(|incident| {
                    incident.has_several_senders() || incident.sender != message.owner
                })
        };

        let mut candidates: Vec<(bool, UnixMillis, MessageKey)> = self
            .messages
            .iter()
            .filter(|(key, message)| {
                self.quotas
                    .is_near_quota(&message.owner, LIMITS.for_sender(&message.owner))
                    && !outbox.has_entries_for(name, **key)
                    && !involves_other_senders(message)
            })
            .map(|(key, message)| (!message.status.is_closed(), message.posted_at, *key))
            .collect();
        candidates.sort_unstable();

        let mut evicted = 0;
        for (is_open, _, key) in candidates {
            let message = &self.messages[&key];
            if self
                .quotas
                .is_near_quota(&message.owner, LIMITS.for_sender(&message.owner))
            {
                evicted += u64::from(is_open && message.reference.is_some());
                self.quotas.release(&message.owner, message_bytes(message));
                self.messages.remove(&key);
            }
        }
        evicted
    }
}

/// Returns a message's quota cost. The cost of an undelivered message excludes its digest, because
/// the pending notification shares the digest and is already charged for it.
fn message_bytes(message: &Message) -> usize {
    let digest_bytes = if message.is_delivered {
        message.digest.bytes()
    } else {
        0
    };
    let rule_bytes: usize = message
        .rules
        .iter()
        .map(|rule| REFERENCE_BYTES + rule.len())
        .sum();
    RECORD_BYTES + digest_bytes + rule_bytes + REFERENCE_BYTES * message.incidents.len()
}
