//! Runs searches of the history; `/api/v1/histogram` and `/api/v1/facets` count their results.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix_web::web;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use tiercel_rest as rest;

use super::auth::Sender;
use super::{Api, ApiError, query};
use tiercel_history::{Backend, FacetQuery, FindingState, FindingStates, HistoryError, Query};
use tiercel_notify::fingerprint_text;
use tiercel_raft::wall_clock;
use tiercel_triage::{Decision, FindingStatus, UnixMillis};

/// Default number of steps in a histogram: one for each eight pixels of a wide page.
const STEPS_DEFAULT: u64 = 180;
/// Limit for the steps in a histogram.
const STEPS_MAX: u64 = 1_000;

/// Default number of values of a facet.
const TOP_DEFAULT: usize = 5;
/// Limit for the values of a facet.
const TOP_MAX: usize = 1_000;
/// Limit for the fields in one request.
const FIELDS_MAX: usize = 20;

pub(super) const STOPPING: ApiError = ApiError::Internal { message: "the node is stopping" };

/// Stops a search when its request is dropped, because the client is gone.
struct Cancel(Arc<AtomicBool>);

impl Drop for Cancel {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Adds the status and owner of all findings if the conditions or one of the counted fields need them.
pub(super) fn add_findings(api: &Api, query: &mut Query, counted: &[String]) {
    let is_needed = |name: &str| query.filter.tests(name) || counted.iter().any(|field| field == name);
    if !is_needed("status") && !is_needed("owner") {
        return;
    }
    let now = api.view.now();
    let mut findings = FindingStates::new();
    api.view.read(&mut |state| {
        findings = HashMap::from_iter(state.tracked_findings().map(|(fingerprint, finding)| {
            let owner = finding.decision.as_ref().map(|decision| match decision {
                Decision::Acknowledged(it) => it.owner.clone(),
                Decision::Resolved(it) => it.owner.clone(),
            });
            let status = state.status_of(finding, now).map(FindingStatus::name);
            (fingerprint_text(fingerprint), FindingState { status, owner })
        }));
    });
    query.filter.findings = Arc::new(findings);
}

/// Runs a search on a thread where blocking is permitted.
pub(super) async fn run<T: Send + 'static>(
    api: &Api,
    query: Query,
    search: impl FnOnce(&dyn Backend, &Query) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ApiError> {
    run_in(api, api.backend.clone(), query, search).await
}

/// Runs a search like [`run`], for example in the history of this node if only new alerts matter.
pub(super) async fn run_in<T: Send + 'static>(
    api: &Api,
    backend: Arc<dyn Backend>,
    mut query: Query,
    search: impl FnOnce(&dyn Backend, &Query) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ApiError> {
    if query.filter.findings.is_empty() {
        add_findings(api, &mut query, &[]);
    }
    let _cancel = Cancel(Arc::clone(&query.cancelled));
    let permit = backend.permits().acquire().await.map_err(|_| STOPPING)?;
    let search = move || {
        // A cancelled search keeps its permit until it has stopped.
        let _permit = permit;
        search(&*backend, &query)
    };
    Ok(web::block(search).await.map_err(|_| STOPPING)??)
}

/// Parameters of a histogram.
#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct HistogramParameters {
    /// Maximum number of steps.
    steps: Option<u64>,
    /// Whether to compare with the previous days.
    #[serde(default)]
    baseline: bool,
}

/// Returns the end of the searched period.
pub(super) fn end(api: &Api, query: &Query, now: UnixMillis) -> UnixMillis {
    // The clock of the leader can be ahead.
    let newest = api.history.stats().totals.newest_at.map_or(now, |newest| newest.plus_ms(1));
    query.until.unwrap_or_else(|| newest.max(now))
}

/// Counts alerts over time. Without `since`, the histogram begins with the oldest alert.
pub(super) async fn histogram(
    api: web::Data<Api>,
    principal: Sender,
    pairs: web::Query<Vec<(String, String)>>,
    parameters: web::Query<HistogramParameters>,
) -> Result<web::Json<rest::Histogram>, ApiError> {
    let now = wall_clock();
    let query = query::parse(pairs.into_inner(), &["steps", "baseline"], now, principal.scope()?)?;
    let HistogramParameters { steps, baseline } = parameters.into_inner();
    let steps = steps.unwrap_or(STEPS_DEFAULT).clamp(1, STEPS_MAX);
    let until = end(&api, &query, now);
    Ok(web::Json(run(&api, query, move |history, query| history.histogram(query, until, steps, baseline)).await?))
}

/// Parameters of facets. `field` can be repeated.
#[derive(Debug, Default, JsonSchema)]
pub(super) struct FacetParameters {
    /// Fields whose values are counted.
    field: Vec<String>,
    /// Another field whose values are counted for each value.
    by: String,
    /// Only values that begin with this text.
    prefix: String,
    /// Maximum number of values of each field.
    top: String,
}

impl<'de> Deserialize<'de> for FacetParameters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut parameters = Self::default();
        for (name, value) in Vec::<(String, String)>::deserialize(deserializer)? {
            match name.as_str() {
                "field" => parameters.field.push(value),
                "by" => parameters.by = value,
                "prefix" => parameters.prefix = value,
                "top" => parameters.top = value,
                _ => {}
            }
        }
        Ok(parameters)
    }
}

/// Counts alerts by the values of fields.
pub(super) async fn facets(
    api: web::Data<Api>,
    principal: Sender,
    pairs: web::Query<Vec<(String, String)>>,
    parameters: web::Query<FacetParameters>,
) -> Result<web::Json<rest::Facets>, ApiError> {
    let scope = principal.scope()?;
    let mut query = query::parse(pairs.into_inner(), &["field", "by", "prefix", "top"], wall_clock(), scope)?;
    let FacetParameters { field: fields, by, prefix, top } = parameters.into_inner();
    if !(1..=FIELDS_MAX).contains(&fields.len()) {
        let hint = format!("1 to {FIELDS_MAX} fields, such as field=rule&field=hostname");
        return Err(ApiError::parameter("field", format!("given {} times", fields.len()), hint));
    }
    fields.iter().try_for_each(|field| query::check_field("field", field))?;
    let by = Some(by).filter(|by| !by.is_empty());
    by.iter().try_for_each(|by| query::check_field("by", by))?;
    let top = if top.is_empty() { Some(TOP_DEFAULT) } else { top.parse().ok() };
    let top = top.filter(|top| (1..=TOP_MAX).contains(top));
    let top =
        top.ok_or_else(|| ApiError::parameter("top", "invalid number", format!("a number from 1 to {TOP_MAX}")))?;
    let counted: Vec<String> = fields.iter().chain(&by).cloned().collect();
    add_findings(&api, &mut query, &counted);
    let wanted = FacetQuery { fields, by, prefix, top };
    Ok(web::Json(run(&api, query, move |history, query| history.facets(query, &wanted)).await?))
}
