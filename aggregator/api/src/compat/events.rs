//! `/api/v1/events`: a falcosidekick-ui-compatible API.

use std::sync::Arc;

use axum::extract::State;
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_alert::{Alert, Timestamp};
use tiercel_detection::search::quote;
use tiercel_history::{FacetQuery, Query};
use tiercel_raft::wall_clock;
use tiercel_state::SenderKind;
use uuid::Uuid;

use crate::auth::Principal;
use crate::resources::alerts::alert_json;
use crate::resources::search;
use crate::server::endpoint::RawJson;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Default number of events per page.
const LIMIT_DEFAULT: usize = 100;
/// Maximum value of `page * limit`. Serving a page requires reading all the pages before it.
const EVENTS_MAX: usize = 10_000;
/// Maximum number of distinct field values in a response.
const VALUES_MAX: usize = 10_000;

/// An event posted by falcosidekick. The request also contains a list of outputs, which is ignored.
#[derive(Debug, Deserialize)]
pub(crate) struct NewEvent {
    event: Value,
}

/// Filters common to all searches. `priority`, `rule`, `source`, `hostname` and `tags` accept
/// comma-separated lists.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Filters {
    priority: String,
    rule: String,
    source: String,
    hostname: String,
    tags: String,
    /// Words that the event must contain.
    filter: String,
    since: String,
    page: Option<usize>,
    limit: Option<usize>,
}

impl Filters {
    /// Converts the filters to a history query.
    fn query(&self, api: &Api, principal: &Principal) -> Result<Query, ApiError> {
        let fields = [
            ("priority", &self.priority),
            ("rule", &self.rule),
            ("source", &self.source),
            ("hostname", &self.hostname),
            ("tags", &self.tags),
        ];
        let mut terms = Vec::new();
        for (name, values) in fields {
            if !values.is_empty() {
                let quoted: Vec<String> = values.split(',').map(quote).collect();
                terms.push(format!("{name} in ({})", quoted.join(", ")));
            }
        }
        terms.extend(self.filter.split_whitespace().map(quote));

        // falcosidekick-ui uses `W` for weeks.
        let parameters = [
            ("condition", terms.join(" and ")),
            ("since", self.since.replace('W', "w")),
        ];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value));
        query::parse(parameters.into(), &[], api.view.now(), principal.scope()?)
    }
}

/// Adds an event.
pub(crate) async fn add(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<NewEvent>,
) -> Result<Json<Value>, ApiError> {
    let invalid = |error: &dyn std::fmt::Display| {
        ApiError::invalid_parameter("event", error, "expected an alert in Falco's JSON format")
    };
    let mut alert = Alert::from_falco_value(&body.event).map_err(|error| invalid(&error))?;
    if let Some(redactor) = &api.config.get().http_input.redactor {
        redactor.redact(&mut alert);
    }
    if alert.time == Timestamp(0) {
        alert.time = Timestamp(wall_clock().0.saturating_mul(1_000_000));
    }

    let sender = tiercel_state::Sender {
        kind: SenderKind::HttpInput,
        name: principal.confirmed_author(&api)?.to_string().into(),
    };
    let alert = api
        .config
        .get()
        .router
        .route((&alert).into(), sender, api.view.now())
        .map_err(|error| invalid(&error))?;
    api.alert_store.store(vec![alert]).await?;
    Ok(Json(json!("{}")))
}

/// Counts events.
pub(crate) async fn count(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(filters): UrlQuery<Filters>,
) -> Result<Json<Value>, ApiError> {
    let facets = facets(&api, filters.query(&api, &principal)?, None).await?;
    Ok(Json(json!({"statistics": {"all": facets.alerts}})))
}

/// Counts events, grouped by a field.
pub(crate) async fn count_by(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(field): Path<String>,
    UrlQuery(filters): UrlQuery<Filters>,
) -> Result<Json<Value>, ApiError> {
    if !["priority", "rule", "source", "tags", "hostname"].contains(&field.as_str()) {
        return Err(ApiError::invalid_parameter(
            "field",
            "unknown field",
            "use priority, rule, source, tags or hostname",
        ));
    }

    let counts = facets(&api, filters.query(&api, &principal)?, Some(field)).await?;
    let values = counts.facets.into_iter().flat_map(|facet| facet.values);
    let results: serde_json::Map<String, Value> = values
        .map(|count| (count.value, count.alerts.into()))
        .collect();
    let statistics = json!({"distincts": results.len(), "all": counts.alerts});
    Ok(Json(json!({"statistics": statistics, "results": results})))
}

/// Returns a page of events, newest first.
pub(crate) async fn search(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(filters): UrlQuery<Filters>,
) -> Result<RawJson<Value>, ApiError> {
    let query = filters.query(&api, &principal)?;
    let page = filters.page.unwrap_or(1).max(1);
    let limit = filters.limit.unwrap_or(LIMIT_DEFAULT).max(1);

    // Pages are numbered from 1.
    let end = Some(page.saturating_mul(limit)).filter(|end| *end <= EVENTS_MAX);
    let end = end.ok_or_else(|| {
        ApiError::invalid_parameter(
            "page",
            format!("cannot page beyond {EVENTS_MAX} events"),
            "use GET /api/v1/alerts/export",
        )
    })?;

    let total = facets(&api, query.clone(), None).await?.alerts;

    // The history doesn't support offsets, so read the earlier pages too and skip them.
    let query = Query {
        limit: end,
        ..query
    };
    let found = search::run(&api, query, |history, query| history.query(query)).await?;

    let events: Vec<String> = found
        .alerts
        .iter()
        .skip(end - limit)
        .map(event_json)
        .collect();
    let statistics = json!({"returned": events.len(), "all": total});
    let body = format!(
        "{{\"results\":[{}],\"statistics\":{statistics}}}",
        events.join(",")
    );
    Ok(RawJson::new(body))
}

/// Serializes an alert as JSON, adding the UUID that falcosidekick-ui clients expect.
fn event_json(alert: &tiercel_history::HistoryAlert) -> String {
    let id = Uuid::new_v5(&Uuid::nil(), alert.alert_id.to_string().as_bytes());
    alert_json(alert).replacen('{', &format!("{{\"uuid\":\"{id}\","), 1)
}

async fn facets(
    api: &Api,
    query: Query,
    field: Option<String>,
) -> Result<tiercel_rest::Facets, ApiError> {
    let facet_query = FacetQuery {
        fields: field.into_iter().collect(),
        top: VALUES_MAX,
        ..FacetQuery::default()
    };
    search::run(api, query, move |history, query| {
        history.facets(query, &facet_query)
    })
    .await
}
