//! `/api/v1/routes`: per-route alert counts, and a dry run that shows where an alert would be sent
//! or why it would be suppressed.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use tiercel_alert::Alert;
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{AlertOutcome, Explanation, RouteResult, Sender, SenderKind, Target, rfc3339};

use crate::auth::Principal;
use crate::resources::alerts::invalid_alert;
use crate::resources::to_rest;
use crate::resources::{alerts, route_counts};
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// Lists the routes and how many recent alerts each one matches. Counts are based on the current
/// configuration, not the one in effect when the alerts arrived.
pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<rest::Routes>, ApiError> {
    let root = api.config.get().router.root.clone();
    let [routes] = route_counts::count(&api, [root]).await?;
    Ok(Json(routes))
}

/// Selects a stored alert.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct AlertQuery {
    /// The alert ID.
    alert: String,
}

/// Tests the routes against a stored alert.
pub(crate) async fn test_stored_alert(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(query): UrlQuery<AlertQuery>,
) -> Result<Json<rest::RouteTest>, ApiError> {
    let id: AlertId = query.alert.parse().map_err(|error| {
        ApiError::invalid_parameter(
            "alert",
            error,
            "run `tiercelctl alerts list --ids` to see alert IDs",
        )
    })?;
    let hint = "search with GET /api/v1/alerts, or post the alert itself";
    let alert = alerts::find(&api, &principal, id, hint).await?;
    let parsed = Alert::from_falco_json(&alert.alert_json).map_err(invalid_alert)?;
    explain(&api, &parsed, alert.sender)
}

/// Tests the routes against an alert in Falco's JSON format, as if it had arrived through the HTTP
/// input.
pub(crate) async fn test_posted_alert(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<Map<String, Value>>,
) -> Result<Json<rest::RouteTest>, ApiError> {
    let alert = Alert::from_falco_value(&body.into()).map_err(invalid_alert)?;

    // Enforce the user's scope because the response reveals who acknowledged the alert's incident.
    if let Some(scope) = principal.scope()?
        && !scope.matches_alert(&alert)
    {
        return Err(ApiError::invalid_parameter(
            "body",
            "alert is outside your scope",
            format!("use an alert that matches {}", principal.access.scope),
        ));
    }

    let sender = Sender {
        kind: SenderKind::HttpInput,
        name: "".into(),
    };
    explain(&api, &alert, sender)
}

/// Predicts an alert's outcome by processing it against a copy of the current state.
fn explain(api: &Api, alert: &Alert, sender: Sender) -> Result<Json<rest::RouteTest>, ApiError> {
    let stored = api
        .config
        .get()
        .router
        .route(alert.into(), sender, api.view.now())
        .map_err(invalid_alert)?;

    let now = api.view.now();
    let mut state = tiercel_state::State::default();
    api.view.read(&mut |current| state = current.clone());
    let explanation = state.explain(&stored, &api.config.get().policy, now);
    let duplicate = if let AlertOutcome::Duplicate { of } = explanation.outcome {
        Some(rest::Duplicate {
            duplicate_of: of.to_string(),
            until: rfc3339(explanation.duplicate_until.unwrap_or(now)),
        })
    } else {
        None
    };

    let mut routes = Vec::new();
    let mut skipped_routes = Vec::new();
    for (path, receiver, result) in api.config.get().router.root.explain(alert, now) {
        let reason = match result {
            RouteResult::Selected(target) => {
                routes.push(describe_matched_route(path, &target, &explanation));
                continue;
            }
            RouteResult::Muted(interval) => format!("muted by time interval `{interval}`"),
            RouteResult::ChildMatched => "a child route matches".to_owned(),
            RouteResult::NotMatched(condition) => format!("`{condition}` does not match"),
            RouteResult::NotReached => {
                "an earlier route matches and does not set `continue`".to_owned()
            }
        };
        skipped_routes.push(rest::SkippedRoute {
            receiver: receiver.to_string(),
            path,
            reason,
        });
    }

    Ok(Json(rest::RouteTest {
        rule: alert.rule.to_string(),
        fingerprint: stored.fingerprint.to_string(),
        resource: stored.resource.to_string(),
        outcome: to_rest::outcome(&explanation.outcome),
        routes,
        skipped_routes,
        silences: explanation
            .silences
            .iter()
            .map(ToString::to_string)
            .collect(),
        acknowledged_by: explanation
            .acknowledged
            .as_ref()
            .and_then(|incident| incident.assignee.as_deref().map(str::to_owned)),
        inhibited_by: explanation.inhibited_by.map(|id| id.to_string()),
        duplicate,
    }))
}

fn describe_matched_route(
    path: Vec<String>,
    target: &Target,
    explanation: &Explanation,
) -> rest::MatchedRoute {
    let group = target.group.as_ref().map(|group| rest::RouteGroup {
        labels: group
            .labels
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        wait_ms: group.wait_ms,
        interval_ms: group.interval_ms,
        repeat_interval_ms: group.repeat_interval_ms,
    });
    let notified_at = explanation
        .notified_at
        .get(&target.receiver)
        .map(|at| rfc3339(*at));
    rest::MatchedRoute {
        receiver: target.receiver.to_string(),
        path,
        notified_at,
        group,
    }
}
