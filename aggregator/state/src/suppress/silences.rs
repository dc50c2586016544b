//! Silences, as in Alertmanager. Each one counts the alerts that it suppressed.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Priority, Text};
use tiercel_detection::search::matcher::{Matcher, MatcherError};
use uuid::Uuid;

use super::silence_index::SilenceIndex;
use crate::alert::{StoredAlert, can_be_silenced, decode_alert};
use crate::delivery::digest::{CountKey, DigestEntry};
use crate::error::UserActionError;
use crate::time::UnixMillis;

/// Maximum number of pending and active silences. Every accepted alert is checked against all
/// silences that the index can't rule out.
pub(crate) const SILENCES_MAX: usize = 1_000;

/// Maximum number of expired silences to keep. The silences that expired first are pruned first.
const EXPIRED_MAX: usize = 1_000;

/// How long an expired silence is kept.
const EXPIRED_RETENTION_MS: u64 = 5 * 24 * 3_600_000;

/// The start of the year 9999. A silence that ends then or later lasts until it's removed.
const NO_END: UnixMillis = UnixMillis(253_370_764_800_000);

/// A set of matchers that must all match. Serialized as strings.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Matchers(Vec<Matcher>);

/// Suppresses matching alerts for a period of time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// Random ID.
    pub id: Uuid,
    /// Alerts to suppress.
    pub matchers: Matchers,
    /// Start time.
    pub starts_at: UnixMillis,
    /// End time.
    pub ends_at: UnixMillis,
    /// The user who created the silence.
    pub author: Text,
    /// Reason given by the user.
    pub comment: Text,
    /// When the silence was created or last modified.
    pub updated_at: UnixMillis,
    /// Number of alerts suppressed. Each alert is attributed to at most one silence.
    pub alerts: u64,
    /// `None` if the silence is continuously active from start to end.
    pub recurrence: Option<Recurrence>,
}

/// Limits a silence to recurring periods. The first period begins at the silence's start time, and
/// the silence is pending between periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recurrence {
    /// The time from the start of one period to the start of the next.
    pub every_ms: NonZeroU64,
    pub duration_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum SilenceState {
    /// The start time is in the future, or the silence is between recurring periods.
    Pending,
    /// The silence suppresses alerts.
    Active,
    /// The end time has passed.
    Expired,
}

impl SilenceState {
    pub const ALL: [Self; 3] = [Self::Active, Self::Pending, Self::Expired];

    /// Returns the name that Alertmanager uses for this state.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl Silence {
    pub(super) fn index_entry(&self) -> (Uuid, &[Matcher]) {
        (self.id, &self.matchers.0)
    }

    /// Returns the silence's state at time `now`.
    pub fn state(&self, now: UnixMillis) -> SilenceState {
        if now >= self.ends_at {
            SilenceState::Expired
        } else if now >= self.starts_at
            && self.recurrence.is_none_or(|recurrence| {
                now.since_ms(self.period_start(now)) < recurrence.duration_ms
            })
        {
            SilenceState::Active
        } else {
            SilenceState::Pending
        }
    }

    /// Returns the start of the latest period, or the start time if the silence doesn't recur.
    fn period_start(&self, now: UnixMillis) -> UnixMillis {
        let Some(recurrence) = self.recurrence else {
            return self.starts_at;
        };
        let elapsed = now.since_ms(self.starts_at);
        self.starts_at
            .plus_ms(elapsed - elapsed % recurrence.every_ms)
    }

    /// Describes the silence for the audit log.
    pub(crate) fn describe(&self) -> String {
        let minutes = self.ends_at.since_ms(self.starts_at).div_ceil(60_000);
        let duration = if self.ends_at < NO_END {
            format!("for {minutes} min")
        } else {
            "until removed".to_owned()
        };
        let periods = self.recurrence.map(|recurrence| {
            format!(
                ", active {} min every {} min",
                recurrence.duration_ms / 60_000,
                recurrence.every_ms.get() / 60_000
            )
        });
        format!(
            "{} {duration}{}: {}",
            self.matchers,
            periods.unwrap_or_default(),
            self.comment
        )
    }
}

/// The alert data that silences are evaluated against.
struct Labels<'a> {
    rule: &'a str,
    hostname: &'a str,
    priority: Priority,
    /// The encoded alert; empty if only the rule, hostname and priority are known.
    body: &'a [u8],
    /// Decoded lazily, at most once for all silences.
    decoded: OnceCell<Option<Alert>>,
}

impl<'a> Labels<'a> {
    fn new(rule: &'a str, hostname: &'a str, priority: Priority, body: &'a [u8]) -> Self {
        Self {
            rule,
            hostname,
            priority,
            body,
            decoded: OnceCell::new(),
        }
    }

    fn from_alert(alert: &'a StoredAlert) -> Self {
        Self::new(&alert.rule, &alert.hostname, alert.priority, &alert.body)
    }

    fn alert(&self) -> Option<&Alert> {
        let decode = || {
            decode_alert(self.body)
                .ok()
                .filter(|_| !self.body.is_empty())
        };
        self.decoded.get_or_init(decode).as_ref()
    }
}

impl Matchers {
    pub fn new(matchers: Vec<Matcher>) -> Self {
        Self(matchers)
    }

    /// Iterates over the matchers.
    pub fn iter(&self) -> impl Iterator<Item = &Matcher> {
        self.0.iter()
    }

    /// Returns whether all matchers match the alert.
    pub fn all_match(&self, alert: &StoredAlert) -> bool {
        self.all_match_labels(&Labels::from_alert(alert))
    }

    /// Returns whether all matchers are known to match. The alert is decoded only if the rule,
    /// hostname and priority are inconclusive.
    fn all_match_labels(&self, labels: &Labels<'_>) -> bool {
        let match_without_body = |matcher: &Matcher| {
            matcher.matches_properties(labels.rule, labels.hostname, labels.priority)
        };
        if self
            .0
            .iter()
            .any(|matcher| match_without_body(matcher) == Some(false))
        {
            return false;
        }

        let mut undecided = self
            .0
            .iter()
            .filter(|matcher| match_without_body(matcher).is_none());
        undecided.all(|matcher| labels.alert().is_some_and(|alert| matcher.matches(alert)))
    }

    /// Returns whether the matchers use only labels that have the same value on every host where a
    /// finding occurs.
    fn is_host_independent(&self) -> bool {
        const HOST_INDEPENDENT_KEYS: [&str; 5] =
            ["rule", "priority", "source", "tags", "k8s.ns.name"];
        self.0
            .iter()
            .all(|matcher| HOST_INDEPENDENT_KEYS.contains(&matcher.parts().0))
    }

    /// Returns whether the matchers select specific alerts. An empty set, or one with only
    /// negations, would match nearly everything.
    pub fn is_selective(&self) -> bool {
        self.0.iter().any(Matcher::is_selective)
    }
}

impl PartialEq for Matchers {
    fn eq(&self, other: &Self) -> bool {
        self.0
            .iter()
            .map(Matcher::parts)
            .eq(other.0.iter().map(Matcher::parts))
    }
}

impl Eq for Matchers {}

impl fmt::Display for Matchers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let strings: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        formatter.write_str(&strings.join(", "))
    }
}

impl TryFrom<Vec<String>> for Matchers {
    type Error = MatcherError;

    fn try_from(strings: Vec<String>) -> Result<Self, MatcherError> {
        strings
            .iter()
            .map(|text| Matcher::parse(text))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl From<Matchers> for Vec<String> {
    fn from(matchers: Matchers) -> Self {
        matchers.0.iter().map(ToString::to_string).collect()
    }
}

/// All stored silences, including recently expired ones.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Silences {
    by_id: BTreeMap<Uuid, Silence>,
    /// Number of alerts suppressed by silences that have since been pruned.
    pruned_silence_alerts: u64,
    /// Built lazily, and invalidated whenever a silence is added or removed.
    #[serde(skip)]
    index: Option<Arc<SilenceIndex>>,
}

impl Silences {
    /// Adds a silence, or updates the one with the same ID. An update is rejected if it changes the
    /// matchers or if the silence has expired, because alerts that were already suppressed remain
    /// attributed to the silence.
    pub(crate) fn set(
        &mut self,
        mut silence: Silence,
        now: UnixMillis,
    ) -> Result<(), UserActionError> {
        // A recurring silence's start time anchors its periods, so it may be in the past. A start
        // time of 0 means unset.
        let keeps_start = silence.recurrence.is_some() && silence.starts_at > UnixMillis(0);
        if !keeps_start {
            silence.starts_at = silence.starts_at.max(now);
        }
        if silence.ends_at <= silence.starts_at.max(now) {
            return Err(UserActionError::EndsTooEarly);
        }

        if let Some(existing) = self.by_id.get(&silence.id) {
            if existing.state(now) == SilenceState::Expired || existing.matchers != silence.matchers
            {
                return Err(UserActionError::Immutable);
            }
            // A silence that has already started keeps its start time.
            if existing.starts_at <= now && !keeps_start {
                silence.starts_at = existing.starts_at;
            }
            silence.alerts = existing.alerts;
        } else {
            let unexpired = self
                .iter()
                .filter(|other| other.state(now) != SilenceState::Expired);
            if unexpired.count() >= SILENCES_MAX {
                return Err(UserActionError::TooMany);
            }
        }

        self.by_id.insert(silence.id, silence);
        self.index = None;
        Ok(())
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<&Silence> {
        self.by_id.get(&id)
    }

    /// Expires a silence immediately.
    pub(crate) fn expire(&mut self, id: Uuid, now: UnixMillis) -> Result<(), UserActionError> {
        let silence = self.by_id.get_mut(&id).ok_or(UserActionError::NotFound)?;
        if silence.state(now) == SilenceState::Expired {
            return Err(UserActionError::Expired);
        }
        silence.starts_at = silence.starts_at.min(now);
        silence.ends_at = now;
        silence.updated_at = now;
        Ok(())
    }

    /// Finds an active silence that matches the alert, increments the silence's alert count, and
    /// returns the silence.
    pub(crate) fn suppress(&mut self, alert: &StoredAlert, now: UnixMillis) -> Option<&Silence> {
        if !can_be_silenced(&alert.sender, &alert.rule) {
            return None;
        }

        let index = self.index.get_or_insert_with(|| {
            Arc::new(SilenceIndex::new(
                self.by_id.values().map(Silence::index_entry),
            ))
        });

        let labels = Labels::from_alert(alert);
        let suppresses = |silence: &Silence| {
            silence.state(now) == SilenceState::Active && silence.matchers.all_match_labels(&labels)
        };
        let mut candidates = index.candidates(alert).into_iter();
        let id = candidates.find(|id| self.by_id.get(id).is_some_and(suppresses))?;

        let silence = self.by_id.get_mut(&id)?;
        silence.alerts += 1;
        Some(silence)
    }

    /// Returns whether [`Self::suppress`] would find a silence.
    pub(crate) fn covers_alert(&self, alert: &StoredAlert, now: UnixMillis) -> bool {
        let has_other_hosts = false;
        can_be_silenced(&alert.sender, &alert.rule)
            && self.covers(&Labels::from_alert(alert), has_other_hosts, now)
    }

    /// Returns whether an active silence matches a finding in a notification. If the finding also
    /// occurred on other hosts, only host-independent silences apply.
    pub(crate) fn covers_entry(
        &self,
        entry: &DigestEntry,
        has_other_hosts: bool,
        now: UnixMillis,
    ) -> bool {
        let labels = Labels::new(&entry.rule, &entry.hostname, entry.priority, &entry.body);
        can_be_silenced(&entry.sender, &entry.rule) && self.covers(&labels, has_other_hosts, now)
    }

    /// Like [`Self::covers_entry`], but for findings that a notification only counts instead of
    /// listing them individually.
    pub(crate) fn covers_counted_findings(&self, key: &CountKey, now: UnixMillis) -> bool {
        let labels = Labels::new(&key.rule, &key.hostname, key.priority, &[]);
        can_be_silenced(&key.sender, &key.rule) && self.covers(&labels, key.can_span_hosts, now)
    }

    fn covers(&self, labels: &Labels<'_>, has_other_hosts: bool, now: UnixMillis) -> bool {
        self.active(now)
            .map(|silence| &silence.matchers)
            .filter(|matchers| !has_other_hosts || matchers.is_host_independent())
            .any(|matchers| matchers.all_match_labels(labels))
    }

    pub(crate) fn any_active(&self, now: UnixMillis) -> bool {
        self.active(now).next().is_some()
    }

    fn active(&self, now: UnixMillis) -> impl Iterator<Item = &Silence> {
        self.by_id
            .values()
            .filter(move |silence| silence.state(now) == SilenceState::Active)
    }

    /// Returns whether any silence, or a period of a recurring silence, started in the interval
    /// `(since, now]`.
    pub(crate) fn any_started(&self, since: UnixMillis, now: UnixMillis) -> bool {
        self.by_id
            .values()
            .map(|silence| silence.period_start(now))
            .any(|start| since < start && start <= now)
    }

    /// Removes expired silences that are past retention or over the limit.
    pub(crate) fn prune_expired(&mut self, now: UnixMillis) {
        let mut expired: Vec<(UnixMillis, Uuid)> = self
            .by_id
            .values()
            .filter(|silence| silence.ends_at <= now)
            .map(|silence| (silence.ends_at, silence.id))
            .collect();
        expired.sort_unstable();

        let excess = expired.len().saturating_sub(EXPIRED_MAX);
        for (rank, (ended_at, id)) in expired.into_iter().enumerate() {
            if (rank < excess || now.since_ms(ended_at) >= EXPIRED_RETENTION_MS)
                && let Some(silence) = self.by_id.remove(&id)
            {
                self.pruned_silence_alerts += silence.alerts;
                self.index = None;
            }
        }
    }

    /// Returns the number of alerts suppressed by all silences, including pruned silences.
    pub(crate) fn suppressed_alerts(&self) -> u64 {
        self.pruned_silence_alerts
            + self
                .by_id
                .values()
                .map(|silence| silence.alerts)
                .sum::<u64>()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Silence> {
        self.by_id.values()
    }
}
