//! Undelivered notifications. Each one stays until the log contains its final result.

use std::collections::{BTreeMap, BTreeSet};

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};
use tiercel_alert::{Fingerprint, Priority, Text};

use super::groups::{GroupContent, labels_text};
use crate::policy::summarises;
use crate::{GroupKey, NotificationId, Owner, PendingFinding, RateLimitSummary, UnixMillis};

/// Limit for undelivered findings of a receiver. Beyond it the receiver gets summaries, for example
/// after hours of downtime.
pub(crate) const ROWS_PER_RECEIVER_MAX: usize = 10_000;
/// Limit for the alerts in the undelivered notifications of a receiver, in bytes.
pub(crate) const BYTES_PER_RECEIVER_MAX: usize = 64 << 20;

/// Limit for undelivered rate-limit summaries of a receiver. Beyond it, further rules share one
/// summary.
pub(crate) const SUMMARIES_PER_RECEIVER_MAX: usize = 1_000;

/// Due time of held notifications: never, until an operator decides.
pub(crate) const HELD: UnixMillis = UnixMillis(u64::MAX);

/// Undelivered notifications and their indexes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Rows")]
pub(crate) struct Outbox {
    rows: BTreeMap<NotificationId, Row>,
    last_id: NotificationId,
    /// Pending rows by receiver, priority and due time, the most severe first.
    pending: BTreeSet<(Text, Priority, UnixMillis, NotificationId)>,
    /// Pending rows by receiver and topic: later alerts of a topic are merged into its newest row.
    /// Like all indexes it must follow from the rows alone, otherwise replicas that were restored
    /// from a snapshot would decide differently.
    mergeable: BTreeSet<(Text, Topic, NotificationId)>,
    /// Rows with an attempt in progress.
    claimed: BTreeSet<NotificationId>,
    /// Receiver and topic of each claimed row. Notifications about a topic are sent one after
    /// another, because a message can refer to the previous one.
    claimed_topics: BTreeSet<(Text, Topic, NotificationId)>,
    /// All rows of groups, by the key of the group.
    of_groups: BTreeSet<(GroupKey, NotificationId)>,
    loads: BTreeMap<Text, Load>,
}

/// Serialised form of [`Outbox`]; the indexes are rebuilt from it.
#[derive(Debug, Deserialize)]
struct Rows {
    rows: BTreeMap<NotificationId, Row>,
    last_id: NotificationId,
}

/// Undelivered notifications of one receiver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
    /// Number of rate-limit summaries among the rows.
    pub(crate) summaries: usize,
}

/// An undelivered notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) receiver: Text,
    pub(crate) created_at: UnixMillis,
    pub(crate) content: PendingContent,
    pub(crate) delivery: DeliveryState,
    /// Number of claimed attempts.
    pub(crate) attempts: u32,
    /// Whether an earlier attempt has an unknown result.
    pub(crate) result_unknown: bool,
}

/// Content of an undelivered notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PendingContent {
    Finding(PendingFinding),
    RateLimitSummary(RateLimitSummary),
    Group(GroupContent),
    /// Changes an earlier message about the finding.
    Update(PendingFinding),
    /// Changes an earlier message about a group. The content has the key of that message.
    GroupUpdate(GroupContent),
}

/// Subject of a notification. While a receiver is down, one row for each topic is pending, with the
/// latest state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Finding(Fingerprint),
    RateLimitSummary(Text),
    Group(GroupKey),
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

impl PendingContent {
    pub(crate) fn priority(&self) -> Priority {
        match self {
            Self::Finding(finding) | Self::Update(finding) => finding.alert.priority,
            Self::RateLimitSummary(summary) => summary.priority,
            Self::Group(group) | Self::GroupUpdate(group) => group.priority,
        }
    }

    /// Subject for display.
    pub(crate) fn about(&self) -> String {
        match self {
            Self::Finding(finding) => finding.alert.rule.to_string(),
            Self::Update(finding) => format!("{}, update", finding.alert.rule),
            Self::RateLimitSummary(summary) => {
                format!("{} rate-limited, {} alerts", summary.rule, summary.alerts)
            }
            Self::Group(group) => format!(
                "group {}, {} findings",
                labels_text(&group.labels),
                group.findings_len()
            ),
            Self::GroupUpdate(group) => format!("group {}, update", labels_text(&group.labels)),
        }
    }

    /// Whether the content reports the finding with this rule and fingerprint.
    pub(crate) fn covers(&self, rule: &str, fingerprint: Fingerprint) -> bool {
        match self {
            Self::Finding(finding) | Self::Update(finding) => {
                finding.alert.fingerprint == fingerprint
            }
            Self::RateLimitSummary(summary) => summarises(&summary.rule, rule),
            Self::Group(group) | Self::GroupUpdate(group) => group.contains(fingerprint),
        }
    }

    fn topic(&self) -> Topic {
        match self {
            Self::Finding(finding) | Self::Update(finding) => {
                Topic::Finding(finding.alert.fingerprint)
            }
            Self::RateLimitSummary(summary) => Topic::RateLimitSummary(summary.rule.clone()),
            Self::Group(group) | Self::GroupUpdate(group) => Topic::Group(group.key),
        }
    }

    /// The finding, if the content is about a single one.
    pub(crate) fn finding(&self) -> Option<&PendingFinding> {
        match self {
            Self::Finding(finding) | Self::Update(finding) => Some(finding),
            Self::Group(group) => group.findings.first().filter(|_| group.findings_len() == 1),
            Self::RateLimitSummary(_) | Self::GroupUpdate(_) => None,
        }
    }

    /// Merges later content into this pending content, so that the receiver gets one notification
    /// instead of two. Both must have the same topic, such as the same finding or group.
    fn merge(&mut self, later: Self) {
        match (self, later) {
            (Self::Finding(pending), Self::Finding(later)) => pending.renew(later),
            (Self::RateLimitSummary(pending), Self::RateLimitSummary(later)) => {
                pending.merge(later)
            }
            (Self::Group(pending), Self::Group(later)) => pending.merge(later),
            // A status update adds nothing to a pending notification about its finding, because
            // each attempt to deliver reads the current status of the finding.
            (Self::Finding(_) | Self::Update(_), Self::Update(_)) => {}

            // A new alert replaces a pending status update, and so does a later update of a group.
            (pending @ Self::Update(_), later @ Self::Finding(_))
            | (pending @ Self::GroupUpdate(_), later @ Self::GroupUpdate(_)) => *pending = later,
            (
                Self::Finding(_)
                | Self::Update(_)
                | Self::RateLimitSummary(_)
                | Self::Group(_)
                | Self::GroupUpdate(_),
                _,
            ) => {
                unreachable!("a topic has one kind of content")
            }
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Finding(finding) | Self::Update(finding) => finding.alert.body.len(),
            Self::RateLimitSummary(_) => 0,
            Self::Group(group) | Self::GroupUpdate(group) => group.bytes(),
        }
    }

    fn summaries(&self) -> usize {
        usize::from(matches!(self, Self::RateLimitSummary(_)))
    }
}

impl Outbox {
    /// Whether another finding can be enqueued for the receiver.
    pub(crate) fn has_room(&self, receiver: &Text) -> bool {
        self.has_bytes(receiver)
            && self
                .loads
                .get(receiver)
                .is_none_or(|load| load.rows < ROWS_PER_RECEIVER_MAX)
    }

    /// Whether pending content for the receiver can grow.
    pub(crate) fn has_bytes(&self, receiver: &Text) -> bool {
        self.loads
            .get(receiver)
            .is_none_or(|load| load.bytes < BYTES_PER_RECEIVER_MAX)
    }

    /// Whether a rate-limit summary of the rule can be enqueued or merged.
    pub(crate) fn has_room_for(&self, receiver: &Text, rule: &Text) -> bool {
        let topic = Topic::RateLimitSummary(rule.clone());
        newest(&self.mergeable, receiver, topic).is_some()
            || self
                .loads
                .get(receiver)
                .is_none_or(|load| load.summaries < SUMMARIES_PER_RECEIVER_MAX)
    }

    /// Adds a notification that is due immediately.
    pub(crate) fn enqueue(&mut self, receiver: &Text, content: PendingContent, now: UnixMillis) {
        self.last_id.0 += 1;
        let delivery = DeliveryState::Pending {
            due: now,
            error: None,
        };
        let row = Row {
            receiver: receiver.clone(),
            created_at: now,
            content,
            delivery,
            attempts: 0,
            result_unknown: false,
        };
        self.insert(self.last_id, row);
    }

    /// Merges content into the pending notification about the same topic, or returns it if there is
    /// none.
    #[expect(
        clippy::result_large_err,
        reason = "the caller needs the rejected content"
    )]
    pub(crate) fn coalesce(
        &mut self,
        receiver: &Text,
        content: PendingContent,
    ) -> Result<(), PendingContent> {
        let Some(id) = newest(&self.mergeable, receiver, content.topic()) else {
            return Err(content);
        };
        let Some(mut row) = self.remove(id) else {
            return Err(content);
        };
        row.content.merge(content);
        self.insert(id, row);
        Ok(())
    }

    /// Removes and returns a row.
    pub(crate) fn take(&mut self, id: NotificationId) -> Option<Row> {
        self.remove(id)
    }

    /// Adds a dead letter again, due immediately.
    pub(crate) fn put_back(&mut self, id: NotificationId, row: Row, now: UnixMillis) {
        let delivery = DeliveryState::Pending {
            due: now,
            error: None,
        };
        self.insert(
            id,
            Row {
                delivery,
                created_at: now,
                ..row
            },
        );
    }

    pub(crate) fn get(&self, id: NotificationId) -> Option<&Row> {
        self.rows.get(&id)
    }

    /// Modifies a row and updates the indexes. `change` returns whether the row is kept.
    pub(crate) fn update(
        &mut self,
        id: NotificationId,
        change: impl FnOnce(&mut Row) -> RowUpdate,
    ) {
        let Some(mut row) = self.remove(id) else {
            return;
        };
        match change(&mut row) {
            RowUpdate::Keep => self.insert(id, row),
            RowUpdate::Remove => {}
        }
    }

    /// Pending rows of the receiver that are due, the most severe first.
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
        due.filter(|id| self.rows.get(id).is_some_and(|row| !self.must_wait(row)))
    }

    /// Whether the row must wait because another notification about its topic is being sent to its
    /// receiver. A row with a higher priority than that notification does not wait.
    pub(crate) fn must_wait(&self, row: &Row) -> bool {
        let sending = newest(&self.claimed_topics, &row.receiver, row.content.topic())
            .and_then(|id| self.get(id));
        sending.is_some_and(|sending| row.content.priority() >= sending.content.priority())
    }

    /// The undelivered notifications of a group.
    pub(crate) fn of_group(&self, key: GroupKey) -> impl Iterator<Item = &GroupContent> {
        let ids = self
            .of_groups
            .range((key, NotificationId(0))..=(key, NotificationId(u64::MAX)));
        ids.filter_map(|(_, id)| {
            if let PendingContent::Group(group) = &self.get(*id)?.content {
                Some(group)
            } else {
                None
            }
        })
    }

    /// Rows with an attempt in progress.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = (NotificationId, &Row)> {
        self.claimed
            .iter()
            .filter_map(|id| self.rows.get(id).map(|row| (*id, row)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NotificationId, &Row)> {
        self.rows.iter()
    }

    pub(crate) fn loads(&self) -> impl Iterator<Item = (&Text, &Load)> {
        self.loads.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Adds a row, also to all indexes.
    fn insert(&mut self, id: NotificationId, row: Row) {
        // The load is what the limits for a receiver are checked against.
        let load = self.loads.entry(row.receiver.clone()).or_default();
        load.rows += 1;
        load.bytes += row.content.bytes();
        load.summaries += row.content.summaries();

        match row.delivery {
            DeliveryState::Pending { due, .. } => {
                self.pending
                    .insert((row.receiver.clone(), row.content.priority(), due, id));
                // Later alerts can be merged into a `mergeable` notification with the same topic,
                // such as a finding. A notification that may have been delivered keeps its content,
                // because receivers detect duplicates by ID. Held notifications wait for an
                // operator, and new alerts must not wait with them.
                if !row.result_unknown && due != HELD {
                    self.mergeable
                        .insert((row.receiver.clone(), row.content.topic(), id));
                }
            }
            DeliveryState::Claimed { .. } => {
                self.claimed.insert(id);
                self.claimed_topics
                    .insert((row.receiver.clone(), row.content.topic(), id));
            }
        }

        if let PendingContent::Group(group) = &row.content {
            self.of_groups.insert((group.key, id));
        }
        self.rows.insert(id, row);
    }

    /// Removes a row, also from all indexes.
    fn remove(&mut self, id: NotificationId) -> Option<Row> {
        let row = self.rows.remove(&id)?;
        if let PendingContent::Group(group) = &row.content {
            self.of_groups.remove(&(group.key, id));
        }
        match row.delivery {
            DeliveryState::Pending { due, .. } => {
                self.pending
                    .remove(&(row.receiver.clone(), row.content.priority(), due, id));
                self.mergeable
                    .remove(&(row.receiver.clone(), row.content.topic(), id));
            }
            DeliveryState::Claimed { .. } => {
                self.claimed.remove(&id);
                self.claimed_topics
                    .remove(&(row.receiver.clone(), row.content.topic(), id));
            }
        }

        if let Some(load) = self.loads.get_mut(&row.receiver) {
            load.rows -= 1;
            load.bytes -= row.content.bytes();
            load.summaries -= row.content.summaries();
            if load.rows == 0 {
                self.loads.remove(&row.receiver);
            }
        }
        Some(row)
    }
}

/// The newest row of the receiver about the topic in an index.
fn newest(
    index: &BTreeSet<(Text, Topic, NotificationId)>,
    receiver: &Text,
    topic: Topic,
) -> Option<NotificationId> {
    let to = (receiver.clone(), topic, NotificationId(u64::MAX));
    let (found, about, id) = index.range(..=&to).next_back()?;
    (*found == to.0 && *about == to.1).then_some(*id)
}

/// Whether a row is kept after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowUpdate {
    Keep,
    Remove,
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
