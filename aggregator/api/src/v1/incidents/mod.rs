//! `/api/v1/incidents`: the alerts of one origin, as a list and as a report, and the decisions
//! about them.

mod activity;
mod advice;
mod artifacts;
mod cleanup;
mod commands;
mod decisions;
mod entry_point;
mod indicators;
mod log;
mod markdown;
mod related;
mod report;
mod responses;
mod running;
mod silenced;

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::IncidentGroupKey;
use tiercel_rest as rest;
use tiercel_state::{Classification, Incident, IncidentStatus};

pub(crate) use self::decisions::{decide, propose_silence};
use self::markdown::Markdown;
use self::report::Report;
pub(crate) use self::responses::{respond, undo};
use crate::auth::Principal;
use crate::resources::incidents;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only incidents with this status: `open`, `acknowledged`, `resolved` or `expired`. Separate
    /// several by commas.
    status: Option<String>,
    /// Only incidents that were resolved with this verdict.
    #[schemars(extend("enum" = ["true_positive", "benign", "false_positive"]))]
    classification: Option<String>,
    /// Only incidents with this assignee.
    assignee: Option<String>,
    /// Only incidents of the group with this key.
    group: Option<String>,
    /// Order: the latest alert first, or as in the queue. Default: `last_seen`.
    #[schemars(extend("enum" = ["last_seen", "priority"]))]
    sort: Option<String>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// The properties that the incidents of a list must have. `None` accepts any value.
struct Wanted<'a> {
    statuses: Option<Vec<IncidentStatus>>,
    classification: Option<Classification>,
    assignee: Option<&'a str>,
    group: Option<IncidentGroupKey>,
}

/// Lists incidents. With a condition, only incidents with a matching alert are listed, but each is
/// shown with all of its alerts.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Incidents>, ApiError> {
    consistency.wait(&api).await?;

    let wanted = Wanted::parse(&parameters)?;
    let skipped = query::parse_offset(parameters.cursor.as_deref())?;
    let own_names = [
        "status",
        "classification",
        "assignee",
        "group",
        "sort",
        "cursor",
        "consistency",
    ];
    let query = query::parse_page(pairs, &own_names, api.view.now(), principal.scope()?)?;

    let mut found = incidents::find(&api, &principal, &query, |incident| {
        wanted.accepts(incident)
    })
    .await?;
    sort(&mut found.incidents, given(&parameters.sort))?;

    let total = found.incidents.len();
    let end = skipped.saturating_add(query.limit);
    let page = found.incidents.iter().skip(skipped).take(query.limit);
    Ok(Json(rest::Incidents {
        incidents: page.map(|incident| incidents::describe(incident)).collect(),
        total,
        next_cursor: (end < total).then(|| end.to_string()),
        complete: found.is_complete,
    }))
}

impl<'a> Wanted<'a> {
    fn parse(parameters: &'a ListQuery) -> Result<Self, ApiError> {
        let classification = given(&parameters.classification).map(incidents::parse_classification);
        let group = given(&parameters.group).map(incidents::parse_group);

        Ok(Self {
            statuses: incidents::parse_statuses(parameters.status.as_deref())?,
            classification: classification.transpose()?,
            assignee: given(&parameters.assignee),
            group: group.transpose()?,
        })
    }

    fn accepts(&self, incident: &Incident) -> bool {
        self.statuses
            .as_ref()
            .is_none_or(|statuses| statuses.contains(&incident.status))
            && self
                .classification
                .is_none_or(|wanted| incident.classification == Some(wanted))
            && self
                .assignee
                .is_none_or(|wanted| incident.assignee.as_deref() == Some(wanted))
            && self
                .group
                .is_none_or(|wanted| incident.incident_group == wanted)
    }
}

/// Returns the text of a parameter unless it is empty, because forms send empty parameters.
fn given(parameter: &Option<String>) -> Option<&str> {
    parameter.as_deref().filter(|text| !text.is_empty())
}

fn sort(found: &mut [Arc<Incident>], order: Option<&str>) -> Result<(), ApiError> {
    match order.unwrap_or("last_seen") {
        "last_seen" => found.sort_by_key(|incident| (Reverse(incident.last_at), incident.id)),
        "priority" => incidents::sort_by_urgency(found),
        unknown => {
            let reason = format!("`{unknown}` is unknown");
            return Err(ApiError::parameter("sort", reason, "last_seen or priority"));
        }
    }
    Ok(())
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ShowQuery {
    /// Whether the activity is included, and the incidents that it relates. Default: true.
    activity: Option<bool>,
}

/// Shows an incident with its timeline, its activity, its processes, its log and its related incidents.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(own): UrlQuery<ShowQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::IncidentDetails>, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    let with_activity = own.activity.unwrap_or(true);
    Ok(Json(report.details(&api, &principal, with_activity).await?))
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ArtifactsQuery {
    /// Only artifacts of this kind. Programs take the least time.
    #[schemars(extend("enum" = ["program", "file", "address"]))]
    kind: Option<artifacts::Kind>,
}

/// Says for each program, file and address of an incident whether it is new, and where else it
/// occurs.
pub(crate) async fn list_artifacts(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(own): UrlQuery<ArtifactsQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Artifacts>, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    let artifacts = artifacts::find(&api, principal.filter()?, &report, own.kind).await?;
    Ok(Json(artifacts))
}

/// Asks the agents of an incident which processes of its origin run now.
pub(crate) async fn list_processes(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::RunningProcesses>, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    Ok(Json(report.running_processes(&api, &principal).await?))
}

/// Exports an incident as Markdown, for a ticket.
pub(crate) async fn export(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Markdown, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    let artifacts = artifacts::find(&api, principal.filter()?, &report, None).await?;
    let running = report.running_processes(&api, &principal).await?;
    let with_activity = true;
    let details = report.details(&api, &principal, with_activity).await?;
    Ok(Markdown::of(&details, &artifacts, &running))
}
