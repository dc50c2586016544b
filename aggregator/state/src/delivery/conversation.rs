//! A conversation: what one receiver is told about one subject, and when.
//!
//! The subject decides which findings share notifications:
//!
//! | receiver or route | subject | first finding | further findings |
//! |---|---|---|---|
//! | people | the incident group | a message, at once | replies to that message |
//! | programs | the same activity on any resource | a message, at once | further messages |
//! | a route with `group_by` | the group | waits for `group_wait` | further messages |
//! | above a rate limit | the rule | waits for `summary_interval` | further messages |
//!
//! The functions here only decide. They compare what a receiver was told with what is true now, and
//! `apply/` carries out their result.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{IncidentGroupKey, Priority, SpreadKey, Text};
use tiercel_proto::AlertId;

use super::digest::{Digest, DigestEntry};
use super::outbox::Purpose;
use crate::keys::hash_texts;
use crate::triage::incidents::Incidents;
use crate::{
    Audience, GroupKey, Grouping, Incident, IncidentStatus, MessageKey, NotificationId, Policy,
    Sender, Target, UnixMillis,
};

const HOUR_MS: u64 = 3_600_000;

/// How long further findings wait for each other. Most attacks are scripts that take a few seconds,
/// and a rollout or a worm reaches many hosts within seconds.
const WAIT_MS: u64 = 30_000;
/// Minimum time between notifications about further findings: the default of `group_interval`.
const INTERVAL_MS: u64 = 300_000;
/// Time until a reply may contain the same finding again: the default of `repeat_interval`.
const REPLY_REPEAT_MS: u64 = 4 * HOUR_MS;
/// After this time without a finding, people get a new message instead of a reply.
const INCIDENT_GROUP_QUIET_MS: u64 = HOUR_MS;
/// A message is continued for at most this long, because it is far up in its channel by then.
const CONTINUED_MS_MAX: u64 = 24 * HOUR_MS;

/// What a conversation is about, with the timers for its findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(crate) key: SubjectKey,
    pub(crate) audience: Audience,
    /// The labels that a notification with several findings shows.
    pub(crate) labels: Vec<(Text, Text)>,
    /// How long the first waiting finding waits for others.
    wait_ms: u64,
    /// Minimum time between two notifications with findings that have waited.
    interval_ms: u64,
    /// Time until a finding that has waited may be sent again.
    pub(crate) repeat_ms: u64,
    /// The conversation begins anew after this time without a finding.
    quiet_ms: u64,
    /// The deduplication window.
    window_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SubjectKey {
    IncidentGroup(IncidentGroupKey),
    Activity(SpreadKey),
    Group(GroupKey),
    /// The name of a rule that is above its rate limit.
    Limit(Text),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conversation {
    pub(crate) subject: Arc<Subject>,
    /// The sender of the first finding, whose share the conversation counts against.
    pub(crate) owner: Sender,
    /// The findings for the next notification, and when it is due.
    pub(crate) waiting: Option<Digest>,
    pub(crate) due: UnixMillis,
    /// When waiting findings were last sent.
    pub(crate) sent_at: Option<UnixMillis>,
    /// When the last finding arrived.
    pub(crate) active_at: UnixMillis,
    /// The message that further findings continue.
    pub(crate) lead: Option<MessageKey>,
    /// The last notification with findings. Waiting findings are not sent before it is delivered.
    /// So a reply never overtakes its first message, and a receiver that is down has one pending
    /// notification for each subject.
    pub(crate) last: Option<NotificationId>,
}

/// A message at a receiver, with all replies to it. A pager calls it an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) subject: Arc<Subject>,
    /// The sender whose share the message counts against.
    pub(crate) owner: Sender,
    /// The findings that the message itself shows, without its replies.
    pub(crate) digest: Arc<Digest>,
    /// The incidents of the message and of its delivered replies.
    pub(crate) incidents: BTreeSet<AlertId>,
    /// The rules that the message and its replies have named to the receiver.
    pub(crate) rules: BTreeSet<Text>,
    /// The notification that posts the message, and when it was created.
    pub(crate) post: NotificationId,
    pub(crate) posted_at: UnixMillis,
    pub(crate) is_delivered: bool,
    /// How the receiver identifies the message, if it can update it. The reference is empty if the
    /// receiver identifies messages by their key, as pagers do.
    pub(crate) reference: Option<Text>,
    /// Whether one of the incidents of the message has been decided or has expired. After that, a
    /// reply might go unnoticed, so a further finding may need a new message.
    pub(crate) is_decided: bool,

    /// The status that the receiver was told last.
    pub(crate) status: IncidentStatus,
    /// For a message about one finding: the number of its first alert in that finding, and the
    /// number of the last alert that the receiver was told of.
    pub(crate) first_number: u64,
    pub(crate) last_number: u64,
}

/// How a message has to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Update {
    Status,
    /// Its finding has had duplicates.
    Count,
}

impl Subject {
    /// Returns the subject under which a receiver gets a finding.
    pub(crate) fn for_target(
        target: &Target,
        incident_group: IncidentGroupKey,
        entry: &DigestEntry,
        policy: &Policy,
    ) -> Self {
        match (&target.group, target.audience) {
            (Some(grouping), audience) => Self::group(grouping, audience, policy),
            (None, Audience::People) => Self::incident_group(incident_group, policy),
            (None, Audience::Programs) => Self::activity(entry, policy.dedup_window_ms),
        }
    }

    fn incident_group(key: IncidentGroupKey, policy: &Policy) -> Self {
        Self {
            key: SubjectKey::IncidentGroup(key),
            audience: Audience::People,
            labels: Vec::new(),
            wait_ms: WAIT_MS,
            interval_ms: INTERVAL_MS,
            repeat_ms: REPLY_REPEAT_MS,
            quiet_ms: INCIDENT_GROUP_QUIET_MS,
            window_ms: policy.dedup_window_ms,
        }
    }

    pub(crate) fn activity(entry: &DigestEntry, window_ms: u64) -> Self {
        Self {
            key: SubjectKey::Activity(entry.spread_key),
            audience: Audience::Programs,
            labels: vec![("rule".into(), entry.rule.clone())],
            wait_ms: WAIT_MS,
            interval_ms: INTERVAL_MS,
            repeat_ms: 0,
            quiet_ms: window_ms,
            window_ms,
        }
    }

    fn group(grouping: &Grouping, audience: Audience, policy: &Policy) -> Self {
        Self {
            key: SubjectKey::Group(grouping.key),
            audience,
            labels: grouping.labels.clone(),
            wait_ms: grouping.wait_ms,
            interval_ms: grouping.interval_ms,
            repeat_ms: grouping.repeat_interval_ms,
            quiet_ms: 0,
            window_ms: policy.dedup_window_ms,
        }
    }

    pub(crate) fn limit(rule: Text, policy: &Policy) -> Self {
        Self {
            key: SubjectKey::Limit(rule),
            audience: Audience::Programs,
            labels: Vec::new(),
            wait_ms: policy.summary_interval_ms,
            interval_ms: 0,
            repeat_ms: 0,
            quiet_ms: 0,
            window_ms: policy.dedup_window_ms,
        }
    }

    /// Returns the key for a new message with these findings.
    ///
    /// A pager wakes somebody for each new key. So each message about an incident group has a key of its own.
    /// Other messages keep their key as long as they only repeat the same findings of the same
    /// incidents, with the same priority.
    pub(crate) fn message_key(&self, digest: &Digest) -> MessageKey {
        let (seed, is_repeatable) = match &self.key {
            SubjectKey::Limit(rule) => return MessageKey(hash_texts(0, [&**rule])),
            SubjectKey::IncidentGroup(IncidentGroupKey(key)) => (*key, false),
            // Findings that are only counted may be new.
            SubjectKey::Activity(SpreadKey(key)) | SubjectKey::Group(GroupKey(key)) => {
                (*key, digest.unnamed() == 0)
            }
        };

        let mut parts = BTreeSet::from([digest.priority.name().to_owned()]);
        parts.extend(digest.incidents.keys().map(ToString::to_string));
        for entry in digest.named() {
            parts.insert(format!("{} {}", entry.fingerprint, entry.resource));
        }
        if !is_repeatable {
            parts.insert(digest.until.to_string());
        }
        MessageKey(hash_texts(seed, parts.iter().map(String::as_str)))
    }
}

impl Conversation {
    pub(crate) fn new(subject: Arc<Subject>, owner: Sender, now: UnixMillis) -> Self {
        Self {
            subject,
            owner,
            waiting: None,
            due: now,
            sent_at: None,
            active_at: now,
            lead: None,
            last: None,
        }
    }

    /// Returns whether the next finding would begin the conversation anew.
    pub(crate) fn is_quiet(&self, now: UnixMillis) -> bool {
        self.waiting.is_none() && now.since_ms(self.active_at) >= self.subject.quiet_ms
    }

    /// Returns when a notification is due whose first finding begins to wait now.
    pub(crate) fn due_after(&self, now: UnixMillis) -> UnixMillis {
        self.interval_end(now)
            .unwrap_or(now.plus_ms(self.subject.wait_ms))
    }

    /// Returns whether the conversation has nothing that would change a later notification.
    pub(crate) fn is_over(&self, now: UnixMillis) -> bool {
        self.is_quiet(now) && self.interval_end(now).is_none()
    }

    fn interval_end(&self, now: UnixMillis) -> Option<UnixMillis> {
        let end = self.sent_at?.plus_ms(self.subject.interval_ms);
        (now < end).then_some(end)
    }
}

/// What a receiver knows about a subject, and what is true now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConversationView<'a> {
    pub(crate) subject: &'a SubjectKey,
    /// The message that further findings continue, if it has reached the receiver or will.
    pub(crate) lead: Option<(MessageKey, &'a Message)>,
    /// Whether the conversation [is quiet](Conversation::is_quiet). It has a lead then only because
    /// its last notification is still pending.
    pub(crate) is_quiet: bool,
    pub(crate) incidents: &'a Incidents,
    pub(crate) now: UnixMillis,
}

impl ConversationView<'_> {
    /// Returns whether the finding is the one that the lead message already shows.
    pub(crate) fn repeats_lead(&self, entry: &DigestEntry) -> bool {
        self.lead
            .is_some_and(|(_, lead)| lead.is_repeated_by(entry, self.now))
    }

    /// Returns whether the finding gets its own notification instead of waiting for the timer.
    pub(crate) fn is_urgent(&self, entry: &DigestEntry) -> bool {
        match (self.subject, self.lead) {
            (SubjectKey::Group(_) | SubjectKey::Limit(_), _) => false,
            (SubjectKey::IncidentGroup(_) | SubjectKey::Activity(_), None) => true,
            (SubjectKey::Activity(_), _) if self.is_quiet => true,
            (SubjectKey::IncidentGroup(_) | SubjectKey::Activity(_), Some((_, lead))) => entry
                .incident
                .is_some_and(|incident| self.needs_new_message(lead, incident, entry.priority)),
        }
    }

    /// Returns whether the findings post, repeat or reply to a message, and that message's key.
    pub(crate) fn choose_message<'a>(
        &self,
        subject: &Subject,
        digest: &Digest,
        find_message: impl Fn(MessageKey) -> Option<&'a Message>,
    ) -> (Purpose, MessageKey) {
        let repeats = |message: &Message| {
            digest
                .single()
                .is_some_and(|entry| message.is_repeated_by(entry, self.now))
        };

        if let (SubjectKey::IncidentGroup(_), Some((key, lead))) = (self.subject, self.lead) {
            let mut incidents = digest.incidents.iter();
            if repeats(lead) {
                return (Purpose::Repeat, key);
            }
            if !incidents
                .any(|(incident, priority)| self.needs_new_message(lead, *incident, *priority))
            {
                return (Purpose::Reply, key);
            }
        }

        let key = subject.message_key(digest);
        if find_message(key).is_some_and(repeats) {
            (Purpose::Repeat, key)
        } else {
            (Purpose::Post, key)
        }
    }

    /// Returns whether a finding needs a message of its own, because a reply wakes nobody.
    fn needs_new_message(&self, lead: &Message, incident: AlertId, priority: Priority) -> bool {
        if priority.is_above(lead.digest.priority) || lead.is_old(self.now) {
            return true;
        }

        let Some(incident) = self.incidents.get(incident) else {
            return false;
        };

        // Whoever has decided about the message has not seen this finding. A reply is enough only
        // for a lesser finding of an incident that this person is already working on. The finding
        // must be lesser within that incident too, since the message may owe its priority to another.
        let is_lesser =
            lead.digest.priority.is_above(priority) && incident.priority.is_above(priority);
        let is_news = !is_lesser || !lead.incidents.contains(&incident.id);
        lead.is_decided && incident.status == IncidentStatus::Open && is_news
    }
}

impl Message {
    /// Creates a message that the notification `post` is going to post.
    pub(crate) fn new(
        subject: Arc<Subject>,
        owner: Sender,
        digest: Arc<Digest>,
        post: NotificationId,
        now: UnixMillis,
    ) -> Self {
        let number = digest.single().map_or(0, |entry| entry.number);
        Self {
            subject,
            owner,
            incidents: digest.incidents.keys().copied().collect(),
            rules: BTreeSet::new(),
            digest,
            post,
            posted_at: now,
            is_delivered: false,
            reference: None,
            is_decided: false,
            status: IncidentStatus::Open,
            first_number: number,
            last_number: number,
        }
    }

    /// Returns whether the entry is a further alert of the only finding that the message shows.
    fn is_repeated_by(&self, entry: &DigestEntry, now: UnixMillis) -> bool {
        let is_same = self
            .digest
            .single()
            .is_some_and(|shown| shown.is_same(entry) && !entry.priority.is_above(shown.priority));
        is_same && !self.is_old(now)
    }

    fn is_old(&self, now: UnixMillis) -> bool {
        now.since_ms(self.posted_at) >= CONTINUED_MS_MAX
    }

    /// Returns the incident whose status the message has to show: the one that needs the most
    /// attention, and of several the one that changed last.
    pub(crate) fn deciding_incident<'a>(&self, incidents: &'a Incidents) -> Option<&'a Incident> {
        let known = self.incidents.iter().filter_map(|id| incidents.get(*id));
        let deciding = known.min_by_key(|incident| {
            let changed_at = incident.last_status_change().map(|entry| entry.at);
            (incident.status, std::cmp::Reverse(changed_at))
        })?;
        Some(deciding)
    }

    /// Returns the number of alerts that the only finding of the message has by now.
    pub(crate) fn alerts_now(&self, incidents: &Incidents) -> u64 {
        let finding = self
            .digest
            .single()
            .and_then(|entry| incidents.finding(entry.incident?, entry.fingerprint));
        finding.map_or(self.last_number, |finding| finding.alerts)
    }

    /// Returns whether the receiver shows a text that can be edited, unlike a pager.
    pub(crate) fn has_text(&self) -> bool {
        self.reference
            .as_ref()
            .is_some_and(|reference| !reference.is_empty())
    }

    /// Returns how long after a notification the count in the message is checked. A finding that
    /// goes on has been repeated by then, which corrects the count too.
    pub(crate) fn recount_after_ms(&self) -> u64 {
        self.subject.window_ms.saturating_mul(2)
    }

    /// Compares what the receiver was told with what is true now.
    pub(crate) fn update(&self, incidents: &Incidents) -> Option<Update> {
        self.reference.as_ref()?;

        if self.deciding_incident(incidents)?.status != self.status {
            Some(Update::Status)
        } else if self.has_text() && self.alerts_now(incidents) > self.last_number {
            Some(Update::Count)
        } else {
            None
        }
    }
}
