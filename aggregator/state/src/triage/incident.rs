//! An incident collects an origin's alerts until a user resolves it or the origin goes quiet.
//! Triage state (status, assignee, classification and log) belongs to the incident, not to its
//! findings or alerts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tiercel_alert::{
    Fingerprint, IncidentGroupKey, KUBERNETES_USER_BYTES_MAX, Origin, OriginKind, Priority,
    Tactics, Text,
};
use tiercel_proto::AlertId;
use tiercel_proto::response::Record;

use super::decision::{
    Attribution, Classification, Decision, IncidentEvent, IncidentStatus, LogEntry, Seen,
    SeenIncident,
};
use super::finding::{FINDING_BYTES, Finding, Occurrence};
use crate::alert::{Audience, Sender, StoredAlert};
use crate::audit::{Author, AuthorKind};
use crate::collections::persistent_map::PersistentMap;
use crate::collections::quotas::Quotas;
use crate::keys::MessageKey;
use crate::outage::ReportedOutage;
use crate::time::UnixMillis;

const HOUR_MS: u64 = 3_600_000;

/// An incident ends this long after its last alert.
const QUIET_PERIOD_MS: u64 = HOUR_MS;
/// Maximum incident duration. Without it, a decision about an origin that never goes quiet would
/// apply forever.
const DURATION_MS_MAX: u64 = 24 * HOUR_MS;

/// Maximum number of distinct rules per incident. The limit exceeds the total number of rules that
/// Falco and Tiercel ship. Once an incident reaches it, an alert from another rule opens a new
/// incident.
pub(crate) const RULES_MAX: usize = 256;
/// Maximum number of findings per rule in an incident. This is more than the default rate limit
/// allows for one resource in a day.
pub(crate) const FINDINGS_PER_RULE_MAX: u64 = 25_000;
/// Maximum number of locations that an incident lists.
const LOCATIONS_MAX: usize = 16;
const CONTRIBUTORS_MAX: usize = 32;

/// Maximum number of log entries. Past this limit, the oldest entry that isn't a comment, a
/// response or an attribution is evicted.
const LOG_ENTRIES_MAX: usize = 400;
/// Maximum number of comments in the log. Additional comments are rejected.
const COMMENTS_MAX: usize = LOG_ENTRIES_MAX / 2;
/// Maximum number of response records in the log, in total and per agent. Responses that had no
/// effect are logged only until half of either limit is reached. Records that aren't logged still
/// appear in the alert history.
const RESPONSES_MAX: usize = 150;
const RESPONSES_PER_AGENT_MAX: usize = 50;
/// Maximum number of users that one sender, and all senders of one kind, can name for an exec
/// session. One forger therefore can't crowd out the real user.
const USERS_PER_SENDER_MAX: usize = 3;
const USERS_PER_SENDER_KIND_MAX: usize = 2 * USERS_PER_SENDER_MAX;

/// Fixed overhead charged to a sender's quota, on top of string lengths. `INCIDENT_BYTES` is
/// charged once per incident. `PART_BYTES` is charged for each rule, each location, each extra
/// occurrence, and each contributor after the first.
const INCIDENT_BYTES: usize = 800;
const PART_BYTES: usize = 160;
/// Charged in advance for an exec session's users, who appear in the log and twice in the origin.
const EXEC_USERS_BYTES: usize = 2 * USERS_PER_SENDER_KIND_MAX * 3 * KUBERNETES_USER_BYTES_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Usually the ID of the incident's first alert.
    #[serde(rename = "1")]
    pub id: AlertId,
    #[serde(rename = "2")]
    pub origin: Origin,
    /// The group that the incident is shown in. It is taken from the first alert of at least
    /// warning priority, if there is one, so that an attack isn't filed under a routine notice that
    /// preceded it.
    #[serde(rename = "3")]
    pub incident_group: IncidentGroupKey,
    /// The first alert's sender, whose quota the incident counts against.
    #[serde(rename = "4")]
    pub sender: Sender,
    /// The most severe priority.
    #[serde(rename = "5")]
    pub priority: Priority,
    #[serde(rename = "6")]
    pub tactics: Tactics,
    /// When the first alert was received.
    #[serde(rename = "7")]
    pub first_at: UnixMillis,
    /// When the latest alert was received.
    #[serde(rename = "8")]
    pub last_at: UnixMillis,
    /// When the incident stops collecting alerts. Later alerts from the origin open a new incident.
    #[serde(rename = "9")]
    pub ends_at: UnixMillis,
    /// Number of alerts, excluding silenced ones.
    #[serde(rename = "10")]
    pub alerts: u64,
    /// Number of activity messages that were passed to the history.
    #[serde(rename = "11")]
    pub activity_messages: u64,
    /// The rules that fired, in order of first appearance.
    #[serde(rename = "12")]
    pub rules: Vec<IncidentRule>,
    /// The locations that the alerts came from, limited to the first 16.
    #[serde(rename = "13")]
    pub locations: Vec<IncidentLocation>,
    /// The senders that contributed alerts, limited to the first 32. A workload incident can have
    /// several.
    #[serde(rename = "14")]
    pub contributors: Vec<Contributor>,
    /// Incremented whenever a finding of at least notice priority is added, escalates, reaches a
    /// new location or is reported by a second sender, and when an exec session's known users
    /// change. A decision can specify the revision that its author saw.
    #[serde(rename = "15")]
    pub revision: u64,

    #[serde(rename = "16")]
    pub status: IncidentStatus,
    #[serde(rename = "17")]
    pub assignee: Option<Text>,
    /// The verdict, if the user who resolved the incident gave one.
    #[serde(rename = "18")]
    pub classification: Option<Classification>,
    /// The incident's log, oldest entry first.
    #[serde(rename = "19")]
    pub log: Vec<LogEntry>,

    /// The findings, which are dropped after the incident ends. Their alerts remain in the alert
    /// history.
    #[serde(rename = "20")]
    findings: PersistentMap<Fingerprint, Finding>,
    /// Each finding's occurrences other than its first, with their senders.
    #[serde(rename = "21")]
    extra_occurrences: PersistentMap<Occurrence, Sender>,
    /// Whether any finding of at least warning priority was left out of notifications because it
    /// was muted, inhibited or included only in a count. If so, even someone who read every
    /// notification may have missed the finding.
    #[serde(rename = "22")]
    pub(crate) has_unreported_findings: bool,
    /// At most one entry per configured receiver.
    #[serde(rename = "23")]
    pub(crate) recipients: Vec<Recipient>,
    /// What the latest alert reported, if the incident is about a component's health.
    #[serde(rename = "24")]
    pub outage: Option<Box<ReportedOutage>>,
}

/// A receiver that has a delivered or pending notification about an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recipient {
    #[serde(rename = "1")]
    pub(crate) receiver: Text,
    #[serde(rename = "2")]
    pub(crate) audience: Audience,
    #[serde(rename = "3")]
    pub(crate) wants_changes: bool,
    #[serde(rename = "4")]
    pub(crate) first_message: MessageKey,
}

/// A summary of one rule's alerts in an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentRule {
    #[serde(rename = "1")]
    pub name: Text,
    /// The most severe priority.
    #[serde(rename = "2")]
    pub priority: Priority,
    #[serde(rename = "3")]
    pub findings: u64,
    #[serde(rename = "4")]
    pub alerts: u64,
    #[serde(rename = "5")]
    pub first_alert: AlertId,
    /// The sender of the first alert.
    #[serde(rename = "6")]
    pub sender: Sender,
}

/// A host, or a pod on a host, that an incident has reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentLocation {
    #[serde(rename = "1")]
    pub hostname: Text,
    /// Empty outside of Kubernetes.
    #[serde(rename = "2")]
    pub pod: Text,
    #[serde(rename = "3")]
    pub sender: Sender,
}

/// A sender that has added alerts to an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contributor {
    #[serde(rename = "1")]
    pub sender: Sender,
    /// The most severe priority among this sender's alerts.
    #[serde(rename = "2")]
    pub priority: Priority,
}

/// The new information, if any, that an alert adds to its incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Novelty {
    /// The alert starts a finding or raises its priority.
    NewFinding,
    /// A second sender reports a known finding for the first time. This isn't treated as a repeat,
    /// because workload replicas share findings and any agent can spoof any pod name. A compromised
    /// agent could otherwise forge the first alert, so that a real alert on another node is
    /// suppressed as a duplicate.
    SecondSender,
    /// A known finding has reached another pod or host.
    NewLocation,
    Repeat,
}

impl Incident {
    /// Returns whether the incident is severe enough to need triage, meaning that it has at least
    /// warning priority.
    pub fn needs_decision(&self) -> bool {
        self.priority.is_at_least(Priority::Warning)
    }

    /// Returns whether the incident appears in lists and is kept after it ends. This is true if it
    /// needs a decision or a user has triaged it anyway.
    pub fn is_listed(&self) -> bool {
        self.needs_decision()
            || self
                .log
                .iter()
                .any(|entry| matches!(entry.event, IncidentEvent::Decided { .. }))
    }

    /// Returns whether an incident that has ended did so within the last hour.
    pub(crate) fn has_recently_ended(&self, now: UnixMillis) -> bool {
        now.since_ms(self.ends_at) < QUIET_PERIOD_MS
    }

    /// Returns whether a user resolved the incident as a true positive.
    pub fn is_confirmed(&self) -> bool {
        self.classification == Some(Classification::TruePositive)
    }

    /// Like [`Self::has_contributor`], but true for any sender once the list is full.
    pub(crate) fn may_have_contributor(&self, sender: &Sender) -> bool {
        self.contributors.len() >= CONTRIBUTORS_MAX || self.has_contributor(sender)
    }

    /// Returns whether the sender is in [`Self::contributors`].
    pub(crate) fn has_contributor(&self, sender: &Sender) -> bool {
        self.contributors
            .iter()
            .any(|contributor| contributor.sender == *sender)
    }

    /// Returns the number of findings.
    pub fn finding_count(&self) -> u64 {
        self.rules.iter().map(|rule| rule.findings).sum()
    }

    /// Returns the incident's ID and current revision, for use in a decision.
    pub fn as_seen(&self) -> SeenIncident {
        SeenIncident {
            id: self.id,
            seen: Seen::Through(self.revision),
        }
    }

    /// Returns the log entry that set the current status, or `None` if the incident has always been
    /// open.
    pub fn last_status_change(&self) -> Option<&LogEntry> {
        self.log.iter().rev().find(|entry| match &entry.event {
            IncidentEvent::Decided { decision, .. } => {
                !matches!(decision, Decision::Assign(_) | Decision::Comment)
            }
            IncidentEvent::Reopened { .. } | IncidentEvent::Recovered | IncidentEvent::Expired => {
                true
            }
            IncidentEvent::Notified { .. }
            | IncidentEvent::Responded { .. }
            | IncidentEvent::Attributed(_) => false,
        })
    }

    /// Creates an empty incident. The caller must then pass `alert` to [`Self::add`].
    pub(super) fn new(
        id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        quotas: &mut Quotas,
        now: UnixMillis,
    ) -> Self {
        let incident = Self {
            id,
            origin: alert.origin.clone(),
            incident_group: alert.incident_group,
            sender: sender.clone(),
            priority: alert.priority,
            tactics: Tactics::default(),
            first_at: now,
            last_at: now,
            ends_at: now,
            alerts: 0,
            activity_messages: 0,
            rules: Vec::with_capacity(1),
            locations: Vec::with_capacity(1),
            contributors: vec![Contributor {
                sender: sender.clone(),
                priority: alert.priority,
            }],
            revision: 0,
            status: IncidentStatus::Open,
            assignee: None,
            classification: None,
            log: Vec::new(),
            findings: PersistentMap::default(),
            extra_occurrences: PersistentMap::default(),
            has_unreported_findings: false,
            recipients: Vec::new(),
            outage: None,
        };
        quotas.charge(sender, incident.base_bytes());
        incident
    }

    /// Returns whether the incident already lists this rule or has room to add it.
    pub(super) fn has_room_for_rule(&self, rule: &Text) -> bool {
        self.rules.len() < RULES_MAX || self.rule(rule).is_some()
    }

    /// Returns whether the alert's finding has already occurred in the same location, in which case
    /// adding the alert uses no additional memory.
    pub(super) fn has_occurrence(&self, alert: &StoredAlert) -> bool {
        self.finding(alert.fingerprint).is_some_and(|finding| {
            let occurrence = Occurrence::from_alert(alert);
            finding.first_occurrence == occurrence
                || self.extra_occurrences.get(occurrence).is_some()
        })
    }

    /// Returns whether the sender has reached the finding limit for this rule. The limit applies
    /// only to single-sender incidents, so one sender can't exhaust it for others.
    pub(super) fn is_flooded_by(&self, sender: &Sender, rule: &Text) -> bool {
        let is_only_sender = !self.has_several_senders() && self.sender == *sender;
        is_only_sender
            && self
                .rule(rule)
                .is_some_and(|rule| rule.findings >= FINDINGS_PER_RULE_MAX)
    }

    /// Adds an alert and charges the memory that it uses to `sender`'s quota. Reopens an
    /// acknowledged incident if the alert has at least notice priority and doesn't just repeat a
    /// known finding.
    pub(super) fn add(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        quotas: &mut Quotas,
        now: UnixMillis,
        dedup_window_ms: u64,
    ) -> Novelty {
        if !self.needs_decision() && alert.priority.is_at_least(Priority::Warning) {
            self.incident_group = alert.incident_group;
        }
        self.priority = self.priority.most_severe(alert.priority);
        self.tactics = self.tactics.union(alert.tactics);
        self.alerts += 1;
        if alert.outage.is_some() {
            self.outage.clone_from(&alert.outage);
        }
        self.extend_lifetime(now, dedup_window_ms);

        self.add_contributor(sender, alert.priority, quotas);
        self.add_location(alert, sender, quotas);
        let novelty = self.add_to_finding(id, alert, sender, quotas, now);
        if novelty != Novelty::Repeat && alert.priority.is_at_least(Priority::Notice) {
            self.revision += 1;
            if self.status == IncidentStatus::Acknowledged {
                self.reopen_keeping_assignee(Some(alert.rule.clone()), now);
            }
        }
        novelty
    }

    fn extend_lifetime(&mut self, now: UnixMillis, dedup_window_ms: u64) {
        self.last_at = now;

        // A component outage lasts until the component recovers, even if no more alerts arrive.
        if self.origin.kind == OriginKind::Component && self.needs_decision() {
            self.ends_at = UnixMillis(u64::MAX);
            return;
        }

        // An incident must last at least one deduplication window. Its findings end with it, so
        // ending sooner would report a duplicate as a new finding.
        let quiet_at = now.plus_ms(QUIET_PERIOD_MS.max(dedup_window_ms));
        let ends_at_max = self.first_at.plus_ms(DURATION_MS_MAX.max(dedup_window_ms));
        self.ends_at = quiet_at.min(ends_at_max);
    }

    fn add_contributor(&mut self, sender: &Sender, priority: Priority, quotas: &mut Quotas) {
        let mut contributors = self.contributors.iter_mut();
        if let Some(contributor) = contributors.find(|known| known.sender == *sender) {
            contributor.priority = contributor.priority.most_severe(priority);
        } else if self.contributors.len() < CONTRIBUTORS_MAX {
            quotas.charge(sender, PART_BYTES);
            let sender = sender.clone();
            self.contributors.push(Contributor { sender, priority });
        }
    }

    pub(crate) fn has_location(&self, alert: &StoredAlert) -> bool {
        let mut locations = self.locations.iter();
        locations.any(|location| location.hostname == alert.hostname && location.pod == alert.pod)
    }

    fn add_location(&mut self, alert: &StoredAlert, sender: &Sender, quotas: &mut Quotas) {
        if self.has_location(alert) || self.locations.len() >= LOCATIONS_MAX {
            return;
        }

        let location = IncidentLocation {
            hostname: alert.hostname.clone(),
            pod: alert.pod.clone(),
            sender: sender.clone(),
        };
        quotas.charge(sender, location.bytes());
        self.locations.push(location);
    }

    /// Counts the alert toward its finding and its rule, creating them if necessary.
    fn add_to_finding(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        quotas: &mut Quotas,
        now: UnixMillis,
    ) -> Novelty {
        let existing_index = self.rules.iter().position(|rule| rule.name == alert.rule);
        let rule_index = existing_index.unwrap_or_else(|| {
            let rule = IncidentRule::new(id, alert, sender);
            quotas.charge(sender, rule.bytes());
            self.rules.push(rule);
            self.rules.len() - 1
        });
        let rule = &mut self.rules[rule_index];
        rule.alerts += 1;
        rule.priority = rule.priority.most_severe(alert.priority);

        let Some(finding) = self.findings.get_mut(alert.fingerprint) else {
            // If this is the incident's first sender, reuse the stored copy so that the findings
            // share one allocation for its name.
            let owner = if *sender == self.sender {
                &self.sender
            } else {
                sender
            };
            let finding = Finding::new(owner.clone(), alert, now);

            quotas.charge(sender, FINDING_BYTES);
            rule.findings += 1;
            self.findings.insert(alert.fingerprint, finding);
            return Novelty::NewFinding;
        };

        // An overflow incident collects alerts from a sender that is over its limits, so it must
        // not use more memory to track their occurrences.
        let occurrence = Occurrence::from_alert(alert);
        let is_new_location = finding.first_occurrence != occurrence
            && self.origin.kind != OriginKind::Overflow
            && self.extra_occurrences.get(occurrence).is_none();
        if is_new_location {
            quotas.charge(sender, PART_BYTES);
            self.extra_occurrences.insert(occurrence, sender.clone());
        }

        finding.alerts += 1;
        finding.last_at = now;
        if alert.priority.is_above(finding.priority) {
            finding.priority = alert.priority;
            Novelty::NewFinding
        } else if sender.is_agent() && *sender != finding.sender && !finding.has_second_sender {
            finding.has_second_sender = true;
            Novelty::SecondSender
        } else if is_new_location {
            Novelty::NewLocation
        } else {
            Novelty::Repeat
        }
    }

    fn rule(&self, name: &Text) -> Option<&IncidentRule> {
        self.rules.iter().find(|rule| rule.name == *name)
    }

    pub(crate) fn finding(&self, fingerprint: Fingerprint) -> Option<&Finding> {
        self.findings.get(fingerprint)
    }

    pub(super) fn finding_mut(&mut self, fingerprint: Fingerprint) -> Option<&mut Finding> {
        self.findings.get_mut(fingerprint)
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = (&Fingerprint, &Finding)> {
        self.findings.iter()
    }

    pub(crate) fn has_several_senders(&self) -> bool {
        self.contributors.len() > 1
    }

    /// Returns whether the incident has findings that the author of a decision didn't see.
    pub(crate) fn has_unseen_findings(&self, seen: Seen) -> bool {
        match seen {
            Seen::Through(revision) => revision < self.revision,
            // Findings below `notice` priority need no attention, and leave the revision at 0.
            Seen::Partly => self.revision > 0,
            Seen::Unchecked => false,
        }
    }

    /// Returns whether the decision would change the incident.
    pub(crate) fn is_changed_by(&self, decision: &Decision, author: &Text) -> bool {
        match decision {
            Decision::Acknowledge => match self.status {
                IncidentStatus::Open => true,
                IncidentStatus::Acknowledged => self.assignee.as_ref() != Some(author),
                IncidentStatus::Expired | IncidentStatus::Resolved => false,
            },
            Decision::AcknowledgeFromMessage => self.status == IncidentStatus::Open,
            Decision::Resolve(None) => self.status != IncidentStatus::Resolved,
            Decision::Resolve(classification) => self.classification != *classification,
            Decision::Reopen => self.status != IncidentStatus::Open,
            Decision::Assign(assignee) => self.assignee != *assignee,
            Decision::Comment => true,
        }
    }

    /// Applies and logs a user's decision.
    pub(crate) fn decide(
        &mut self,
        decision: &Decision,
        author: &Author,
        note: &Text,
        seen: Seen,
        now: UnixMillis,
    ) {
        let name: Text = author.to_string().into();
        let person = (author.kind != AuthorKind::Link).then(|| name.clone());

        match decision {
            Decision::Acknowledge => {
                self.status = IncidentStatus::Acknowledged;
                self.assignee = person;
            }
            Decision::AcknowledgeFromMessage => {
                self.status = IncidentStatus::Acknowledged;
                self.assignee = self.assignee.take().or(person);
            }
            Decision::Resolve(classification) => {
                self.close(IncidentStatus::Resolved, now);
                self.classification = *classification;
                self.assignee = self.assignee.take().or(person);
            }
            Decision::Reopen => {
                self.status = IncidentStatus::Open;
                self.classification = None;
                self.assignee = None;
            }
            Decision::Assign(assignee) => self.assignee.clone_from(assignee),
            Decision::Comment => {}
        }

        let event = IncidentEvent::Decided {
            author: name,
            decision: decision.clone(),
            note: note.clone(),
        };
        self.log(event, now);

        let is_acknowledgment = matches!(
            decision,
            Decision::Acknowledge | Decision::AcknowledgeFromMessage
        );
        if is_acknowledgment && self.has_unseen_findings(seen) {
            self.reopen_keeping_assignee(None, now);
        }
    }

    pub(crate) fn reopen_keeping_assignee(&mut self, rule: Option<Text>, now: UnixMillis) {
        self.status = IncidentStatus::Open;
        self.log(IncidentEvent::Reopened { rule }, now);
    }

    /// Resolves an incident about a component outage after the component recovers.
    pub(crate) fn recover(&mut self, now: UnixMillis) {
        self.close(IncidentStatus::Resolved, now);
        self.log(IncidentEvent::Recovered, now);
    }

    pub(super) fn expire(&mut self, now: UnixMillis) {
        self.close(IncidentStatus::Expired, now);
        self.log(IncidentEvent::Expired, now);
    }

    fn close(&mut self, status: IncidentStatus, now: UnixMillis) {
        self.status = status;
        self.ends_at = self.ends_at.min(now);
    }

    /// Returns whether the log records a delivery to the receiver.
    pub(crate) fn was_notified(&self, receiver: &Text) -> bool {
        self.log.iter().any(|entry| {
            matches!(&entry.event, IncidentEvent::Notified { receiver: notified } if notified == receiver)
        })
    }

    pub(crate) fn has_room_for_comment(&self) -> bool {
        self.log.iter().filter(|entry| is_comment(entry)).count() < COMMENTS_MAX
    }

    pub(crate) fn log(&mut self, event: IncidentEvent, at: UnixMillis) {
        if self.log.len() >= LOG_ENTRIES_MAX
            && let Some(oldest) = self.log.iter().position(|entry| {
                !is_comment(entry)
                    && as_response(entry).is_none()
                    && as_attribution(entry).is_none()
            })
        {
            self.log.remove(oldest);
        }
        self.log.push(LogEntry { at, event });
    }

    /// Logs a response record and charges its memory to the agent's quota. Does nothing if the
    /// record is already logged or a response limit has been reached.
    pub(super) fn log_response(
        &mut self,
        agent: &Sender,
        record: Record,
        quotas: &mut Quotas,
        now: UnixMillis,
    ) {
        let logged = Vec::from_iter(self.log.iter().filter_map(as_response));
        let from_agent = Vec::from_iter(logged.iter().filter(|(sender, _)| *sender == agent));

        // After a restart, an agent resends any records that may not have reached its spool.
        let is_duplicate = from_agent
            .iter()
            .any(|(_, other)| other.id == record.id && other.outcome == record.outcome);
        let divisor = if record.outcome.has_effect() { 1 } else { 2 };
        let has_room = logged.len() < RESPONSES_MAX / divisor
            && from_agent.len() < RESPONSES_PER_AGENT_MAX / divisor;
        if is_duplicate || !has_room {
            return;
        }

        quotas.charge(agent, response_bytes(&record));
        let event = IncidentEvent::Responded {
            agent: agent.clone(),
            record: Box::new(record),
        };
        self.log(event, now);
    }

    /// Returns the attribution to log for a matching API request, unless it would add nothing.
    pub(crate) fn new_attribution(&self, user: Text, reporter: Sender) -> Option<Attribution> {
        let named = || self.attributions().filter(|known| known.user.is_some());
        let same_kind = named().filter(|known| known.reporter.kind == reporter.kind);
        let same_sender = || named().filter(|known| known.reporter == reporter);
        if same_sender().any(|known| known.user.as_ref() == Some(&user)) {
            return None;
        }

        let has_room = same_sender().count() < USERS_PER_SENDER_MAX
            && same_kind.count() < USERS_PER_SENDER_KIND_MAX;
        (has_room || !self.has_unlisted_users()).then(|| Attribution {
            user: has_room.then_some(user),
            reporter,
        })
    }

    pub(crate) fn attribute(&mut self, attribution: Attribution, now: UnixMillis) {
        self.log(IncidentEvent::Attributed(attribution), now);

        let users = self.describe_users();
        if !self.origin.users.is_empty() && self.origin.users != users {
            self.revision += 1;
        }
        self.origin.user = users.join(" or ").into();
        self.origin.users = users;
    }

    fn describe_users(&self) -> Box<[Text]> {
        let reported = |by_agent: bool| -> BTreeSet<&str> {
            self.attributions()
                .filter(|known| known.reporter.is_agent() == by_agent)
                .filter_map(|known| known.user.as_deref())
                .collect()
        };
        let (by_agents, by_others) = (reported(true), reported(false));

        let mut users = Vec::from_iter(by_agents.iter().map(|user| (*user).to_owned()));
        let unverified = by_others.difference(&by_agents);
        users.extend(unverified.map(|user| format!("{user} (unverified)")));
        users.extend(self.has_unlisted_users().then(|| "others".to_owned()));
        users.into_iter().map(Text::from).collect()
    }

    fn attributions(&self) -> impl Iterator<Item = &Attribution> {
        self.log.iter().filter_map(as_attribution)
    }

    fn has_unlisted_users(&self) -> bool {
        self.attributions().any(|known| known.user.is_none())
    }

    /// Drops the findings and releases their memory from the senders' quotas.
    pub(super) fn drop_findings(&mut self, quotas: &mut Quotas) {
        for (_, finding) in std::mem::take(&mut self.findings).iter() {
            quotas.release(&finding.sender, FINDING_BYTES);
        }
        for (_, sender) in std::mem::take(&mut self.extra_occurrences).iter() {
            quotas.release(sender, PART_BYTES);
        }
    }

    /// Returns the incident's quota charges. A sender can appear more than once.
    pub(crate) fn charges(&self) -> impl Iterator<Item = (&Sender, usize)> {
        let rules = self.rules.iter().map(|rule| (&rule.sender, rule.bytes()));
        let locations = self
            .locations
            .iter()
            .map(|location| (&location.sender, location.bytes()));
        let findings = self
            .findings
            .iter()
            .map(|(_, finding)| (&finding.sender, FINDING_BYTES));

        let occurrence_senders = self.extra_occurrences.iter().map(|(_, sender)| sender);
        let contributor_senders = self.contributors.iter().skip(1).map(|extra| &extra.sender);
        let extra_parts = occurrence_senders
            .chain(contributor_senders)
            .map(|sender| (sender, PART_BYTES));

        let responses = self.log.iter().filter_map(as_response);
        let responses = responses.map(|(agent, record)| (agent, response_bytes(record)));

        std::iter::once((&self.sender, self.base_bytes()))
            .chain(responses)
            .chain(rules)
            .chain(locations)
            .chain(findings)
            .chain(extra_parts)
    }

    fn base_bytes(&self) -> usize {
        let origin = &self.origin;
        let user_bytes = if origin.kind == OriginKind::ExecSession {
            EXEC_USERS_BYTES
        } else {
            origin.user.len() + origin.users.iter().map(|user| user.len()).sum::<usize>()
        };
        INCIDENT_BYTES
            + origin.cluster.len()
            + origin.host.len()
            + user_bytes
            + origin.address.len()
            + origin.name.len()
    }
}

fn as_attribution(entry: &LogEntry) -> Option<&Attribution> {
    let IncidentEvent::Attributed(attribution) = &entry.event else {
        return None;
    };
    Some(attribution)
}

fn as_response(entry: &LogEntry) -> Option<(&Sender, &Record)> {
    let IncidentEvent::Responded { agent, record } = &entry.event else {
        return None;
    };
    Some((agent, record))
}

fn response_bytes(record: &Record) -> usize {
    2 * PART_BYTES + record.text_bytes()
}

fn is_comment(entry: &LogEntry) -> bool {
    matches!(
        entry.event,
        IncidentEvent::Decided {
            decision: Decision::Comment,
            ..
        }
    )
}

impl IncidentRule {
    fn new(first_alert: AlertId, alert: &StoredAlert, sender: &Sender) -> Self {
        Self {
            name: alert.rule.clone(),
            priority: alert.priority,
            findings: 0,
            alerts: 0,
            first_alert,
            sender: sender.clone(),
        }
    }

    fn bytes(&self) -> usize {
        PART_BYTES + self.name.len()
    }
}

impl IncidentLocation {
    fn bytes(&self) -> usize {
        PART_BYTES + self.hostname.len() + self.pod.len()
    }
}
