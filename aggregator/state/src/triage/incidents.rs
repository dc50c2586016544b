//! The incident table, which assigns alerts to incidents and enforces per-sender quotas.
//!
//! Adding an alert never evicts an incident, even during a flood. Once a sender is over quota,
//! alerts that would have been new findings go to the sender's *overflow incident*, which has only
//! one finding per rule. An hourly sweep frees up quota by evicting that sender's own old
//! incidents.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{
    Fingerprint, IncidentGroupKey, Origin, OriginKey, OriginKind, SpreadKey, Text,
};
use tiercel_proto::envelope::{AlertId, Generation, Lane, Sequence};
use tiercel_proto::response::Record;

use super::decision::IncidentStatus;
use super::finding::Finding;
use super::incident::{Incident, Novelty, Recipient};
use crate::alert::{Sender, StoredAlert};
use crate::collections::persistent_map::PersistentMap;
use crate::collections::quotas::{QuotaLimits, Quotas, TableLimits};
use crate::keys::hash_strings;
use crate::policy::OTHER_RULES;
use crate::spools::DIRECT_SPOOL;
use crate::time::UnixMillis;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Memory limits for incidents and their findings. One agent can have about 34,000 incidents or
/// 150,000 findings. An HTTP input client can have half as many, which is enough for a proxy that
/// forwards alerts from a thousand hosts.
pub(crate) const LIMITS: TableLimits = TableLimits {
    agent: QuotaLimits::from_mib(192, 48),
    http_input: QuotaLimits::from_mib(72, 24),
    cluster: QuotaLimits::from_mib(24, 8),
};

/// A closed incident is kept this long after its last alert or log entry. After that, a confirmed
/// incident is kept until its sender needs the space.
const CLOSED_RETENTION_MS: u64 = 90 * DAY_MS;
/// An incident can be evicted only after this long without alerts or decisions, so that a flood
/// can't push out the attack that preceded it.
const EVICTABLE_AFTER_MS: u64 = DAY_MS;
/// Maximum number of expired incidents, which don't count against quotas. Past this limit,
/// incidents are removed from the senders that have the most, least severe first.
const EXPIRED_MAX: usize = 10_000;

/// Maximum length of `Incidents::changes`. An API client that falls more than this many changes
/// behind must reload its incident lists.
const CHANGES_MAX: usize = 4_096;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Incidents {
    by_id: PersistentMap<AlertId, Arc<Incident>>,
    /// Each origin's latest incident. Entries linger for up to an hour after the incident ends, or
    /// for one to two hours if the origin is a component.
    latest_by_origin: PersistentMap<OriginKey, AlertId>,
    quotas: Quotas,
    /// Number of incidents that got a [`fallback_id`] because their first alert's ID was taken.
    fallback_id_count: u64,
    /// Senders that overflowed recently, with the time of their last overflow.
    overflows: BTreeMap<Sender, UnixMillis>,
    /// When an incident last expired.
    last_expired_at: Option<UnixMillis>,
    /// The IDs of recently changed incidents, one per change, oldest first. Changes are numbered
    /// sequentially, and `last_change` is the number of the newest.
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
    /// Whether this is the incident's first alert of at least warning priority, which puts the
    /// incident in the triage queue.
    pub(crate) is_first_warning: bool,
    /// Whether the alert reopened an acknowledged incident.
    pub(crate) reopened_incident: bool,
}

impl TriagedAlert<'_> {
    /// Returns whether the alert went to an overflow incident, where unrelated alerts share a finding.
    pub(crate) fn is_overflow(&self) -> bool {
        self.alert.origin.kind == OriginKind::Overflow
    }

    /// Returns whether the alert only repeats what its incident already shows.
    pub(crate) fn is_repeat(&self) -> bool {
        self.novelty == Novelty::Repeat && !self.is_overflow()
    }
}

impl Incidents {
    pub(crate) fn get(&self, id: AlertId) -> Option<&Arc<Incident>> {
        self.by_id.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.by_id.iter().map(|(_, incident)| incident)
    }

    /// Returns the incident that is currently collecting the origin's alerts.
    pub(crate) fn ongoing(&self, origin: OriginKey, now: UnixMillis) -> Option<&Arc<Incident>> {
        let incident = self.get(*self.latest_by_origin.get(origin)?)?;
        (now < incident.ends_at).then_some(incident)
    }

    /// Returns the origin's ongoing or recently ended incident.
    pub(crate) fn latest_for(&self, origin: OriginKey) -> Option<AlertId> {
        self.latest_by_origin.get(origin).copied()
    }

    /// Returns whether the sender is within its quota.
    pub(crate) fn has_room_for(&self, sender: &Sender) -> bool {
        self.quotas.has_room(sender, LIMITS.for_sender(sender))
    }

    /// Adds a response record to an incident's log, provided that the agent is within its quota.
    pub(crate) fn log_response(
        &mut self,
        id: AlertId,
        agent: &Sender,
        record: Record,
        now: UnixMillis,
    ) {
        // An expired incident doesn't count against any quota, so it must not grow.
        let accepts_record = |incident: &Arc<Incident>| incident.status != IncidentStatus::Expired;
        if !self.get(id).is_some_and(accepts_record) || !self.has_room_for(agent) {
            return;
        }

        let incident = Arc::make_mut(self.by_id.get_mut(id).expect("the incident exists"));
        incident.log_response(agent, record, &mut self.quotas, now);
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

    pub(crate) fn count_activity(&mut self, id: AlertId) {
        if let Some(incident) = self.by_id.get_mut(id) {
            Arc::make_mut(incident).activity_messages += 1;
        }
    }

    /// Adds a recipient to an incident, or updates a known recipient's subscription.
    pub(crate) fn add_recipient(&mut self, id: AlertId, recipient: &Recipient) {
        let Some(incident) = self.by_id.get_mut(id) else {
            return;
        };
        let recipients = &mut Arc::make_mut(incident).recipients;
        match recipients
            .iter_mut()
            .find(|known| known.receiver == recipient.receiver)
        {
            Some(known) => known.wants_changes = recipient.wants_changes,
            None => {
                recipients.reserve_exact(1);
                recipients.push(recipient.clone());
            }
        }
    }

    /// Records that one of the incident's findings wasn't reported to a receiver.
    pub(crate) fn mark_unreported(&mut self, id: AlertId) {
        if let Some(incident) = self.by_id.get_mut(id) {
            Arc::make_mut(incident).has_unreported_findings = true;
        }
    }

    /// If the sender is over its quota or the per-rule finding limit, returns a copy of the alert
    /// that is redirected to the sender's overflow incident. Returns `None` if there is room for
    /// the original, or if it repeats a known occurrence and therefore needs no memory.
    pub(crate) fn redirect_to_overflow(
        &mut self,
        alert: &StoredAlert,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        let sender = alert.quota_owner();
        let ongoing = self.ongoing(alert.origin.key, now);
        let is_within_rule_limit =
            ongoing.is_none_or(|incident| !incident.is_flooded_by(&sender, &alert.rule));
        let has_room = is_within_rule_limit && self.has_room_for(&sender);
        if has_room || ongoing.is_some_and(|incident| incident.has_occurrence(alert)) {
            return None;
        }

        // Overflow incidents use memory too. Once the combined limit for this kind of sender is
        // exhausted, all senders of that kind share one overflow incident.
        let mut sender = sender;
        if self
            .quotas
            .is_exhausted(sender.kind, LIMITS.for_sender(&sender))
        {
            sender.name = Text::default();
        }
        let origin = Origin::overflow(sender.kind.name(), &sender.name);
        self.overflows.insert(sender, now);

        let has_too_many_rules = self
            .ongoing(origin.key, now)
            .is_some_and(|incident| !incident.has_room_for_rule(&alert.rule));
        let rule = if has_too_many_rules {
            OTHER_RULES.into()
        } else {
            alert.rule.clone()
        };

        let fingerprint = hash_strings(origin.key.0, [&*rule]);
        Some(StoredAlert {
            rule,
            incident_group: IncidentGroupKey(origin.key.0),
            fingerprint: Fingerprint(fingerprint),
            spread_key: SpreadKey(fingerprint),
            repeat_key: None,
            origin,
            ..alert.clone()
        })
    }

    /// Adds an alert to its origin's ongoing incident, opening a new one if necessary.
    pub(crate) fn add<'a>(
        &mut self,
        alert_id: AlertId,
        alert: &'a StoredAlert,
        now: UnixMillis,
        dedup_window_ms: u64,
    ) -> TriagedAlert<'a> {
        let sender = alert.quota_owner();

        // Open a new incident if the current one has no room for the alert's rule. Overflow
        // incidents are exempt, because `redirect_to_overflow` already mapped excess rules to
        // `OTHER_RULES`.
        let ongoing = self.ongoing(alert.origin.key, now).filter(|incident| {
            alert.origin.kind == OriginKind::Overflow || incident.has_room_for_rule(&alert.rule)
        });
        let already_needed_decision = ongoing.is_some_and(|incident| incident.needs_decision());
        let id = match ongoing {
            Some(incident) => incident.id,
            None => self.open(alert_id, alert, &sender, now),
        };

        let incident = self
            .by_id
            .get_mut(id)
            .expect("the incident was just found or created");
        let incident = Arc::make_mut(incident);
        let status_before = incident.status;
        let revision_before = incident.revision;
        let novelty = incident.add(
            alert_id,
            alert,
            &sender,
            &mut self.quotas,
            now,
            dedup_window_ms,
        );

        let triaged = TriagedAlert {
            id: alert_id,
            alert,
            incident: id,
            novelty,
            is_first_warning: incident.needs_decision() && !already_needed_decision,
            reopened_incident: incident.status != status_before,
        };
        if incident.revision != revision_before && incident.is_listed() {
            self.record_change(id);
        }
        triaged
    }

    fn open(
        &mut self,
        alert_id: AlertId,
        alert: &StoredAlert,
        sender: &Sender,
        now: UnixMillis,
    ) -> AlertId {
        // An alert ID can be reused after its spool is evicted. The alert must not join the earlier
        // incident, which may be resolved.
        let id = if self.get(alert_id).is_some() {
            self.fallback_id_count += 1;
            fallback_id(self.fallback_id_count)
        } else {
            alert_id
        };

        let incident = Incident::new(id, alert, sender, &mut self.quotas, now);
        self.by_id.insert(id, Arc::new(incident));
        self.latest_by_origin.insert(alert.origin.key, id);
        id
    }

    /// Updates an incident's status, assignee or log.
    pub(crate) fn update(&mut self, id: AlertId, change: impl FnOnce(&mut Incident)) {
        let Some(incident) = self.by_id.get_mut(id) else {
            return;
        };
        let incident = Arc::make_mut(incident);

        // An expired incident doesn't count against any quota until a user reopens or resolves it.
        let was_expired = incident.status == IncidentStatus::Expired;
        change(incident);
        match (was_expired, incident.status == IncidentStatus::Expired) {
            (false, true) => release_charges(&mut self.quotas, incident),
            (true, false) => incident
                .charges()
                .for_each(|(sender, bytes)| self.quotas.charge(sender, bytes)),
            (true, true) | (false, false) => {}
        }

        if incident.is_listed() {
            self.record_change(id);
        }
    }

    /// Drops the findings of incidents that have ended, and removes ended incidents that are past
    /// retention or not [listed](Incident::is_listed). Also reclaims memory from senders that are
    /// close to their quota, and returns the incidents that expired as a result.
    pub(crate) fn sweep(&mut self, now: UnixMillis) -> Vec<AlertId> {
        self.overflows.retain(|_, at| now.since_ms(*at) < HOUR_MS);

        let is_over = |incident: &Incident| {
            let lingers =
                incident.origin.kind == OriginKind::Component && incident.has_recently_ended(now);
            incident.ends_at <= now && !lingers
        };
        let ended_origins: Vec<OriginKey> = self
            .latest_by_origin
            .iter()
            .filter(|(_, id)| self.get(**id).is_none_or(|incident| is_over(incident)))
            .map(|(origin, _)| *origin)
            .collect();
        for origin in ended_origins {
            self.latest_by_origin.remove(origin);
        }

        let mut obsolete = Vec::new();
        let mut with_findings = Vec::new();
        for incident in self.iter().filter(|incident| incident.ends_at <= now) {
            let is_too_old = incident.status.is_closed()
                && !incident.is_confirmed()
                && now.since_ms(last_active_at(incident)) >= CLOSED_RETENTION_MS;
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
        self.prune_expired();
        expired
    }

    /// Reclaims memory from senders that are close to their quota, and returns the incidents that
    /// expired.
    ///
    /// Old resolved incidents are removed first, ending with the confirmed ones, and then old open
    /// incidents expire. Each step starts with the least severe incidents, oldest first. Incidents
    /// with multiple senders are never touched.
    fn make_room(&mut self, now: UnixMillis) -> Vec<AlertId> {
        let mut candidates: Vec<Arc<Incident>> = self
            .iter()
            .filter(|incident| {
                matches!(
                    incident.status,
                    IncidentStatus::Open | IncidentStatus::Resolved
                ) && now.since_ms(last_active_at(incident)) >= evictable_after_ms(incident)
                    && !incident.has_several_senders()
                    && self
                        .quotas
                        .is_near_quota(&incident.sender, LIMITS.for_sender(&incident.sender))
            })
            .cloned()
            .collect();

        candidates.sort_by_key(|incident| {
            (
                incident.status == IncidentStatus::Open,
                incident.is_confirmed(),
                Reverse(incident.priority),
                incident.last_at,
            )
        });

        let mut expired = Vec::new();
        for incident in candidates {
            if !self
                .quotas
                .is_near_quota(&incident.sender, LIMITS.for_sender(&incident.sender))
            {
                continue;
            }
            if incident.status == IncidentStatus::Resolved {
                self.remove(incident.id);
            } else {
                self.drop_findings(incident.id);
                self.update(incident.id, |incident| incident.expire(now));
                self.last_expired_at = Some(now);
                expired.push(incident.id);
            }
        }
        expired
    }

    fn prune_expired(&mut self) {
        let mut by_sender: BTreeMap<&Sender, Vec<&Arc<Incident>>> = BTreeMap::new();
        for incident in self.iter() {
            if incident.status == IncidentStatus::Expired {
                by_sender
                    .entry(&incident.sender)
                    .or_default()
                    .push(incident);
            }
        }

        // Rank each sender's incidents separately, most severe first.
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

    /// Clamps all stored times to `now`. Affected incidents lose their findings, which would
    /// otherwise suppress notifications until the clock catches up. These incidents also end,
    /// unless their origin is a component.
    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        self.overflows.clear();
        self.last_expired_at = self.last_expired_at.min(Some(now));

        let in_future = self
            .iter()
            .filter(|incident| last_active_at(incident) > now);
        for id in Vec::from_iter(in_future.map(|incident| incident.id)) {
            self.drop_findings(id);
            self.update(id, |incident| {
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
            Arc::make_mut(incident).drop_findings(&mut self.quotas);
        }
    }

    fn remove(&mut self, id: AlertId) {
        let removed = self.by_id.remove(id);
        if let Some(incident) = removed.filter(|old| old.status != IncidentStatus::Expired) {
            release_charges(&mut self.quotas, &incident);
        }
    }

    /// Returns the senders that overflowed within the last hour.
    pub(crate) fn overflowing_senders(&self, now: UnixMillis) -> impl Iterator<Item = &Sender> {
        self.overflows
            .iter()
            .filter(move |(_, at)| now.since_ms(**at) < HOUR_MS)
            .map(|(sender, _)| sender)
    }

    pub(crate) fn last_expired_at(&self) -> Option<UnixMillis> {
        self.last_expired_at
    }

    /// Returns the latest change number.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns the incidents that changed after the given change number, newest first. Returns
    /// `None` if the change log doesn't go back that far.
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

    /// Returns whether each sender's quota usage matches the total for its unexpired incidents.
    #[cfg(test)]
    pub(crate) fn quotas_are_consistent(&self) -> bool {
        let mut expected = Quotas::default();
        self.iter()
            .filter(|incident| incident.status != IncidentStatus::Expired)
            .flat_map(|incident| incident.charges())
            .for_each(|(sender, bytes)| expected.charge(sender, bytes));
        expected == self.quotas
    }
}

/// Returns an incident ID that can't collide with an alert ID, because alerts use only generation 0
/// of [`DIRECT_SPOOL`].
fn fallback_id(number: u64) -> AlertId {
    AlertId {
        spool: DIRECT_SPOOL,
        generation: Generation(1),
        lane: Lane::Critical,
        sequence: Sequence(number),
    }
}

fn evictable_after_ms(incident: &Incident) -> u64 {
    if incident.is_confirmed() {
        CLOSED_RETENTION_MS
    } else {
        EVICTABLE_AFTER_MS
    }
}

fn release_charges(quotas: &mut Quotas, incident: &Incident) {
    for (sender, bytes) in incident.charges() {
        quotas.release(sender, bytes);
    }
}

/// Returns the time of the incident's last alert or log entry, whichever is later.
fn last_active_at(incident: &Incident) -> UnixMillis {
    let logged_at = incident.log.last().map(|entry| entry.at);
    incident.last_at.max(logged_at.unwrap_or_default())
}
