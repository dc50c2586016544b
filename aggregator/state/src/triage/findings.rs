//! Findings with their status, as people see them: what happened where, how often, and who takes
//! care of it.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Priority, SpreadKey, Text};
use tiercel_proto::AlertId;
use uuid::Uuid;

use crate::collections::persistent_map::PersistentMap;
use crate::policy::summarises;
use crate::{AlertOutcome, StoredAlert, UnixMillis};

/// Limit for findings, at about 500 bytes each. Beyond it, those that need no attention are evicted
/// first, then those with the lowest priority, the oldest first.
const FINDINGS_MAX: usize = 100_000;

/// How many findings are evicted at once. Evicting many saves computing their order each time.
const EVICTED_AT_ONCE: usize = FINDINGS_MAX / 16;

/// A finding without alerts is removed after this time, the default retention of the history.
const IDLE_MAX_MS: u64 = 30 * 24 * HOUR_MS;

/// Limit for the hosts of a finding that are listed.
const HOSTNAMES_MAX: usize = 8;

/// Limit for the latest changes. A client that missed more of them reads the list of findings
/// again.
const CHANGES_MAX: usize = 4_096;

/// Findings need attention from this priority on.
const OPEN_PRIORITY: Priority = Priority::Warning;

const HOUR_MS: u64 = 3_600_000;
const TREND_HOURS: usize = 24;

/// All alerts with the same fingerprint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackedFinding {
    pub rule: Text,
    /// Where it happened.
    pub resource: Text,
    /// The first hosts.
    pub hostnames: Vec<Text>,
    /// The most severe priority.
    pub priority: Priority,
    /// When the first alert was received.
    pub first_at: UnixMillis,
    /// When the latest alert was received.
    pub last_at: UnixMillis,
    /// Number of alerts.
    pub alerts: u64,
    pub latest: AlertId,
    /// Receivers that were notified last.
    pub notified: Arc<[Text]>,
    /// What a person decided.
    pub decision: Option<Decision>,
    /// The last silence that matched. The finding is silenced while that silence is active.
    pub silence: Option<Uuid>,
    /// A key that this finding shares with the same activity on other resources.
    pub spread_key: SpreadKey,
    /// Alerts per hour, beginning with the hour of `last_at` and going back.
    trend: [u32; TREND_HOURS],
}

/// Counts some of the alerts of a finding, in any order. The fields are those of
/// [`TrackedFinding`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertCounts {
    hostnames: Vec<Text>,
    priority: Priority,
    first_at: UnixMillis,
    last_at: UnixMillis,
    alerts: u64,
    trend: [u32; TREND_HOURS],
}

impl AlertCounts {
    /// Starts at the time and priority of the first alerts that will be added.
    pub fn new(at: UnixMillis, priority: Priority) -> Self {
        Self {
            hostnames: Vec::new(),
            priority,
            first_at: at,
            last_at: at,
            alerts: 0,
            trend: [0; TREND_HOURS],
        }
    }

    /// Adds `alerts` alerts that were received between `first_at` and `at`. The trend counts them
    /// all in the hour of `at`, so alerts of the last day must be added hour by hour.
    pub fn add(
        &mut self,
        alerts: u64,
        [first_at, at]: [UnixMillis; 2],
        priority: Priority,
        hostname: &str,
    ) {
        shift(&mut self.trend, self.last_at, at);
        (self.first_at, self.last_at) = (self.first_at.min(first_at), self.last_at.max(at));
        let hours =
            usize::try_from(self.last_at.0 / HOUR_MS - at.0 / HOUR_MS).unwrap_or(TREND_HOURS);
        if let Some(count) = self.trend.get_mut(hours) {
            *count = count.saturating_add(u32::try_from(alerts).unwrap_or(u32::MAX));
        }
        self.priority = self.priority.min(priority);
        self.alerts += alerts;
        if self.hostnames.len() < HOSTNAMES_MAX
            && !self.hostnames.iter().any(|known| **known == *hostname)
        {
            self.hostnames.push(hostname.into());
        }
    }
}

/// What a person decided about a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// A person is responsible for it.
    Acknowledged(Acknowledgement),
    /// It needs no more attention.
    Resolved(Resolution),
}

/// Responsibility of a person for a finding. It triggers no notifications meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// User who acknowledged the finding.
    pub owner: Text,
    /// Comment of the user.
    pub note: Text,
    /// When the finding was acknowledged.
    pub since: UnixMillis,
    /// The acknowledgement expires when the finding has been inactive for this long.
    pub idle_timeout_ms: u64,
    /// Time of the latest suppressed alert, or of the acknowledgement.
    pub last_at: UnixMillis,
    /// Alerts suppressed by the acknowledgement.
    pub alerts: u64,
}

/// Assessment of a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    /// User who resolved the finding.
    pub owner: Text,
    /// Comment of the user.
    pub note: Text,
    /// When the finding was resolved.
    pub since: UnixMillis,
    /// The assessment.
    pub classification: Classification,
}

/// Whether an alert was right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Classification {
    /// An attack.
    TruePositive,
    /// The rule is right, but the activity is permitted.
    Benign,
    /// The rule is wrong.
    FalsePositive,
}

impl Classification {
    pub const ALL: [Self; 3] = [Self::TruePositive, Self::Benign, Self::FalsePositive];

    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::TruePositive => "true_positive",
            Self::Benign => "benign",
            Self::FalsePositive => "false_positive",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FindingStatus {
    /// It needs attention.
    Open,
    /// A person is responsible for it.
    Acknowledged,
    /// A silence matches it.
    Silenced,
    /// It needs no more attention.
    Resolved,
}

impl FindingStatus {
    /// All states.
    pub const ALL: [Self; 4] = [
        Self::Open,
        Self::Acknowledged,
        Self::Silenced,
        Self::Resolved,
    ];

    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Acknowledged => "acknowledged",
            Self::Silenced => "silenced",
            Self::Resolved => "resolved",
        }
    }
}

/// The status that a person sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewStatus {
    /// Takes back an earlier decision. The next alert triggers a notification.
    Open,
    /// The author takes responsibility.
    Acknowledged {
        /// Comment of the author.
        note: Text,
        /// How long the finding must be inactive until the acknowledgement expires.
        idle_timeout_ms: u64,
    },
    /// The finding needs no more attention.
    Resolved {
        /// The assessment.
        classification: Classification,
        /// Comment of the author.
        note: Text,
    },
}

impl Decision {
    /// The person who decided.
    pub fn owner(&self) -> &Text {
        match self {
            Self::Acknowledged(acknowledgement) => &acknowledgement.owner,
            Self::Resolved(resolution) => &resolution.owner,
        }
    }

    /// When the person decided.
    pub fn since(&self) -> UnixMillis {
        match self {
            Self::Acknowledged(acknowledgement) => acknowledgement.since,
            Self::Resolved(resolution) => resolution.since,
        }
    }
}

impl Acknowledgement {
    /// When the acknowledgement expires if no further alert of the finding arrives.
    pub fn ends_at(&self) -> UnixMillis {
        self.last_at.plus_ms(self.idle_timeout_ms)
    }
}

impl TrackedFinding {
    fn new(id: AlertId, alert: &StoredAlert, now: UnixMillis) -> Self {
        Self {
            rule: alert.rule.clone(),
            resource: alert.resource.clone(),
            hostnames: Vec::new(),
            priority: alert.priority,
            first_at: now,
            last_at: now,
            alerts: 0,
            latest: id,
            notified: Arc::from([]),
            decision: None,
            trend: [0; TREND_HOURS],
            silence: None,
            spread_key: alert.spread_key,
        }
    }

    /// Returns the finding as if it had only these alerts.
    pub fn with_counts(&self, counts: AlertCounts) -> Self {
        let AlertCounts {
            hostnames,
            priority,
            first_at,
            last_at,
            alerts,
            trend,
        } = counts;
        Self {
            hostnames,
            priority,
            first_at,
            last_at,
            alerts,
            trend,
            ..self.clone()
        }
    }

    /// Returns the alerts in each of the 24 hours up to `now`, the current hour last.
    pub fn trend(&self, now: UnixMillis) -> [u32; 24] {
        let mut trend = self.trend;
        shift(&mut trend, self.last_at, now);
        trend.reverse();
        trend
    }

    /// Returns the decision unless it is an acknowledgement that has expired.
    pub(crate) fn decision_at(&self, now: UnixMillis) -> Option<&Decision> {
        self.decision.as_ref().filter(|decision| match decision {
            Decision::Acknowledged(acknowledgement) => now < acknowledgement.ends_at(),
            Decision::Resolved(_) => true,
        })
    }

    /// Returns the acknowledgement if it is in force.
    pub fn acknowledgement(&self, now: UnixMillis) -> Option<&Acknowledgement> {
        match self.decision_at(now)? {
            Decision::Acknowledged(acknowledgement) => Some(acknowledgement),
            Decision::Resolved(_) => None,
        }
    }

    /// Returns the resolution if it says that the activity is no attack.
    pub fn expectation(&self) -> Option<&Resolution> {
        let Some(Decision::Resolved(resolution)) = &self.decision else {
            return None;
        };
        Some(resolution).filter(|it| it.classification != Classification::TruePositive)
    }

    pub fn is_resolved_as_attack(&self) -> bool {
        matches!(&self.decision, Some(Decision::Resolved(it)) if it.classification == Classification::TruePositive)
    }

    /// Returns the status; `is_active` says whether a silence is active. Findings with a low
    /// priority have none until a person decides.
    pub(crate) fn status(&self, is_active: impl Fn(Uuid) -> bool) -> Option<FindingStatus> {
        match &self.decision {
            Some(Decision::Acknowledged(_)) => Some(FindingStatus::Acknowledged),
            Some(Decision::Resolved(_)) => Some(FindingStatus::Resolved),
            None if self.silence.is_some_and(is_active) => Some(FindingStatus::Silenced),
            None => (self.priority <= OPEN_PRIORITY).then_some(FindingStatus::Open),
        }
    }

    /// Adds an alert to the statistics of this finding, and reopens the finding if the alert
    /// overrides its acknowledgement or resolution. Returns whether the status may have changed.
    /// `is_partial` says that the alert was suppressed by a silence that covers only some hosts.
    fn count(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        outcome: &AlertOutcome,
        is_partial: bool,
        now: UnixMillis,
    ) -> bool {
        // As in Falco, a smaller priority is more severe. The finding keeps the most severe one.
        let is_worse = alert.priority < self.priority;

        // The trend counts alerts per hour, with the current hour first. `shift` makes room for the
        // hours that have passed since the last alert.
        shift(&mut self.trend, self.last_at, now);
        self.trend[0] = self.trend[0].saturating_add(1);
        self.priority = self.priority.min(alert.priority);
        self.latest = id;
        self.last_at = now;
        self.alerts += 1;
        if self.hostnames.len() < HOSTNAMES_MAX && !self.hostnames.contains(&alert.hostname) {
            self.hostnames.push(alert.hostname.clone());
        }

        // Find the silence that suppressed this alert, if any, and remember who was notified.
        let silence = match outcome {
            AlertOutcome::Silenced { by, .. } => Some(*by),
            AlertOutcome::Notified { receivers } => {
                self.notified = receivers.clone();
                None
            }
            AlertOutcome::Duplicate { .. }
            | AlertOutcome::RateLimited
            | AlertOutcome::NoRoute
            | AlertOutcome::Acknowledged { .. }
            | AlertOutcome::Inhibited { .. }
            | AlertOutcome::Expected { .. }
            | AlertOutcome::Muted { .. } => None,
        };

        // A decision is a user's acknowledgement or resolution. Removing it reopens the finding.
        let reopens = match &self.decision {
            // The acknowledgement did not suppress the alert, so the acknowledgement has expired or
            // the alert has a higher priority.
            Some(Decision::Acknowledged(_)) => {
                silence.is_none() && !matches!(outcome, AlertOutcome::Acknowledged { .. })
            }
            Some(Decision::Resolved(resolution)) => {
                // The finding was resolved as a real attack, so another alert means that the attack
                // has returned.
                let has_returned = resolution.classification == Classification::TruePositive;
                has_returned || is_worse
            }
            None => false,
        };
        if reopens {
            self.decision = None;
        }

        // While `self.silence` is active, the finding can have the status "silenced". A silence for
        // some hosts must not change the status of a finding that several hosts have.
        let silence = if is_partial && self.hostnames.len() > 1 {
            self.silence
        } else {
            silence
        };
        let is_changed = reopens || is_worse || self.silence != silence;
        self.silence = silence;
        is_changed
    }
}

/// Shifts the hourly counts, which begin at the hour of `last_at`, to begin at the hour of `now`.
fn shift(trend: &mut [u32; TREND_HOURS], last_at: UnixMillis, now: UnixMillis) {
    let hours = usize::try_from((now.0 / HOUR_MS).saturating_sub(last_at.0 / HOUR_MS))
        .unwrap_or(TREND_HOURS);
    let hours = hours.min(TREND_HOURS);
    trend.rotate_right(hours);
    trend[..hours].fill(0);
}

/// All findings, and which of them changed their status last.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TrackedFindings {
    by_fingerprint: PersistentMap<Fingerprint, Arc<TrackedFinding>>,
    /// Number and fingerprint of the latest changes.
    changes: VecDeque<(u64, Fingerprint)>,
    last_change: u64,
}

impl TrackedFindings {
    pub(crate) fn get(&self, fingerprint: Fingerprint) -> Option<&Arc<TrackedFinding>> {
        self.by_fingerprint.get(fingerprint)
    }

    /// Whether several hosts may have the finding, for example because its workload runs on them.
    pub(crate) fn is_on_several_hosts(&self, fingerprint: Fingerprint) -> bool {
        self.get(fingerprint)
            .is_none_or(|finding| finding.hostnames.len() > 1)
    }

    /// Whether any finding of the rule with an alert since `since` may be on several hosts. This is
    /// for findings that a notification only counts, whose hosts it does not fully know.
    pub(crate) fn are_on_several_hosts(&self, rule: &str, since: UnixMillis) -> bool {
        self.iter().any(|(_, it)| {
            it.hostnames.len() > 1 && it.last_at >= since && summarises(rule, &it.rule)
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Fingerprint, &Arc<TrackedFinding>)> {
        self.by_fingerprint
            .iter()
            .map(|(fingerprint, finding)| (*fingerprint, finding))
    }

    /// Number of the last change.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Findings that changed after this change, or `None` if too many did.
    pub(crate) fn changed_after(&self, change: u64) -> Option<impl Iterator<Item = Fingerprint>> {
        let oldest = self
            .changes
            .front()
            .map_or(self.last_change + 1, |(number, _)| *number);
        let later = self
            .changes
            .iter()
            .rev()
            .take_while(move |(number, _)| *number > change);
        (oldest <= change.saturating_add(1)).then(|| later.map(|(_, fingerprint)| *fingerprint))
    }

    /// Suppresses the alert if its finding is acknowledged or resolved as harmless, and returns the
    /// outcome. An acknowledgement counts the alert. An alert that is more severe than all earlier
    /// ones is never suppressed.
    pub(crate) fn suppress(
        &mut self,
        alert: &StoredAlert,
        now: UnixMillis,
    ) -> Option<AlertOutcome> {
        let finding = self
            .by_fingerprint
            .get_mut(alert.fingerprint)
            .filter(|it| alert.priority >= it.priority)?;
        if let Some(resolution) = finding.expectation() {
            return Some(AlertOutcome::Expected {
                by: resolution.owner.clone(),
            });
        }
        finding.acknowledgement(now)?;
        let Some(Decision::Acknowledged(acknowledgement)) = &mut Arc::make_mut(finding).decision
        else {
            return None;
        };
        acknowledgement.last_at = now;
        acknowledgement.alerts += 1;
        Some(AlertOutcome::Acknowledged {
            by: acknowledgement.owner.clone(),
        })
    }

    /// Counts an alert, and returns how many other findings were evicted for it. `is_partial` says
    /// that the alert was suppressed by a silence that covers only some hosts.
    pub(crate) fn count(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        outcome: &AlertOutcome,
        is_partial: bool,
        now: UnixMillis,
    ) -> u64 {
        let fingerprint = alert.fingerprint;
        let is_new = self.by_fingerprint.get(fingerprint).is_none();
        let evicted = if is_new { self.make_room() } else { 0 };
        if is_new {
            self.by_fingerprint
                .insert(fingerprint, Arc::new(TrackedFinding::new(id, alert, now)));
        }
        let finding = self
            .by_fingerprint
            .get_mut(fingerprint)
            .expect("it was inserted");
        if Arc::make_mut(finding).count(id, alert, outcome, is_partial, now) || is_new {
            self.record_change(fingerprint);
        }
        evicted
    }

    /// Sets the status. Returns the finding before the change, or `None` if the finding is unknown,
    /// or if it is to be reopened and has no decision.
    pub(crate) fn set(
        &mut self,
        fingerprint: Fingerprint,
        status: &NewStatus,
        owner: &Text,
        now: UnixMillis,
    ) -> Option<Arc<TrackedFinding>> {
        let finding = self.by_fingerprint.get_mut(fingerprint)?;
        let before = Arc::clone(finding);
        let owner = owner.clone();
        let since = now;
        let decision = match status.clone() {
            NewStatus::Open => None,
            NewStatus::Acknowledged {
                note,
                idle_timeout_ms,
            } => Some(Decision::Acknowledged(Acknowledgement {
                owner,
                note,
                since,
                idle_timeout_ms,
                last_at: now,
                // A renewed acknowledgement keeps its count of suppressed alerts.
                alerts: before.acknowledgement(now).map_or(0, |known| known.alerts),
            })),
            NewStatus::Resolved {
                classification,
                note,
            } => Some(Decision::Resolved(Resolution {
                owner,
                note,
                since,
                classification,
            })),
        };
        if decision.is_none() && before.decision.is_none() {
            return None;
        }
        Arc::make_mut(finding).decision = decision;
        self.record_change(fingerprint);
        Some(before)
    }

    /// Marks findings as silenced, because the silence matches their latest alerts.
    pub(crate) fn silence(&mut self, silence: Uuid, fingerprints: &[Fingerprint]) {
        for fingerprint in fingerprints {
            if let Some(finding) = self.by_fingerprint.get_mut(*fingerprint) {
                Arc::make_mut(finding).silence = Some(silence);
                self.record_change(*fingerprint);
            }
        }
    }

    /// Removes long inactive findings and expired acknowledgements. Returns the findings whose
    /// acknowledgement has expired.
    pub(crate) fn expire(&mut self, now: UnixMillis) -> Vec<Fingerprint> {
        let idle = self
            .iter()
            .filter(|(_, finding)| now.since_ms(finding.last_at) >= IDLE_MAX_MS);
        for fingerprint in idle.map(|(fingerprint, _)| fingerprint).collect::<Vec<_>>() {
            self.by_fingerprint.remove(fingerprint);
        }
        let is_over = |finding: &TrackedFinding| {
            finding.decision.is_some() && finding.decision_at(now).is_none()
        };
        let over: Vec<Fingerprint> = self
            .iter()
            .filter(|(_, it)| is_over(it))
            .map(|(fingerprint, _)| fingerprint)
            .collect();
        for fingerprint in &over {
            if let Some(finding) = self.by_fingerprint.get_mut(*fingerprint) {
                Arc::make_mut(finding).decision = None;
                self.record_change(*fingerprint);
            }
        }
        over
    }

    fn make_room(&mut self) -> u64 {
        if self.by_fingerprint.len() < FINDINGS_MAX {
            return 0;
        }
        let mut order: Vec<_> = self
            .iter()
            .map(|(fingerprint, finding)| finding.eviction_order(fingerprint))
            .collect();
        order.select_nth_unstable(EVICTED_AT_ONCE);
        for (.., fingerprint) in &order[..EVICTED_AT_ONCE] {
            self.by_fingerprint.remove(*fingerprint);
        }
        EVICTED_AT_ONCE as u64
    }

    fn record_change(&mut self, fingerprint: Fingerprint) {
        self.last_change += 1;
        if self.changes.len() >= CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back((self.last_change, fingerprint));
    }
}

impl TrackedFinding {
    /// Findings are evicted in this order.
    fn eviction_order(
        &self,
        fingerprint: Fingerprint,
    ) -> (bool, Reverse<Priority>, UnixMillis, Fingerprint) {
        let is_resolved = matches!(self.decision, Some(Decision::Resolved(_)));
        (
            !is_resolved && self.priority <= OPEN_PRIORITY,
            Reverse(self.priority),
            self.last_at,
            fingerprint,
        )
    }
}
