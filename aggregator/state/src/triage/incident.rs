//! An incident: the alerts of one origin, until a person resolves it or the origin has been quiet
//! for a while. It is the only thing that has a status, an assignee, a verdict and a log.

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, IncidentGroupKey, Origin, OriginKind, Priority, Tactics, Text};
use tiercel_proto::AlertId;
use tiercel_proto::response::Record;

use super::finding::{FINDING_BYTES, Finding, Occurrence};
use crate::collections::persistent_map::PersistentMap;
use crate::collections::shares::Shares;
use crate::{
    Classification, Decision, IncidentEvent, IncidentStatus, LogEntry, SeenIncident, Sender,
    StoredAlert, UnixMillis,
};

const HOUR_MS: u64 = 3_600_000;

/// An incident ends this long after its last alert.
const QUIET_MS: u64 = HOUR_MS;
/// An incident ends at the latest this long after its first alert, so that a decision about an
/// origin that is never quiet does not last for ever.
const LENGTH_MS_MAX: u64 = 24 * HOUR_MS;

/// Limit for the number of different rules in an incident. It is more than the rules of Falco and
/// of Tiercel together. An alert of a further rule begins a new incident.
pub(crate) const RULES_MAX: usize = 256;
/// Limit for the findings of one rule in an incident: more than the default rate limit lets through
/// for one resource in a day.
pub(crate) const FINDINGS_PER_RULE_MAX: u64 = 25_000;
/// Limits for the places and for the senders that an incident lists.
const PLACES_MAX: usize = 16;
const CONTRIBUTORS_MAX: usize = 32;

/// Limit for the entries of the log. Beyond it, the oldest entry that is no comment and no response is
/// removed.
const LOG_ENTRIES_MAX: usize = 400;
/// Limit for the comments in the log. Further comments are rejected.
const COMMENTS_MAX: usize = LOG_ENTRIES_MAX / 2;
/// Limits for the records of responses in the log: in total, and from one agent. A record of a
/// response that has changed nothing on its node is logged only below half of each limit. Records
/// beyond the limits are only in the history.
const RESPONSES_MAX: usize = 150;
const RESPONSES_OF_AGENT_MAX: usize = 50;

/// The bytes of memory that count against the share of a sender, in addition to the length of
/// texts: for the incident itself, and for each of its parts. A part is a rule, a place, an
/// occurrence of a finding after its first, or a contributor after the first.
const INCIDENT_BYTES: usize = 800;
const PART_BYTES: usize = 160;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Normally the ID of its first alert.
    pub id: AlertId,
    pub origin: Origin,
    /// The incident group that shows the incident. It is taken from the first alert that [needs a
    /// decision](Self::needs_decision). Otherwise an attack that follows a routine notice would
    /// appear in the incident group of that notice.
    pub incident_group: IncidentGroupKey,
    /// The sender of the first alert, whose share the incident counts against.
    pub sender: Sender,
    /// The most severe priority.
    pub priority: Priority,
    pub tactics: Tactics,
    /// When the first alert was received.
    pub first_at: UnixMillis,
    /// When the latest alert was received.
    pub last_at: UnixMillis,
    /// From this time on, an alert of the origin begins a new incident.
    pub ends_at: UnixMillis,
    /// The number of alerts, without silenced ones.
    pub alerts: u64,
    /// The rules in the order of their first alerts.
    pub rules: Vec<IncidentRule>,
    /// The first 16 places with an alert.
    pub places: Vec<Place>,
    /// The first 32 senders with an alert. The incident of a workload can have several.
    pub contributors: Vec<Contributor>,
    /// Grows with each finding that is new, more severe than before, or in a new place, if it is at
    /// least a notice. A decision names the revision that its author has seen.
    pub revision: u64,

    pub status: IncidentStatus,
    pub assignee: Option<Text>,
    /// The verdict, if a person has resolved the incident.
    pub classification: Option<Classification>,
    /// The oldest entry comes first.
    pub log: Vec<LogEntry>,

    /// The findings are dropped after the end of the incident. The history keeps their alerts.
    findings: PersistentMap<Fingerprint, Finding>,
    /// The occurrences of the findings beyond their first ones, each with its sender.
    further_occurrences: PersistentMap<Occurrence, Sender>,
    /// Whether a finding with at least the priority warning was muted, inhibited, or only counted
    /// in a notification. A person who has read all notifications may then not know that finding.
    pub(crate) has_untold_findings: bool,
}

/// The alerts of one rule in an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentRule {
    pub name: Text,
    /// The most severe priority.
    pub priority: Priority,
    pub findings: u64,
    pub alerts: u64,
    pub first_alert: AlertId,
    /// The sender of the first alert.
    pub sender: Sender,
}

/// A host, or a pod on a host, that an incident has reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub hostname: Text,
    /// Empty outside of Kubernetes.
    pub pod: Text,
    pub sender: Sender,
}

/// A sender that has added alerts to an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contributor {
    pub sender: Sender,
    /// The most severe priority among the alerts of this sender.
    pub priority: Priority,
}

/// What an alert has added to its incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Novelty {
    /// The alert is the first of its finding, or more severe than the earlier ones.
    NewFinding,
    /// The alert is the first of its finding from a second sender. The replicas of a workload share
    /// their findings, but any agent can claim any pod. So a compromised agent could forge the
    /// first alert, to make the real one on another node a duplicate.
    SecondSender,
    /// A known finding has reached another pod or host.
    NewPlace,
    Repetition,
}

impl Incident {
    /// Returns whether the incident belongs in the queue: it has a warning or a more severe alert.
    pub fn needs_decision(&self) -> bool {
        self.priority.is_at_least(Priority::Warning)
    }

    /// Returns whether the incident is kept after its end, and appears in lists: it needs a
    /// decision, or a person has dealt with it nevertheless.
    pub fn is_listed(&self) -> bool {
        self.needs_decision()
            || self
                .log
                .iter()
                .any(|entry| matches!(entry.event, IncidentEvent::Decided { .. }))
    }

    /// Returns whether a sender is among the first ones that have added an alert.
    pub(crate) fn lists(&self, sender: &Sender) -> bool {
        self.contributors.iter().any(|it| it.sender == *sender)
    }

    /// Returns the number of findings.
    pub fn findings_len(&self) -> u64 {
        self.rules.iter().map(|rule| rule.findings).sum()
    }

    /// Returns the incident at its current revision, for a decision about it.
    pub fn as_seen(&self) -> SeenIncident {
        SeenIncident {
            id: self.id,
            revision: Some(self.revision),
        }
    }

    /// Returns the entry of the log that has set the status, unless the incident was always open.
    pub fn last_status_change(&self) -> Option<&LogEntry> {
        self.log.iter().rev().find(|entry| match &entry.event {
            IncidentEvent::Decided { decision, .. } => {
                !matches!(decision, Decision::Assign(_) | Decision::Comment)
            }
            IncidentEvent::Reopened { .. } | IncidentEvent::Recovered | IncidentEvent::Expired => {
                true
            }
            IncidentEvent::Notified { .. } | IncidentEvent::Responded { .. } => false,
        })
    }

    /// Creates an incident for its first alert, which [`Self::add`] must add next.
    pub(super) fn new(
        id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        shares: &mut Shares,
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
            rules: Vec::with_capacity(1),
            places: Vec::with_capacity(1),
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
            further_occurrences: PersistentMap::default(),
            has_untold_findings: false,
        };
        shares.charge(sender, incident.own_bytes());
        incident
    }

    /// Returns whether the incident has this rule, or can list one more.
    pub(super) fn has_room_for_rule(&self, rule: &Text) -> bool {
        self.rules.len() < RULES_MAX || self.rule(rule).is_some()
    }

    /// Returns whether the incident has the finding of the alert in the same place already, so that
    /// the alert takes no memory.
    pub(super) fn is_repeated_by(&self, alert: &StoredAlert) -> bool {
        self.finding(alert.fingerprint).is_some_and(|finding| {
            let occurrence = Occurrence::of(alert);
            finding.first_occurrence == occurrence
                || self.further_occurrences.get(occurrence).is_some()
        })
    }

    /// Returns whether the sender has reached the limit for the findings of this rule. The limit
    /// applies only while the incident has no other sender, so that nobody can use it up for others.
    pub(super) fn is_flooded_by(&self, sender: &Sender, rule: &Text) -> bool {
        let is_alone = !self.has_several_senders() && self.sender == *sender;
        is_alone
            && self
                .rule(rule)
                .is_some_and(|rule| rule.findings >= FINDINGS_PER_RULE_MAX)
    }

    /// Adds an alert, and charges `sender` for the memory that it takes. An acknowledged incident
    /// is opened again if the alert is at least a notice and no mere repetition of a known finding.
    /// `window_ms` is the deduplication window.
    pub(super) fn add(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        shares: &mut Shares,
        now: UnixMillis,
        window_ms: u64,
    ) -> Novelty {
        if !self.needs_decision() && alert.priority.is_at_least(Priority::Warning) {
            self.incident_group = alert.incident_group;
        }
        self.priority = self.priority.most_severe(alert.priority);
        self.tactics = self.tactics.union(alert.tactics);
        self.alerts += 1;
        self.prolong(now, window_ms);

        self.list_contributor(sender, alert.priority, shares);
        self.list_place(alert, sender, shares);
        let novelty = self.add_to_finding(id, alert, sender, shares, now);
        if novelty != Novelty::Repetition && alert.priority.is_at_least(Priority::Notice) {
            self.revision += 1;
            if self.status == IncidentStatus::Acknowledged {
                self.reopen_for_news(Some(alert.rule.clone()), now);
            }
        }
        novelty
    }

    fn prolong(&mut self, now: UnixMillis, window_ms: u64) {
        self.last_at = now;

        // The outage of a component lasts until the component has recovered, without further alerts.
        if self.origin.kind == OriginKind::Component && self.needs_decision() {
            self.ends_at = UnixMillis(u64::MAX);
            return;
        }

        // An incident lasts at least one deduplication window. Its findings end with it, so after
        // an earlier end a duplicate would be notified as a new finding.
        let quiet_at = now.plus_ms(QUIET_MS.max(window_ms));
        let latest = self.first_at.plus_ms(LENGTH_MS_MAX.max(window_ms));
        self.ends_at = quiet_at.min(latest);
    }

    fn list_contributor(&mut self, sender: &Sender, priority: Priority, shares: &mut Shares) {
        let mut contributors = self.contributors.iter_mut();
        if let Some(known) = contributors.find(|known| known.sender == *sender) {
            known.priority = known.priority.most_severe(priority);
        } else if self.contributors.len() < CONTRIBUTORS_MAX {
            shares.charge(sender, PART_BYTES);
            let sender = sender.clone();
            self.contributors.push(Contributor { sender, priority });
        }
    }

    pub(crate) fn lists_place_of(&self, alert: &StoredAlert) -> bool {
        let mut places = self.places.iter();
        places.any(|place| place.hostname == alert.hostname && place.pod == alert.pod)
    }

    fn list_place(&mut self, alert: &StoredAlert, sender: &Sender, shares: &mut Shares) {
        if self.lists_place_of(alert) || self.places.len() >= PLACES_MAX {
            return;
        }

        let place = Place {
            hostname: alert.hostname.clone(),
            pod: alert.pod.clone(),
            sender: sender.clone(),
        };
        shares.charge(sender, place.bytes());
        self.places.push(place);
    }

    /// Counts the alert in its finding and its rule, and creates them if they are new.
    fn add_to_finding(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        shares: &mut Shares,
        now: UnixMillis,
    ) -> Novelty {
        let known_rule = self.rules.iter().position(|rule| rule.name == alert.rule);
        let rule_index = known_rule.unwrap_or_else(|| {
            let rule = IncidentRule::new(id, alert, sender);
            shares.charge(sender, rule.bytes());
            self.rules.push(rule);
            self.rules.len() - 1
        });
        let rule = &mut self.rules[rule_index];
        rule.alerts += 1;
        rule.priority = rule.priority.most_severe(alert.priority);

        let Some(finding) = self.findings.get_mut(alert.fingerprint) else {
            // All findings of the first sender share one copy of its name.
            let owner = if *sender == self.sender {
                &self.sender
            } else {
                sender
            };
            let finding = Finding::new(owner.clone(), alert, now);

            shares.charge(sender, FINDING_BYTES);
            rule.findings += 1;
            self.findings.insert(alert.fingerprint, finding);
            return Novelty::NewFinding;
        };

        // The alerts of an overflow incident must take no further memory.
        let occurrence = Occurrence::of(alert);
        let is_new_place = finding.first_occurrence != occurrence
            && self.origin.kind != OriginKind::Overflow
            && self.further_occurrences.get(occurrence).is_none();
        if is_new_place {
            shares.charge(sender, PART_BYTES);
            self.further_occurrences.insert(occurrence, sender.clone());
        }

        finding.alerts += 1;
        finding.last_at = now;
        if alert.priority.is_above(finding.priority) {
            finding.priority = alert.priority;
            Novelty::NewFinding
        } else if sender.is_agent() && *sender != finding.sender && !finding.has_second_sender {
            finding.has_second_sender = true;
            Novelty::SecondSender
        } else if is_new_place {
            Novelty::NewPlace
        } else {
            Novelty::Repetition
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

    /// Returns whether the incident has findings that are not part of this revision.
    pub(crate) fn has_news_since(&self, revision: Option<u64>) -> bool {
        revision.is_some_and(|seen| seen < self.revision)
    }

    /// Returns whether the decision would change the incident.
    pub(crate) fn is_changed_by(&self, decision: &Decision, author: &Text) -> bool {
        match decision {
            Decision::Acknowledge => match self.status {
                IncidentStatus::Open => true,
                IncidentStatus::Acknowledged => self.assignee.as_ref() != Some(author),
                IncidentStatus::Expired | IncidentStatus::Resolved => false,
            },
            Decision::Resolve(classification) => self.classification != Some(*classification),
            Decision::Reopen => self.status != IncidentStatus::Open,
            Decision::Assign(assignee) => self.assignee != *assignee,
            Decision::Comment => true,
        }
    }

    /// Applies the decision of a person who has seen this revision, and logs it.
    pub(crate) fn decide(
        &mut self,
        decision: &Decision,
        author: &Text,
        note: &Text,
        revision: Option<u64>,
        now: UnixMillis,
    ) {
        match decision {
            Decision::Acknowledge => {
                self.status = IncidentStatus::Acknowledged;
                self.assignee = Some(author.clone());
            }
            Decision::Resolve(classification) => {
                self.close(IncidentStatus::Resolved, now);
                self.classification = Some(*classification);
                self.assignee.get_or_insert_with(|| author.clone());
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
            author: author.clone(),
            decision: decision.clone(),
            note: note.clone(),
        };
        self.log(event, now);

        if *decision == Decision::Acknowledge && self.has_news_since(revision) {
            self.reopen_for_news(None, now);
        }
    }

    /// Opens an acknowledged incident again. It keeps its assignee.
    fn reopen_for_news(&mut self, rule: Option<Text>, now: UnixMillis) {
        self.status = IncidentStatus::Open;
        self.log(IncidentEvent::Reopened { rule }, now);
    }

    /// Resolves the incident of a component that is healthy again.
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

    /// Returns whether the log says that a notification has reached the receiver.
    pub(crate) fn was_notified(&self, receiver: &Text) -> bool {
        self.log.iter().any(|entry| {
            matches!(&entry.event, IncidentEvent::Notified { receiver: known } if known == receiver)
        })
    }

    pub(crate) fn has_room_for_comment(&self) -> bool {
        self.log.iter().filter(|entry| is_comment(entry)).count() < COMMENTS_MAX
    }

    pub(crate) fn log(&mut self, event: IncidentEvent, at: UnixMillis) {
        if self.log.len() >= LOG_ENTRIES_MAX
            && let Some(oldest) = self
                .log
                .iter()
                .position(|entry| !is_comment(entry) && response_of(entry).is_none())
        {
            self.log.remove(oldest);
        }
        self.log.push(LogEntry { at, event });
    }

    /// Adds the record of a response to the log, and charges the agent's share for its memory. Does
    /// nothing if the log already has the record, or has reached a limit for such records.
    pub(super) fn log_response(
        &mut self,
        agent: &Sender,
        record: Record,
        shares: &mut Shares,
        now: UnixMillis,
    ) {
        let logged = Vec::from_iter(self.log.iter().filter_map(response_of));
        let of_agent = Vec::from_iter(logged.iter().filter(|(sender, _)| *sender == agent));

        // After a restart, an agent repeats the records that may not have reached its spool.
        let is_known = of_agent
            .iter()
            .any(|(_, known)| known.id == record.id && known.outcome == record.outcome);
        let divisor = if record.outcome.has_effect() { 1 } else { 2 };
        let has_room = logged.len() < RESPONSES_MAX / divisor
            && of_agent.len() < RESPONSES_OF_AGENT_MAX / divisor;
        if is_known || !has_room {
            return;
        }

        shares.charge(agent, response_bytes(&record));
        let event = IncidentEvent::Responded {
            agent: agent.clone(),
            record: Box::new(record),
        };
        self.log(event, now);
    }

    /// Drops the findings, and gives their memory back to their senders.
    pub(super) fn drop_findings(&mut self, shares: &mut Shares) {
        for (_, finding) in std::mem::take(&mut self.findings).iter() {
            shares.release(&finding.sender, FINDING_BYTES);
        }
        for (_, sender) in std::mem::take(&mut self.further_occurrences).iter() {
            shares.release(sender, PART_BYTES);
        }
    }

    /// Returns what the incident takes of the share of each sender. A sender can occur repeatedly.
    pub(crate) fn charges(&self) -> impl Iterator<Item = (&Sender, usize)> {
        let rules = self.rules.iter().map(|rule| (&rule.sender, rule.bytes()));
        let places = self
            .places
            .iter()
            .map(|place| (&place.sender, place.bytes()));
        let findings = self
            .findings
            .iter()
            .map(|(_, finding)| (&finding.sender, FINDING_BYTES));

        let of_occurrences = self.further_occurrences.iter().map(|(_, sender)| sender);
        let of_contributors = self.contributors.iter().skip(1).map(|it| &it.sender);
        let further_parts = of_occurrences
            .chain(of_contributors)
            .map(|sender| (sender, PART_BYTES));

        let responses = self.log.iter().filter_map(response_of);
        let responses = responses.map(|(agent, record)| (agent, response_bytes(record)));

        std::iter::once((&self.sender, self.own_bytes()))
            .chain(responses)
            .chain(rules)
            .chain(places)
            .chain(findings)
            .chain(further_parts)
    }

    fn own_bytes(&self) -> usize {
        let origin = &self.origin;
        INCIDENT_BYTES
            + origin.host.len()
            + origin.user.len()
            + origin.address.len()
            + origin.name.len()
    }
}

fn response_of(entry: &LogEntry) -> Option<(&Sender, &Record)> {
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

impl Place {
    fn bytes(&self) -> usize {
        PART_BYTES + self.hostname.len() + self.pod.len()
    }
}
