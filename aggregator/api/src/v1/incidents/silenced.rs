//! Finds the silenced alerts that belong in an incident's timeline. Silenced alerts aren't part of
//! any incident, but the timeline shows them because an attacker's first steps often look like the
//! routine work that was silenced.

use tiercel_alert::Alert;
use tiercel_detection::search::SearchCondition;
use tiercel_history::{Filter, Query};
use tiercel_state::{Incident, Sender, StoredAlert, UnixMillis};

use crate::ApiError;
use crate::resources::origin_silences;
use crate::server::query;

/// How far the timeline reaches back before the incident's first alert.
const LOOKBACK_MS: u64 = 3_600_000;

/// Returns a query for silenced alerts with the same origin fields as `example`, one of the
/// incident's alerts. Returns `None` if the incident has no single origin.
pub(super) fn alerts_query(
    incident: &Incident,
    example: &Alert,
    mut filter: Filter,
) -> Result<Option<Query>, ApiError> {
    let Some(matchers) = origin_silences::same_origin_matchers(&incident.origin, example) else {
        return Ok(None);
    };
    let is_silenced =
        SearchCondition::parse("outcome = silenced").expect("condition should be valid");
    filter.conditions.push(is_silenced);
    filter.conditions.extend(query::conditions(&matchers)?);

    Ok(Some(Query {
        filter,
        since: Some(UnixMillis(incident.first_at.0.saturating_sub(LOOKBACK_MS))),
        until: Some(incident.ends_at),
        ..Query::default()
    }))
}

/// Returns whether an alert really has the incident's origin. Unlike [`alerts_query`], this
/// considers the sender, so one node can't plant alerts in another node's timeline.
pub(super) fn has_origin(incident: &Incident, alert: &Alert, sender: &Sender) -> bool {
    let stored = StoredAlert::new(alert, sender.clone(), Vec::new().into());
    stored.origin.key == incident.origin.key
}
