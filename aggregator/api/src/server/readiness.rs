//! `/readyz`: reports whether this member can serve requests, along with its components.

use std::sync::Arc;

use axum::extract::{self, Request};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use tiercel_health::{Check, Component, ComponentKind, State};
use tiercel_http_server::Json;
use tiercel_raft::describe_component;

use crate::{Api, ApiError, ClusterView};

/// Paths that a quarantined member still serves.
const QUARANTINE_EXEMPT_PATHS: [&str; 2] = ["/api/v1/status", "/api/v1/cluster/doctor"];

/// Returns why this member isn't ready, or `None` if it is.
pub(crate) fn unready_reason(view: &dyn ClusterView) -> Option<String> {
    // A failed `state` component means that the member is quarantined. Report it as the root cause,
    // because quarantine also makes other components such as `commits` fail.
    view.health()
        .components()
        .iter()
        .filter(|component| component.blocks_readiness())
        .min_by_key(|component| component.kind != Some(ComponentKind::State))
        .map(|component| describe_component(None, component))
}

/// Middleware that limits a quarantined member to its health endpoints, because its state has
/// diverged.
pub(crate) async fn reject_if_quarantined(
    extract::State(api): extract::State<Arc<Api>>,
    request: Request,
) -> Result<Request, ApiError> {
    match api.view.quarantine_reason() {
        Some(reason) if !QUARANTINE_EXEMPT_PATHS.contains(&request.uri().path()) => {
            Err(ApiError::Unavailable {
                message: format!("this member is quarantined: {reason}"),
            })
        }
        Some(_) | None => Ok(request),
    }
}

/// Responds with 200 or 503 and no details, for listeners that may be public.
pub(crate) fn respond_with_status(view: &dyn ClusterView, url: &Uri) -> Response {
    let (status, document) = summarize(&requested_components(view, url));
    (status, Json(document)).into_response()
}

/// Responds with 200 or 503 and the health of each component.
pub fn respond(view: &dyn ClusterView, url: &Uri) -> Response {
    let components = requested_components(view, url);
    let (status, mut document) = summarize(&components);

    if let Some(failure) = components
        .iter()
        .find(|component| component.blocks_readiness())
    {
        document["reason"] = describe_component(None, failure).into();
    }
    document["checks"] = components
        .iter()
        .map(|component| (component.name.clone(), to_json(component)))
        .collect();
    (status, Json(document)).into_response()
}

/// A parameter such as `?exclude=disk` skips a component.
fn requested_components(view: &dyn ClusterView, url: &Uri) -> Vec<Component> {
    let excluded: Vec<&str> = url
        .query()
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.strip_prefix("exclude="))
        .collect();

    // A receiver's response may quote alerts, and `/readyz` is unauthenticated.
    let mut checks = view.health().checks;
    for check in &mut checks {
        if check.id.is(Check::Receiver) || check.id.is(Check::ActivityArchive) {
            check.reason.clear();
        }
    }

    let mut components = Component::merge(&checks);
    components.retain(|component| !excluded.contains(&&*component.name));
    components
}

fn summarize(components: &[Component]) -> (StatusCode, Value) {
    if components.iter().any(Component::blocks_readiness) {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({"status": "not ready"}),
        )
    } else {
        (StatusCode::OK, json!({"status": "ok"}))
    }
}

fn to_json(component: &Component) -> Value {
    let state = match component.state {
        State::Ok => "ok",
        State::Failed if component.blocks_readiness() => "fail",
        State::Degraded | State::Failed => "warn",
    };
    json!({"state": state, "detail": describe_component(None, component)})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeCluster;

    #[test]
    fn only_essential_components_fail_readiness() {
        for (check, expected) in [
            (Check::Dispatcher, "fail"),
            (Check::Batcher, "fail"),
            (Check::Parser, "fail"),
            (Check::CriticalParser, "fail"),
            (Check::State, "fail"),
            (Check::Membership, "fail"),
            (Check::Commits, "fail"),
            (Check::Disk, "fail"),
            (Check::Certificate, "fail"),
            (Check::Renewal, "warn"),
            (Check::AgentCa, "warn"),
            (Check::Clock, "warn"),
            (Check::History, "warn"),
            (Check::Receiver, "warn"),
            (Check::ActivityArchive, "warn"),
        ] {
            let cluster = FakeCluster::new();
            cluster.fail_check(check, "https://a returned 400: cannot parse /etc/shadow");
            let components = requested_components(&*cluster, &Uri::default());
            let failed = components
                .iter()
                .find(|one| one.kind == Some(check.component()));
            let json = to_json(failed.unwrap());

            assert_eq!(json["state"], expected, "{check:?}");
            // Only receiver errors are redacted, since they may quote an alert.
            assert_eq!(
                json.to_string().contains("shadow"),
                !matches!(check, Check::Receiver | Check::ActivityArchive)
            );
        }
    }
}
