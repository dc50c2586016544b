//! Threads: one conversation with a receiver about an incident.
//!
//! A thread begins with an ordinary message about one finding, its *root*. Further findings are
//! collected in a group, whose notifications are replies. A reply wakes nobody, so a more severe
//! finding begins another thread. Once the root is acknowledged, an equally severe finding or a
//! returning attack does so too.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha1::Digest as _;
use tiercel_alert::{Fingerprint, Priority, Text};
use tiercel_proto::AlertId;

use crate::collections::expiring::Expiring;
use crate::delivery::groups::{Group, GroupContent};
use crate::delivery::outbox::{PendingContent, Row};
use crate::keys::hash;
use crate::triage::incidents::{LENGTH_MS_MAX, Placement};
use crate::{
    Content, Decision, Effect, FindingStatus, GroupKey, Grouping, IncidentThread, State,
    StoredAlert,
};

/// Delay of the first reply: most attacks are scripts that take a few seconds.
const WAIT_MS: u64 = 30_000;
/// Minimum time between replies: the default of `group_interval`.
const INTERVAL_MS: u64 = 300_000;
/// Time until a reply may contain the same finding again: the default of `repeat_interval`.
const REPEAT_MS: u64 = 4 * 3_600_000;

/// How long a thread is kept: as long as an incident.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;
/// Limit for threads, as for the messages of their roots. Beyond it the oldest one is evicted, and
/// gets no more replies.
const THREADS_MAX: usize = 10_000;
/// Limit for the findings in the replies of a thread. Further ones do not keep it open.
const REPLIES_MAX: usize = 128;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Threads {
    /// All threads, by the hash of their root and receiver.
    by_root: Expiring<ThreadKey, Thread>,
    /// The thread that currently gets the replies about an incident, for each receiver. The key is
    /// that of the group that collects the replies.
    latest: Expiring<GroupKey, Latest>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Thread {
    root: Fingerprint,
    receiver: Text,
    incident: AlertId,
    /// The findings of its delivered replies.
    replies: BTreeSet<Fingerprint>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Latest {
    root: Fingerprint,
    incident: AlertId,
    priority: Priority,
}

/// Hash of the root and the receiver of a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
struct ThreadKey(u128);

fn root_key(root: Fingerprint, receiver: &str) -> ThreadKey {
    ThreadKey(hash(root.0, |hasher| hasher.update(receiver)))
}

fn group_key(incident: AlertId, receiver: &str) -> GroupKey {
    GroupKey(hash(0, |hasher| {
        hasher.update(format!("{incident} {receiver}"))
    }))
}

impl State {
    /// Returns the group that collects replies in the receiver's thread about the alert's incident.
    /// Returns `None` if there is no such thread, or if the alert needs a message of its own. The
    /// root of a thread is the finding of its first message.
    pub(super) fn reply_group(
        &mut self,
        receiver: &Text,
        alert: &StoredAlert,
        record: Option<&Placement>,
    ) -> Option<Arc<Grouping>> {
        // `record` is the incident of the alert. Its labels list the receivers that have threads.
        let record = record.filter(|record| record.labels.receivers.contains(receiver))?;
        let key = group_key(record.id, receiver);
        let latest = *self.threads.latest.get(key, self.now)?;

        let is_closed = match self.decision(latest.root) {
            Some(Decision::Resolved(_)) => true,
            // A reply in an acknowledged thread pages nobody, and the root may be mere noise on a
            // host that is under attack. So two kinds of findings need a new message: an undecided
            // one that is as severe as the root, and an attack that has returned.
            Some(Decision::Acknowledged(_)) => {
                (alert.priority == latest.priority && self.decision(alert.fingerprint).is_none())
                    || self
                        .tracked_findings
                        .get(alert.fingerprint)
                        .is_some_and(|it| it.is_resolved_as_attack())
            }
            None => false,
        };

        // A repetition of the root in a known place updates the first message instead.
        let repeats_root = latest.root == alert.fingerprint && !record.is_new_place;
        let is_more_severe = alert.priority < latest.priority;
        if is_more_severe || is_closed || repeats_root {
            return None;
        }

        // A finding on a new host or pod is reported again, even if a reply already had it.
        if record.is_new_place {
            self.groups.unmark_notified(key, alert.fingerprint);
        }

        if let Some(group) = self.groups.get(key) {
            return Some(Arc::clone(&group.grouping));
        }
        let labels = vec![("incident".into(), record.id.to_string().into())];
        Some(Arc::new(Grouping {
            key,
            labels,
            wait_ms: WAIT_MS,
            interval_ms: INTERVAL_MS,
            repeat_interval_ms: REPEAT_MS,
        }))
    }

    /// Begins a thread: the notification about this alert's finding becomes the root, to which
    /// later findings of the incident reply.
    pub(super) fn begin_thread(&mut self, receiver: &Text, alert: &StoredAlert, incident: AlertId) {
        let (root, now) = (alert.fingerprint, self.now);
        let Threads { by_root, latest } = &mut self.threads;
        // Keep the replies of an earlier thread with the same root. A pager identifies its incident
        // by the root, so it treats both threads as one.
        let replies = by_root
            .remove(root_key(root, receiver))
            .map(|thread| thread.replies)
            .unwrap_or_default();
        let thread = Thread {
            root,
            receiver: receiver.clone(),
            incident,
            replies,
        };
        self.counters.messages_evicted += by_root.insert(
            root_key(root, receiver),
            now.plus_ms(KEPT_MS),
            thread,
            THREADS_MAX,
        );

        // Record the thread as the latest of the incident. If its root is the same as before, it
        // keeps the most severe priority so far, which is the lowest value.
        let key = group_key(incident, receiver);
        let earlier = latest.get(key, now).filter(|earlier| earlier.root == root);
        let priority = earlier.map_or(alert.priority, |earlier| {
            earlier.priority.min(alert.priority)
        });
        // Keep the entry for twice the maximum length of an incident, because the last reply may
        // wait for its receiver after the incident has ended.
        latest.insert(
            key,
            now.plus_ms(2 * LENGTH_MS_MAX),
            Latest {
                root,
                incident,
                priority,
            },
            THREADS_MAX,
        );
    }

    /// Ends the thread of a notification that was cancelled or has failed: replies would have no
    /// message to belong to.
    pub(super) fn end_thread(&mut self, row: &Row) {
        let PendingContent::Finding(finding) = &row.content else {
            return;
        };
        let root = finding.alert.fingerprint;
        let Some(thread) = self.thread(root, &row.receiver) else {
            return;
        };
        let key = group_key(thread.incident, &row.receiver);
        if self
            .threads
            .latest
            .get(key, self.now)
            .is_some_and(|latest| latest.root == root)
        {
            self.threads.latest.remove(key);
        }
    }

    /// Removes resolved findings from waiting groups, so that they wake nobody. This applies only
    /// to receivers that have threads; other receivers, such as programs, still get the findings.
    pub(super) fn cancel_resolved(&mut self, fingerprints: &[Fingerprint]) {
        let receivers = BTreeSet::from_iter(
            self.threads
                .by_root
                .iter()
                .map(|(_, _, thread)| &thread.receiver),
        );
        let fingerprints = BTreeSet::from_iter(fingerprints);
        let (cancelled, _) = self.groups.cancel(|receiver, content| {
            content.remove(|fingerprint| {
                fingerprints.contains(&fingerprint) && receivers.contains(receiver)
            })
        });
        self.counters.routed_cancelled += cancelled;
    }

    /// Takes an urgent finding out of a waiting reply if somebody has meanwhile acknowledged or
    /// resolved the root of the thread. A finding is urgent if it is undecided and at least as
    /// severe as the root. It begins another thread, as if it had come after the decision.
    pub(super) fn split_reply(&mut self, key: GroupKey, effects: &mut Vec<Effect>) {
        let latest = self
            .threads
            .latest
            .get(key, self.now)
            .filter(|it| self.decision(it.root).is_some());
        let Some(latest) = latest.copied() else {
            return;
        };
        let Some(Group {
            receiver,
            gathered: Some(reply),
            ..
        }) = self.groups.get(key)
        else {
            return;
        };

        let is_urgent = |fingerprint, priority| {
            let is_at_least_as_severe = priority <= latest.priority;
            is_at_least_as_severe && self.decision(fingerprint).is_none()
        };
        let receiver = receiver.clone();

        // The reply has the alerts of its `findings`, and only lists its `others`.
        if let Some(root) = reply
            .findings
            .iter()
            .find(|it| is_urgent(it.alert.fingerprint, it.alert.priority))
            .cloned()
        {
            if self
                .enqueue(&receiver, PendingContent::Finding(root.clone()), effects)
                .is_ok()
            {
                self.counters.routed_gathered += 1;
                self.groups.split(key, root.alert.fingerprint, self.now);
                self.begin_thread(&receiver, &root.alert, latest.incident);
            }
        } else if reply
            .others
            .iter()
            .any(|(fingerprint, other)| is_urgent(*fingerprint, other.priority))
        {
            // The reply has not kept the alert of the urgent finding, which a root needs. So the
            // whole reply becomes a message of its own.
            self.threads.latest.remove(key);
        }

        // Without the urgent finding, all findings of the old thread may be resolved.
        self.close_thread(latest.root, receiver, effects);
    }

    /// Describes the thread that a notification begins, updates or replies to.
    pub(super) fn thread_of(&self, row: &Row) -> Option<IncidentThread> {
        let (root, id, reply_priority) = match &row.content {
            PendingContent::Group(group) => self
                .threads
                .latest
                .get(group.key, self.now)
                .map(|it| (it.root, it.incident, Some(it.priority)))?,
            PendingContent::Finding(finding) | PendingContent::Update(finding) => self
                .thread(finding.alert.fingerprint, &row.receiver)
                .map(|it| (it.root, it.incident, None))?,
            PendingContent::RateLimitSummary(_) | PendingContent::GroupUpdate(_) => return None,
        };
        let subject = reply_priority.zip(self.tracked_findings.get(root).map(|it| it.rule.clone()));
        Some(IncidentThread {
            root,
            subject,
            is_reply: reply_priority.is_some(),
            record: Arc::clone(self.incidents.get(id)?),
        })
    }

    /// Gives a reply the priority of its thread: it must not make the incident of a pager less
    /// severe.
    pub(super) fn raise_priority(&self, row: &Row, content: &mut Content) {
        if let (PendingContent::Group(pending), Content::Group(group)) = (&row.content, content)
            && let Some(thread) = self.threads.latest.get(pending.key, self.now)
        {
            group.priority = group.priority.min(thread.priority);
        }
    }

    /// Adds the findings of a delivered reply to its thread.
    pub(super) fn add_replies(&mut self, root: Fingerprint, row: &Row) {
        let thread = self
            .threads
            .by_root
            .get_mut(root_key(root, &row.receiver), self.now);
        if let (Some(Thread { replies, .. }), PendingContent::Group(group)) = (thread, &row.content)
        {
            let new = Vec::from_iter(
                group
                    .fingerprints()
                    .filter(|it| *it != root && !replies.contains(it)),
            );
            replies.extend(
                new.into_iter()
                    .take(REPLIES_MAX.saturating_sub(replies.len())),
            );
        }
    }

    /// Returns the findings in the replies to a message.
    pub fn replies_to(
        &self,
        root: Fingerprint,
        receiver: &str,
    ) -> impl Iterator<Item = Fingerprint> {
        self.thread(root, receiver)
            .into_iter()
            .flat_map(|thread| thread.replies.iter().copied())
    }

    /// Returns the findings in the undelivered replies to a message.
    pub(super) fn waiting_replies_to(
        &self,
        root: Fingerprint,
        receiver: &str,
    ) -> impl Iterator<Item = Fingerprint> {
        let key = self
            .thread(root, receiver)
            .map(|thread| group_key(thread.incident, receiver));
        let key = key.filter(|key| {
            self.threads
                .latest
                .get(*key, self.now)
                .is_some_and(|it| it.root == root)
        });
        let gathered = key.and_then(|key| self.groups.get(key)?.gathered.as_ref());
        key.into_iter()
            .flat_map(|key| self.outbox.of_group(key))
            .chain(gathered)
            .flat_map(GroupContent::fingerprints)
    }

    /// Returns the last decision about the incident of a thread. Returns `None` unless the incident
    /// is resolved and the root has had no alert since that decision.
    pub(super) fn resolution_of_incident(
        &self,
        root: Fingerprint,
        receiver: &str,
    ) -> Option<&Decision> {
        let record = self
            .incidents
            .get(self.thread(root, receiver)?.incident)
            .filter(|it| it.is_incident())?;
        let last = record
            .findings
            .iter()
            .filter_map(|it| self.decision(it.fingerprint))
            .max_by_key(|it| it.since())?;
        let is_resolved =
            self.status_of_incident(&record.findings, self.now) == FindingStatus::Resolved;
        (is_resolved && self.tracked_findings.get(root)?.last_at <= last.since()).then_some(last)
    }

    /// Returns root and receiver of each thread.
    pub(super) fn all_threads(&self) -> Vec<(Fingerprint, Text)> {
        self.threads
            .by_root
            .iter()
            .map(|(_, _, thread)| (thread.root, thread.receiver.clone()))
            .collect()
    }

    /// Returns root and receiver of the threads with a reply about the finding.
    pub(super) fn threads_with(&self, fingerprint: Fingerprint) -> Vec<(Fingerprint, Text)> {
        let threads = self
            .threads
            .by_root
            .iter()
            .filter(|(_, _, thread)| thread.replies.contains(&fingerprint));
        threads
            .map(|(_, _, thread)| (thread.root, thread.receiver.clone()))
            .collect()
    }

    pub(super) fn expire_threads(&mut self) {
        self.threads.by_root.expire(self.now);
        self.threads.latest.expire(self.now);
    }

    fn thread(&self, root: Fingerprint, receiver: &str) -> Option<&Thread> {
        self.threads.by_root.get(root_key(root, receiver), self.now)
    }
}
