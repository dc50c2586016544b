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
use crate::delivery::digest::{DigestEntry, Kind};
use crate::{StoredAlert, UnixMillis, UserActionError, decode_alert};

/// Limit for pending and active silences. Those that the index cannot rule out are compared with
/// each accepted alert.
pub(crate) const SILENCES_MAX: usize = 1_000;

/// Limit for expired silences that are still listed. Beyond it the one that ended first is removed.
const OVER_MAX: usize = 1_000;

/// How long an expired silence is listed.
const OVER_SHOWN_MS: u64 = 5 * 24 * 3_600_000;

/// The start of the year 9999. A silence that ends then or later lasts until it's removed.
const NO_END: UnixMillis = UnixMillis(253_370_764_800_000);

/// Matchers that must all match. They are sent and stored as text.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Matchers(Vec<Matcher>);

/// Suppresses the matching alerts for a time.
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
    /// User who created it.
    pub author: Text,
    /// Reason given by the user.
    pub comment: Text,
    /// When it was created or last changed.
    pub updated_at: UnixMillis,
    /// Number of alerts that the silence has suppressed. An alert is counted by one silence at
    /// most.
    pub alerts: u64,
    /// `None` if the silence is active all the time from its start to its end.
    pub recurrence: Option<Recurrence>,
}

/// Limits a silence to recurring periods. The first period begins at the start time of the silence,
/// and between the periods the silence is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recurrence {
    /// The time from the start of one period to the start of the next.
    pub every_ms: NonZeroU64,
    pub duration_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum SilenceState {
    /// The start time is in the future.
    Pending,
    /// The silence suppresses alerts.
    Active,
    /// The end time has passed.
    Expired,
}

impl SilenceState {
    pub const ALL: [Self; 3] = [Self::Active, Self::Pending, Self::Expired];

    /// Name, as in Alertmanager.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl Silence {
    /// Returns the state at this time.
    pub fn state(&self, now: UnixMillis) -> SilenceState {
        if now >= self.ends_at {
            SilenceState::Expired
        } else if now >= self.starts_at
            && self
                .recurrence
                .is_none_or(|period| now.since_ms(self.began_at(now)) < period.duration_ms)
        {
            SilenceState::Active
        } else {
            SilenceState::Pending
        }
    }

    /// Returns when the latest period began, or the start time if the silence does not recur.
    fn began_at(&self, now: UnixMillis) -> UnixMillis {
        let Some(recurrence) = self.recurrence else {
            return self.starts_at;
        };
        let passed = now.since_ms(self.starts_at);
        self.starts_at
            .plus_ms(passed - passed % recurrence.every_ms)
    }

    /// Describes the silence for the audit log.
    pub(crate) fn describe(&self) -> String {
        let minutes = self.ends_at.since_ms(self.starts_at).div_ceil(60_000);
        let duration = if self.ends_at < NO_END {
            format!("for {minutes} min")
        } else {
            "until removed".to_owned()
        };
        let periods = self.recurrence.map(|period| {
            format!(
                ", {} min of every {}",
                period.duration_ms / 60_000,
                period.every_ms.get() / 60_000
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

/// What is known about an alert for which silences are evaluated.
struct Labels<'a> {
    rule: &'a str,
    hostname: &'a str,
    priority: Priority,
    /// The encoded alert; empty if only the other labels are known.
    body: &'a [u8],
    /// The alert is decoded when the first matcher needs it, and only once for all silences.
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

    fn of_alert(alert: &'a StoredAlert) -> Self {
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
    pub fn hold(&self, alert: &StoredAlert) -> bool {
        self.hold_for(&Labels::of_alert(alert))
    }

    /// Returns whether all matchers are known to match. The alert is decoded only if rule, host name
    /// and priority do not decide.
    fn hold_for(&self, labels: &Labels<'_>) -> bool {
        let head =
            |matcher: &Matcher| matcher.matches_head(labels.rule, labels.hostname, labels.priority);
        if self.0.iter().any(|matcher| head(matcher) == Some(false)) {
            return false;
        }

        let mut rest = self.0.iter().filter(|matcher| head(matcher).is_none());
        rest.all(|matcher| labels.alert().is_some_and(|alert| matcher.matches(alert)))
    }

    /// Whether the matchers test only what the alerts of a finding have in common on all hosts.
    fn include_all_hosts(&self) -> bool {
        const COMMON: [&str; 5] = ["rule", "priority", "source", "tags", "k8s.ns.name"];
        self.0
            .iter()
            .all(|matcher| COMMON.contains(&matcher.parts().0))
    }

    /// Whether the matchers select specific alerts. Without matchers, or with negations only, they
    /// would match nearly everything.
    pub fn are_selective(&self) -> bool {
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
        let texts: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        formatter.write_str(&texts.join(", "))
    }
}

impl TryFrom<Vec<String>> for Matchers {
    type Error = MatcherError;

    fn try_from(texts: Vec<String>) -> Result<Self, MatcherError> {
        texts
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

/// All listed silences.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Silences {
    by_id: BTreeMap<Uuid, Silence>,
    /// Alerts suppressed by silences that were removed.
    expired_alerts: u64,
    /// The index that finds the silences that can match an alert. It is built on demand, and
    /// dropped whenever a silence is added or removed.
    #[serde(skip)]
    index: Option<Arc<SilenceIndex>>,
}

impl Silences {
    /// Adds a silence, or updates the one with the same ID. Suppressed alerts stay counted by their
    /// silence, so an expired silence and the matchers of a silence cannot be changed.
    pub(crate) fn set(
        &mut self,
        mut silence: Silence,
        now: UnixMillis,
    ) -> Result<(), UserActionError> {
        // The start time of a recurring silence says at which time of the day its periods begin, so
        // it may be in the past. A start time of 0 means that none was given.
        let keeps_start = silence.recurrence.is_some() && silence.starts_at > UnixMillis(0);
        if !keeps_start {
            silence.starts_at = silence.starts_at.max(now);
        }
        if silence.ends_at <= silence.starts_at.max(now) {
            return Err(UserActionError::EndsTooEarly);
        }

        if let Some(known) = self.by_id.get(&silence.id) {
            if known.state(now) == SilenceState::Expired || known.matchers != silence.matchers {
                return Err(UserActionError::Unchangeable);
            }
            // A silence that has already started keeps its start time.
            if known.starts_at <= now && !keeps_start {
                silence.starts_at = known.starts_at;
            }
            silence.alerts = known.alerts;
        } else {
            let unexpired = self
                .iter()
                .filter(|known| known.state(now) != SilenceState::Expired);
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
    pub(crate) fn end(&mut self, id: Uuid, now: UnixMillis) -> Result<(), UserActionError> {
        let silence = self.by_id.get_mut(&id).ok_or(UserActionError::Unknown)?;
        if silence.state(now) == SilenceState::Expired {
            return Err(UserActionError::Over);
        }
        silence.starts_at = silence.starts_at.min(now);
        silence.ends_at = now;
        silence.updated_at = now;
        Ok(())
    }

    /// Returns the active silence that suppresses the alert, and counts the alert.
    pub(crate) fn suppress(&mut self, alert: &StoredAlert, now: UnixMillis) -> Option<&Silence> {
        let index = self
            .index
            .get_or_insert_with(|| Arc::new(SilenceIndex::new(self.by_id.values())));

        let labels = Labels::of_alert(alert);
        let suppresses = |silence: &Silence| {
            silence.state(now) == SilenceState::Active && silence.matchers.hold_for(&labels)
        };
        let mut candidates = index.candidates(alert).into_iter();
        let id = candidates.find(|id| self.by_id.get(id).is_some_and(suppresses))?;

        let silence = self.by_id.get_mut(&id)?;
        silence.alerts += 1;
        Some(silence)
    }

    /// Returns whether an active silence matches a finding in a notification. If the finding has
    /// other hosts than that of the entry, the silence must not depend on the host.
    pub(crate) fn cover_entry(
        &self,
        entry: &DigestEntry,
        has_other_hosts: bool,
        now: UnixMillis,
    ) -> bool {
        let labels = Labels::new(&entry.rule, &entry.hostname, entry.priority, &entry.body);
        self.cover(&labels, has_other_hosts, now)
    }

    /// Returns whether an active silence matches all findings of a kind that a notification counts.
    pub(crate) fn cover_kind(&self, kind: &Kind, now: UnixMillis) -> bool {
        let labels = Labels::new(&kind.rule, &kind.hostname, kind.priority, &[]);
        self.cover(&labels, kind.can_span_hosts, now)
    }

    fn cover(&self, labels: &Labels<'_>, has_other_hosts: bool, now: UnixMillis) -> bool {
        self.active(now)
            .map(|silence| &silence.matchers)
            .filter(|matchers| !has_other_hosts || matchers.include_all_hosts())
            .any(|matchers| matchers.hold_for(labels))
    }

    pub(crate) fn are_any_active(&self, now: UnixMillis) -> bool {
        self.active(now).next().is_some()
    }

    fn active(&self, now: UnixMillis) -> impl Iterator<Item = &Silence> {
        self.by_id
            .values()
            .filter(move |silence| silence.state(now) == SilenceState::Active)
    }

    /// Whether a silence started after `before` and not later than `now`.
    pub(crate) fn any_began(&self, before: UnixMillis, now: UnixMillis) -> bool {
        self.by_id
            .values()
            .map(|silence| silence.began_at(now))
            .any(|began_at| before < began_at && began_at <= now)
    }

    /// Removes silences that expired long ago, and the oldest beyond the limit.
    pub(crate) fn expire(&mut self, now: UnixMillis) {
        let mut over: Vec<(UnixMillis, Uuid)> = self
            .by_id
            .values()
            .filter(|silence| silence.ends_at <= now)
            .map(|silence| (silence.ends_at, silence.id))
            .collect();
        over.sort_unstable();

        let beyond_bound = over.len().saturating_sub(OVER_MAX);
        for (rank, (ended_at, id)) in over.into_iter().enumerate() {
            if (rank < beyond_bound || now.since_ms(ended_at) >= OVER_SHOWN_MS)
                && let Some(silence) = self.by_id.remove(&id)
            {
                self.expired_alerts += silence.alerts;
                self.index = None;
            }
        }
    }

    /// Alerts suppressed by all silences, including removed ones.
    pub(crate) fn alerts(&self) -> u64 {
        self.expired_alerts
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
