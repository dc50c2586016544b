//! Starts, lists and ends watches for an incident's indicators.

mod candidates;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_linux::is_packaged_program;
use tiercel_proto::AlertId;
use tiercel_proto::v1::{OriginFields, agent_response};
use tiercel_rest as rest;
use tiercel_state::{UserAction, Watch, WatchChange, Watches, rfc3339};

use super::report::Report;
use crate::auth::Principal;
use crate::resources::activity::{failure_reason, scope_error, selects_whole_hosts};
use crate::resources::audit::apply_user_action;
use crate::resources::incidents;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

const DURATION_MAX: Duration = Duration::from_hours(90 * 24);

/// Each watch carries its scope, and all watches must fit in one message.
const SCOPE_BYTES_MAX: usize = 1_024;

const AGENT_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct EndQuery {
    /// End only the watch for this value. Default: all of the incident's watches.
    value: Option<String>,
}

/// Lists the active watches. Users with a scope see those that were started with the same scope.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Watches>, ApiError> {
    consistency.wait(&api).await?;
    Ok(Json(rest::Watches {
        watches: visible_watches(&api, &principal),
        missing: Vec::new(),
    }))
}

/// Lists the indicators that can be watched for an incident.
pub(crate) async fn list_candidates(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::WatchCandidates>, ApiError> {
    let report = Report::read(&api, &principal, &id).await?;
    check_scope(&principal)?;
    let candidates = candidates::find(&api, &principal, report).await?;
    Ok(Json(rest::WatchCandidates { candidates }))
}

/// Starts or renews watches, and returns all of the incident's watches.
pub(crate) async fn start(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    Json(body): Json<rest::NewWatches>,
) -> Result<Json<rest::Watches>, ApiError> {
    let expires_at = api.view.now().plus(parse_duration(&body.duration)?);
    let report = Report::read(&api, &principal, &id).await?;
    check_scope(&principal)?;
    let incident = Arc::clone(&report.incident);
    let chosen = choose(
        candidates::find(&api, &principal, report).await?,
        &body.values,
    )?;

    let watches = chosen.into_iter().map(|candidate| Watch {
        value: candidate.value.into(),
        incident: incident.id,
        expires_at,
        author: principal.author.to_string().into(),
        scope: principal.access.scope.clone(),
        exempt_before: (!is_packaged_program(&candidate.source)).then_some(incident.first_at),
    });
    let change = WatchChange::Start(watches.collect());
    apply(&api, &principal, incident.id, change).await
}

/// Ends watches early, and returns the incident's remaining watches.
pub(crate) async fn end(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(query): UrlQuery<EndQuery>,
) -> Result<Json<rest::Watches>, ApiError> {
    let incident = incidents::parse_id(&id)?;
    let change = WatchChange::End {
        incident,
        value: query.value.map(Into::into),
        scope: principal.access.scope.clone(),
    };
    apply(&api, &principal, incident, change).await
}

fn parse_duration(text: &str) -> Result<Duration, ApiError> {
    humantime::parse_duration(text)
        .ok()
        .filter(|duration| (Duration::from_secs(1)..=DURATION_MAX).contains(duration))
        .ok_or_else(|| {
            ApiError::invalid_parameter(
                "duration",
                format!("invalid value `{text}`"),
                "expected a duration of up to 90 days, such as 14days",
            )
        })
}

/// Fails unless agents can apply the user's scope.
fn check_scope(principal: &Principal) -> Result<(), ApiError> {
    let is_too_long = principal.access.scope.len() > SCOPE_BYTES_MAX;
    let length_error =
        is_too_long.then(|| format!("your scope is longer than {SCOPE_BYTES_MAX} bytes"));
    match scope_error(principal.scope()?.as_ref()).or(length_error) {
        Some(reason) => Err(ApiError::Forbidden {
            message: format!("you cannot watch indicators: {reason}"),
            hint: "ask a user with unrestricted scope to watch them".to_owned(),
        }),
        None => Ok(()),
    }
}

fn choose(
    mut candidates: Vec<rest::WatchCandidate>,
    values: &[String],
) -> Result<Vec<rest::WatchCandidate>, ApiError> {
    let invalid = |reason: &str| {
        ApiError::invalid_parameter(
            "values",
            reason,
            "run `tiercelctl watch candidates ID` to list the values",
        )
    };
    let is_candidate = |value: &String| candidates.iter().any(|known| known.value == *value);
    if let Some(value) = values.iter().find(|value| !is_candidate(value)) {
        return Err(invalid(&format!(
            "`{value}` is not one of the incident's indicators"
        )));
    }
    if values.is_empty() {
        return Err(invalid("must not be empty"));
    }

    candidates.retain(|candidate| values.contains(&candidate.value));
    Ok(candidates)
}

async fn apply(
    api: &Api,
    principal: &Principal,
    incident: AlertId,
    change: WatchChange,
) -> Result<Json<rest::Watches>, ApiError> {
    apply_user_action(api, principal, UserAction::ChangeWatches(change)).await?;
    api.operations.catch_up().await?;

    let mut missing = send_to_agents(api).await;
    if let Some(scope) = principal.scope()? {
        let can_list_hosts = selects_whole_hosts(&scope);
        missing.retain(|host| {
            can_list_hosts && scope.matches_alert(&OriginFields::default().to_alert(&host.hostname))
        });
    }

    let incident = incident.to_string();
    let mut watches = visible_watches(api, principal);
    watches.retain(|watch| watch.incident == incident);
    Ok(Json(rest::Watches { watches, missing }))
}

/// Returns the nodes that didn't confirm the watches.
async fn send_to_agents(api: &Api) -> Vec<rest::MissingHost> {
    let mut agents = Vec::new();
    let mut watches = Watches::default();
    api.view.read(&mut |state| {
        agents.extend(state.agents().iter().map(|(name, _)| name.to_string()));
        watches = state.watches().clone();
    });
    agents.sort_unstable();

    let mut responses = api
        .agents
        .query(agents.clone(), watches.to_request(), AGENT_TIMEOUT)
        .await;
    let mut missing = Vec::new();
    for hostname in agents {
        let response = responses.remove(&hostname);
        if response != Some(agent_response::Kind::WatchesVersion(watches.version())) {
            let reason = failure_reason(api, &hostname, response);
            missing.push(rest::MissingHost { hostname, reason });
        }
    }
    missing
}

fn visible_watches(api: &Api, principal: &Principal) -> Vec<rest::Watch> {
    let now = api.view.now();
    let mut watches = Vec::new();
    api.view.read(&mut |state| {
        let active = state.watches().active(now);
        let visible = active.filter(|watch| watch.is_visible_to(&principal.access.scope));
        watches.extend(visible.map(|watch| rest::Watch {
            value: watch.value.to_string(),
            incident: watch.incident.to_string(),
            expires_at: rfc3339(watch.expires_at),
            author: watch.author.to_string(),
            scope: watch.scope.to_string(),
        }));
    });
    watches
}
