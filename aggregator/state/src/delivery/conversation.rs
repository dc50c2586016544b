//! A conversation tracks and schedules one receiver's notifications about one subject.
//!
//! The subject determines which findings share a notification:
//!
//! | Receiver or route | Subject | First finding | Later findings |
//! |---|---|---|---|
//! | People | Incident group | Sent immediately | Replies to the first message |
//! | Integrations | Same activity on any resource | Sent immediately | New messages |
//! | Route with `group_by` | Group | Waits for `group_wait` | New messages |
//! | Over a rate limit | Rule | Waits for `summary_interval` | New messages |
//!
//! The functions here have no side effects. They compare what a receiver was sent with the current
//! state, and `apply/` acts on the result.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{IncidentGroupKey, Priority, SpreadKey, Text};
use tiercel_proto::AlertId;

use super::digest::{Digest, DigestEntry};
use crate::alert::{Audience, Grouping, Sender, Target};
use crate::keys::{GroupKey, MessageKey, hash_strings};
use crate::notification::{NotificationEvent, NotificationId};
use crate::policy::Policy;
use crate::time::UnixMillis;
use crate::triage::decision::IncidentStatus;
use crate::triage::incident::Incident;
use crate::triage::incidents::Incidents;

const HOUR_MS: u64 = 3_600_000;

/// How long to batch follow-up findings. Most attacks are scripts that run for a few seconds, and a
/// rollout or worm reaches many hosts within seconds.
const WAIT_MS: u64 = 30_000;
/// The minimum time between follow-up notifications. Matches the default `group_interval`.
const INTERVAL_MS: u64 = 300_000;
/// How long before a reply can repeat a finding. Matches the default `repeat_interval`.
const REPLY_REPEAT_MS: u64 = 4 * HOUR_MS;
/// After this long without a finding, an incident group gets a new message instead of a reply.
const INCIDENT_GROUP_QUIET_MS: u64 = HOUR_MS;
/// The age at which a message stops getting follow-ups, because it has scrolled out of view.
const THREAD_AGE_MS_MAX: u64 = 24 * HOUR_MS;
/// How long a more severe finding updates a page instead of paging again. Someone may have
/// acknowledged an older page without the cluster knowing, and would then miss the update.
const PAGE_RAISE_AGE_MS_MAX: u64 = 300_000;

/// A conversation's topic and timing settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(crate) key: SubjectKey,
    pub(crate) audience: Audience,
    /// See [`Target::wants_changes`].
    pub(crate) wants_changes: bool,
    /// The labels to show in a notification with multiple findings.
    pub(crate) labels: Vec<(Text, Text)>,
    /// How long the first finding in a batch waits for others.
    wait_ms: u64,
    /// The minimum time between batched notifications.
    interval_ms: u64,
    /// How long before a batched finding can be sent again.
    pub(crate) repeat_ms: u64,
    /// The conversation resets after this long without a finding.
    quiet_ms: u64,
    dedup_window_ms: u64,
}

/// What a notification does to its message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Posts a new message, which may page someone.
    Post,
    /// Reports that the message's finding has occurred again, or replaces a page's finding with a
    /// more severe one. The message is edited if the receiver supports that, and otherwise sent
    /// again.
    Repeat,
    /// Replies to the message.
    Reply,
    /// Updates the message's status or alert count.
    Update {
        event: NotificationEvent,
        is_new_status: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SubjectKey {
    IncidentGroup(IncidentGroupKey),
    Activity(SpreadKey),
    Group(GroupKey),
    /// The name of a rule that exceeded its rate limit.
    RateLimit(Text),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conversation {
    pub(crate) subject: Arc<Subject>,
    /// The sender of the first finding. The conversation counts against that sender's quota.
    pub(crate) owner: Sender,
    /// The findings for the next notification, and when it is due.
    pub(crate) waiting: Option<Digest>,
    pub(crate) due: UnixMillis,
    /// When waiting findings were last sent.
    pub(crate) sent_at: Option<UnixMillis>,
    /// When the last finding arrived.
    pub(crate) active_at: UnixMillis,
    /// The message that later findings follow up on.
    pub(crate) lead: Option<MessageKey>,
    /// The most recent notification with findings. Waiting findings are held until it's delivered,
    /// unless they have a higher priority. This keeps replies from arriving before their parent,
    /// and keeps notifications about one subject from piling up for an unavailable receiver.
    pub(crate) last_notification: Option<NotificationId>,
}

/// A posted message and its replies. In a paging service, a message corresponds to one of the
/// service's own incidents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) subject: Arc<Subject>,
    /// The sender whose quota the message counts against.
    pub(crate) owner: Sender,
    /// The findings in the message itself, excluding replies.
    pub(crate) digest: Arc<Digest>,
    /// The incidents covered by the message and its delivered replies.
    pub(crate) incidents: BTreeSet<AlertId>,
    /// The rules listed in the message and its replies.
    pub(crate) rules: BTreeSet<Text>,
    /// The notification that posts the message, and when it was created.
    pub(crate) post: NotificationId,
    pub(crate) posted_at: UnixMillis,
    pub(crate) is_delivered: bool,
    /// The receiver's ID for the message, if it supports updates. Empty if the receiver identifies
    /// messages by key, as pagers do.
    pub(crate) reference: Option<Text>,
    /// Whether any of the message's incidents has been triaged or has expired. A reply might go
    /// unnoticed after that, so a new finding may need a new message.
    pub(crate) is_decided: bool,

    /// The status last sent to the receiver.
    pub(crate) status: IncidentStatus,
    /// For a single-finding message, the finding's alert count when the message was created and
    /// when it was last updated.
    pub(crate) initial_alert_count: u64,
    pub(crate) reported_alert_count: u64,
}

/// The kind of update that a message needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Update {
    Status,
    /// The finding has new duplicates.
    Count,
}

impl Subject {
    /// Returns the subject for sending a finding to `target`.
    pub(crate) fn for_target(
        target: &Target,
        incident_group: IncidentGroupKey,
        entry: &DigestEntry,
        policy: &Policy,
    ) -> Self {
        let subject = match (&target.group, target.audience) {
            (Some(grouping), audience) => Self::group(grouping, audience, policy),
            (None, Audience::People | Audience::EscalatingPager) => {
                Self::incident_group(incident_group, target.audience, policy)
            }
            (None, Audience::Integrations) => Self::activity(entry, policy.dedup_window_ms),
        };
        Self {
            wants_changes: target.wants_changes,
            ..subject
        }
    }

    pub(crate) fn incident_group(
        key: IncidentGroupKey,
        audience: Audience,
        policy: &Policy,
    ) -> Self {
        Self {
            key: SubjectKey::IncidentGroup(key),
            audience,
            wants_changes: false,
            labels: Vec::new(),
            wait_ms: WAIT_MS,
            interval_ms: INTERVAL_MS,
            repeat_ms: REPLY_REPEAT_MS,
            quiet_ms: INCIDENT_GROUP_QUIET_MS,
            dedup_window_ms: policy.dedup_window_ms,
        }
    }

    pub(crate) fn activity(entry: &DigestEntry, dedup_window_ms: u64) -> Self {
        Self {
            key: SubjectKey::Activity(entry.spread_key),
            audience: Audience::Integrations,
            wants_changes: false,
            labels: vec![("rule".into(), entry.rule.clone())],
            wait_ms: WAIT_MS,
            interval_ms: INTERVAL_MS,
            repeat_ms: 0,
            quiet_ms: dedup_window_ms,
            dedup_window_ms,
        }
    }

    fn group(grouping: &Grouping, audience: Audience, policy: &Policy) -> Self {
        Self {
            key: SubjectKey::Group(grouping.key),
            audience,
            wants_changes: false,
            labels: grouping.labels.clone(),
            wait_ms: grouping.wait_ms,
            interval_ms: grouping.interval_ms,
            repeat_ms: grouping.repeat_interval_ms,
            quiet_ms: 0,
            dedup_window_ms: policy.dedup_window_ms,
        }
    }

    pub(crate) fn rate_limit(rule: Text, policy: &Policy) -> Self {
        Self {
            key: SubjectKey::RateLimit(rule),
            audience: Audience::Integrations,
            wants_changes: false,
            labels: Vec::new(),
            wait_ms: policy.summary_interval_ms,
            interval_ms: 0,
            repeat_ms: 0,
            quiet_ms: 0,
            dedup_window_ms: policy.dedup_window_ms,
        }
    }

    /// Returns the key for a new message with these findings.
    ///
    /// A paging service pages only for a key that's new to it. Each message about an incident group
    /// should page, so it gets a unique key. A rate-limit summary's key depends only on its rule.
    /// Other messages reuse their key as long as the findings, incidents and priority are
    /// unchanged.
    pub(crate) fn message_key(&self, digest: &Digest) -> MessageKey {
        let (seed, can_reuse_key) = match &self.key {
            SubjectKey::RateLimit(rule) => return MessageKey(hash_strings(0, [&**rule])),
            SubjectKey::IncidentGroup(IncidentGroupKey(key)) => (*key, false),
            // Don't reuse the key if any findings are counted but not listed, because they could be
            // new.
            SubjectKey::Activity(SpreadKey(key)) | SubjectKey::Group(GroupKey(key)) => {
                (*key, digest.unnamed_count() == 0)
            }
        };

        let mut parts = BTreeSet::from([digest.priority.name().to_owned()]);
        parts.extend(digest.incidents.keys().map(ToString::to_string));
        for entry in digest.named() {
            parts.insert(format!("{} {}", entry.fingerprint, entry.resource));
        }
        if !can_reuse_key {
            parts.insert(digest.until.to_string());
        }
        MessageKey(hash_strings(seed, parts.iter().map(String::as_str)))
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
            last_notification: None,
        }
    }

    /// Returns whether the next finding would restart the conversation.
    pub(crate) fn is_quiet(&self, now: UnixMillis) -> bool {
        self.waiting.is_none() && now.since_ms(self.active_at) >= self.subject.quiet_ms
    }

    /// Returns the due time for a batch that starts now.
    pub(crate) fn due_after(&self, now: UnixMillis) -> UnixMillis {
        self.interval_end(now)
            .unwrap_or(now.plus_ms(self.subject.wait_ms))
    }

    /// Returns whether the conversation can no longer affect future notifications.
    pub(crate) fn is_obsolete(&self, now: UnixMillis) -> bool {
        self.is_quiet(now) && self.interval_end(now).is_none()
    }

    fn interval_end(&self, now: UnixMillis) -> Option<UnixMillis> {
        let end = self.sent_at?.plus_ms(self.subject.interval_ms);
        (now < end).then_some(end)
    }
}

/// A read-only view of a conversation and the current incidents.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConversationView<'a> {
    pub(crate) subject: &'a SubjectKey,
    /// The message that later findings follow up on, if it's delivered or pending.
    pub(crate) lead: Option<(MessageKey, &'a Message)>,
    /// The priority that the lead will have once its pending repeats are delivered, if it has any.
    pub(crate) pending_priority: Option<Priority>,
    /// Whether the conversation [is quiet](Conversation::is_quiet). A quiet conversation has a lead
    /// only while its last notification is pending.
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
            (SubjectKey::Group(_) | SubjectKey::RateLimit(_), _) => false,
            (SubjectKey::IncidentGroup(_) | SubjectKey::Activity(_), None) => true,
            (SubjectKey::Activity(_), _) if self.is_quiet => true,
            (SubjectKey::IncidentGroup(_) | SubjectKey::Activity(_), Some((_, lead))) => entry
                .incident
                .is_some_and(|incident| self.needs_new_message(lead, incident, entry.priority)),
        }
    }

    /// Decides whether to send the findings as a new message, a repeat or a reply. Also returns the
    /// message's key.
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
            if subject.audience == Audience::EscalatingPager && lead.can_be_raised(self.now) {
                return (Purpose::Repeat, key);
            }
        }

        let key = subject.message_key(digest);
        if find_message(key).is_some_and(repeats) {
            (Purpose::Repeat, key)
        } else {
            (Purpose::Post, key)
        }
    }

    /// Returns whether a finding needs its own message, since replies don't page anyone.
    fn needs_new_message(&self, lead: &Message, incident: AlertId, priority: Priority) -> bool {
        let lead_priority = self.pending_priority.unwrap_or(lead.digest.priority);
        if priority.is_above(lead_priority) || lead.is_old(self.now) {
            return true;
        }

        let Some(incident) = self.incidents.get(incident) else {
            return false;
        };

        // If the message was already triaged, the person who triaged it hasn't seen this finding. A
        // reply is then enough only for a less severe finding in an incident that they're already
        // handling. Compare against the incident's priority too, since the message's priority may
        // come from a different incident.
        let is_less_severe =
            lead.digest.priority.is_above(priority) && incident.priority.is_above(priority);
        let needs_attention = !is_less_severe || !lead.incidents.contains(&incident.id);
        lead.is_decided && incident.status == IncidentStatus::Open && needs_attention
    }
}

impl Message {
    /// Creates a message to be posted by the `post` notification.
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
            initial_alert_count: number,
            reported_alert_count: number,
        }
    }

    /// Returns whether `entry` repeats the message's only finding.
    fn is_repeated_by(&self, entry: &DigestEntry, now: UnixMillis) -> bool {
        let is_same = self
            .digest
            .single()
            .is_some_and(|shown| shown.is_same(entry) && !entry.priority.is_above(shown.priority));
        is_same && !self.is_old(now)
    }

    fn can_be_raised(&self, now: UnixMillis) -> bool {
        !self.is_decided && now.since_ms(self.posted_at) < PAGE_RAISE_AGE_MS_MAX
    }

    fn is_old(&self, now: UnixMillis) -> bool {
        now.since_ms(self.posted_at) >= THREAD_AGE_MS_MAX
    }

    /// Returns the incident that determines the message's status: the one that needs the most
    /// attention, with ties going to the most recently changed.
    pub(crate) fn primary_incident<'a>(&self, incidents: &'a Incidents) -> Option<&'a Incident> {
        let candidates = self.incidents.iter().filter_map(|id| incidents.get(*id));
        let primary = candidates.min_by_key(|incident| {
            let changed_at = incident.last_status_change().map(|entry| entry.at);
            (incident.status, std::cmp::Reverse(changed_at))
        })?;
        Some(primary)
    }

    /// Returns the current alert count for the message's only finding.
    pub(crate) fn current_alert_count(&self, incidents: &Incidents) -> u64 {
        let finding = self
            .digest
            .single()
            .and_then(|entry| incidents.finding(entry.incident?, entry.fingerprint));
        finding.map_or(self.reported_alert_count, |finding| finding.alerts)
    }

    /// Returns whether the message has editable text. Pager messages don't.
    pub(crate) fn is_editable(&self) -> bool {
        self.reference
            .as_ref()
            .is_some_and(|reference| !reference.is_empty())
    }

    pub(crate) fn is_page(&self) -> bool {
        self.reference.as_deref() == Some("")
    }

    /// Returns whether people would see a reply. A pager ignores additions to an acknowledged page.
    pub(crate) fn shows_replies(&self) -> bool {
        self.subject.audience.is_human() && !(self.is_page() && self.is_decided)
    }

    /// Returns how long to wait after a delivery before checking whether the message's alert count
    /// is stale. If the finding is still producing alerts, it will have been resent by then, which
    /// also refreshes the count.
    pub(crate) fn recount_delay_ms(&self) -> u64 {
        self.subject.dedup_window_ms.saturating_mul(2)
    }

    /// Returns the update that's needed to bring the receiver in line with the current state, if
    /// any.
    pub(crate) fn needed_update(&self, incidents: &Incidents) -> Option<Update> {
        self.reference.as_ref()?;

        if self.primary_incident(incidents)?.status != self.status {
            Some(Update::Status)
        } else if self.is_editable()
            && self.current_alert_count(incidents) > self.reported_alert_count
        {
            Some(Update::Count)
        } else {
            None
        }
    }
}
