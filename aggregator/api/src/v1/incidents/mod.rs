//! `/api/v1/incidents`: the findings of one attack, as a list and as a report.

mod artifacts;
mod markdown;
mod report;

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_rest as rest;
use tiercel_state::{NewStatus, UserAction};

use self::markdown::Markdown;
use self::report::Report;
use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::findings::{
    UNTIL_RESOLVED_MS, check_reach, new_status, parse_status, unresolved,
};
use crate::resources::incidents::{self, describe};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only incidents with this status.
    #[schemars(extend("enum" = ["open", "acknowledged", "silenced", "resolved"]))]
    status: Option<String>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Lists incidents. With search parameters, only incidents with a matching alert are listed, and
/// only the matching alerts are counted.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Incidents>, ApiError> {
    consistency.wait(&api).await?;

    let status = parameters
        .status
        .as_deref()
        .filter(|text| !text.is_empty())
        .map(parse_status)
        .transpose()?;
    let skipped = query::parse_offset(parameters.cursor.as_deref())?;
    let now = api.view.now();
    let query = query::parse_page(
        pairs,
        &["status", "cursor", "consistency"],
        now,
        principal.scope()?,
    )?;
    let (mut found, complete) = incidents::within(&api, &query).await?;

    let mut incidents = Vec::new();
    api.view.read(&mut |state| {
        if let Some(status) = status {
            found.retain(|incident| state.status_of_incident(&incident.findings, now) == status);
        }
        let page = found.iter().skip(skipped).take(query.limit);
        incidents.extend(page.map(|incident| describe(state, incident, now)));
    });

    let end = skipped.saturating_add(incidents.len());
    let next_cursor = (end < found.len()).then(|| end.to_string());
    Ok(Json(rest::Incidents {
        incidents,
        total: found.len(),
        next_cursor,
        complete,
    }))
}

/// Shows an incident with its timeline and its processes. The ID may also belong to a candidate,
/// which has only one finding so far.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::IncidentDetails>, ApiError> {
    consistency.wait(&api).await?;
    let report = Report::read(&api, &principal, &id).await?;
    Ok(Json(report.details(&api, &principal).await?))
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
    let details = report.details(&api, &principal).await?;
    Ok(Markdown::of(&details, &artifacts))
}

/// Acknowledges, resolves or reopens the present findings of an incident.
pub(crate) async fn set_status(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
    Json(posted): Json<rest::IncidentStatus>,
) -> Result<Json<rest::ChangedFindings>, ApiError> {
    let status = posted.status;
    let new_status = new_status(
        &status,
        posted.classification,
        posted.note,
        UNTIL_RESOLVED_MS,
    )?;

    api.operations.catch_up().await?;
    let incident = incidents::by_id(&api, &id)?;

    // An incident without findings in the scope of the user counts as unknown.
    let mut fingerprints = incidents::fingerprints(&api, &incident, principal.filter()?).await?;
    if fingerprints.is_empty() {
        return Err(incidents::not_found(&id));
    }

    // Only reopening changes findings that are already resolved.
    if new_status != NewStatus::Open {
        fingerprints = unresolved(&api, fingerprints);
    }
    if fingerprints.is_empty() {
        return Err(ApiError::Rejected {
            message: "the incident is already resolved".to_owned(),
            hint: "reopen it first: `tiercelctl incidents reopen`".to_owned(),
        });
    }

    // A user with a scope must not stop notifications about alerts outside of that scope.
    check_reach(&api, principal.filter()?, &fingerprints, &new_status).await?;

    // The response names the rule of each changed finding.
    let mut rules = Vec::new();
    api.view.read(&mut |state| {
        let findings = fingerprints
            .iter()
            .filter_map(|fingerprint| state.tracked_finding(*fingerprint));
        rules.extend(findings.map(|finding| finding.rule.to_string()));
    });

    let action = UserAction::SetStatus {
        fingerprints,
        status: new_status,
    };
    apply_user_action(&api, &principal, action).await?;
    tracing::info!(
        status = status.as_str(),
        incident = id.as_str(),
        author = %principal.author,
        "status of incident changed"
    );
    Ok(Json(rest::ChangedFindings { rules }))
}
