//! The life cycle of messages about several findings, for receivers with incidents or messages that
//! can be changed.
//!
//! The key of a message is derived from its findings and their highest priority. A notification
//! with other findings or another priority therefore opens a new incident at the receiver and pages
//! somebody, while a mere repetition does not. A message is acknowledged or resolved when all its
//! findings are.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Text};
use uuid::Uuid;

use crate::delivery::groups::GroupContent;
use crate::delivery::outbox::PendingContent;
use crate::{Decision, Effect, GroupKey, NotificationEvent, State, UnixMillis};

/// Limit for messages; each change of a status searches them. Beyond a limit, the oldest one is not
/// updated any more.
const MESSAGES_MAX: usize = 1_000;
/// Limit for the content of all messages, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// The delivered messages about groups, by message key and receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct GroupMessages(BTreeMap<(GroupKey, Text), GroupMessage>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct GroupMessage {
    /// The receiver's ID for the message. Empty if the receiver identifies messages by their key.
    reference: Text,
    /// The findings in the message. `content.key` is the key of the message, not of the group.
    content: GroupContent,
    sent_at: UnixMillis,
    /// The status that was last sent to the receiver, or is enqueued for it.
    progress: GroupProgress,
}

/// The status of a message about several findings: the least advanced of their statuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum GroupProgress {
    Open,
    Acknowledged,
    Resolved,
}

impl GroupMessages {
    /// Evicts messages until the limits are met, and returns their number. Resolved messages go
    /// first, then the oldest.
    fn make_room(&mut self) -> u64 {
        let mut evicted = 0;
        while self.0.len() > MESSAGES_MAX
            || self.0.values().map(|it| it.content.bytes()).sum::<usize>() > BYTES_MAX
        {
            let oldest = self
                .0
                .iter()
                .min_by_key(|(_, it)| (it.progress != GroupProgress::Resolved, it.sent_at));
            oldest
                .map(|(key, _)| key.clone())
                .and_then(|key| self.0.remove(&key));
            evicted += 1;
        }
        evicted
    }
}

/// Returns the key by which receivers connect the notifications of a group.
pub(super) fn message_key(group: &GroupContent) -> GroupKey {
    let mut name: Vec<u8> = group
        .fingerprints()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .flat_map(|fingerprint| fingerprint.0.to_be_bytes())
        .collect();
    name.extend(group.priority.name().bytes());
    // Findings that are only counted may be new.
    if group.omitted > 0 {
        name.extend(group.until.0.to_be_bytes());
    }
    GroupKey(Uuid::new_v5(&Uuid::from_u128(group.key.0), &name).as_u128())
}

impl State {
    /// Returns the fingerprints of the findings in a message about a group, as long as it can be
    /// updated.
    pub fn findings_in_message(&self, receiver: &str, key: GroupKey) -> Vec<Fingerprint> {
        let message = self.group_messages.0.get(&(key, receiver.into()));
        message
            .into_iter()
            .flat_map(|message| message.content.fingerprints())
            .collect()
    }

    pub(super) fn group_reference(&self, receiver: &Text, update: &GroupContent) -> Option<Text> {
        self.group_messages
            .0
            .get(&(update.key, receiver.clone()))
            .map(|message| message.reference.clone())
    }

    /// Remembers the delivered message about a group, so that it can be updated. If somebody
    /// decided about one of its findings while the message was pending, the update follows at once.
    pub(super) fn group_sent(
        &mut self,
        receiver: Text,
        group: GroupContent,
        reference: Text,
        effects: &mut Vec<Effect>,
    ) {
        let is_decided = |fingerprint: &Fingerprint| {
            self.decision(*fingerprint)
                .is_some_and(|it| it.since() >= group.since)
        };
        let decided = group.fingerprints().find(is_decided);

        // One group can send many messages, so the stored content gets the key of this message.
        let mut content = group;
        content.key = message_key(&content);
        let key = (content.key, receiver);
        let message = GroupMessage {
            reference,
            content,
            sent_at: self.now,
            progress: GroupProgress::Open,
        };
        self.group_messages.0.insert(key, message);
        self.counters.messages_evicted += self.group_messages.make_room();

        if let Some(fingerprint) = decided {
            self.update_group_messages(fingerprint, effects);
        }
    }

    /// Enqueues an update for each group message that contains this finding and whose overall
    /// status has changed.
    pub(super) fn update_group_messages(
        &mut self,
        fingerprint: Fingerprint,
        effects: &mut Vec<Effect>,
    ) {
        let messages = self
            .group_messages
            .0
            .iter()
            .filter(|(_, message)| message.content.contains(fingerprint));
        let current = messages.map(|(key, message)| {
            let (progress, _) = self.progress_of(message.content.fingerprints());
            (key.clone(), progress)
        });
        for (key, progress) in current.collect::<Vec<_>>() {
            let Some(message) = self
                .group_messages
                .0
                .get_mut(&key)
                .filter(|it| it.progress != progress)
            else {
                continue;
            };
            message.progress = progress;

            let (_, receiver) = &key;
            let update = PendingContent::GroupUpdate(message.content.clone());
            self.enqueue_or_merge(receiver, update, effects);
        }
    }

    pub(super) fn group_status(&self, group: &GroupContent) -> NotificationEvent {
        self.progress_of(group.fingerprints())
            .1
            .map_or(NotificationEvent::Open, |fingerprint| {
                self.status(fingerprint)
            })
    }

    /// Returns the least advanced status of the findings and, unless that is `Open`, a finding that
    /// has it. Findings that are no longer tracked are ignored.
    pub(super) fn progress_of(
        &self,
        findings: impl Iterator<Item = Fingerprint>,
    ) -> (GroupProgress, Option<Fingerprint>) {
        let mut least = None;
        for fingerprint in findings.filter(|it| self.tracked_findings.get(*it).is_some()) {
            let progress = match self.decision(fingerprint) {
                None => return (GroupProgress::Open, None),
                Some(Decision::Acknowledged(_)) => GroupProgress::Acknowledged,
                Some(Decision::Resolved(_)) => GroupProgress::Resolved,
            };
            least = least
                .into_iter()
                .chain([(progress, Some(fingerprint))])
                .min();
        }
        least.unwrap_or((GroupProgress::Open, None))
    }
}
