//! `/readyz`: reports whether this member can serve requests, along with the individual checks.

use std::sync::Arc;

use axum::extract::{self, Request};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use tiercel_health::Component;
use tiercel_http_server::Json;
use tiercel_raft::describe_component;

use crate::{Api, ApiError, ClusterView};

/// Paths that a quarantined member still serves.
const QUARANTINE_EXEMPT_PATHS: [&str; 2] = ["/api/v1/status", "/api/v1/cluster/doctor"];

/// A readiness check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) state: State,
    /// A human-readable description.
    pub(crate) detail: String,
}

/// The result of a readiness check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum State {
    Ok,
    /// The member can serve requests but needs attention.
    Warn,
    /// The member can't serve requests.
    Fail,
}

impl State {
    fn name(self) -> &'static str {
        self.into()
    }
}

/// Returns a check for each of this member's components.
pub(crate) fn checks(view: &dyn ClusterView) -> Vec<Check> {
    view.health()
        .components
        .iter()
        .map(check_component)
        .collect()
}

/// Returns why this member isn't ready, or `None` if it is.
pub(crate) fn unready_reason(view: &dyn ClusterView) -> Option<String> {
    // A failed `state` component means that the member is quarantined. Report it as the root cause,
    // because quarantine also makes other components such as `commits` fail.
    checks(view)
        .into_iter()
        .filter(|check| check.state == State::Fail)
        .min_by_key(|check| check.name != "state")
        .map(|check| check.detail)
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
    let checks = requested_checks(view, url);
    let (status, document) = summarize(&checks);
    (status, Json(document)).into_response()
}

/// Responds with 200 or 503 and the result of each check.
pub fn respond(view: &dyn ClusterView, url: &Uri) -> Response {
    let checks = requested_checks(view, url);
    let (status, mut document) = summarize(&checks);

    if let Some(failure) = checks.iter().find(|check| check.state == State::Fail) {
        document["reason"] = failure.detail.as_str().into();
    }
    document["checks"] = checks
        .iter()
        .map(|check| (check.name.clone(), check_json(check)))
        .collect();
    (status, Json(document)).into_response()
}

/// A parameter such as `?exclude=disk` skips a check.
fn requested_checks(view: &dyn ClusterView, url: &Uri) -> Vec<Check> {
    let excluded: Vec<&str> = url
        .query()
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.strip_prefix("exclude="))
        .collect();
    checks(view)
        .into_iter()
        .filter(|check| !excluded.contains(&&*check.name))
        .collect()
}

fn summarize(checks: &[Check]) -> (StatusCode, Value) {
    if checks.iter().any(|check| check.state == State::Fail) {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({"status": "not ready"}),
        )
    } else {
        (StatusCode::OK, json!({"status": "ok"}))
    }
}

fn check_json(check: &Check) -> Value {
    json!({"state": check.state.name(), "detail": check.detail})
}

fn check_component(component: &Component) -> Check {
    let state = match component.state {
        tiercel_health::State::Ok => State::Ok,
        tiercel_health::State::Failed if component.blocks_readiness() => State::Fail,
        tiercel_health::State::Degraded | tiercel_health::State::Failed => State::Warn,
    };

    // A receiver error ends with the receiver's response, which may quote alerts. Strip the
    // response, because `/readyz` is unauthenticated.
    let mut redacted = component.clone();
    if component.receiver().is_some()
        && let Some((prefix, _)) = component.reason.split_once(": ")
    {
        redacted.reason = prefix.to_owned();
    }
    let detail = describe_component(None, &redacted);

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

    fn find_check(name: &str, health: Health) -> (&'static str, &'static str) {
        let mut states = states(health).into_iter();
        states.find(|(check_name, _)| *check_name == name).unwrap()
    }

    #[test]
    fn only_essential_components_fail_readiness() {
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

            // Only receiver errors are redacted, since they may quote an alert.
            assert_eq!(
                check_component(&failed).detail.contains("shadow"),
                name != "receiver/a"
            );
            assert_eq!(
                find_check(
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
