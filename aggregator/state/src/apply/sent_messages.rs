//! Messages that receivers can update: when a finding repeats, and when its status changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Priority, Text};

use crate::delivery::outbox::{DeliveryState, PendingContent, Row};
use crate::{
    Decision, Effect, NotificationEvent, NotificationId, PendingFinding, State, UnixMillis,
};

/// Limit for messages: enough for weeks of a team that reads each of them. Beyond it the oldest one
/// is evicted, and is not updated any more.
const MESSAGES_MAX: usize = 10_000;
/// Limit for the alerts in them, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// A repeated finding gets a new message after this time, because the previous one is far up in the
/// channel.
const REPEATED_MS: u64 = 24 * 3_600_000;

/// A message about one finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SentMessage {
    /// The receiver's ID for the message. Empty if the key of the notification identifies it.
    pub(super) reference: Text,
    /// The finding, with the latest alert that the message shows.
    finding: PendingFinding,
    /// When it was first sent.
    sent_at: UnixMillis,
    /// Alerts of the finding before the first one in the message.
    earlier_alerts: u64,
    /// The receiver knows all decisions about the finding up to this time.
    status_at: UnixMillis,
    /// The finding was resolved. It gets a new message when it recurs.
    is_closed: bool,
    /// The latest notification.
    id: NotificationId,
}

/// The last message about each finding to each receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SentMessages {
    by_finding: BTreeMap<(Fingerprint, Text), SentMessage>,
    by_id: BTreeMap<NotificationId, (Fingerprint, Text)>,
    bytes: usize,
}

impl SentMessages {
    /// Adds or updates a message, and returns how many others were evicted for it.
    fn record(&mut self, receiver: Text, message: SentMessage) -> u64 {
        let key = (message.finding.alert.fingerprint, receiver);
        self.remove(&key);
        self.bytes += message.finding.alert.body.len();
        self.by_id.insert(message.id, key.clone());
        self.by_finding.insert(key, message);
        let mut evicted = 0;
        while self.by_finding.len() > MESSAGES_MAX
            || (self.bytes > BYTES_MAX && self.by_finding.len() > 1)
        {
            let Some((_, oldest)) = self.by_id.pop_first() else {
                break;
            };
            self.remove(&oldest);
            evicted += 1;
        }
        evicted
    }

    fn remove(&mut self, key: &(Fingerprint, Text)) -> Option<SentMessage> {
        let message = self.by_finding.remove(key)?;
        self.bytes -= message.finding.alert.body.len();
        self.by_id.remove(&message.id);
        Some(message)
    }

    fn about(&self, fingerprint: Fingerprint) -> impl Iterator<Item = (&Text, &SentMessage)> {
        let messages = self.by_finding.range((fingerprint, Text::default())..);
        messages
            .take_while(move |((found, _), _)| *found == fingerprint)
            .map(|((_, receiver), it)| (receiver, it))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Text, &Text, Fingerprint)> {
        self.by_finding
            .iter()
            .map(|((fingerprint, receiver), message)| (receiver, &message.reference, *fingerprint))
    }
}

impl State {
    /// Sends the current status of a finding to the receivers that can update their messages about
    /// it.
    pub(super) fn status_changed(&mut self, fingerprint: Fingerprint, effects: &mut Vec<Effect>) {
        self.update_messages(fingerprint, |_| true, effects);
        self.update_group_messages(fingerprint, effects);
        for (root, receiver) in self.threads_with(fingerprint) {
            self.update_message(root, receiver, effects);
        }
    }

    /// Resolves the first message of each thread whose findings are all resolved by now. Until
    /// then, the findings in the replies keep that message open.
    pub(super) fn close_threads(&mut self, effects: &mut Vec<Effect>) {
        for (root, receiver) in self.all_threads() {
            self.close_thread(root, receiver, effects);
        }
    }

    pub(super) fn close_thread(
        &mut self,
        root: Fingerprint,
        receiver: Text,
        effects: &mut Vec<Effect>,
    ) {
        if self
            .last_message(root, &receiver)
            .is_some_and(|message| !message.is_closed)
            && matches!(
                self.message_decision(root, &receiver),
                Some(Decision::Resolved(_))
            )
        {
            self.update_message(root, receiver, effects);
        }
    }

    /// Sends the number of alerts of a finding that has repeated since its last notification.
    pub(super) fn alerts_counted(&mut self, fingerprint: Fingerprint, effects: &mut Vec<Effect>) {
        self.update_messages(
            fingerprint,
            |message| !message.reference.is_empty(),
            effects,
        );
    }

    fn update_messages(
        &mut self,
        fingerprint: Fingerprint,
        is_selected: fn(&SentMessage) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let selected = self
            .sent_messages
            .about(fingerprint)
            .filter(|(_, message)| is_selected(message));
        for receiver in selected
            .map(|(receiver, _)| receiver.clone())
            .collect::<Vec<_>>()
        {
            self.update_message(fingerprint, receiver, effects);
        }
    }

    fn update_message(
        &mut self,
        fingerprint: Fingerprint,
        receiver: Text,
        effects: &mut Vec<Effect>,
    ) {
        let is_closed = matches!(
            self.message_decision(fingerprint, &receiver),
            Some(Decision::Resolved(_))
        );
        let key = (fingerprint, receiver);
        let Some(message) = self.sent_messages.by_finding.get_mut(&key) else {
            return;
        };
        message.is_closed = is_closed;
        let update = PendingContent::Update(message.finding.clone());
        self.enqueue_or_merge(&key.1, update, effects);
    }

    /// Remembers a delivered message by the `reference` that its receiver returned, so that the
    /// message can be updated later. If the status of its finding changed while the notification
    /// was pending, an update follows.
    pub(super) fn message_sent(
        &mut self,
        id: NotificationId,
        row: Row,
        reference: Text,
        effects: &mut Vec<Effect>,
    ) {
        // A reply in the thread of an incident is stored with the thread's first message, the root.
        if let Some(thread) = self.thread_of(&row).filter(|thread| thread.is_reply) {
            self.add_replies(thread.root, &row);
            // If the root is acknowledged or resolved, send its status again. The reply has
            // reopened the incident at a pager, or has made the status in the root message
            // outdated.
            if self.decision(thread.root).is_some() {
                self.update_message(thread.root, row.receiver, effects);
            }
            return;
        }

        // Messages about several findings are stored separately.
        let Some(finding) = row.content.finding().cloned() else {
            if let PendingContent::Group(group) = row.content {
                self.group_sent(row.receiver, group, reference, effects);
            }
            return;
        };

        let fingerprint = finding.alert.fingerprint;
        let received_at = finding.received_at;
        let is_update = matches!(row.content, PendingContent::Update(_));
        let known = self
            .sent_messages
            .remove(&(fingerprint, row.receiver.clone()));
        let known = known.filter(|known| known.reference == reference);

        // If the notification was a reply to the known message about this finding, that message
        // needs an update to show the new status too. An empty reference means that the receiver
        // has no ID for its messages, and identifies them by the key of the notification.
        let is_reply = !reference.is_empty()
            && known
                .as_ref()
                .is_some_and(|known| !self.is_update(&row.content, known));
        let follow_up = is_reply.then(|| {
            (
                row.receiver.clone(),
                PendingContent::Update(finding.clone()),
            )
        });

        // Continue the known message, or begin a new one if there is none or its finding was
        // resolved. `status_at` is the time up to which the receiver knows all decisions about the
        // finding. An update has the status of the time at which it was claimed.
        let message = match known.filter(|known| is_update || !known.is_closed) {
            Some(known) => {
                let sent_at = if is_reply { self.now } else { known.sent_at };
                let status_at = match row.delivery {
                    DeliveryState::Claimed { at, .. } if is_update => at,
                    DeliveryState::Claimed { .. } | DeliveryState::Pending { .. } => {
                        known.status_at
                    }
                };
                SentMessage {
                    finding,
                    id,
                    sent_at,
                    status_at,
                    ..known
                }
            }
            None => {
                // The message reports its own alert and the duplicates since, but no earlier alert.
                let alerts = 1 + self
                    .findings
                    .duplicates_since(fingerprint, finding.alert_id);
                let earlier_alerts = self.alerts_of(fingerprint).saturating_sub(alerts);
                let sent_at = self.now;
                let status_at = received_at;
                SentMessage {
                    reference,
                    finding,
                    sent_at,
                    earlier_alerts,
                    status_at,
                    is_closed: false,
                    id,
                }
            }
        };
        self.counters.messages_evicted += self.sent_messages.record(row.receiver, message);

        // Somebody may have decided about the finding while the notification was pending.
        if !is_update
            && self
                .decision(fingerprint)
                .is_some_and(|decision| decision.since() >= received_at)
        {
            self.status_changed(fingerprint, effects);
        } else if let Some((receiver, update)) = follow_up {
            self.enqueue_or_merge(&receiver, update, effects);
        }
    }

    /// Returns the last message to the receiver about the finding.
    pub(super) fn last_message(
        &self,
        fingerprint: Fingerprint,
        receiver: &Text,
    ) -> Option<&SentMessage> {
        self.sent_messages
            .by_finding
            .get(&(fingerprint, receiver.clone()))
    }

    /// Whether a notification updates the last message. Otherwise it is a new one, which people
    /// notice.
    pub(super) fn is_update(&self, content: &PendingContent, message: &SentMessage) -> bool {
        let is_continued = |finding: &PendingFinding| {
            !message.is_closed
                && finding.alert.priority >= message.finding.alert.priority
                // The alert of a further node must not replace that of the first one.
                && finding.alert.resource == message.finding.alert.resource
                && self.now.since_ms(message.sent_at) < REPEATED_MS
        };
        matches!(content, PendingContent::Update(_)) || content.finding().is_some_and(is_continued)
    }

    /// Whether an update contains a decision that people have to notice.
    pub(super) fn has_new_status(&self, row: &Row, message: &SentMessage) -> bool {
        let decision = self.message_decision(message.finding.alert.fingerprint, &row.receiver);
        matches!(row.content, PendingContent::Update(_))
            && decision.is_some_and(|it| it.since() > message.status_at)
    }

    /// Number of alerts that an updated message reports.
    pub(super) fn alerts_in(&self, message: &SentMessage) -> u64 {
        self.alerts_of(message.finding.alert.fingerprint)
            .saturating_sub(message.earlier_alerts)
    }

    fn alerts_of(&self, fingerprint: Fingerprint) -> u64 {
        self.tracked_findings
            .get(fingerprint)
            .map_or(0, |tracked| tracked.alerts)
    }

    /// Returns the reason for a notification. An update contains the status at the time of the
    /// attempt.
    pub(super) fn event(&self, row: &Row) -> NotificationEvent {
        match &row.content {
            PendingContent::Update(finding) => {
                event_of(self.message_decision(finding.alert.fingerprint, &row.receiver))
            }
            PendingContent::GroupUpdate(group) => self.group_status(group),
            PendingContent::Finding(_)
            | PendingContent::Group(_)
            | PendingContent::RateLimitSummary(_) => NotificationEvent::Alert,
        }
    }

    pub(super) fn status(&self, fingerprint: Fingerprint) -> NotificationEvent {
        event_of(self.decision(fingerprint))
    }

    /// Returns the decision that a message shows: the least advanced one among its own finding and
    /// the findings in its replies.
    ///
    /// Findings below the priority warning need no decision. If the message began with such a
    /// finding, it is resolved together with its incident. A message is not resolved while an
    /// unresolved finding waits for the next reply.
    fn message_decision(&self, fingerprint: Fingerprint, receiver: &str) -> Option<&Decision> {
        let needs_decision = |reply: &Fingerprint| {
            self.tracked_findings
                .get(*reply)
                .is_some_and(|it| it.priority <= Priority::Warning)
        };
        let own = self.decision(fingerprint);
        if own.is_none() && self.tracked_findings.get(fingerprint).is_some() {
            return if needs_decision(&fingerprint) {
                None
            } else {
                self.resolution_of_incident(fingerprint, receiver)
            };
        }
        let is_acknowledged = matches!(own, Some(Decision::Acknowledged(_)));
        let waiting = self
            .waiting_replies_to(fingerprint, receiver)
            .filter(|_| !is_acknowledged);
        let replies = self.replies_to(fingerprint, receiver).chain(waiting);
        self.decision(
            self.progress_of(replies.filter(needs_decision).chain([fingerprint]))
                .1?,
        )
    }

    pub(super) fn decision(&self, fingerprint: Fingerprint) -> Option<&Decision> {
        self.tracked_findings
            .get(fingerprint)?
            .decision_at(self.now)
    }
}

fn event_of(decision: Option<&Decision>) -> NotificationEvent {
    match decision {
        Some(Decision::Acknowledged(it)) => NotificationEvent::Acknowledged {
            by: it.owner.clone(),
            note: it.note.clone(),
        },
        Some(Decision::Resolved(it)) => NotificationEvent::Resolved {
            by: it.owner.clone(),
            note: it.note.clone(),
        },
        None => NotificationEvent::Open,
    }
}
