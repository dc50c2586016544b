//! Undelivered notifications. Each is kept until its final delivery result is committed to the Raft
//! log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};
use tiercel_alert::{Priority, Text};
use tiercel_config::pluralize;

use super::attempt::Owner;
use super::conversation::{Purpose, Subject, SubjectKey};
use super::digest::Digest;
use crate::alert::Sender;
use crate::keys::MessageKey;
use crate::notification::NotificationId;
use crate::time::UnixMillis;

/// Undelivered notifications and their indexes. The outbox's size is bounded by the sender quotas
/// in the `conversations` module.
///
/// The indexes must be derivable from the entries alone, or members restored from a snapshot would
/// diverge.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "StoredOutbox")]
pub(crate) struct Outbox {
    entries: BTreeMap<NotificationId, OutboxEntry>,
    last_id: NotificationId,
    /// Pending entries by receiver, priority and due time, most severe first.
    pending: BTreeSet<(Text, Priority, UnixMillis, NotificationId)>,
    /// Entries with an attempt in flight.
    claimed: BTreeSet<NotificationId>,
    /// All entries by receiver and message.
    by_message: BTreeSet<(Text, MessageKey, NotificationId)>,
    /// Number of entries per receiver.
    by_receiver: BTreeMap<Text, usize>,
}

/// Serialized form of [`Outbox`]. The indexes are rebuilt on load.
#[derive(Debug, Deserialize)]
struct StoredOutbox {
    entries: BTreeMap<NotificationId, OutboxEntry>,
    last_id: NotificationId,
}

/// An undelivered notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutboxEntry {
    pub(crate) receiver: Text,
    pub(crate) created_at: UnixMillis,
    pub(crate) subject: Arc<Subject>,
    /// The sender whose quota the notification counts against.
    pub(crate) owner: Sender,
    /// The message that the notification posts, replies to or updates.
    pub(crate) message: MessageKey,
    pub(crate) purpose: Purpose,
    pub(crate) digest: Arc<Digest>,

    pub(crate) delivery: DeliveryState,
    /// Number of delivery attempts started so far.
    pub(crate) attempts: u32,
    /// Whether an earlier attempt has an unknown result.
    pub(crate) result_unknown: bool,
    /// Whether the receiver rejected an earlier attempt.
    pub(crate) was_rejected: bool,
}

/// Whether a notification is pending or in flight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeliveryState {
    Pending {
        due: UnixMillis,
        error: Option<Text>,
    },
    Claimed {
        owner: Owner,
        at: UnixMillis,
        timeout_ms: u64,
    },
}

impl OutboxEntry {
    /// Creates a notification that is due immediately.
    pub(crate) fn new(
        receiver: &Text,
        subject: Arc<Subject>,
        owner: Sender,
        (purpose, message): (Purpose, MessageKey),
        digest: Arc<Digest>,
        now: UnixMillis,
    ) -> Self {
        Self {
            receiver: receiver.clone(),
            created_at: now,
            subject,
            owner,
            message,
            purpose,
            digest,
            delivery: DeliveryState::Pending {
                due: now,
                error: None,
            },
            attempts: 0,
            result_unknown: false,
            was_rejected: false,
        }
    }

    pub(crate) fn is_claimed(&self) -> bool {
        matches!(self.delivery, DeliveryState::Claimed { .. })
    }

    /// Returns whether later notifications wait for this one. A rejected notification doesn't
    /// block, because the receiver may never accept it. If it did block, an attacker could delay
    /// later notifications by getting the first one rejected.
    pub(crate) fn is_blocking(&self) -> bool {
        !self.was_rejected
    }

    pub(crate) fn is_update(&self) -> bool {
        matches!(self.purpose, Purpose::Update { .. })
    }

    /// Returns a one-line summary for notification lists.
    pub(crate) fn summary(&self) -> String {
        let count = self.digest.len();
        let content = match (&self.subject.key, self.digest.single()) {
            (SubjectKey::RateLimit(rule), _) => {
                format!("{rule} rate-limited, {}", pluralize(count, "alert"))
            }
            (_, Some(entry)) => entry.rule.to_string(),
            (SubjectKey::IncidentGroup(_), None) => pluralize(count, "finding"),
            (SubjectKey::Activity(_) | SubjectKey::Group(_), None) => {
                let labels = self.subject.labels.iter();
                let labels: Vec<String> = labels
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect();
                format!(
                    "group {}, {}",
                    labels.join(" "),
                    pluralize(count, "finding")
                )
            }
        };

        match self.purpose {
            Purpose::Post | Purpose::Repeat => content,
            Purpose::Reply => format!("{content}, reply"),
            Purpose::Update { .. } => format!("{content}, update"),
        }
    }
}

impl Outbox {
    /// Adds a notification and returns its ID.
    pub(crate) fn enqueue(&mut self, entry: OutboxEntry) -> NotificationId {
        self.last_id.0 += 1;
        self.insert(self.last_id, entry);
        self.last_id
    }

    /// Requeues a dead letter for immediate delivery.
    pub(crate) fn requeue(&mut self, id: NotificationId, mut entry: OutboxEntry, now: UnixMillis) {
        entry.created_at = now;
        entry.delivery = DeliveryState::Pending {
            due: now,
            error: None,
        };
        self.insert(id, entry);
    }

    pub(crate) fn get(&self, id: NotificationId) -> Option<&OutboxEntry> {
        self.entries.get(&id)
    }

    /// Modifies an entry and updates the indexes.
    pub(crate) fn update(&mut self, id: NotificationId, change: impl FnOnce(&mut OutboxEntry)) {
        if let Some(mut entry) = self.take(id) {
            change(&mut entry);
            self.insert(id, entry);
        }
    }

    /// Returns the receiver's pending entries that are due and not blocked, most severe first.
    pub(crate) fn due<'a>(
        &'a self,
        receiver: &'a Text,
        now: UnixMillis,
    ) -> impl Iterator<Item = NotificationId> + 'a {
        let due = Priority::ALL.into_iter().flat_map(move |priority| {
            let from = (receiver.clone(), priority, UnixMillis(0), NotificationId(0));
            let to = (receiver.clone(), priority, now, NotificationId(u64::MAX));
            self.pending.range(from..=to).map(|(_, _, _, id)| *id)
        });
        due.filter(|id| !self.is_blocked(*id))
    }

    /// Returns whether an entry is blocked by another one. Notifications for the same message are
    /// sent one at a time and in order, because each builds on the previous one.
    pub(crate) fn is_blocked(&self, id: NotificationId) -> bool {
        let Some(entry) = self.get(id) else {
            return false;
        };
        self.entries_for(&entry.receiver, entry.message)
            .filter(|(other_id, _)| *other_id != id)
            .any(|(other_id, other)| other.is_claimed() || (other_id < id && other.is_blocking()))
    }

    /// Returns a receiver's entries for one message, oldest first.
    pub(crate) fn entries_for(
        &self,
        receiver: &Text,
        message: MessageKey,
    ) -> impl Iterator<Item = (NotificationId, &OutboxEntry)> + use<'_> {
        let from = (receiver.clone(), message, NotificationId(0));
        let to = (receiver.clone(), message, NotificationId(u64::MAX));
        self.by_message
            .range(from..=to)
            .filter_map(|(_, _, id)| Some((*id, self.get(*id)?)))
    }

    pub(crate) fn has_entries_for(&self, receiver: &Text, message: MessageKey) -> bool {
        self.entries_for(receiver, message).next().is_some()
    }

    /// Returns the entries with an attempt in flight.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = (NotificationId, &OutboxEntry)> {
        self.claimed
            .iter()
            .filter_map(|id| self.entries.get(id).map(|entry| (*id, entry)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NotificationId, &OutboxEntry)> {
        self.entries.iter()
    }

    /// Returns the receivers that have undelivered notifications.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = &Text> {
        self.by_receiver.keys()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds an entry and indexes it.
    fn insert(&mut self, id: NotificationId, entry: OutboxEntry) {
        let receiver = &entry.receiver;
        *self.by_receiver.entry(receiver.clone()).or_default() += 1;
        self.by_message
            .insert((receiver.clone(), entry.message, id));
        match entry.delivery {
            DeliveryState::Pending { due, .. } => {
                self.pending
                    .insert((receiver.clone(), entry.digest.priority, due, id));
            }
            DeliveryState::Claimed { .. } => {
                self.claimed.insert(id);
            }
        }
        self.entries.insert(id, entry);
    }

    /// Removes and returns an entry, updating the indexes.
    pub(crate) fn take(&mut self, id: NotificationId) -> Option<OutboxEntry> {
        let entry = self.entries.remove(&id)?;

        let receiver = &entry.receiver;
        self.by_message
            .remove(&(receiver.clone(), entry.message, id));
        match entry.delivery {
            DeliveryState::Pending { due, .. } => {
                self.pending
                    .remove(&(receiver.clone(), entry.digest.priority, due, id));
            }
            DeliveryState::Claimed { .. } => {
                self.claimed.remove(&id);
            }
        }

        if let Some(count) = self.by_receiver.get_mut(receiver) {
            *count -= 1;
            if *count == 0 {
                self.by_receiver.remove(receiver);
            }
        }
        Some(entry)
    }
}

impl From<StoredOutbox> for Outbox {
    fn from(stored: StoredOutbox) -> Self {
        let mut outbox = Self {
            last_id: stored.last_id,
            ..Self::default()
        };
        for (id, entry) in stored.entries {
            outbox.insert(id, entry);
        }
        outbox
    }
}

impl Serialize for Outbox {
    /// Omits the indexes, which are rebuilt on load.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut state = serializer.serialize_struct("StoredOutbox", 2)?;
        state.serialize_field("entries", &self.entries)?;
        state.serialize_field("last_id", &self.last_id)?;
        state.end()
    }
}
