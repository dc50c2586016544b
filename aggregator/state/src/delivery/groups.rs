//! Groups: related findings are sent in one notification.
//!
//! A group collects findings for `group_wait`, is sent, and after that at most once per
//! `group_interval`. After an interval without new findings it is idle, and starts again with
//! `group_wait`. All times are absolute and part of the state, so a new leader does not restart
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Priority, Text};
use tiercel_proto::AlertId;

use crate::alert::OtherFinding;
use crate::collections::expiring::Expiring;
use crate::suppress::silences::Silences;
use crate::triage::findings::TrackedFindings;
use crate::{GroupKey, Grouping, PendingFinding, RateLimitSummary, StoredAlert, UnixMillis};

/// Limit for groups. Findings of further groups are sent in notifications of their own.
const GROUPS_MAX: usize = 4_096;

/// Limit for findings whose alert is part of a notification.
pub(crate) const FINDINGS_PER_MESSAGE_MAX: usize = 20;

/// Limit for the findings that a notification lists without their alerts. Further findings are only
/// counted. The second half of the list is reserved for hosts and resources that are not listed
/// yet, so that a noisy one cannot hide the others.
const OTHERS_PER_MESSAGE_MAX: usize = 1_000;

/// Limit for the alerts in all open groups, in bytes. Beyond it findings are only counted.
const GATHERED_BYTES_MAX: usize = 64 << 20;

/// Limit for the findings that a group remembers as notified. Beyond it, the finding whose repeat
/// interval ends first is evicted.
const NOTIFIED_PER_GROUP_MAX: usize = 256;

/// Limit for the kinds (rule, host and priority) that a notification stores of its omitted
/// findings.
const KINDS_PER_MESSAGE_MAX: usize = 20;

/// Groups, and an index by due time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Groups {
    by_key: BTreeMap<GroupKey, Group>,
    by_due: BTreeSet<(UnixMillis, GroupKey)>,
    gathered_bytes: usize,
}

/// A group of one receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) receiver: Text,
    pub(crate) grouping: Arc<Grouping>,
    /// When the group is sent, becomes idle, or is removed.
    pub(crate) due: UnixMillis,
    pub(crate) is_resting: bool,
    pub(crate) gathered: Option<GroupContent>,
    notified: Expiring<Fingerprint, Notified>,
}

/// A finding that was sent within its repeat interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Notified {
    in_alert: AlertId,
    priority: Priority,
    /// Alerts since then.
    suppressed: u64,
}

/// Content of one notification about a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupContent {
    pub(crate) key: GroupKey,
    pub(crate) labels: Vec<(Text, Text)>,
    pub(crate) priority: Priority,
    pub(crate) since: UnixMillis,
    pub(crate) until: UnixMillis,
    /// The findings that are shown with their alert, at most one for each spread key.
    pub(crate) findings: Vec<PendingFinding>,
    /// The findings that are listed without their alert, such as repetitions on other resources.
    pub(crate) others: Others,
    /// Findings that are only counted.
    pub(crate) omitted: u64,
    omitted_kinds: Kinds,
}

/// Findings by fingerprint. Their total size is cached, because it is needed for every alert that
/// joins a group. The size is not serialised.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    from = "BTreeMap<Fingerprint, OtherFinding>",
    into = "BTreeMap<Fingerprint, OtherFinding>"
)]
pub(crate) struct Others {
    by_fingerprint: BTreeMap<Fingerprint, OtherFinding>,
    bytes: usize,
}

/// Kinds of the findings that are only counted, so that silences can cover them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Kinds {
    /// Rule, host name and priority.
    known: BTreeSet<(Text, Text, Priority)>,
    /// Whether there were more kinds than the limit.
    are_more: bool,
}

/// Result of adding a finding to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GroupResult {
    /// The finding is part of the next notification of the group.
    Taken,
    /// The finding was already part of the next notification, which now has the higher priority of
    /// the new alert.
    Renewed,
    /// The finding was sent with `in_alert`, and its repeat interval has not passed.
    Known { in_alert: AlertId },
    /// The limit for groups is reached.
    Full,
}

impl Groups {
    /// Adds a finding to the next notification of a group, unless the group has already reported it
    /// within its repeat interval. Creates the group if necessary.
    pub(crate) fn gather(
        &mut self,
        receiver: &Text,
        grouping: &Arc<Grouping>,
        mut finding: PendingFinding,
        now: UnixMillis,
    ) -> GroupResult {
        let key = grouping.key;
        if !self.by_key.contains_key(&key) {
            if self.by_key.len() >= GROUPS_MAX {
                return GroupResult::Full;
            }
            self.by_key.insert(key, Group::new(receiver, grouping, now));
            self.by_due.insert((now, key));
        }
        let Some(group) = self.by_key.get_mut(&key) else {
            return GroupResult::Full;
        };
        // The timers of the route may have changed.
        group.grouping = grouping.clone();

        // A finding that the group has already reported is only counted, unless it is more severe
        // now. A smaller priority value is more severe.
        let fingerprint = finding.alert.fingerprint;
        let priority = finding.alert.priority;
        if let Some(notified) = group
            .notified
            .get_mut(fingerprint, now)
            .filter(|known| priority >= known.priority)
        {
            notified.suppressed += 1 + finding.suppressed;
            return GroupResult::Known {
                in_alert: notified.in_alert,
            };
        }

        // The notification also reports the alerts that were only counted since the last one. Then
        // the finding is remembered for the repeat interval.
        finding.suppressed += group
            .notified
            .remove(fingerprint)
            .map_or(0, |notified| notified.suppressed);
        let notified = Notified {
            in_alert: finding.alert_id,
            priority,
            suppressed: 0,
        };
        group.notified.insert(
            fingerprint,
            now.plus_ms(grouping.repeat_interval_ms),
            notified,
            NOTIFIED_PER_GROUP_MAX,
        );

        // Add the finding to the content of the next notification.
        let has_room = self.gathered_bytes < GATHERED_BYTES_MAX;
        let content = group
            .gathered
            .get_or_insert_with(|| GroupContent::begin(&group.grouping, &finding));
        let bytes_before = content.bytes();
        let is_new = content.add(finding, has_room);
        self.gathered_bytes = self.gathered_bytes + content.bytes() - bytes_before;
        if !is_new {
            return GroupResult::Renewed;
        }

        // An idle group starts to wait for further findings.
        if group.is_resting {
            group.is_resting = false;
            self.by_due.remove(&(group.due, key));
            group.due = now.plus_ms(grouping.wait_ms);
            self.by_due.insert((group.due, key));
        }
        GroupResult::Taken
    }

    /// Takes the notifications that are due out of their groups, and returns them with their
    /// receivers. A due group without findings becomes idle, or is removed.
    pub(crate) fn finish(&mut self, now: UnixMillis) -> Vec<(Text, GroupContent)> {
        let mut messages = Vec::new();
        while self.by_due.first().is_some_and(|(due, _)| *due <= now) {
            let Some((_, key)) = self.by_due.pop_first() else {
                break;
            };
            let Some(mut group) = self.by_key.remove(&key) else {
                continue;
            };
            if let Some(content) = group.gathered.take() {
                self.gathered_bytes -= content.bytes();
                messages.push((group.receiver.clone(), content));
                group.due = now.plus_ms(group.grouping.interval_ms);
            } else {
                // The group stays idle until the last repeat interval has passed. After that, it is
                // not inserted again.
                group.notified.expire(now);
                let Some(kept_until) = group.notified.last_end() else {
                    continue;
                };
                group.is_resting = true;
                group.due = kept_until;
            }
            self.by_due.insert((group.due, key));
            self.by_key.insert(key, group);
        }
        messages
    }

    /// Returns the notifications of all open groups before they are due, with their receivers.
    pub(crate) fn take_gathered(&mut self) -> Vec<(Text, GroupContent)> {
        self.gathered_bytes = 0;
        let groups = self.by_key.values_mut();
        groups
            .filter_map(|group| Some((group.receiver.clone(), group.gathered.take()?)))
            .collect()
    }

    /// Calls `remove` on the waiting content of each group, to take findings out. Returns the
    /// number of removed findings, and their receivers and fingerprints.
    pub(crate) fn cancel(
        &mut self,
        remove: impl Fn(&Text, &mut GroupContent) -> Vec<Fingerprint>,
    ) -> (u64, Vec<(Text, Fingerprint)>) {
        let mut cancelled = 0;
        let mut suppressed = Vec::new();
        for group in self.by_key.values_mut() {
            let Some(content) = &mut group.gathered else {
                continue;
            };
            let findings = content.findings_len();
            let bytes = content.bytes();
            for fingerprint in remove(&group.receiver, content) {
                group.notified.remove(fingerprint);
                suppressed.push((group.receiver.clone(), fingerprint));
            }
            cancelled += findings - content.findings_len();
            self.gathered_bytes -= bytes - content.bytes();
            if content.findings_len() == 0 {
                group.gathered = None;
            }
        }
        (cancelled, suppressed)
    }

    /// Marks a finding as not notified, because the notification was cancelled.
    pub(crate) fn unmark_notified(&mut self, key: GroupKey, fingerprint: Fingerprint) {
        if let Some(group) = self.by_key.get_mut(&key) {
            group.notified.remove(fingerprint);
        }
    }

    /// Marks the selected findings as not notified.
    pub(crate) fn unmark_all(&mut self, is_selected: impl Fn(Fingerprint) -> bool) {
        for group in self.by_key.values_mut() {
            let selected = group
                .notified
                .iter()
                .map(|(fingerprint, _, _)| *fingerprint)
                .filter(|it| is_selected(*it));
            for fingerprint in selected.collect::<Vec<_>>() {
                group.notified.remove(fingerprint);
            }
        }
    }

    /// Marks a finding as not notified in all groups.
    pub(crate) fn reset(&mut self, fingerprint: Fingerprint) {
        for group in self.by_key.values_mut() {
            group.notified.remove(fingerprint);
        }
    }

    pub(crate) fn next_due(&self) -> Option<UnixMillis> {
        self.by_due.first().map(|(due, _)| *due)
    }

    /// Until when the receiver is not notified again about a finding.
    pub(crate) fn known_until(
        &self,
        receiver: &Text,
        fingerprint: Fingerprint,
    ) -> Option<UnixMillis> {
        let groups = self.iter().filter(|group| group.receiver == *receiver);
        let mut findings = groups.flat_map(|group| group.notified.iter());
        findings
            .find(|(known, _, _)| **known == fingerprint)
            .map(|(_, ends_at, _)| ends_at)
    }

    /// When the receiver is notified about a finding that a group has gathered since `before`.
    pub(crate) fn due_for(
        &self,
        receiver: &Text,
        fingerprint: Fingerprint,
        before: &Self,
    ) -> Option<UnixMillis> {
        let gathered = |group: &Group| {
            group
                .gathered
                .as_ref()
                .is_some_and(|content| content.contains(fingerprint))
        };
        let groups = self
            .by_key
            .iter()
            .filter(|(_, group)| group.receiver == *receiver && gathered(group));
        let mut changed = groups.filter(|(key, group)| before.by_key.get(*key) != Some(*group));
        changed.next().map(|(_, group)| group.due)
    }

    /// Returns the keys of the groups that are due.
    pub(crate) fn due(&self, now: UnixMillis) -> Vec<GroupKey> {
        self.by_due
            .iter()
            .take_while(|(due, _)| *due <= now)
            .map(|(_, key)| *key)
            .collect()
    }

    /// Takes a finding out of a group because it is sent alone. The others wait again, so that they
    /// arrive after it.
    pub(crate) fn split(&mut self, key: GroupKey, fingerprint: Fingerprint, now: UnixMillis) {
        let Some(group) = self.by_key.get_mut(&key) else {
            return;
        };
        let Some(content) = &mut group.gathered else {
            return;
        };
        self.gathered_bytes -= content.bytes();
        content.remove(|it| it == fingerprint);
        self.gathered_bytes += content.bytes();
        group
            .gathered
            .take_if(|content| content.findings_len() == 0);
        self.by_due.remove(&(group.due, key));
        group.due = now.plus_ms(group.grouping.wait_ms);
        self.by_due.insert((group.due, key));
    }

    pub(crate) fn get(&self, key: GroupKey) -> Option<&Group> {
        self.by_key.get(&key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.by_key.values()
    }

    pub(crate) fn gathered(&self) -> u64 {
        self.iter()
            .filter_map(|group| group.gathered.as_ref())
            .map(GroupContent::findings_len)
            .sum()
    }
}

impl Group {
    /// Creates an idle group; adding the first finding starts it.
    fn new(receiver: &Text, grouping: &Arc<Grouping>, now: UnixMillis) -> Self {
        let receiver = receiver.clone();
        let grouping = grouping.clone();
        Self {
            receiver,
            grouping,
            due: now,
            is_resting: true,
            gathered: None,
            notified: Expiring::default(),
        }
    }

    /// Whether its next notification has more findings than it can list.
    pub(crate) fn is_overflowing(&self) -> bool {
        self.gathered
            .as_ref()
            .is_some_and(|content| content.omitted > 0)
    }

    #[cfg(test)]
    pub(crate) fn labels(&self) -> String {
        labels_text(&self.grouping.labels)
    }
}

pub(crate) fn labels_text(labels: &[(Text, Text)]) -> String {
    labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>()
        .join(" ")
}

impl GroupContent {
    fn begin(grouping: &Grouping, first: &PendingFinding) -> Self {
        Self {
            key: grouping.key,
            labels: grouping.labels.clone(),
            priority: first.alert.priority,
            since: first.received_at,
            until: first.received_at,
            findings: Vec::new(),
            others: Others::default(),
            omitted: 0,
            omitted_kinds: Kinds::default(),
        }
    }

    /// Adds a finding, or renews it. Returns whether it is new.
    /// Only some findings are shown with their alert, in `findings`. The rest are kept without
    /// their alert, in `others`. `has_room` is false if all groups together have reached their size
    /// limit. In the comparisons, a smaller priority value is more severe.
    fn add(&mut self, finding: PendingFinding, has_room: bool) -> bool {
        let StoredAlert {
            fingerprint,
            spread_key,
            priority,
            ..
        } = finding.alert;
        self.priority = self.priority.min(priority);
        self.until = self.until.max(finding.received_at);

        if let Some(known) = self
            .findings
            .iter_mut()
            .find(|known| known.alert.fingerprint == fingerprint)
        {
            known.renew(finding);
            return false;
        }
        let is_known_as_more_severe = self
            .others
            .get(&fingerprint)
            .is_some_and(|known| known.priority < priority);
        if is_known_as_more_severe {
            return false;
        }

        let is_new = self.others.remove(fingerprint).is_none();
        // A notification must show at least one finding.
        let has_slot = self.findings.is_empty()
            || (has_room && self.findings.len() < FINDINGS_PER_MESSAGE_MAX);

        // Of findings that differ only in their resource, one is shown. `other` is the finding that
        // is not shown: the new one, or the one that it displaces.
        let other = match self
            .findings
            .iter_mut()
            .find(|known| known.alert.spread_key == spread_key)
        {
            // The most severe alert is shown.
            Some(known) if priority < known.alert.priority => std::mem::replace(known, finding),
            Some(_) => finding,
            None if has_slot => {
                self.findings.push(finding);
                return is_new;
            }

            // No slot is free, so the finding can only displace a less severe one.
            None => match self
                .findings
                .iter_mut()
                .max_by_key(|known| known.alert.priority)
            {
                Some(least_severe) if has_room && priority < least_severe.alert.priority => {
                    std::mem::replace(least_severe, finding)
                }
                Some(_) | None => finding,
            },
        };

        self.add_other(
            other.alert.fingerprint,
            OtherFinding::from(other.alert),
            has_room,
        );
        is_new
    }

    fn add_other(&mut self, fingerprint: Fingerprint, other: OtherFinding, has_room: bool) {
        const HALF: usize = OTHERS_PER_MESSAGE_MAX / 2;
        const THREE_QUARTERS: usize = HALF + HALF / 2;
        let is_listed = |same: fn(&OtherFinding, &OtherFinding) -> bool| {
            self.others.values().any(|it| same(it, &other))
        };
        let has_slot = match self.others.len() {
            OTHERS_PER_MESSAGE_MAX.. => false,
            THREE_QUARTERS.. => !is_listed(|left, right| left.hostname == right.hostname),
            HALF.. => !is_listed(|left, right| left.resource == right.resource),
            _ => true,
        };
        if has_room && has_slot {
            self.others.insert(fingerprint, other);
        } else {
            self.omitted += 1;
            self.omitted_kinds
                .add((other.rule, other.hostname, other.priority));
        }
    }

    /// Merges the next notification of the same group. A notification has findings with their alert
    /// (`findings`), findings without it (`others`), and a count of the rest (`omitted`). A smaller
    /// priority value is more severe.
    pub(crate) fn merge(&mut self, later: Self) {
        self.omitted += later.omitted;
        self.omitted_kinds.are_more |= later.omitted_kinds.are_more;
        later
            .omitted_kinds
            .known
            .into_iter()
            .for_each(|kind| self.omitted_kinds.add(kind));

        let has_room = true;
        for finding in later.findings {
            self.add(finding, has_room);
        }

        // A finding without its alert is taken over if it is new, or more severe than before.
        for (fingerprint, other) in later.others.by_fingerprint {
            let shown = self
                .findings
                .iter()
                .find(|known| known.alert.fingerprint == fingerprint);
            let known = shown.map(|shown| shown.alert.priority);
            let known = known.or_else(|| self.others.get(&fingerprint).map(|known| known.priority));
            if known.is_none_or(|priority| other.priority < priority) {
                self.findings
                    .retain(|known| known.alert.fingerprint != fingerprint);
                self.others.remove(fingerprint);
                self.add_other(fingerprint, other, has_room);
            }
        }

        self.priority = self.priority.min(later.priority);
        self.until = self.until.max(later.until);
    }

    /// Removes silenced findings and returns their fingerprints.
    /// Of omitted findings, only their number and their kinds (rule, host and priority) are known.
    /// They are dropped only if no other finding is left and silences cover all these kinds.
    pub(crate) fn cancel(
        &mut self,
        silences: &Silences,
        known: &TrackedFindings,
        now: UnixMillis,
    ) -> Vec<Fingerprint> {
        let cancelled = self
            .findings
            .extract_if(.., |finding| silences.covers(&finding.alert, known, now));
        let mut fingerprints: Vec<Fingerprint> =
            cancelled.map(|finding| finding.alert.fingerprint).collect();
        fingerprints.extend(
            self.others
                .remove_if(|fingerprint, it| silences.covers_other(fingerprint, it, known, now)),
        );

        // `are_more` means that the list of kinds is incomplete.
        let Kinds {
            known: kinds,
            are_more,
        } = &self.omitted_kinds;
        let is_empty = self.findings.is_empty() && self.others.is_empty();
        let is_covered = |(rule, hostname, priority): &(Text, Text, Priority)| {
            silences.covers_kind(
                (rule, hostname, *priority),
                || known.are_on_several_hosts(rule, self.since),
                now,
            )
        };
        if is_empty && !are_more && kinds.iter().all(is_covered) {
            self.omitted = 0;
        }
        fingerprints
    }

    /// Removes the selected findings, and returns their fingerprints.
    pub(crate) fn remove(&mut self, is_selected: impl Fn(Fingerprint) -> bool) -> Vec<Fingerprint> {
        let shown = self
            .findings
            .extract_if(.., |finding| is_selected(finding.alert.fingerprint));
        let others = self
            .others
            .remove_if(|fingerprint, _| is_selected(fingerprint));
        shown
            .map(|finding| finding.alert.fingerprint)
            .chain(others)
            .collect()
    }

    /// Whether a silence covers part of the content, or may cover it.
    pub(crate) fn is_touched(
        &self,
        silences: &Silences,
        known: &TrackedFindings,
        now: UnixMillis,
    ) -> bool {
        self.findings.is_empty()
            || self
                .findings
                .iter()
                .any(|finding| silences.covers(&finding.alert, known, now))
            || self
                .others
                .iter()
                .any(|(fingerprint, it)| silences.covers_other(*fingerprint, it, known, now))
    }

    pub(crate) fn contains(&self, fingerprint: Fingerprint) -> bool {
        self.others.contains_key(&fingerprint)
            || self
                .findings
                .iter()
                .any(|finding| finding.alert.fingerprint == fingerprint)
    }

    /// Returns the findings, except for those that are only counted.
    pub(crate) fn fingerprints(&self) -> impl Iterator<Item = Fingerprint> {
        self.findings
            .iter()
            .map(|finding| finding.alert.fingerprint)
            .chain(self.others.keys().copied())
    }

    pub(crate) fn findings_len(&self) -> u64 {
        (self.findings.len() + self.others.len()) as u64 + self.omitted
    }

    pub(crate) fn bytes(&self) -> usize {
        self.findings
            .iter()
            .map(|finding| finding.alert.body.len())
            .sum::<usize>()
            + self.others.bytes
    }

    /// The common rule of all shown findings, if there is one.
    pub(crate) fn rule(&self) -> Option<&Text> {
        let others = self.others.values().map(|other| &other.rule);
        let mut rules = self
            .findings
            .iter()
            .map(|finding| &finding.alert.rule)
            .chain(others);
        let first = rules.next()?;
        rules.all(|rule| rule == first).then_some(first)
    }

    /// Converts the content to a rate-limit summary, for a receiver with too many pending
    /// notifications.
    pub(crate) fn into_summary(self, other_rules: &str) -> RateLimitSummary {
        let rule = self.rule().cloned().unwrap_or_else(|| other_rules.into());
        let mut summary = RateLimitSummary::begin(&rule, self.priority, self.since);
        for finding in &self.findings {
            summary.add(&finding.alert, finding.alert_id, self.until, false);
        }
        summary.add_unseen(self.others.len() as u64 + self.omitted);
        summary
    }
}

impl Others {
    fn insert(&mut self, fingerprint: Fingerprint, other: OtherFinding) {
        self.bytes += other.bytes();
        self.bytes -= self
            .by_fingerprint
            .insert(fingerprint, other)
            .map_or(0, |replaced| replaced.bytes());
    }

    fn remove(&mut self, fingerprint: Fingerprint) -> Option<OtherFinding> {
        self.by_fingerprint
            .remove(&fingerprint)
            .inspect(|removed| self.bytes -= removed.bytes())
    }

    /// Removes the selected findings, and returns their fingerprints.
    fn remove_if(
        &mut self,
        is_selected: impl Fn(Fingerprint, &OtherFinding) -> bool,
    ) -> Vec<Fingerprint> {
        let removed = self
            .by_fingerprint
            .extract_if(.., |fingerprint, other| is_selected(*fingerprint, other));
        removed
            .inspect(|(_, other)| self.bytes -= other.bytes())
            .map(|(fingerprint, _)| fingerprint)
            .collect()
    }
}

impl Deref for Others {
    type Target = BTreeMap<Fingerprint, OtherFinding>;

    fn deref(&self) -> &Self::Target {
        &self.by_fingerprint
    }
}

impl From<BTreeMap<Fingerprint, OtherFinding>> for Others {
    fn from(by_fingerprint: BTreeMap<Fingerprint, OtherFinding>) -> Self {
        Self {
            bytes: by_fingerprint.values().map(OtherFinding::bytes).sum(),
            by_fingerprint,
        }
    }
}

impl From<Others> for BTreeMap<Fingerprint, OtherFinding> {
    fn from(others: Others) -> Self {
        others.by_fingerprint
    }
}

impl OtherFinding {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.rule.len() + self.hostname.len() + self.resource.len()
    }
}

impl From<StoredAlert> for OtherFinding {
    fn from(alert: StoredAlert) -> Self {
        let StoredAlert {
            spread_key,
            rule,
            priority,
            hostname,
            resource,
            ..
        } = alert;
        Self {
            spread_key,
            rule,
            priority,
            hostname,
            resource,
        }
    }
}

impl Kinds {
    fn add(&mut self, kind: (Text, Text, Priority)) {
        if self.known.len() < KINDS_PER_MESSAGE_MAX {
            self.known.insert(kind);
        } else {
            self.are_more |= !self.known.contains(&kind);
        }
    }
}
