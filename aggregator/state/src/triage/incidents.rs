//! The table of incidents: which incident an alert belongs to, and what happens when a sender has
//! used up its share.
//!
//! A flood never evicts anything. A sender without room gets one *overflow incident* with one
//! finding for each rule, which counts all its alerts that would have been new findings. Room is
//! made only once an hour, by removing the sender's own old incidents.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{
    Fingerprint, IncidentGroupKey, Origin, OriginKey, OriginKind, SpreadKey, Text,
};
use tiercel_proto::envelope::{AlertId, Generation, Lane, Sequence};
use tiercel_proto::response::Record;

use super::finding::Finding;
use super::incident::Novelty;
use crate::collections::persistent_map::PersistentMap;
use crate::collections::shares::{ShareLimits, Shares};
use crate::keys::hash_texts;
use crate::policy::OTHER_RULES;
use crate::{DIRECT_SPOOL, Incident, IncidentStatus, Sender, StoredAlert, UnixMillis};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Limits for incidents and their findings, in bytes. One sender can have about 34,000 incidents or
/// 150,000 findings, which is enough for a proxy in front of the HTTP input with a thousand hosts
/// behind it.
const LIMITS: ShareLimits = ShareLimits {
    pool: 256 << 20,
    sender: 48 << 20,
};

/// A resolved or expired incident is kept this long after it was closed.
const CLOSED_KEPT_MS: u64 = 90 * DAY_MS;
/// An incident can be evicted only if it has had no alert and no decision for this long, so that a
/// flood cannot push out the attack that came just before it.
const PROTECTED_MS: u64 = DAY_MS;
/// Limit for expired incidents, which do not count against their sender's share of memory. Beyond
/// the limit, the senders with the most expired incidents lose their least severe ones.
const EXPIRED_MAX: usize = 10_000;

/// Limit for the entries in `Incidents::changes`. A client that has missed more changes of
/// incidents than this must read its lists again.
const CHANGES_MAX: usize = 4_096;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Incidents {
    by_id: PersistentMap<AlertId, Arc<Incident>>,
    /// The latest incident of each origin. An entry stays for up to an hour after the incident's end.
    latest: PersistentMap<OriginKey, AlertId>,
    shares: Shares,
    /// The number of incidents that could not take the ID of their first alert.
    spare_ids: u64,
    /// The senders that had no room within the last hours, and when they last had none.
    overflows: BTreeMap<Sender, UnixMillis>,
    /// When an incident last expired.
    expired_at: Option<UnixMillis>,
    /// For each of the latest changes, the ID of the changed incident, the oldest change first.
    /// Changes are numbered, and `last_change` is the number of the newest one.
    changes: VecDeque<AlertId>,
    last_change: u64,
}

/// An alert that has been added to an incident.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TriagedAlert<'a> {
    pub(crate) id: AlertId,
    pub(crate) alert: &'a StoredAlert,
    pub(crate) incident: AlertId,
    pub(crate) novelty: Novelty,
    /// Whether the alert has put the incident into the queue.
    pub(crate) is_first_warning: bool,
    /// Whether the alert has opened an acknowledged incident again.
    pub(crate) has_reopened: bool,
}

impl TriagedAlert<'_> {
    /// Returns whether the alert went to an overflow incident, where unrelated alerts share a finding.
    pub(crate) fn is_overflow(&self) -> bool {
        self.alert.origin.kind == OriginKind::Overflow
    }

    /// Returns whether the alert only repeats what its incident already shows.
    pub(crate) fn is_repeat(&self) -> bool {
        self.novelty == Novelty::Repetition && !self.is_overflow()
    }
}

impl Incidents {
    pub(crate) fn get(&self, id: AlertId) -> Option<&Arc<Incident>> {
        self.by_id.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.by_id.iter().map(|(_, incident)| incident)
    }

    /// Returns the incident to which an alert of this origin would be added now.
    pub(crate) fn running(&self, origin: OriginKey, now: UnixMillis) -> Option<&Arc<Incident>> {
        let incident = self.get(*self.latest.get(origin)?)?;
        (now < incident.ends_at).then_some(incident)
    }

    /// Returns the running incident of an origin, or the one that has just ended.
    pub(crate) fn latest_of(&self, origin: OriginKey) -> Option<AlertId> {
        self.latest.get(origin).copied()
    }

    /// Adds the record of a response to the log of an incident. The agent must be one of the listed
    /// contributors of the incident, and must have room in its share.
    pub(crate) fn log_response(
        &mut self,
        id: AlertId,
        agent: &Sender,
        record: Record,
        now: UnixMillis,
    ) {
        // An expired incident counts against no share, so it must not grow.
        let is_open_to_agent =
            |it: &Arc<Incident>| it.lists(agent) && it.status != IncidentStatus::Expired;
        if !self.get(id).is_some_and(is_open_to_agent) || !self.shares.has_room(agent, LIMITS) {
            return;
        }

        let incident = Arc::make_mut(self.by_id.get_mut(id).expect("the incident exists"));
        incident.log_response(agent, record, &mut self.shares, now);
        if incident.is_listed() {
            self.record_change(id);
        }
    }

    pub(crate) fn finding(&self, incident: AlertId, fingerprint: Fingerprint) -> Option<&Finding> {
        self.get(incident)?.finding(fingerprint)
    }

    pub(crate) fn finding_mut(
        &mut self,
        incident: AlertId,
        fingerprint: Fingerprint,
    ) -> Option<&mut Finding> {
        Arc::make_mut(self.by_id.get_mut(incident)?).finding_mut(fingerprint)
    }

    /// Records that a receiver was not told about a finding of the incident.
    pub(crate) fn mark_untold(&mut self, id: AlertId) {
        if let Some(incident) = self.by_id.get_mut(id) {
            Arc::make_mut(incident).has_untold_findings = true;
        }
    }

    /// Returns `None` if there is room for the alert. Otherwise returns the alert that stands for it
    /// in the overflow incident of its sender.
    pub(crate) fn overflow(&mut self, alert: &StoredAlert, now: UnixMillis) -> Option<StoredAlert> {
        let sender = alert.originator();
        let running = self.running(alert.origin.key, now);
        let fits = running.is_none_or(|incident| !incident.is_flooded_by(&sender, &alert.rule));
        let has_room = fits && self.shares.has_room(&sender, LIMITS);
        if has_room || running.is_some_and(|incident| incident.is_repeated_by(alert)) {
            return None;
        }

        // Overflow incidents take room too. If none is left, all senders of a kind share one.
        let mut sender = sender;
        if self.shares.is_exhausted(sender.kind, LIMITS) {
            sender.name = Text::default();
        }
        let origin = Origin::overflow(sender.kind.name(), &sender.name);
        self.overflows.insert(sender, now);

        let has_too_many_rules = self
            .running(origin.key, now)
            .is_some_and(|incident| !incident.has_room_for_rule(&alert.rule));
        let rule = if has_too_many_rules {
            OTHER_RULES.into()
        } else {
            alert.rule.clone()
        };

        let fingerprint = hash_texts(origin.key.0, [&*rule]);
        Some(StoredAlert {
            rule,
            incident_group: IncidentGroupKey(origin.key.0),
            fingerprint: Fingerprint(fingerprint),
            spread_key: SpreadKey(fingerprint),
            origin,
            ..alert.clone()
        })
    }

    /// Adds an alert to the running incident of its origin, or begins a new incident with it.
    /// `window_ms` is the deduplication window.
    pub(crate) fn add<'a>(
        &mut self,
        alert_id: AlertId,
        alert: &'a StoredAlert,
        now: UnixMillis,
        window_ms: u64,
    ) -> TriagedAlert<'a> {
        let sender = alert.originator();

        // An incident without room for the alert's rule is replaced by a new one. An overflow
        // incident is not, because `overflow` has renamed its further rules to `OTHER_RULES`.
        let running = self.running(alert.origin.key, now).filter(|incident| {
            alert.origin.kind == OriginKind::Overflow || incident.has_room_for_rule(&alert.rule)
        });
        let needed_decision = running.is_some_and(|incident| incident.needs_decision());
        let id = match running {
            Some(incident) => incident.id,
            None => self.begin(alert_id, alert, &sender, now),
        };

        let incident = self.by_id.get_mut(id).expect("the incident is running");
        let incident = Arc::make_mut(incident);
        let status_before = incident.status;
        let revision_before = incident.revision;
        let novelty = incident.add(alert_id, alert, &sender, &mut self.shares, now, window_ms);

        let triaged = TriagedAlert {
            id: alert_id,
            alert,
            incident: id,
            novelty,
            is_first_warning: incident.needs_decision() && !needed_decision,
            has_reopened: incident.status != status_before,
        };
        if incident.revision != revision_before && incident.is_listed() {
            self.record_change(id);
        }
        triaged
    }

    fn begin(
        &mut self,
        alert_id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        now: UnixMillis,
    ) -> AlertId {
        // An alert ID can repeat after the cluster has forgotten its spool. The alert must not end
        // up in the earlier incident then, which may be resolved.
        let id = if self.get(alert_id).is_some() {
            self.spare_ids += 1;
            spare_id(self.spare_ids)
        } else {
            alert_id
        };

        let incident = Incident::new(id, alert, sender, &mut self.shares, now);
        self.by_id.insert(id, Arc::new(incident));
        self.latest.insert(alert.origin.key, id);
        id
    }

    /// Changes the status, the assignee or the log of an incident.
    pub(crate) fn change(&mut self, id: AlertId, change: impl FnOnce(&mut Incident)) {
        let Some(incident) = self.by_id.get_mut(id) else {
            return;
        };
        let incident = Arc::make_mut(incident);

        // An expired incident counts against no share, until a person reopens or resolves it.
        let was_expired = incident.status == IncidentStatus::Expired;
        change(incident);
        match (was_expired, incident.status == IncidentStatus::Expired) {
            (false, true) => release(&mut self.shares, incident),
            (true, false) => incident
                .charges()
                .for_each(|(sender, bytes)| self.shares.charge(sender, bytes)),
            (true, true) | (false, false) => {}
        }

        if incident.is_listed() {
            self.record_change(id);
        }
    }

    /// Drops the findings of ended incidents, and removes ended incidents that are too old or not
    /// listed. Then makes room for senders whose share is nearly used up. Returns the incidents
    /// that have expired to make that room.
    pub(crate) fn sweep(&mut self, now: UnixMillis) -> Vec<AlertId> {
        self.overflows.retain(|_, at| now.since_ms(*at) < HOUR_MS);

        let ended_origins: Vec<OriginKey> = self
            .latest
            .iter()
            .map(|(origin, _)| *origin)
            .filter(|origin| self.running(*origin, now).is_none())
            .collect();
        for origin in ended_origins {
            self.latest.remove(origin);
        }

        let mut obsolete = Vec::new();
        let mut with_findings = Vec::new();
        for incident in self.iter().filter(|incident| incident.ends_at <= now) {
            let is_too_old =
                incident.status.is_closed() && now.since_ms(active_at(incident)) >= CLOSED_KEPT_MS;
            if is_too_old || !incident.is_listed() {
                obsolete.push(incident.id);
            } else if incident.findings().next().is_some() {
                with_findings.push(incident.id);
            }
        }
        obsolete.into_iter().for_each(|id| self.remove(id));
        with_findings
            .into_iter()
            .for_each(|id| self.drop_findings(id));

        let expired = self.make_room(now);
        self.limit_expired();
        expired
    }

    /// Frees memory of senders whose share is nearly used up. Their old resolved incidents are
    /// removed first, and then their old open incidents expire. In both steps the least severe
    /// incidents go first, and among equally severe ones the oldest. An incident with several
    /// senders is left alone. Returns the incidents that have expired.
    fn make_room(&mut self, now: UnixMillis) -> Vec<AlertId> {
        let mut candidates: Vec<Arc<Incident>> = self
            .iter()
            .filter(|incident| {
                matches!(
                    incident.status,
                    IncidentStatus::Open | IncidentStatus::Resolved
                ) && now.since_ms(active_at(incident)) >= PROTECTED_MS
                    && !incident.has_several_senders()
                    && self.shares.is_crowded(&incident.sender, LIMITS)
            })
            .cloned()
            .collect();

        candidates.sort_by_key(|incident| {
            (
                incident.status == IncidentStatus::Open,
                Reverse(incident.priority),
                incident.last_at,
            )
        });

        let mut expired = Vec::new();
        for incident in candidates {
            if !self.shares.is_crowded(&incident.sender, LIMITS) {
                continue;
            }
            if incident.status == IncidentStatus::Resolved {
                self.remove(incident.id);
            } else {
                self.drop_findings(incident.id);
                self.change(incident.id, |incident| incident.expire(now));
                self.expired_at = Some(now);
                expired.push(incident.id);
            }
        }
        expired
    }

    fn limit_expired(&mut self) {
        let mut by_sender: BTreeMap<&Sender, Vec<&Arc<Incident>>> = BTreeMap::new();
        for incident in self.iter() {
            if incident.status == IncidentStatus::Expired {
                by_sender
                    .entry(&incident.sender)
                    .or_default()
                    .push(incident);
            }
        }

        // The rank of an incident is its position among those of its sender, the most severe first.
        let mut ranked = Vec::new();
        for mut incidents in by_sender.into_values() {
            incidents.sort_by_key(|incident| (incident.priority, Reverse(incident.last_at)));
            ranked.extend(incidents.iter().map(|incident| incident.id).enumerate());
        }
        ranked.sort_unstable();

        for (_, id) in ranked.into_iter().skip(EXPIRED_MAX) {
            self.remove(id);
        }
    }

    /// Sets all stored times that are later than `now` to `now`. An incident with such a time loses
    /// its findings, which would otherwise count as notified until the clock reaches that time
    /// again. The incident also ends, unless it is about a component.
    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        self.overflows.clear();
        self.expired_at = self.expired_at.min(Some(now));

        let later = self.iter().filter(|incident| active_at(incident) > now);
        for id in Vec::from_iter(later.map(|incident| incident.id)) {
            self.drop_findings(id);
            self.change(id, |incident| {
                incident.first_at = incident.first_at.min(now);
                incident.last_at = incident.last_at.min(now);
                if incident.origin.kind != OriginKind::Component {
                    incident.ends_at = incident.ends_at.min(now);
                }
                for entry in &mut incident.log {
                    entry.at = entry.at.min(now);
                }
            });
        }
    }

    fn drop_findings(&mut self, id: AlertId) {
        if let Some(incident) = self.by_id.get_mut(id) {
            Arc::make_mut(incident).drop_findings(&mut self.shares);
        }
    }

    fn remove(&mut self, id: AlertId) {
        let removed = self.by_id.remove(id);
        if let Some(incident) = removed.filter(|it| it.status != IncidentStatus::Expired) {
            release(&mut self.shares, &incident);
        }
    }

    /// Returns the senders that had no room within the last hour.
    pub(crate) fn overflowing(&self, now: UnixMillis) -> impl Iterator<Item = &Sender> {
        self.overflows
            .iter()
            .filter(move |(_, at)| now.since_ms(**at) < HOUR_MS)
            .map(|(sender, _)| sender)
    }

    pub(crate) fn expired_at(&self) -> Option<UnixMillis> {
        self.expired_at
    }

    /// Returns the number of the last change.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns the incidents that changed after the change with this number, the latest first.
    /// Returns `None` if there were more changes than are kept.
    pub(crate) fn changed_after(&self, change: u64) -> Option<impl Iterator<Item = AlertId>> {
        let count = usize::try_from(self.last_change.saturating_sub(change)).ok()?;
        (count <= self.changes.len()).then(|| self.changes.iter().rev().take(count).copied())
    }

    fn record_change(&mut self, id: AlertId) {
        self.last_change += 1;
        if self.changes.len() >= CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(id);
    }

    /// Returns whether the bytes that are charged to each sender equal the sum over the incidents
    /// that have not expired.
    #[cfg(test)]
    pub(crate) fn are_shares_right(&self) -> bool {
        let mut shares = Shares::default();
        self.iter()
            .filter(|incident| incident.status != IncidentStatus::Expired)
            .flat_map(|incident| incident.charges())
            .for_each(|(sender, bytes)| shares.charge(sender, bytes));
        shares == self.shares
    }
}

/// Returns an ID that no alert has: the state numbers alerts only in generation 0 of its spool.
fn spare_id(number: u64) -> AlertId {
    AlertId {
        spool: DIRECT_SPOOL,
        generation: Generation(1),
        lane: Lane::Critical,
        sequence: Sequence(number),
    }
}

fn release(shares: &mut Shares, incident: &Incident) {
    for (sender, bytes) in incident.charges() {
        shares.release(sender, bytes);
    }
}

/// Returns the time of the incident's last alert or the last entry in its log.
fn active_at(incident: &Incident) -> UnixMillis {
    let logged_at = incident.log.last().map(|entry| entry.at);
    incident.last_at.max(logged_at.unwrap_or_default())
}
