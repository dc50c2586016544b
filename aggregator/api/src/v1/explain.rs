//! `/api/v1/routes`: per-route alert counts, and a dry run that shows where an alert would be sent
//! or why it would be suppressed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use tiercel_aggregator_config::SharedConfig;
use tiercel_alert::Alert;
use tiercel_history::{Backend, HistoryError, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{
    AlertOutcome, Explanation, RouteResult, Sender, SenderKind, Target, UnixMillis, rfc3339,
};

use crate::auth::Principal;
use crate::resources::alerts::invalid_alert;
use crate::resources::to_rest;
use crate::resources::{alerts, search};
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

const COUNT_WINDOW_MS: u64 = 24 * 3_600_000;
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_SIZE: usize = 1_000;

/// Lists the routes and how many recent alerts each one matches. Counts are based on the current
/// configuration, not the one in effect when the alerts arrived.
pub(crate) async fn list(State(api): State<Arc<Api>>) -> Result<Json<rest::Routes>, ApiError> {
    let config = api.config.get();
    let since = Some(UnixMillis(api.view.now().0.saturating_sub(COUNT_WINDOW_MS)));
    let query = Query {
        since,
        limit: PAGE_SIZE,
        ..Query::default()
    };
    let routes =
        search::run_with_backend(&api, api.history.backend(), query, move |history, query| {
            count_route_matches(&config, history, query.clone())
        });
    Ok(Json(routes.await?))
}

/// Counts the alerts that each route matches, giving up after [`COUNT_TIMEOUT`].
fn count_route_matches(
    config: &Arc<SharedConfig>,
    history: &dyn Backend,
    mut query: Query,
) -> Result<rest::Routes, HistoryError> {
    let started = Instant::now();
    let routes = config.router.root.flatten();
    let mut counts = vec![0; routes.len()];
    let mut result = rest::Routes::default();

    while !result.complete && started.elapsed() < COUNT_TIMEOUT {
        let page = history.query(&query)?;
        for alert in &page.alerts {
            let Ok(alert) = Alert::from_falco_json(&alert.alert_json) else {
                continue;
            };
            result.alerts += 1;

            // Routes have no IDs, so identify them by pointer.
            config.router.root.select(&alert, &mut |selected| {
                let index = routes
                    .iter()
                    .position(|(_, route)| std::ptr::eq(*route, selected));
                if let Some(index) = index {
                    counts[index] += 1;
                }
            });
        }

        result.complete = page.next_cursor.is_none();
        query.before = page.next_cursor;
    }

    // The counts are also incomplete if the history has a gap anywhere in the time range.
    query.before = None;
    result.complete &= history.describe_missing(&query).is_none();

    for ((path, route), alerts) in routes.into_iter().zip(counts) {
        let group_by = route.group_by.as_ref();
        result.routes.push(rest::Route {
            path,
            receiver: route.receiver.to_string(),
            group_by: group_by.map(|group| group.labels.iter().map(ToString::to_string).collect()),
            continue_matching: route.continue_matching,
            alerts,
        });
    }
    Ok(result)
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
