//! `/api/v1/response/suspension`: a kill switch that puts response actions on every node into
//! dry-run mode.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_proto::v1::{self, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::UserAction;

use crate::auth::Principal;
use crate::resources::activity::failure_reason;
use crate::resources::audit::apply_user_action;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

const TIMEOUT: Duration = Duration::from_secs(6);

/// Returns whether response actions are suspended.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Suspension>, ApiError> {
    consistency.wait(&api).await?;

    let mut suspension = rest::Suspension::default();
    api.view
        .read(&mut |state| suspension.suspended = state.is_response_suspended());
    Ok(Json(suspension))
}

/// Switches all nodes to dry-run mode and undoes active pauses and isolations.
pub(crate) async fn suspend(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<rest::Suspension>, ApiError> {
    let is_suspended = true;
    set_suspended(&api, &principal, is_suspended).await
}

/// Resumes response actions according to each node's own configuration.
pub(crate) async fn resume(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<rest::Suspension>, ApiError> {
    let is_suspended = false;
    set_suspended(&api, &principal, is_suspended).await
}

async fn set_suspended(
    api: &Api,
    principal: &Principal,
    is_suspended: bool,
) -> Result<Json<rest::Suspension>, ApiError> {
    apply_user_action(api, principal, UserAction::SuspendResponse { is_suspended }).await?;

    let mut agents = Vec::new();
    api.view.read(&mut |state| {
        agents.extend(state.agents().iter().map(|(name, _)| name.to_string()));
    });
    agents.sort_unstable();

    let desired = v1::SuspendResponse { is_suspended };
    let request = agent_request::Kind::SuspendResponse(desired);
    let mut responses = api.agents.query(agents.clone(), request, TIMEOUT).await;

    let mut missing = Vec::new();
    for hostname in agents {
        let response = responses.remove(&hostname);
        if response != Some(agent_response::Kind::Suspension(desired)) {
            let reason = failure_reason(api, &hostname, response);
            missing.push(rest::MissingHost { hostname, reason });
        }
    }
    Ok(Json(rest::Suspension {
        suspended: is_suspended,
        missing,
    }))
}
