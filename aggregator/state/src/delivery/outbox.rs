//! Undelivered notifications. Each one stays until the log contains its final result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};
use tiercel_alert::{Priority, Text};

use super::conversation::{Subject, SubjectKey};
use super::digest::Digest;
use crate::{MessageKey, NotificationEvent, NotificationId, Owner, Sender, UnixMillis};

/// Undelivered notifications and their indexes. The shares of the conversations limit their number.
///
/// The indexes must follow from the rows alone. Otherwise replicas that were restored from a
/// snapshot would decide differently.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Rows")]
pub(crate) struct Outbox {
    rows: BTreeMap<NotificationId, OutboxEntry>,
    last_id: NotificationId,
    /// Pending rows by receiver, priority and due time, the most severe first.
    pending: BTreeSet<(Text, Priority, UnixMillis, NotificationId)>,
    /// Rows with an attempt in progress.
    claimed: BTreeSet<NotificationId>,
    /// All rows by receiver and message.
    by_message: BTreeSet<(Text, MessageKey, NotificationId)>,
    /// The number of rows of each receiver.
    by_receiver: BTreeMap<Text, usize>,
}

/// Serialised form of [`Outbox`]; the indexes are rebuilt from it.
#[derive(Debug, Deserialize)]
struct Rows {
    rows: BTreeMap<NotificationId, OutboxEntry>,
    last_id: NotificationId,
}

/// An undelivered notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutboxEntry {
    pub(crate) receiver: Text,
    pub(crate) created_at: UnixMillis,
    pub(crate) subject: Arc<Subject>,
    /// The sender whose share the notification counts against.
    pub(crate) owner: Sender,
    /// The message that the notification posts, continues or updates.
    pub(crate) message: MessageKey,
    pub(crate) purpose: Purpose,
    pub(crate) digest: Arc<Digest>,

    pub(crate) delivery: DeliveryState,
    /// Number of claimed attempts.
    pub(crate) attempts: u32,
    /// Whether an earlier attempt has an unknown result.
    pub(crate) result_unknown: bool,
    /// Whether the receiver has rejected an attempt.
    pub(crate) was_rejected: bool,
}

/// What a notification does to its message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Posts a new message, which wakes people.
    Post,
    /// Reports that the message's finding has occurred again. The message is edited if the receiver
    /// supports that, and otherwise sent again.
    Repeat,
    /// Replies to the message.
    Reply,
    /// Changes the status or the number of alerts that the message shows.
    Update {
        event: NotificationEvent,
        is_new_status: bool,
    },
}

/// Whether a notification waits for an attempt, or an attempt is in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeliveryState {
    Pending {
        due: UnixMillis,
        error: Option<Text>,
    },
    Claimed {
        owner: Owner,
        at: UnixMillis,
        valid_ms: u64,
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

    /// Returns whether later notifications wait for this one. They don't wait for one that the
    /// receiver may never accept, or an intruder could delay later alerts by getting the first one
    /// rejected.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.was_rejected
    }

    pub(crate) fn is_update(&self) -> bool {
        matches!(self.purpose, Purpose::Update { .. })
    }

    /// Describes the content for lists of notifications.
    pub(crate) fn summary(&self) -> String {
        let findings = self.digest.len();
        let content = match (&self.subject.key, self.digest.single()) {
            (SubjectKey::Limit(rule), _) => format!("{rule} rate-limited, {findings} alerts"),
            (_, Some(entry)) => entry.rule.to_string(),
            (SubjectKey::IncidentGroup(_), None) => format!("{findings} findings"),
            (SubjectKey::Activity(_) | SubjectKey::Group(_), None) => {
                let labels = self.subject.labels.iter();
                let labels: Vec<String> = labels
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect();
                format!("group {}, {findings} findings", labels.join(" "))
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
    pub(crate) fn enqueue(&mut self, row: OutboxEntry) -> NotificationId {
        self.last_id.0 += 1;
        self.insert(self.last_id, row);
        self.last_id
    }

    /// Adds a dead letter again, due immediately.
    pub(crate) fn put_back(&mut self, id: NotificationId, mut row: OutboxEntry, now: UnixMillis) {
        row.created_at = now;
        row.delivery = DeliveryState::Pending {
            due: now,
            error: None,
        };
        self.insert(id, row);
    }

    pub(crate) fn get(&self, id: NotificationId) -> Option<&OutboxEntry> {
        self.rows.get(&id)
    }

    /// Modifies a row and updates the indexes.
    pub(crate) fn update(&mut self, id: NotificationId, change: impl FnOnce(&mut OutboxEntry)) {
        if let Some(mut row) = self.take(id) {
            change(&mut row);
            self.insert(id, row);
        }
    }

    /// Returns the pending rows of the receiver that are due, the most severe first.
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
        due.filter(|id| !self.must_wait(*id))
    }

    /// Returns whether a row must wait for another one. The notifications about one message are sent
    /// one at a time and in order, because each of them builds on the previous one.
    pub(crate) fn must_wait(&self, id: NotificationId) -> bool {
        let Some(row) = self.get(id) else {
            return false;
        };
        self.about(&row.receiver, row.message)
            .filter(|(other_id, _)| *other_id != id)
            .any(|(other_id, other)| other.is_claimed() || (other_id < id && other.is_awaited()))
    }

    /// Returns the rows about one message of a receiver, the oldest first.
    pub(crate) fn about(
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

    pub(crate) fn has_rows_about(&self, receiver: &Text, message: MessageKey) -> bool {
        self.about(receiver, message).next().is_some()
    }

    /// Returns the rows with an attempt in progress.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = (NotificationId, &OutboxEntry)> {
        self.claimed
            .iter()
            .filter_map(|id| self.rows.get(id).map(|row| (*id, row)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NotificationId, &OutboxEntry)> {
        self.rows.iter()
    }

    /// Returns the receivers that have rows.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = &Text> {
        self.by_receiver.keys()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Adds a row, also to all indexes.
    fn insert(&mut self, id: NotificationId, row: OutboxEntry) {
        let receiver = &row.receiver;
        *self.by_receiver.entry(receiver.clone()).or_default() += 1;
        self.by_message.insert((receiver.clone(), row.message, id));
        match row.delivery {
            DeliveryState::Pending { due, .. } => {
                self.pending
                    .insert((receiver.clone(), row.digest.priority, due, id));
            }
            DeliveryState::Claimed { .. } => {
                self.claimed.insert(id);
            }
        }
        self.rows.insert(id, row);
    }

    /// Removes a row, also from all indexes, and returns it.
    pub(crate) fn take(&mut self, id: NotificationId) -> Option<OutboxEntry> {
        let row = self.rows.remove(&id)?;

        let receiver = &row.receiver;
        self.by_message.remove(&(receiver.clone(), row.message, id));
        match row.delivery {
            DeliveryState::Pending { due, .. } => {
                self.pending
                    .remove(&(receiver.clone(), row.digest.priority, due, id));
            }
            DeliveryState::Claimed { .. } => {
                self.claimed.remove(&id);
            }
        }

        if let Some(rows) = self.by_receiver.get_mut(receiver) {
            *rows -= 1;
            if *rows == 0 {
                self.by_receiver.remove(receiver);
            }
        }
        Some(row)
    }
}

impl From<Rows> for Outbox {
    fn from(stored: Rows) -> Self {
        let mut outbox = Self {
            last_id: stored.last_id,
            ..Self::default()
        };
        for (id, row) in stored.rows {
            outbox.insert(id, row);
        }
        outbox
    }
}

impl Serialize for Outbox {
    /// Writes the form that [`Rows`] reads.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut rows = serializer.serialize_struct("Rows", 2)?;
        rows.serialize_field("rows", &self.rows)?;
        rows.serialize_field("last_id", &self.last_id)?;
        rows.end()
    }
}
