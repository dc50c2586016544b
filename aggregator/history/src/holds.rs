//! Holds mark the incidents whose alerts and activity are *evidence*. Evidence never expires, and
//! `evidence.rs` decides how much of it is safe from eviction.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use rustc_hash::FxHashMap;
use tiercel_alert::OriginKind;
use tiercel_proto::AlertId;
use tiercel_state::{Incident, IncidentStatus, UnixMillis};

use crate::block::AlertMetadata;
use crate::record::Span;

/// How long a dismissed incident keeps its evidence, so that a wrong verdict can be undone.
const RELEASE_DELAY_MS: u64 = 24 * 3_600_000;

/// Why an alert is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum HoldReason {
    /// A user has acknowledged, assigned or confirmed its incident.
    Triaged,
    /// Its incident is waiting for triage.
    Open,
    /// A user recently resolved its incident as benign or false positive.
    Dismissed,
    /// The alert is newer than the holds, so its incident may turn out to need it.
    Unknown,
}

/// A hold on one incident's evidence.
#[derive(Debug, Clone, Copy)]
pub struct Hold {
    pub(crate) incident: AlertId,
    pub(crate) reason: HoldReason,
    pub(crate) first_at: UnixMillis,
    pub(crate) ends_at: UnixMillis,
}

impl Hold {
    /// Returns a hold if the incident is unresolved, confirmed or recently dismissed.
    pub fn for_incident(incident: &Incident, now: UnixMillis) -> Option<Self> {
        let reason = match incident.status {
            IncidentStatus::Open if incident.assignee.is_none() => HoldReason::Open,
            IncidentStatus::Open | IncidentStatus::Acknowledged => HoldReason::Triaged,
            IncidentStatus::Resolved if incident.is_confirmed() => HoldReason::Triaged,
            IncidentStatus::Resolved if was_recently_dismissed(incident, now) => {
                HoldReason::Dismissed
            }
            IncidentStatus::Resolved | IncidentStatus::Expired => return None,
        };
        Some(Self {
            incident: incident.id,
            reason,
            first_at: incident.first_at,
            ends_at: incident.ends_at,
        })
    }
}

/// Uses the last log entry, because a user can push the verdict's own entry out of the log. A
/// security incident that was resolved without a verdict counts too.
fn was_recently_dismissed(incident: &Incident, now: UnixMillis) -> bool {
    (incident.classification.is_some() || incident.origin.kind != OriginKind::Component)
        && incident
            .log
            .last()
            .is_some_and(|entry| now.since_ms(entry.at) < RELEASE_DELAY_MS)
}

/// All holds at one point in time.
#[derive(Debug)]
pub struct Holds {
    by_incident: FxHashMap<AlertId, Hold>,
    as_of: UnixMillis,
    /// When the oldest held incident began.
    pub(crate) oldest_at: Option<UnixMillis>,
}

impl Holds {
    /// `as_of` is the time of the replicated state that the holds were read from.
    pub fn new(holds: &[Hold], as_of: UnixMillis) -> Self {
        Self {
            by_incident: holds.iter().map(|hold| (hold.incident, *hold)).collect(),
            as_of,
            oldest_at: holds.iter().map(|hold| hold.first_at).min(),
        }
    }

    /// Holds nothing, not even future alerts.
    pub fn none() -> Self {
        Self::new(&[], UnixMillis(u64::MAX))
    }

    /// Returns why an alert is held, or `None` if it isn't evidence.
    pub(crate) fn reason(&self, alert: &AlertMetadata) -> Option<HoldReason> {
        match self.by_incident.get(&alert.incident?) {
            Some(hold) => Some(hold.reason),
            None => (alert.cursor.received_at >= self.as_of).then_some(HoldReason::Unknown),
        }
    }

    /// Returns a value that changes whenever [`Self::reason`] changes for an alert in `span`.
    pub(crate) fn checksum(&self, span: Span) -> u64 {
        let unknown_since = (self.as_of <= span.through.received_at).then_some(self.as_of.0);
        self.by_incident
            .values()
            .filter(|hold| {
                hold.first_at <= span.through.received_at && hold.ends_at >= span.after.received_at
            })
            .map(|hold| hash((hold.incident, hold.reason)))
            .fold(hash(unknown_since), u64::wrapping_add)
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
