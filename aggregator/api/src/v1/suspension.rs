//! `/api/v1/response/suspension`: the switch that changes response on all nodes to dry runs.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_proto::v1::{self, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::UserAction;

use crate::auth::Principal;
use crate::resources::activity::reason_for;
use crate::resources::audit::apply_user_action;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

const TIMEOUT: Duration = Duration::from_secs(6);

/// Says whether response is suspended.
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

/// Changes all nodes to dry runs, and undoes their pauses and isolations.
pub(crate) async fn suspend(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<rest::Suspension>, ApiError> {
    let is_suspended = true;
    set(&api, &principal, is_suspended).await
}

/// Lets each node respond again as its own configuration says.
pub(crate) async fn resume(
    State(api): State<Arc<Api>>,
    principal: Principal,
) -> Result<Json<rest::Suspension>, ApiError> {
    let is_suspended = false;
    set(&api, &principal, is_suspended).await
}

async fn set(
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

    let wanted = v1::SuspendResponse { is_suspended };
    let request = agent_request::Kind::SuspendResponse(wanted);
    let mut answers = api.agents.ask(agents.clone(), request, TIMEOUT).await;

    let mut missing = Vec::new();
    for hostname in agents {
        let answer = answers.remove(&hostname);
        if answer != Some(agent_response::Kind::Suspension(wanted)) {
            let reason = reason_for(api, &hostname, answer);
            missing.push(rest::MissingHost { hostname, reason });
        }
    }
    Ok(Json(rest::Suspension {
        suspended: is_suspended,
        missing,
    }))
}
