//! A digest holds the findings in a notification, or the findings waiting for the next one.
//!
//! To bound its size, a digest has three levels of detail. The first few findings are *shown* with
//! their alerts, later ones are *listed* by rule and resource, and the rest are only *counted* by
//! rule and host. Shown and listed findings are collectively called *named*. No sender can crowd
//! out the others at any level.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, OriginKind, Priority, SpreadKey, Text};
use tiercel_proto::AlertId;

use crate::alert::{Sender, StoredAlert};
use crate::collections::quotas::{QuotaLimits, Quotas};
use crate::time::UnixMillis;

/// Maximum number of shown findings.
pub(crate) const SHOWN_MAX: usize = 20;
const LISTED_LIMITS: QuotaLimits = QuotaLimits {
    pool: 1_000,
    sender: 500,
};
/// Maximum number of distinct [`CountKey`]s. Senders can make up rule names and hostnames, so half
/// of the slots are reserved for senders that don't have a slot yet.
const COUNT_KEYS_MAX: usize = 100;
/// Maximum number of samples kept from the counted findings.
const SAMPLES_MAX: usize = 3;
const SAMPLE_BYTES_MAX: usize = 16 << 10;
/// Maximum number of incidents whose status a notification tracks: one per node in the largest
/// supported fleet.
pub(crate) const INCIDENTS_MAX: usize = 10_000;

/// Per-entry overhead that is charged to a quota on top of the entry's strings. Each [`CountKey`]
/// and each incident is charged `REFERENCE_BYTES`.
const ENTRY_BYTES: usize = 400;
pub(crate) const REFERENCE_BYTES: usize = 80;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The most severe priority.
    pub(crate) priority: Priority,
    /// When the first and last alerts were received.
    pub(crate) since: UnixMillis,
    pub(crate) until: UnixMillis,
    /// The shown findings in arrival order, at most one per [`SpreadKey`].
    pub(crate) shown: Vec<DigestEntry>,
    listed: BTreeMap<EntryKey, DigestEntry>,
    listed_quotas: Quotas,
    pub(crate) counted: BTreeMap<CountKey, Count>,
    /// Number of findings that didn't fit in `counted`.
    pub(crate) overflow: u64,
    /// The first few counted findings in a rate-limit summary, with their alerts.
    pub(crate) samples: Vec<DigestEntry>,
    /// The findings' incidents, each with its most severe priority in this digest.
    pub(crate) incidents: BTreeMap<AlertId, Priority>,
}

/// A finding in a digest, represented by one of its alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestEntry {
    #[serde(rename = "1")]
    pub(crate) alert_id: AlertId,
    #[serde(rename = "2")]
    pub(crate) received_at: UnixMillis,
    /// `None` for the watchdog, which isn't an alert.
    #[serde(rename = "3")]
    pub(crate) incident: Option<AlertId>,
    #[serde(rename = "4")]
    pub(crate) fingerprint: Fingerprint,
    #[serde(rename = "5")]
    pub(crate) spread_key: SpreadKey,
    #[serde(rename = "6")]
    pub(crate) rule: Text,
    #[serde(rename = "7")]
    pub(crate) priority: Priority,
    #[serde(rename = "8")]
    pub(crate) hostname: Text,
    #[serde(rename = "9")]
    pub(crate) resource: Text,
    #[serde(rename = "10")]
    pub(crate) sender: Sender,
    /// Whether the same finding can occur on other hosts, as with workload replicas.
    #[serde(rename = "11")]
    pub(crate) can_span_hosts: bool,
    /// The alert's 1-based position within its finding.
    #[serde(rename = "12")]
    pub(crate) number: u64,
    /// Number of earlier alerts in the finding that the receiver wasn't notified about.
    #[serde(rename = "13")]
    pub(crate) suppressed: u64,
    /// The encoded alert. Empty for a listed finding.
    #[serde(rename = "14")]
    pub(crate) body: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct EntryKey {
    #[serde(rename = "1")]
    fingerprint: Fingerprint,
    #[serde(rename = "2")]
    incident: Option<AlertId>,
    #[serde(rename = "3")]
    resource: Text,
}

/// The key that counted findings are grouped by.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CountKey {
    pub(crate) sender: Sender,
    pub(crate) hostname: Text,
    pub(crate) rule: Text,
    pub(crate) priority: Priority,
    pub(crate) can_span_hosts: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) findings: u64,
    /// Whether a notification was recently sent for the same rule and resource.
    pub(crate) has_recent_notification: bool,
}

/// The result of adding a finding to a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddOutcome {
    /// The finding is shown or listed.
    Named,
    Counted,
    /// The finding was already in the digest.
    Merged,
}

#[derive(Debug, Default)]
pub(crate) struct RemovedFindings {
    pub(crate) named: Vec<DigestEntry>,
    pub(crate) counted: u64,
}

impl DigestEntry {
    /// Creates the entry for the first alert of a finding.
    pub(crate) fn new(alert_id: AlertId, alert: &StoredAlert, received_at: UnixMillis) -> Self {
        Self {
            alert_id,
            received_at,
            incident: None,
            fingerprint: alert.fingerprint,
            spread_key: alert.spread_key,
            rule: alert.rule.clone(),
            priority: alert.priority,
            hostname: alert.hostname.clone(),
            resource: alert.resource.clone(),
            sender: alert.sender.clone(),
            can_span_hosts: matches!(
                alert.origin.kind,
                OriginKind::Workload | OriginKind::KubernetesUser | OriginKind::CloudUser
            ),
            number: 1,
            suppressed: 0,
            body: alert.body.clone(),
        }
    }

    /// Returns the sender whose quotas the entry counts against.
    pub(crate) fn quota_owner(&self) -> Sender {
        self.sender.quota_owner(&self.hostname)
    }

    /// Returns the entry's size for quota purposes.
    pub(crate) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.rule.len() + self.hostname.len() + self.resource.len() + self.body.len()
    }

    /// Returns whether both entries have the same finding, incident and resource.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
            && self.incident == other.incident
            && self.resource == other.resource
    }

    fn key(&self) -> EntryKey {
        EntryKey {
            fingerprint: self.fingerprint,
            incident: self.incident,
            resource: self.resource.clone(),
        }
    }

    /// Merges in a later alert for the same finding. The later alert wins unless it is less severe,
    /// and the discarded alert counts as suppressed.
    fn merge(&mut self, later: Self) {
        let suppressed = self.suppressed + 1 + later.suppressed;
        if later.priority.is_at_least(self.priority) {
            *self = later;
        }
        self.suppressed = suppressed;
    }
}

impl Digest {
    /// Creates an empty digest. The caller must add `first` next.
    pub(crate) fn empty_for(first: &DigestEntry) -> Self {
        Self {
            priority: first.priority,
            since: first.received_at,
            until: first.received_at,
            shown: Vec::new(),
            listed: BTreeMap::new(),
            listed_quotas: Quotas::default(),
            counted: BTreeMap::new(),
            overflow: 0,
            samples: Vec::new(),
            incidents: BTreeMap::new(),
        }
    }

    /// Creates a digest with one finding.
    pub(crate) fn from_entry(entry: DigestEntry) -> Self {
        let mut digest = Self::empty_for(&entry);
        digest.shown.reserve_exact(1);
        digest.add(entry);
        digest
    }

    /// Adds a finding in as much detail as there is room for.
    pub(crate) fn add(&mut self, entry: DigestEntry) -> AddOutcome {
        self.update_priority_and_end_time(&entry);
        if let Some(incident) = entry.incident {
            add_incident(&mut self.incidents, incident, entry.priority);
        }

        if let Some(existing) = self.shown.iter_mut().find(|shown| shown.is_same(&entry)) {
            existing.merge(entry);
            return AddOutcome::Merged;
        }

        // Re-add a listed finding only if its severity went up, since it may now qualify to be
        // shown.
        let listed_priority = self.listed.get(&entry.key()).map(|listed| listed.priority);
        match listed_priority {
            None => self.show_or_list(entry),
            Some(priority) => {
                if entry.priority.is_above(priority) {
                    self.unlist(&entry.key());
                    self.show_or_list(entry);
                }
                AddOutcome::Merged
            }
        }
    }

    /// Counts a rate-limited alert without tracking its incident's status.
    pub(crate) fn summarize(&mut self, entry: DigestEntry, has_recent_notification: bool) {
        self.update_priority_and_end_time(&entry);
        self.count(&entry, has_recent_notification);

        if self.samples.len() < SAMPLES_MAX {
            let is_too_large = entry.body.len() > SAMPLE_BYTES_MAX;
            let body = if is_too_large {
                Bytes::new()
            } else {
                entry.body
            };
            self.samples.push(DigestEntry { body, ..entry });
        }
    }

    fn update_priority_and_end_time(&mut self, entry: &DigestEntry) {
        self.priority = self.priority.most_severe(entry.priority);
        self.until = self.until.max(entry.received_at);
    }

    fn show_or_list(&mut self, entry: DigestEntry) -> AddOutcome {
        let same_activity = self
            .shown
            .iter()
            .position(|other| other.spread_key == entry.spread_key);
        let displaced = match same_activity {
            // When the same activity occurs on several resources, show the most severe alert.
            Some(index) => entry
                .priority
                .is_above(self.shown[index].priority)
                .then_some(index),
            None if self.shown.len() < SHOWN_MAX => {
                self.shown.push(entry);
                return AddOutcome::Named;
            }
            None => self.displaceable_by(&entry),
        };

        match displaced {
            Some(index) => {
                let displaced = std::mem::replace(&mut self.shown[index], entry);
                self.list(displaced);
                AddOutcome::Named
            }
            None => self.list(entry),
        }
    }

    /// Returns the index of the shown finding that `entry` can displace. The displaced finding must
    /// be less severe, except that a sender's first finding can also displace an equally severe one
    /// from a sender that has several findings shown.
    fn displaceable_by(&self, entry: &DigestEntry) -> Option<usize> {
        let shown_count = |sender: &Sender| {
            let shown = self.shown.iter();
            shown.filter(|other| other.sender == *sender).count()
        };
        let is_new_sender = self.shown.iter().all(|other| other.sender != entry.sender);

        let candidates = self.shown.iter().enumerate().filter(|(_, other)| {
            entry.priority.is_above(other.priority)
                || (is_new_sender
                    && entry.priority == other.priority
                    && shown_count(&other.sender) > 1)
        });
        let (least_severe, _) = candidates.max_by_key(|(_, other)| other.priority)?;
        Some(least_severe)
    }

    fn list(&mut self, entry: DigestEntry) -> AddOutcome {
        let sender = entry.quota_owner();
        if !self.listed_quotas.has_room(&sender, LISTED_LIMITS) {
            self.count(&entry, false);
            return AddOutcome::Counted;
        }

        self.listed_quotas.charge(&sender, 1);
        let body = Bytes::new();
        self.listed
            .insert(entry.key(), DigestEntry { body, ..entry });
        AddOutcome::Named
    }

    fn unlist(&mut self, key: &EntryKey) -> Option<DigestEntry> {
        let entry = self.listed.remove(key)?;
        self.listed_quotas.release(&entry.quota_owner(), 1);
        Some(entry)
    }

    fn count(&mut self, entry: &DigestEntry, has_recent_notification: bool) {
        let key = CountKey {
            sender: entry.quota_owner(),
            hostname: entry.hostname.clone(),
            rule: entry.rule.clone(),
            priority: entry.priority,
            can_span_hosts: entry.can_span_hosts,
        };

        let has_room = self.counted.len() < COUNT_KEYS_MAX / 2
            || self.counted.contains_key(&key)
            || (self.counted.len() < COUNT_KEYS_MAX
                && self.counted.keys().all(|other| other.sender != key.sender));
        if !has_room {
            self.overflow += 1;
            return;
        }

        let count = self.counted.entry(key).or_default();
        count.findings += 1;
        count.has_recent_notification |= has_recent_notification;
    }

    /// Removes the selected findings.
    pub(crate) fn remove(
        &mut self,
        is_entry_selected: impl Fn(&DigestEntry) -> bool,
        is_count_selected: impl Fn(&CountKey) -> bool,
    ) -> RemovedFindings {
        let mut named: Vec<DigestEntry> = self
            .shown
            .extract_if(.., |entry| is_entry_selected(entry))
            .collect();

        let listed = self
            .listed
            .values()
            .filter(|entry| is_entry_selected(entry));
        for key in listed.map(DigestEntry::key).collect::<Vec<_>>() {
            named.extend(self.unlist(&key));
        }

        let counted = self
            .counted
            .extract_if(.., |key, _| is_count_selected(key))
            .map(|(_, count)| count.findings)
            .sum();
        if counted > 0 {
            self.samples.retain(|sample| !is_entry_selected(sample));
        }

        let removed = RemovedFindings { named, counted };
        if removed.len() > 0 {
            self.recompute();
        }
        removed
    }

    /// Recomputes the priority and the incidents after a removal. Keeps the old priority if any
    /// findings overflowed, because their priorities weren't stored. Likewise, keeps the old
    /// incidents if any findings are unnamed, because it's unknown which incidents those findings
    /// belong to.
    fn recompute(&mut self) {
        let priorities = self.named().map(|entry| entry.priority);
        let most_severe = priorities
            .chain(self.counted.keys().map(|key| key.priority))
            .min();
        if let Some(priority) = most_severe.filter(|_| self.overflow == 0) {
            self.priority = priority;
        }

        if self.unnamed_count() == 0 {
            let mut incidents = BTreeMap::new();
            for entry in self.named() {
                if let Some(incident) = entry.incident {
                    add_incident(&mut incidents, incident, entry.priority);
                }
            }
            self.incidents = incidents;
        }
    }

    /// Returns the shown and listed findings.
    pub(crate) fn named(&self) -> impl Iterator<Item = &DigestEntry> {
        self.shown.iter().chain(self.listed.values())
    }

    /// Returns the number of findings that are neither shown nor listed.
    pub(crate) fn unnamed_count(&self) -> u64 {
        let counted: u64 = self.counted.values().map(|count| count.findings).sum();
        counted + self.overflow
    }

    /// Returns the number of findings.
    pub(crate) fn len(&self) -> u64 {
        (self.shown.len() + self.listed.len()) as u64 + self.unnamed_count()
    }

    /// Returns whether none of the findings is known to belong to an incident.
    pub(crate) fn has_no_incidents(&self) -> bool {
        self.incidents.is_empty() && self.named().next().is_none()
    }

    /// Returns the digest's finding if there is exactly one and it is shown.
    pub(crate) fn single(&self) -> Option<&DigestEntry> {
        self.shown.first().filter(|_| self.len() == 1)
    }

    /// Charges each finding's memory to its sender, and the rest of the digest to `owner`.
    pub(crate) fn charge_to(&self, quotas: &mut Quotas, owner: &Sender) {
        for entry in self.named().chain(&self.samples) {
            quotas.charge(&entry.quota_owner(), entry.bytes());
        }
        for key in self.counted.keys() {
            let bytes = REFERENCE_BYTES + key.hostname.len() + key.rule.len();
            quotas.charge(&key.sender, bytes);
        }
        quotas.charge(owner, REFERENCE_BYTES * self.incidents.len());
    }

    /// Returns the digest's approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        let entries: usize = self
            .named()
            .chain(&self.samples)
            .map(DigestEntry::bytes)
            .sum();
        entries + REFERENCE_BYTES * (self.counted.len() + self.incidents.len())
    }
}

impl RemovedFindings {
    pub(crate) fn len(&self) -> u64 {
        self.named.len() as u64 + self.counted
    }
}

fn add_incident(incidents: &mut BTreeMap<AlertId, Priority>, id: AlertId, priority: Priority) {
    if let Some(existing) = incidents.get_mut(&id) {
        *existing = existing.most_severe(priority);
    } else if incidents.len() < INCIDENTS_MAX {
        incidents.insert(id, priority);
    }
}
