//! `/readyz`: whether the node can serve, with all conditions.

use std::sync::Arc;

use axum::Json;
use axum::extract::{self, Request};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use tiercel_health::Component;
use tiercel_raft::describe_component;

use crate::{Api, ApiError, ClusterView};

/// Paths that a quarantined node serves.
const PATHS_IN_QUARANTINE: [&str; 2] = ["/api/v1/status", "/api/v1/cluster/doctor"];

/// One condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) state: State,
    /// Description for people.
    pub(crate) detail: String,
}

/// State of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum State {
    Ok,
    /// The node can serve, but needs attention.
    Warn,
    /// The node cannot serve.
    Fail,
}

impl State {
    fn name(self) -> &'static str {
        self.into()
    }
}

/// Returns one condition for each component of this node.
pub(crate) fn checks(view: &dyn ClusterView) -> Vec<Check> {
    view.health().components.iter().map(component).collect()
}

/// Returns the reason why the node cannot serve.
pub(crate) fn fault(view: &dyn ClusterView) -> Option<String> {
    // A quarantine makes other components fail too, such as `commits`, but `state` is their cause.
    checks(view)
        .into_iter()
        .filter(|check| check.state == State::Fail)
        .min_by_key(|check| check.name != "state")
        .map(|check| check.detail)
}

/// Middleware: a quarantined node serves only its health, because its state is wrong.
pub(crate) async fn require_no_quarantine(
    extract::State(api): extract::State<Arc<Api>>,
    request: Request,
) -> Result<Request, ApiError> {
    match api.view.quarantine_reason() {
        Some(reason) if !PATHS_IN_QUARANTINE.contains(&request.uri().path()) => {
            Err(ApiError::Unavailable {
                message: format!("this node is quarantined: {reason}"),
            })
        }
        Some(_) | None => Ok(request),
    }
}

/// Returns 200 or 503, and all conditions. `?exclude=disk` in the URL ignores a condition.
pub fn answer(view: &dyn ClusterView, url: &Uri) -> Response {
    let excluded: Vec<&str> = url
        .query()
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.strip_prefix("exclude="))
        .collect();
    let checks = checks(view)
        .into_iter()
        .filter(|check| !excluded.contains(&&*check.name))
        .collect::<Vec<_>>();

    let fault = checks.iter().find(|check| check.state == State::Fail);
    let mut document = json!({"status": if fault.is_some() { "not ready" } else { "ok" }});
    if let Some(fault) = fault {
        document["reason"] = fault.detail.as_str().into();
    }
    document["checks"] = checks
        .iter()
        .map(|check| (check.name.clone(), check_json(check)))
        .collect();

    let status = match fault {
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
        None => StatusCode::OK,
    };
    (status, Json(document)).into_response()
}

fn check_json(check: &Check) -> Value {
    json!({"state": check.state.name(), "detail": check.detail})
}

fn component(component: &Component) -> Check {
    let state = match component.state {
        tiercel_health::State::Ok => State::Ok,
        tiercel_health::State::Failed if component.makes_unready() => State::Fail,
        tiercel_health::State::Degraded | tiercel_health::State::Failed => State::Warn,
    };

    // The error of a receiver ends with the remote response, which can quote alerts. That response
    // is left out, because `/readyz` needs no login.
    let mut public = component.clone();
    if component.receiver().is_some()
        && let Some((start, _)) = component.reason.split_once(": ")
    {
        public.reason = start.to_owned();
    }
    let detail = describe_component(None, &public);

    Check {
        name: component.name.clone(),
        state,
        detail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, FakeCluster};
    use tiercel_raft::Health;

    fn states(health: Health) -> Vec<(&'static str, &'static str)> {
        let cluster = FakeCluster::new();
        *cluster.health.lock().unwrap() = health;
        checks(&*cluster)
            .into_iter()
            .map(|check| (&*check.name.leak(), check.state.name()))
            .collect()
    }

    /// Returns the name and the state of the check with this name.
    fn state_of(name: &str, health: Health) -> (&'static str, &'static str) {
        let mut states = states(health).into_iter();
        states.find(|(known, _)| *known == name).unwrap()
    }

    /// A readiness check with the state `fail` takes the node out of service, and one with `warn`
    /// does not. `component` converts a component to its check, and `state_of` returns the name and
    /// the state of one check for a node with the given health.
    #[test]
    fn only_essential_components_take_a_node_out_of_service() {
        for (name, expected) in [
            ("dispatcher", "fail"),
            ("batcher", "fail"),
            ("state", "fail"),
            ("member", "fail"),
            ("commits", "fail"),
            ("disk", "fail"),
            ("certificate", "fail"),
            ("clock", "warn"),
            ("history", "warn"),
            ("receiver/a", "warn"),
        ] {
            let reason = "https://a returned 400: cannot parse /etc/shadow".to_owned();
            let failed = Component {
                name: name.to_owned(),
                state: tiercel_health::State::Failed,
                reason,
                since_ms: 0,
            };

            // The error of a receiver can quote an alert, so only that reason is not shown.
            assert_eq!(
                component(&failed).detail.contains("shadow"),
                name != "receiver/a"
            );
            assert_eq!(
                state_of(
                    name,
                    Health {
                        components: vec![failed],
                        ..testing::health()
                    }
                ),
                (name, expected)
            );
        }
    }
}
