//! Incidents: the findings of one scope, such as a login or a workload, that follow each other
//! within an hour.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Priority, ScopeKey, Tactics, Text};
use tiercel_proto::AlertId;

use super::findings::TrackedFindings;
use crate::collections::persistent_map::PersistentMap;
use crate::{Decision, IncidentLabels, Sender, StoredAlert, UnixMillis};

const HOUR_MS: u64 = 3_600_000;

/// A record (an incident or a candidate for one) ends this long after its last alert that counts,
/// which is one that matters enough to open a record.
const IDLE_MS: u64 = HOUR_MS;
/// A record ends at the latest this long after its first alert, so that a noisy scope does not have
/// one incident for ever.
pub(crate) const LENGTH_MS_MAX: u64 = 24 * HOUR_MS;
/// How long an incident is kept: as long as its findings.
const KEPT_MS: u64 = 30 * 24 * HOUR_MS;

/// Limit for running records, at 300 bytes to 3 KiB each. Beyond it, the oldest records of the
/// senders with the most records are ended.
const RUNNING_MAX: usize = 65_536;
/// How many records are ended at once. Ending many saves sorting them each time.
const EVICTED_AT_ONCE: usize = RUNNING_MAX / 16;
/// Limit for incidents that have ended. Beyond it, resolved ones are evicted first, then those with
/// the lowest priority.
const ENDED_MAX: usize = 10_000;
/// Limit for the findings of a record. The most severe ones are kept.
const FINDINGS_MAX: usize = 64;
/// Limit for the pairs of host and pod that a record lists.
const PLACES_MAX: usize = 16;

/// The findings of one scope. It is only a candidate until it [becomes an
/// incident](Self::is_incident). This module says "record" for both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The ID of its first alert.
    pub id: AlertId,
    /// The name of its scope.
    pub name: Text,
    /// When the first alert was received.
    pub first_at: UnixMillis,
    /// When the latest alert that counts was received.
    pub last_at: UnixMillis,
    /// The most severe priority of the alerts that count.
    pub priority: Priority,
    pub tactics: Tactics,
    /// All alerts of the scope while the record was running, also those that do not count.
    pub alerts: u64,
    /// In the order of their first alerts.
    pub findings: Vec<IncidentFinding>,
    /// Whether it has further findings, which only the history knows.
    pub has_more_findings: bool,
    /// The first pairs of host name and pod.
    pub places: Vec<(Text, Text)>,
    sender: Sender,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentFinding {
    pub fingerprint: Fingerprint,
    /// The most severe priority within the incident.
    pub priority: Priority,
    /// When its first alert within the incident was received.
    pub first_at: UnixMillis,
}

/// The incident or candidate that an alert was added to.
#[derive(Debug, Clone)]
pub(crate) struct Placement {
    pub(crate) id: AlertId,
    pub(crate) labels: Arc<IncidentLabels>,
    /// Whether the record has reached another pod or host with this alert.
    pub(crate) is_new_place: bool,
}

impl Incident {
    /// Whether it has two findings, one of them a warning or more severe.
    pub fn is_incident(&self) -> bool {
        self.findings.len() >= 2 && self.priority <= Priority::Warning
    }

    /// Alerts from this time on belong to the next record.
    pub fn ends_at(&self) -> UnixMillis {
        self.last_at
            .plus_ms(IDLE_MS)
            .min(self.first_at.plus_ms(LENGTH_MS_MAX))
    }

    fn new(id: AlertId, alert: &StoredAlert, labels: &IncidentLabels, now: UnixMillis) -> Self {
        Self {
            id,
            name: labels.scope.name.clone(),
            first_at: now,
            last_at: now,
            priority: alert.priority,
            tactics: Tactics::default(),
            alerts: 0,
            findings: Vec::with_capacity(1),
            has_more_findings: false,
            places: vec![(alert.hostname.clone(), labels.scope.pod.clone())],
            sender: alert.sender.clone(),
        }
    }

    /// Adds an alert that counts, and returns whether its place is new.
    fn count(&mut self, alert: &StoredAlert, labels: &IncidentLabels, now: UnixMillis) -> bool {
        self.last_at = now;
        self.priority = self.priority.min(alert.priority);
        self.tactics = self.tactics.union(labels.tactics);
        self.add_finding(IncidentFinding {
            fingerprint: alert.fingerprint,
            priority: alert.priority,
            first_at: now,
        });
        let is_known = |(hostname, pod): &(Text, Text)| {
            *hostname == alert.hostname && *pod == labels.scope.pod
        };
        let is_new = self.places.len() < PLACES_MAX && !self.places.iter().any(is_known);
        self.places
            .extend(is_new.then(|| (alert.hostname.clone(), labels.scope.pod.clone())));
        is_new
    }

    fn add_finding(&mut self, finding: IncidentFinding) {
        if let Some(known) = self
            .findings
            .iter_mut()
            .find(|known| known.fingerprint == finding.fingerprint)
        {
            known.priority = known.priority.min(finding.priority);
            return;
        }
        self.findings.push(finding);
        if self.findings.len() > FINDINGS_MAX {
            // Drop the least severe finding. On a tie, keep the new finding, because it must reopen
            // an acknowledged incident.
            let least = (0..FINDINGS_MAX)
                .max_by_key(|index| self.findings[*index].priority)
                .unwrap_or_default();
            let is_least = finding.priority > self.findings[least].priority;
            self.findings
                .remove(if is_least { FINDINGS_MAX } else { least });
            self.has_more_findings = true;
        }
    }
}

/// The running records, and the incidents that have ended.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Incidents {
    by_id: PersistentMap<AlertId, Arc<Incident>>,
    /// The ID of the running record of each scope. An entry stays for up to an hour after its
    /// record has ended.
    running: PersistentMap<ScopeKey, AlertId>,
}

impl Incidents {
    pub(crate) fn get(&self, id: AlertId) -> Option<&Arc<Incident>> {
        self.by_id.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.by_id.iter().map(|(_, record)| record)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.running.len() >= RUNNING_MAX
    }

    /// Adds an alert to the running record of its scope. A record is an incident or a candidate for
    /// one. `counts` says whether the alert matters enough to open a record or to prolong one.
    /// `incidents_total` is increased if the record becomes an incident. Returns `None` if no
    /// record is running and the alert does not open one.
    pub(crate) fn add(
        &mut self,
        (alert_id, alert): (AlertId, &StoredAlert),
        labels: Arc<IncidentLabels>,
        counts: bool,
        now: UnixMillis,
        incidents_total: &mut u64,
    ) -> Option<Placement> {
        let scope = labels.scope.key;
        let running = self.running.get(scope).copied().filter(|id| {
            self.by_id
                .get(*id)
                .is_some_and(|record| now < record.ends_at())
        });
        let id = match running {
            Some(running) => running,
            None if counts => {
                // The scope may still list a record whose time is over. The new record takes the ID
                // of its first alert.
                self.end(scope);
                self.running.insert(scope, alert_id);
                let record = Incident::new(alert_id, alert, &labels, now);
                self.by_id.insert(alert_id, Arc::new(record));
                alert_id
            }
            None => return None,
        };

        let record = Arc::make_mut(self.by_id.get_mut(id)?);
        let was_incident = record.is_incident();
        record.alerts += 1;

        // `count` adds the finding and prolongs the record. A place is a pair of host and pod.
        let is_new_place = counts && record.count(alert, &labels, now);
        *incidents_total += u64::from(record.is_incident() && !was_incident);
        Some(Placement {
            id,
            labels,
            is_new_place,
        })
    }

    /// Ends the records whose time is over, and applies the limits. Returns how many were ended or
    /// removed too early.
    pub(crate) fn expire(&mut self, now: UnixMillis, findings: &TrackedFindings) -> u64 {
        let is_full = self.is_full();
        let records = self
            .running
            .iter()
            .filter_map(|(scope, id)| Some((*scope, self.by_id.get(*id)?)));
        let (over, running): (Vec<_>, Vec<_>) =
            records.partition(|(_, record)| record.ends_at() <= now);
        let evicted = if is_full {
            unfair(running, EVICTED_AT_ONCE.saturating_sub(over.len()))
        } else {
            Vec::new()
        };
        for scope in over
            .iter()
            .map(|(scope, _)| *scope)
            .chain(evicted.iter().copied())
            .collect::<Vec<_>>()
        {
            self.end(scope);
        }
        evicted.len() as u64 + self.remove_ended(now, findings)
    }

    fn end(&mut self, scope: ScopeKey) {
        if let Some(id) = self
            .running
            .remove(scope)
            .filter(|id| self.get(*id).is_some_and(|it| !it.is_incident()))
        {
            self.by_id.remove(id);
        }
    }

    /// Removes ended records that are older than `KEPT_MS`, and the least important ones beyond
    /// `ENDED_MAX`. Returns how many were removed because of `ENDED_MAX`.
    fn remove_ended(&mut self, now: UnixMillis, findings: &TrackedFindings) -> u64 {
        let mut running: Vec<AlertId> = self.running.iter().map(|(_, id)| *id).collect();
        running.sort_unstable();

        // A smaller priority is more severe, so this means an unresolved warning or worse.
        let needs_attention = |finding: &IncidentFinding| {
            let tracked = findings
                .get(finding.fingerprint)
                .filter(|it| it.priority <= Priority::Warning);
            tracked.is_some_and(|it| !matches!(it.decision, Some(Decision::Resolved(_))))
        };

        // Records that sort first are removed first: expired ones, then those that need no
        // attention, then the least severe ones, then the oldest.
        let order = |it: &Arc<Incident>| {
            let is_kept = now.since_ms(it.last_at) < KEPT_MS;
            (
                is_kept,
                it.findings.iter().any(needs_attention),
                Reverse(it.priority),
                it.last_at,
                it.id,
            )
        };
        let mut ended: Vec<_> = self
            .iter()
            .filter(|it| running.binary_search(&it.id).is_err())
            .map(order)
            .collect();
        ended.sort_unstable();

        // All expired records are removed, and as many further ones as the limit demands.
        let expired = ended.partition_point(|(is_kept, ..)| !is_kept);
        let removed = expired.max(ended.len().saturating_sub(ENDED_MAX));
        for (.., id) in &ended[..removed] {
            self.by_id.remove(*id);
        }
        (removed - expired) as u64
    }
}

/// Selects `count` records to evict, and returns their scopes. Each step takes the oldest record of
/// the sender that has the most records left.
fn unfair(mut records: Vec<(ScopeKey, &Arc<Incident>)>, count: usize) -> Vec<ScopeKey> {
    records
        .sort_unstable_by_key(|(scope, record)| (&record.sender, Reverse(record.last_at), *scope));
    let by_sender = records.chunk_by(|(_, left), (_, right)| left.sender == right.sender);
    let mut ranked: Vec<_> = by_sender
        .flat_map(|records| records.iter().map(|(scope, _)| *scope).enumerate())
        .collect();
    ranked.sort_unstable();
    ranked
        .into_iter()
        .rev()
        .take(count)
        .map(|(_, scope)| scope)
        .collect()
}
