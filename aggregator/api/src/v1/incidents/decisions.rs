//! Incident triage and silence proposals.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use tiercel_alert::{Priority, Text};
use tiercel_rest as rest;
use tiercel_state::{AuthorKind, Decision, Incident, Seen, SeenIncident, UserAction};

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::incidents;
use crate::resources::origin_silences;
use crate::server::body::bounded_text;
use crate::server::extract::Json;
use crate::server::query;
use crate::{Api, ApiError};

/// How long to wait for an incident's latest alerts to reach the history, which is updated four
/// times per second.
const HISTORY_WAIT_MAX: Duration = Duration::from_secs(2);
const HISTORY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Acknowledges, resolves, reopens, assigns or comments on incidents. The change is atomic across
/// all of them.
pub(crate) async fn triage(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::NewDecision>,
) -> Result<Json<rest::DecisionResult>, ApiError> {
    let mut decision = parse_decision(&body)?;
    let note = bounded_text("note", body.note)?.into();

    api.operations.catch_up().await?;
    let ids = body.incidents.iter().map(|seen| seen.id.as_str());
    let current = incidents::by_ids(&api, ids)?;
    check_visible(&api, &principal, &current).await?;
    if let Decision::Assign(Some(name)) = &mut decision {
        *name = find_assignee(&api, &principal, name)?;
    }

    let mut seen = Vec::new();
    for (incident, requested) in current.iter().zip(&body.incidents) {
        if matches!(decision, Decision::Resolve(_)) {
            check_revision(incident, requested.revision)?;
        }

        // For a user with a scope, cap the revision at the one that `check_visible` checked,
        // because later findings may be out of scope.
        let revision = if principal.access.scope.is_empty() {
            requested.revision
        } else {
            Some(
                requested
                    .revision
                    .unwrap_or(u64::MAX)
                    .min(incident.revision),
            )
        };
        seen.push(SeenIncident {
            id: incident.id,
            seen: revision.map_or(Seen::Unchecked, Seen::Through),
        });
    }

    let action = UserAction::Decide {
        incidents: seen,
        decision,
        note,
    };
    apply_user_action(&api, &principal, action).await?;
    tracing::info!(
        action = body.action.as_str(),
        incidents = current.len(),
        author = %principal.author,
        "incidents triaged"
    );

    let updated = current
        .iter()
        .filter_map(|incident| incidents::get(&api, incident.id))
        .collect();
    let visible = incidents::restrict_to_scope(&api, &principal, updated).await?;
    let results = visible
        .incidents
        .iter()
        .map(|incident| incidents::describe(incident));
    Ok(Json(rest::DecisionResult {
        incidents: results.collect(),
    }))
}

/// Proposes a single silence, limited to one origin, for incidents that the user is marking as
/// expected. Doesn't create the silence.
pub(crate) async fn propose_silence(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::NewSilenceProposal>,
) -> Result<Json<rest::SilenceProposal>, ApiError> {
    api.operations.catch_up().await?;
    let incidents = incidents::by_ids(&api, body.incidents.iter().map(String::as_str))?;
    wait_for_history(&api, &incidents).await;
    check_visible(&api, &principal, &incidents).await?;

    let mut filter = principal.filter()?;
    let priority_matcher = origin_silences::visible_priority_matcher(Priority::Notice);
    filter
        .conditions
        .extend(query::conditions([&priority_matcher])?);
    let proposal = origin_silences::propose(&api, &incidents, filter, body).await?;
    Ok(Json(proposal))
}

fn parse_decision(body: &rest::NewDecision) -> Result<Decision, ApiError> {
    match &body.action {
        rest::DecisionAction::Acknowledge => Ok(Decision::Acknowledge),
        rest::DecisionAction::Reopen => Ok(Decision::Reopen),
        rest::DecisionAction::Resolve => {
            let name = body.classification.clone().unwrap_or_default();
            Ok(Decision::Resolve(Some(incidents::parse_classification(
                name.as_str(),
            )?)))
        }
        rest::DecisionAction::Assign => {
            let name = body.assignee.as_deref().unwrap_or_default().trim();
            let name = bounded_text("assignee", name.to_owned())?;
            Ok(Decision::Assign((!name.is_empty()).then(|| name.into())))
        }
        rest::DecisionAction::Comment if body.note.trim().is_empty() => Err(
            ApiError::invalid_parameter("note", "must not be empty", "provide the comment text"),
        ),
        rest::DecisionAction::Comment => Ok(Decision::Comment),
        rest::DecisionAction::Unknown(action) => Err(ApiError::invalid_parameter(
            "action",
            format!("unknown value `{action}`"),
            "expected acknowledge, resolve, reopen, assign or comment",
        )),
    }
}

/// Returns the enabled account with this name, or else the only one that has it as its single
/// sign-on name. Certificate holders have no account, so they can be assigned only by themselves.
fn find_assignee(api: &Api, principal: &Principal, name: &Text) -> Result<Text, ApiError> {
    if principal.author.kind == AuthorKind::Certificate && principal.author.name == *name {
        return Ok(name.clone());
    }

    let mut accounts = Vec::new();
    api.view.read(&mut |state| {
        let is_account_name = state.user(name).is_some();
        let matching = state.users().filter(|(account, user)| {
            let has_sso_name = user.oidc().is_some_and(|identity| identity.name == *name);
            !user.is_disabled && (*account == name || (has_sso_name && !is_account_name))
        });
        accounts = matching.map(|(account, _)| account.clone()).collect();
    });

    match accounts.as_slice() {
        [account] => Ok(account.clone()),
        [] => Err(ApiError::invalid_parameter(
            "assignee",
            format!("user `{name}` does not exist or is disabled"),
            "check the spelling; a single sign-on user must have logged in once",
        )),
        _ => Err(ApiError::invalid_parameter(
            "assignee",
            format!("several users are named `{name}`: {}", accounts.join(", ")),
            "use one of these account names",
        )),
    }
}

/// Fails if the incident has gained findings since the revision that the user saw. The state
/// machine also checks this, but its error doesn't identify the incident.
fn check_revision(incident: &Incident, seen_revision: Option<u64>) -> Result<(), ApiError> {
    if seen_revision.is_none_or(|seen| seen >= incident.revision) {
        return Ok(());
    }
    Err(ApiError::UnseenFindings {
        message: format!(
            "incident {} ({}) has new findings since you last viewed it",
            incident.id, incident.origin
        ),
    })
}

/// Fails unless the user can see every alert in these incidents. For example, a workload's incident
/// can include alerts from hosts outside the user's scope.
async fn check_visible(
    api: &Api,
    principal: &Principal,
    targets: &[Arc<Incident>],
) -> Result<(), ApiError> {
    if principal.access.scope.is_empty() {
        return Ok(());
    }

    wait_for_history(api, targets).await;
    let visible = incidents::restrict_to_scope(api, principal, targets.to_vec()).await?;

    for incident in targets {
        let part = visible.incidents.iter().find(|part| part.id == incident.id);
        let scoped = part.ok_or_else(|| incidents::not_found(incident.id))?;
        if scoped.alerts < incident.alerts {
            return Err(ApiError::Rejected {
                message: format!(
                    "incident {} includes alerts that are outside your scope or missing from the \
                     history",
                    incident.id
                ),
                hint: "nothing was changed; ask a user with unrestricted scope to triage it"
                    .to_owned(),
            });
        }
    }
    Ok(())
}

/// Waits up to [`HISTORY_WAIT_MAX`] for this member's history to catch up with the incidents'
/// latest alert.
async fn wait_for_history(api: &Api, incidents: &[Arc<Incident>]) {
    let last_at = incidents.iter().map(|incident| incident.last_at).max();
    let started = Instant::now();

    while api.history.head().map(|head| head.received_at) < last_at
        && started.elapsed() < HISTORY_WAIT_MAX
    {
        tokio::time::sleep(HISTORY_POLL_INTERVAL).await;
    }
}
