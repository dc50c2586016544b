//! Decisions about incidents, and the silences that are offered with them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use tiercel_alert::Priority;
use tiercel_rest as rest;
use tiercel_state::{Decision, Incident, SeenIncident, UserAction};

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::incidents;
use crate::resources::origin_silences;
use crate::server::body::bounded_text;
use crate::server::extract::Json;
use crate::server::query;
use crate::{Api, ApiError};

/// How long a request waits for the history to get the latest alerts of its incidents. The history
/// is written four times a second.
const HISTORY_WAIT_MAX: Duration = Duration::from_secs(2);
const HISTORY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Acknowledges, resolves, reopens, assigns or comments on incidents. If the decision fails for one
/// incident, none is changed.
pub(crate) async fn decide(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(posted): Json<rest::NewDecision>,
) -> Result<Json<rest::DecisionResult>, ApiError> {
    let decision = parse_decision(&posted)?;
    let note = bounded_text("note", posted.note)?.into();

    api.operations.catch_up().await?;
    let ids = posted.incidents.iter().map(|seen| seen.id.as_str());
    let current = incidents::by_ids(&api, ids)?;
    check_visible(&api, &principal, &current).await?;

    let mut seen = Vec::new();
    for (incident, posted) in current.iter().zip(&posted.incidents) {
        if matches!(decision, Decision::Resolve(_)) {
            check_revision(incident, posted.revision)?;
        }

        // The scope was checked for the current revision. Later findings may be outside of it.
        let revision = if principal.access.scope.is_empty() {
            posted.revision
        } else {
            Some(posted.revision.unwrap_or(u64::MAX).min(incident.revision))
        };
        seen.push(SeenIncident {
            id: incident.id,
            revision,
        });
    }

    let action = UserAction::Decide {
        incidents: seen,
        decision,
        note,
    };
    apply_user_action(&api, &principal, action).await?;
    tracing::info!(
        action = posted.action.as_str(),
        incidents = current.len(),
        author = %principal.author,
        "decided about incidents"
    );

    let decided = current
        .iter()
        .filter_map(|incident| incidents::get(&api, incident.id))
        .collect();
    let decided = incidents::restrict(&api, &principal, decided).await?;
    let described = decided
        .incidents
        .iter()
        .map(|incident| incidents::describe(incident));
    Ok(Json(rest::DecisionResult {
        incidents: described.collect(),
    }))
}

/// Proposes one silence for expected incidents, scoped by their origin. Nothing is changed.
pub(crate) async fn propose_silence(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(posted): Json<rest::NewSilenceProposal>,
) -> Result<Json<rest::SilenceProposal>, ApiError> {
    api.operations.catch_up().await?;
    let incidents = incidents::by_ids(&api, posted.incidents.iter().map(String::as_str))?;
    wait_for_history(&api, &incidents).await;
    check_visible(&api, &principal, &incidents).await?;

    let mut filter = principal.filter()?;
    let noticed = origin_silences::noticed(Priority::Notice);
    filter.conditions.extend(query::conditions([&noticed])?);
    let proposal = origin_silences::propose(&api, &incidents, filter, posted).await?;
    Ok(Json(proposal))
}

fn parse_decision(posted: &rest::NewDecision) -> Result<Decision, ApiError> {
    match &posted.action {
        rest::DecisionAction::Acknowledge => Ok(Decision::Acknowledge),
        rest::DecisionAction::Reopen => Ok(Decision::Reopen),
        rest::DecisionAction::Resolve => {
            let name = posted.classification.clone().unwrap_or_default();
            Ok(Decision::Resolve(incidents::parse_classification(
                name.as_str(),
            )?))
        }
        rest::DecisionAction::Assign => {
            let name = posted.assignee.as_deref().unwrap_or_default().trim();
            let name = bounded_text("assignee", name.to_owned())?;
            Ok(Decision::Assign((!name.is_empty()).then(|| name.into())))
        }
        rest::DecisionAction::Comment if posted.note.trim().is_empty() => Err(ApiError::parameter(
            "note",
            "empty",
            "the text of the comment",
        )),
        rest::DecisionAction::Comment => Ok(Decision::Comment),
        rest::DecisionAction::Unknown(action) => Err(ApiError::parameter(
            "action",
            format!("`{action}` is unknown"),
            "acknowledge, resolve, reopen, assign or comment",
        )),
    }
}

/// Fails if the incident has findings that are not part of the revision that the user has seen. The
/// state checks this too, but its error does not name the incident.
fn check_revision(incident: &Incident, seen: Option<u64>) -> Result<(), ApiError> {
    if seen.is_none_or(|seen| seen >= incident.revision) {
        return Ok(());
    }
    Err(ApiError::UnseenFindings {
        message: format!(
            "incident {} ({}) has new findings since you read it",
            incident.id, incident.origin
        ),
    })
}

/// Fails unless the user may see every alert of these incidents. The incident of a workload, for
/// example, can have alerts on hosts outside of the user's scope.
async fn check_visible(
    api: &Api,
    principal: &Principal,
    wholes: &[Arc<Incident>],
) -> Result<(), ApiError> {
    if principal.access.scope.is_empty() {
        return Ok(());
    }

    wait_for_history(api, wholes).await;
    let visible = incidents::restrict(api, principal, wholes.to_vec()).await?;

    for whole in wholes {
        let part = visible.incidents.iter().find(|part| part.id == whole.id);
        let part = part.ok_or_else(|| incidents::not_found(whole.id))?;
        if part.alerts < whole.alerts {
            return Err(ApiError::Rejected {
                message: format!(
                    "incident {} also has alerts that are outside of your scope, or not in the history",
                    whole.id
                ),
                hint: "nothing has changed; a user without a scope can decide about it".to_owned(),
            });
        }
    }
    Ok(())
}

/// Waits until the history of this node has reached the latest alert of the incidents, but not
/// longer than [`HISTORY_WAIT_MAX`].
async fn wait_for_history(api: &Api, incidents: &[Arc<Incident>]) {
    let last_at = incidents.iter().map(|incident| incident.last_at).max();
    let started = Instant::now();

    while api.history.head().map(|head| head.received_at) < last_at
        && started.elapsed() < HISTORY_WAIT_MAX
    {
        tokio::time::sleep(HISTORY_POLL_INTERVAL).await;
    }
}
