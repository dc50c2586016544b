//! Finds the incidents that are linked to an incident and visible to the user.

use std::collections::HashMap;
use std::sync::Arc;

use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Backend, HistoryError, Query};
use tiercel_investigation::links::{Link, NodesByAddress, TokenUses, strongest_link};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::Incident;

use crate::auth::Principal;
use crate::resources::activity::scope_error;
use crate::resources::fair_share::truncate;
use crate::resources::incidents::{self, Urgency};
use crate::resources::search;
use crate::{Api, ApiError};

/// An indicator that appears in more than this many other incidents is too common to link them.
const INDICATOR_MATCHES_MAX: usize = 10;
/// Maximum number of indicators of each kind to look up per incident.
const LOOKUPS_PER_KIND_MAX: usize = 8;

/// Maximum number of related incidents in a response.
const RELATED_MAX: usize = 50;

#[derive(Debug, Default)]
pub(super) struct RelatedIncidents {
    /// Up to [`RELATED_MAX`] incidents. Those that only share the incident group come last.
    pub(super) incidents: Vec<rest::RelatedIncident>,
    pub(super) total: usize,
}

/// Returns the related incidents that are visible to the user. `watched` maps earlier incidents to
/// the watched value that this incident matched.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    indicators: &[rest::Indicator],
    mut watched: HashMap<AlertId, String>,
) -> Result<RelatedIncidents, ApiError> {
    let mut shared = find_by_indicators(api, principal, incident, indicators).await?;
    let mut links: HashMap<AlertId, Link> = HashMap::new();
    let mut candidates = Vec::new();
    api.view.read(&mut |state| {
        let nodes = NodesByAddress::from_state(state);
        let tokens = TokenUses::from_origins(state.incidents().map(|incident| &incident.origin));
        for other in state.incidents().filter(|other| other.id != incident.id) {
            // Any other link takes precedence over a shared group.
            let link = strongest_link(incident, other, &nodes, &tokens);
            let strong = link.clone().filter(|link| *link != Link::SameGroup);
            let same_indicator = shared.remove(&other.id).map(Link::SameIndicator);
            let watch = watched.remove(&other.id).map(Link::Watched);
            if let Some(link) = watch.or(strong).or(same_indicator).or(link) {
                links.insert(other.id, link);
                candidates.push(Arc::clone(other));
            }
        }
    });

    let mut visible = incidents::restrict_to_scope(api, principal, candidates)
        .await?
        .incidents;
    visible.sort_by_cached_key(|other| {
        let is_same_group = links[&other.id] == Link::SameGroup;
        (is_same_group, Urgency::from_incident(other), other.id)
    });

    let shown = truncate(visible.iter().collect(), RELATED_MAX, |other| {
        &other.contributors
    });
    let results = shown.kept.into_iter().map(|other| {
        let (relation, reason) = links[&other.id].describe(other);
        rest::RelatedIncident {
            incident: incidents::describe(other),
            relation,
            reason,
        }
    });
    Ok(RelatedIncidents {
        incidents: results.collect(),
        total: visible.len(),
    })
}

/// Finds other incidents that share a rare hash, URL or outside address with `incident`. Maps each
/// incident's ID to the first indicator that it shares.
async fn find_by_indicators(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    indicators: &[rest::Indicator],
) -> Result<HashMap<AlertId, rest::Indicator>, ApiError> {
    let mut candidates = Vec::new();
    for kind in [
        rest::IndicatorKind::Hash,
        rest::IndicatorKind::Url,
        rest::IndicatorKind::Address,
    ] {
        let notable = indicators
            .iter()
            .filter(|indicator| indicator.kind == kind && !indicator.routine);
        candidates.extend(notable.take(LOOKUPS_PER_KIND_MAX).cloned());
    }
    if candidates.is_empty() || scope_error(principal.scope()?.as_ref()).is_some() {
        return Ok(HashMap::new());
    }

    let own_id = incident.id;
    let query = Query {
        filter: principal.filter()?,
        ..Query::default()
    };
    let find_shared = move |history: &dyn Backend, query: &Query| -> Result<_, HistoryError> {
        // Stored activity is tagged with its indicators.
        let find_other_incidents = |indicators: &[rest::Indicator]| {
            let tags = Vec::from_iter(indicators.iter().map(|indicator| quote(&indicator.value)))
                .join(",");
            let Ok(condition) = SearchCondition::parse(&format!("tags intersects ({tags})")) else {
                return Ok(Vec::new());
            };
            let mut query = query.clone();
            query.filter.conditions.push(condition);

            let (found, _) = history.incidents(&query)?;
            Ok::<_, HistoryError>(Vec::from_iter(found.into_keys().filter(|id| *id != own_id)))
        };

        // Fast path: most incidents share no indicators, so first search for all of the indicators
        // together.
        let mut shared = HashMap::new();
        if find_other_incidents(&candidates)?.is_empty() {
            return Ok(shared);
        }
        for indicator in &candidates {
            let others = find_other_incidents(std::slice::from_ref(indicator))?;
            for id in others
                .iter()
                .filter(|_| others.len() <= INDICATOR_MATCHES_MAX)
            {
                shared.entry(*id).or_insert_with(|| indicator.clone());
            }
        }
        Ok(shared)
    };

    // A database keeps activity longer, but the page must not depend on it. Errors are logged.
    if let Some(database) = api.backend().activity()
        && let Ok(shared) =
            search::run_with_backend(api, database, query.clone(), find_shared.clone()).await
    {
        return Ok(shared);
    }
    search::run_with_backend(api, api.history.activity(), query, find_shared).await
}
