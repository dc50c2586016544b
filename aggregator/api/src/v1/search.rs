//! `/api/v1/histogram` and `/api/v1/facets`: aggregations over search results.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use tiercel_history::FacetQuery;
use tiercel_rest as rest;

use crate::auth::Principal;
use crate::resources::search::{attach_incident_states, end_time, run};
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Default for the `steps` parameter. This gives one histogram bucket per eight pixels on a wide
/// page.
const BUCKETS_DEFAULT: u64 = 180;

/// Maximum number of histogram buckets.
const BUCKETS_MAX: u64 = 1_000;

/// Default for the `top` parameter, the number of values per facet.
const TOP_DEFAULT: usize = 5;

/// Maximum for the `top` parameter.
const TOP_MAX: usize = 1_000;

/// Maximum number of facet fields per request.
const FIELDS_MAX: usize = 20;

/// Histogram parameters.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct HistogramParameters {
    /// Maximum number of buckets.
    steps: Option<u64>,
    /// Whether to include a baseline from previous days.
    #[serde(default)]
    baseline: bool,
}

/// Counts alerts over time. Without `since`, the histogram starts at the oldest alert.
pub(crate) async fn histogram(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<HistogramParameters>,
) -> Result<Json<rest::Histogram>, ApiError> {
    let now = api.view.now();
    let query = query::parse(pairs, &["steps", "baseline"], now, principal.scope()?)?;
    let HistogramParameters { steps, baseline } = parameters;
    let steps = steps.unwrap_or(BUCKETS_DEFAULT).clamp(1, BUCKETS_MAX);
    let until = end_time(&api, &query, now);

    let histogram = run(&api, query, move |history, query| {
        history.histogram(query, until, steps, baseline)
    })
    .await?;
    Ok(Json(histogram))
}

/// Facet parameters. `field` can be repeated.
#[derive(Debug, Default, JsonSchema)]
pub(crate) struct FacetParameters {
    /// Fields to count values for.
    #[schemars(length(min = 1, max = FIELDS_MAX))]
    field: Vec<String>,
    /// A second field to break down each value by.
    #[schemars(with = "Option<String>")]
    by: String,
    /// Only values with this prefix.
    #[schemars(with = "Option<String>")]
    prefix: String,
    /// Maximum number of values per field.
    #[schemars(with = "Option<u32>", range(min = 1, max = TOP_MAX))]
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

/// Counts alerts by field value.
pub(crate) async fn facets(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<FacetParameters>,
) -> Result<Json<rest::Facets>, ApiError> {
    let scope = principal.scope()?;
    let mut query = query::parse(
        pairs,
        &["field", "by", "prefix", "top"],
        api.view.now(),
        scope,
    )?;
    let facet_query = parse_facets(parameters)?;

    let facet_fields: Vec<String> = facet_query
        .fields
        .iter()
        .chain(&facet_query.by)
        .cloned()
        .collect();
    attach_incident_states(&api, &mut query, &facet_fields);
    let facets = run(&api, query, move |history, query| {
        history.facets(query, &facet_query)
    })
    .await?;
    Ok(Json(facets))
}

/// Validates facet parameters. An empty `by` or `top` is treated as unset.
fn parse_facets(parameters: FacetParameters) -> Result<FacetQuery, ApiError> {
    let FacetParameters {
        field: fields,
        by,
        prefix,
        top,
    } = parameters;

    if !(1..=FIELDS_MAX).contains(&fields.len()) {
        let hint = format!("specify 1 to {FIELDS_MAX} fields, such as field=rule&field=hostname");
        return Err(ApiError::invalid_parameter(
            "field",
            format!("specified {} times", fields.len()),
            hint,
        ));
    }
    for field in &fields {
        query::check_field("field", field)?;
    }

    let by = Some(by).filter(|by| !by.is_empty());
    if let Some(by) = &by {
        query::check_field("by", by)?;
    }

    let top = if top.is_empty() {
        Some(TOP_DEFAULT)
    } else {
        top.parse().ok()
    };
    let top = top.filter(|top| (1..=TOP_MAX).contains(top));
    let top = top.ok_or_else(|| {
        ApiError::invalid_parameter(
            "top",
            "invalid number",
            format!("expected a number from 1 to {TOP_MAX}"),
        )
    })?;

    Ok(FacetQuery {
        fields,
        by,
        prefix,
        top,
    })
}
