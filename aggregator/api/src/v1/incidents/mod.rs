//! `/api/v1/incidents`: incident lists, reports and triage.

mod activity;
mod advice;
mod assessment;
mod decisions;
mod leads;
mod log;
mod markdown;
mod related;
mod report;
mod responses;
mod silenced;
pub(crate) mod watches;

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::IncidentGroupKey;
use tiercel_rest as rest;
use tiercel_state::{Classification, Incident, IncidentStatus};

pub(crate) use self::assessment::show_response_mode;
use self::assessment::{Selection, Survey};
pub(crate) use self::decisions::{propose_silence, triage};
pub(crate) use self::leads::{flag_entry, read_excerpt, search_activity};
use self::markdown::Markdown;
use self::report::Report;
pub(crate) use self::responses::{kill, respond, undo};
use crate::auth::Principal;
use crate::resources::incidents;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Parameters accepted in addition to the common search parameters.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only incidents with one of these comma-separated statuses: `open`, `acknowledged`,
    /// `resolved` or `expired`.
    status: Option<String>,
    /// Only incidents resolved with this classification.
    #[schemars(extend("enum" = ["true_positive", "benign", "false_positive"]))]
    classification: Option<String>,
    /// Only incidents with this assignee.
    assignee: Option<String>,
    /// Only incidents in the group with this key.
    group: Option<String>,
    /// Sort order: `last_seen` (most recent alert first) or `priority` (queue order). Default:
    /// `last_seen`.
    #[schemars(extend("enum" = ["last_seen", "priority"]))]
    sort: Option<String>,
    /// The `next_cursor` value from the previous page.
    cursor: Option<String>,
}

/// Filters for the incident list. `None` matches any value.
struct IncidentFilter<'a> {
    statuses: Option<Vec<IncidentStatus>>,
    classification: Option<Classification>,
    assignee: Option<&'a str>,
    group: Option<IncidentGroupKey>,
}

/// Lists incidents. A search condition selects the incidents that have at least one matching alert.
/// Each incident's counts still include its non-matching alerts.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Incidents>, ApiError> {
    consistency.wait(&api).await?;

    let filter = IncidentFilter::parse(&parameters)?;
    let offset = query::parse_offset(parameters.cursor.as_deref())?;
    let extra_parameters = [
        "status",
        "classification",
        "assignee",
        "group",
        "sort",
        "cursor",
        "consistency",
    ];
    let query = query::parse_page(pairs, &extra_parameters, api.view.now(), principal.scope()?)?;

    let mut found = incidents::find(&api, &principal, &query, |incident| {
        filter.matches(incident)
    })
    .await?;
    sort(&mut found.incidents, non_empty(&parameters.sort))?;

    let total = found.incidents.len();
    let end = offset.saturating_add(query.limit);
    let page = found.incidents.iter().skip(offset).take(query.limit);
    Ok(Json(rest::Incidents {
        incidents: page.map(|incident| incidents::describe(incident)).collect(),
        total,
        next_cursor: (end < total).then(|| end.to_string()),
        complete: found.is_complete,
    }))
}

impl<'a> IncidentFilter<'a> {
    fn parse(parameters: &'a ListQuery) -> Result<Self, ApiError> {
        let classification =
            non_empty(&parameters.classification).map(incidents::parse_classification);
        let group = non_empty(&parameters.group).map(incidents::parse_group);

        Ok(Self {
            statuses: incidents::parse_statuses(parameters.status.as_deref())?,
            classification: classification.transpose()?,
            assignee: non_empty(&parameters.assignee),
            group: group.transpose()?,
        })
    }

    fn matches(&self, incident: &Incident) -> bool {
        self.statuses
            .as_ref()
            .is_none_or(|statuses| statuses.contains(&incident.status))
            && self
                .classification
                .is_none_or(|expected| incident.classification == Some(expected))
            && self
                .assignee
                .is_none_or(|expected| incident.assignee.as_deref() == Some(expected))
            && self
                .group
                .is_none_or(|expected| incident.incident_group == expected)
    }
}

/// Treats an empty parameter as unset because forms submit blank fields.
fn non_empty(parameter: &Option<String>) -> Option<&str> {
    parameter.as_deref().filter(|text| !text.is_empty())
}

fn sort(results: &mut [Arc<Incident>], order: Option<&str>) -> Result<(), ApiError> {
    match order.unwrap_or("last_seen") {
        "last_seen" => results.sort_by_key(|incident| (Reverse(incident.last_at), incident.id)),
        "priority" => incidents::sort_by_urgency(results),
        unknown => {
            let reason = format!("unknown value `{unknown}`");
            return Err(ApiError::invalid_parameter(
                "sort",
                reason,
                "expected last_seen or priority",
            ));
        }
    }
    Ok(())
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ShowQuery {
    /// Whether to include the incident's activity, along with any related incidents found through
    /// that activity. Default: true.
    activity: Option<bool>,
}

/// Returns an incident with its timeline, activity, log and related incidents.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(parameters): UrlQuery<ShowQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::IncidentDetails>, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    let with_activity = parameters.activity.unwrap_or(true);
    Ok(Json(report.details(&api, &principal, with_activity).await?))
}

/// Asks the agents what is left of the attack that an incident belongs to.
pub(crate) async fn assess(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(selection): UrlQuery<Selection>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Assessment>, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    let survey = Survey::take(&api, &principal, &report, &selection).await?;
    Ok(Json(survey.describe(&api)))
}

/// Exports an incident as Markdown for use in a ticket.
pub(crate) async fn export(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Markdown, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    let survey = Survey::take(&api, &principal, &report, &Selection::default()).await?;
    let with_activity = true;
    let details = report.details(&api, &principal, with_activity).await?;
    Ok(Markdown::render(&details, &survey.describe(&api)))
}
