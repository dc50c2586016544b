//! A digest: the findings of one notification, or of the next one while they wait.
//!
//! A digest has a limited size, and describes its findings in three degrees of detail. The first
//! ones are *shown* with their alerts. Further ones are *listed* with rule and resource. The rest
//! is only *counted*, by rule and host. In each degree, one sender leaves room for the others.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, OriginKind, Priority, SpreadKey, Text};
use tiercel_proto::AlertId;

use crate::collections::shares::{ShareLimits, Shares};
use crate::{Sender, StoredAlert, UnixMillis};

/// Limit for shown findings.
pub(crate) const SHOWN_MAX: usize = 20;
/// Limits for listed findings.
const LISTED: ShareLimits = ShareLimits {
    pool: 1_000,
    sender: 500,
};
/// Limit for the kinds of counted findings. Half of them are kept for the first kind of each
/// sender, because senders can invent rules and host names.
const KINDS_MAX: usize = 100;
/// Limits for the examples among counted findings, and for the size of each.
const SAMPLES_MAX: usize = 3;
const SAMPLE_BYTES_MAX: usize = 16 << 10;
/// Limit for the incidents whose status a notification follows: one for each node of the largest
/// supported fleet.
pub(crate) const INCIDENTS_MAX: usize = 10_000;

/// The bytes that are charged to a share in addition to the texts: `ENTRY_BYTES` for each entry,
/// and `REFERENCE_BYTES` for each kind of counted findings and for each incident.
const ENTRY_BYTES: usize = 400;
pub(crate) const REFERENCE_BYTES: usize = 80;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The most severe priority.
    pub(crate) priority: Priority,
    /// When the first and the last alert were received.
    pub(crate) since: UnixMillis,
    pub(crate) until: UnixMillis,
    /// In the order of their arrival, and at most one for each spread key.
    pub(crate) shown: Vec<DigestEntry>,
    listed: BTreeMap<EntryKey, DigestEntry>,
    listed_shares: Shares,
    pub(crate) counted: BTreeMap<Kind, Count>,
    /// The findings beyond the limit for kinds, of which only the number is known.
    pub(crate) unknown: u64,
    /// The first counted findings of a rate-limit summary, with their alerts.
    pub(crate) samples: Vec<DigestEntry>,
    /// The incidents of the findings, each with the most severe priority that it has here.
    pub(crate) incidents: BTreeMap<AlertId, Priority>,
}

/// A finding in a digest, represented by one of its alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestEntry {
    pub(crate) alert_id: AlertId,
    pub(crate) received_at: UnixMillis,
    /// `None` for the watchdog, which is no alert.
    pub(crate) incident: Option<AlertId>,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) spread_key: SpreadKey,
    pub(crate) rule: Text,
    pub(crate) priority: Priority,
    pub(crate) hostname: Text,
    pub(crate) resource: Text,
    pub(crate) sender: Sender,
    /// Whether other hosts can have the same finding, as the replicas of a workload do.
    pub(crate) can_span_hosts: bool,
    /// The number of the alert among those of its finding, from 1.
    pub(crate) number: u64,
    /// The earlier alerts of the finding that the receiver was not notified about.
    pub(crate) suppressed: u64,
    /// The encoded alert. It is empty for a listed finding.
    pub(crate) body: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct EntryKey {
    fingerprint: Fingerprint,
    incident: Option<AlertId>,
    resource: Text,
}

/// What is known about counted findings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Kind {
    pub(crate) sender: Sender,
    pub(crate) hostname: Text,
    pub(crate) rule: Text,
    pub(crate) priority: Priority,
    pub(crate) can_span_hosts: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) findings: u64,
    /// Whether there was a notification about the same rule and resource shortly before.
    pub(crate) is_notified: bool,
}

/// How a digest has taken a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Added {
    /// The finding is shown or listed.
    Named,
    Counted,
    /// The digest had the finding already.
    Renewed,
}

/// What was removed from a digest.
#[derive(Debug, Default)]
pub(crate) struct Removed {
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
                OriginKind::Workload | OriginKind::KubernetesUser
            ),
            number: 1,
            suppressed: 0,
            body: alert.body.clone(),
        }
    }

    /// Returns the sender whose shares the entry counts against.
    pub(crate) fn originator(&self) -> Sender {
        self.sender.originator(&self.hostname)
    }

    /// Returns what the entry takes of a share.
    pub(crate) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.rule.len() + self.hostname.len() + self.resource.len() + self.body.len()
    }

    /// Returns whether both entries are about the same finding of one incident, on one resource.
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

    /// Takes a later alert of the same finding. The later alert is kept unless it is less severe,
    /// and the alert that is not kept counts as suppressed.
    fn renew(&mut self, later: Self) {
        let suppressed = self.suppressed + 1 + later.suppressed;
        if later.priority.is_at_least(self.priority) {
            *self = later;
        }
        self.suppressed = suppressed;
    }
}

impl Digest {
    /// Creates an empty digest, to which `first` is added next.
    pub(crate) fn begin(first: &DigestEntry) -> Self {
        Self {
            priority: first.priority,
            since: first.received_at,
            until: first.received_at,
            shown: Vec::new(),
            listed: BTreeMap::new(),
            listed_shares: Shares::default(),
            counted: BTreeMap::new(),
            unknown: 0,
            samples: Vec::new(),
            incidents: BTreeMap::new(),
        }
    }

    /// Creates a digest with one finding.
    pub(crate) fn of(entry: DigestEntry) -> Self {
        let mut digest = Self::begin(&entry);
        digest.shown.reserve_exact(1);
        digest.add(entry);
        digest
    }

    /// Adds a finding in as much detail as there is room for.
    pub(crate) fn add(&mut self, entry: DigestEntry) -> Added {
        self.extend_to(&entry);
        if let Some(incident) = entry.incident {
            add_incident(&mut self.incidents, incident, entry.priority);
        }

        if let Some(known) = self.shown.iter_mut().find(|known| known.is_same(&entry)) {
            known.renew(entry);
            return Added::Renewed;
        }

        // A listed finding is added anew only if it is more severe now, since that may get it shown.
        let listed_priority = self.listed.get(&entry.key()).map(|known| known.priority);
        match listed_priority {
            None => self.show_or_list(entry),
            Some(priority) => {
                if entry.priority.is_above(priority) {
                    self.unlist(&entry.key());
                    self.show_or_list(entry);
                }
                Added::Renewed
            }
        }
    }

    /// Counts an alert above a rate limit. The digest does not follow the status of its incident.
    pub(crate) fn summarise(&mut self, entry: DigestEntry, is_notified: bool) {
        self.extend_to(&entry);
        self.count(&entry, is_notified);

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

    fn extend_to(&mut self, entry: &DigestEntry) {
        self.priority = self.priority.most_severe(entry.priority);
        self.until = self.until.max(entry.received_at);
    }

    fn show_or_list(&mut self, entry: DigestEntry) -> Added {
        let same_activity = self
            .shown
            .iter()
            .position(|known| known.spread_key == entry.spread_key);
        let displaced = match same_activity {
            // Of the same activity on several resources, the most severe alert is shown.
            Some(index) => entry
                .priority
                .is_above(self.shown[index].priority)
                .then_some(index),
            None if self.shown.len() < SHOWN_MAX => {
                self.shown.push(entry);
                return Added::Named;
            }
            None => self.displaceable_by(&entry),
        };

        match displaced {
            Some(index) => {
                let displaced = std::mem::replace(&mut self.shown[index], entry);
                self.list(displaced);
                Added::Named
            }
            None => self.list(entry),
        }
    }

    /// Returns the index of the shown finding that gives way to `entry`: a less severe one, or, for
    /// the first finding of a sender, an equally severe one of a sender with several.
    fn displaceable_by(&self, entry: &DigestEntry) -> Option<usize> {
        let shown_of = |sender: &Sender| {
            let shown = self.shown.iter();
            shown.filter(|known| known.sender == *sender).count()
        };
        let is_first_of_sender = self.shown.iter().all(|known| known.sender != entry.sender);

        let candidates = self.shown.iter().enumerate().filter(|(_, known)| {
            entry.priority.is_above(known.priority)
                || (is_first_of_sender
                    && entry.priority == known.priority
                    && shown_of(&known.sender) > 1)
        });
        let (least_severe, _) = candidates.max_by_key(|(_, known)| known.priority)?;
        Some(least_severe)
    }

    fn list(&mut self, entry: DigestEntry) -> Added {
        let sender = entry.originator();
        if !self.listed_shares.has_room(&sender, LISTED) {
            self.count(&entry, false);
            return Added::Counted;
        }

        self.listed_shares.charge(&sender, 1);
        let body = Bytes::new();
        self.listed
            .insert(entry.key(), DigestEntry { body, ..entry });
        Added::Named
    }

    fn unlist(&mut self, key: &EntryKey) -> Option<DigestEntry> {
        let entry = self.listed.remove(key)?;
        self.listed_shares.release(&entry.originator(), 1);
        Some(entry)
    }

    fn count(&mut self, entry: &DigestEntry, is_notified: bool) {
        let kind = Kind {
            sender: entry.originator(),
            hostname: entry.hostname.clone(),
            rule: entry.rule.clone(),
            priority: entry.priority,
            can_span_hosts: entry.can_span_hosts,
        };

        let has_room = self.counted.len() < KINDS_MAX / 2
            || self.counted.contains_key(&kind)
            || (self.counted.len() < KINDS_MAX
                && self.counted.keys().all(|known| known.sender != kind.sender));
        if !has_room {
            self.unknown += 1;
            return;
        }

        let count = self.counted.entry(kind).or_default();
        count.findings += 1;
        count.is_notified |= is_notified;
    }

    /// Removes the selected findings.
    pub(crate) fn remove(
        &mut self,
        is_entry_selected: impl Fn(&DigestEntry) -> bool,
        is_kind_selected: impl Fn(&Kind) -> bool,
    ) -> Removed {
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
            .extract_if(.., |kind, _| is_kind_selected(kind))
            .map(|(_, count)| count.findings)
            .sum();
        if counted > 0 {
            self.samples.retain(|sample| !is_entry_selected(sample));
        }

        let removed = Removed { named, counted };
        if removed.len() > 0 {
            self.derive_from_rest();
        }
        removed
    }

    /// Computes priority and incidents again, as far as the remaining findings reveal them.
    fn derive_from_rest(&mut self) {
        let priorities = self.named().map(|entry| entry.priority);
        let most_severe = priorities
            .chain(self.counted.keys().map(|kind| kind.priority))
            .min();
        if let Some(priority) = most_severe.filter(|_| self.unknown == 0) {
            self.priority = priority;
        }

        if self.unnamed() == 0 {
            let mut incidents = BTreeMap::new();
            for entry in self.named() {
                if let Some(incident) = entry.incident {
                    add_incident(&mut incidents, incident, entry.priority);
                }
            }
            self.incidents = incidents;
        }
    }

    /// Returns the shown and the listed findings.
    pub(crate) fn named(&self) -> impl Iterator<Item = &DigestEntry> {
        self.shown.iter().chain(self.listed.values())
    }

    /// Returns the number of findings that are neither shown nor listed.
    pub(crate) fn unnamed(&self) -> u64 {
        let counted: u64 = self.counted.values().map(|count| count.findings).sum();
        counted + self.unknown
    }

    /// Returns the number of findings.
    pub(crate) fn len(&self) -> u64 {
        (self.shown.len() + self.listed.len()) as u64 + self.unnamed()
    }

    /// Returns whether no finding of the digest is known to belong to an incident.
    pub(crate) fn is_without_incidents(&self) -> bool {
        self.incidents.is_empty() && self.named().next().is_none()
    }

    /// Returns the only finding of the digest, if there is exactly one and it is a shown finding.
    pub(crate) fn single(&self) -> Option<&DigestEntry> {
        self.shown.first().filter(|_| self.len() == 1)
    }

    /// Charges the senders of the named findings for their memory, and `owner` for the rest.
    pub(crate) fn charge_to(&self, shares: &mut Shares, owner: &Sender) {
        for entry in self.named().chain(&self.samples) {
            shares.charge(&entry.originator(), entry.bytes());
        }
        for kind in self.counted.keys() {
            let bytes = REFERENCE_BYTES + kind.hostname.len() + kind.rule.len();
            shares.charge(&kind.sender, bytes);
        }
        shares.charge(owner, REFERENCE_BYTES * self.incidents.len());
    }

    /// Returns the size of the digest in memory, roughly.
    pub(crate) fn bytes(&self) -> usize {
        let entries: usize = self
            .named()
            .chain(&self.samples)
            .map(DigestEntry::bytes)
            .sum();
        entries + REFERENCE_BYTES * (self.counted.len() + self.incidents.len())
    }
}

impl Removed {
    pub(crate) fn len(&self) -> u64 {
        self.named.len() as u64 + self.counted
    }
}

fn add_incident(incidents: &mut BTreeMap<AlertId, Priority>, id: AlertId, priority: Priority) {
    if let Some(known) = incidents.get_mut(&id) {
        *known = known.most_severe(priority);
    } else if incidents.len() < INCIDENTS_MAX {
        incidents.insert(id, priority);
    }
}
