//! `/api/v1/findings`: all alerts with the same fingerprint as one row, with their status.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Fingerprint;
use tiercel_history::{HistoryAlert, Query};
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, UserAction};
use tokio::task::spawn_blocking;

use crate::auth::Principal;
use crate::resources::alerts::{alert_json, tree_id};
use crate::resources::audit::apply_user_action;
use crate::resources::findings::{
    Entry, Order, check_reach, count_within, describe, idle_timeout_ms, new_status,
    parse_fingerprint, parse_status, read_latest, select, sort_by, undelivered,
};
use crate::resources::position::Position;
use crate::resources::search::{self, STOPPING};
use crate::server::consistency::Consistency;
use crate::server::endpoint::Text;
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Limit for the findings that one request changes.
const CHANGED_MAX: usize = 1_000;

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only findings with this status.
    #[schemars(extend("enum" = ["open", "acknowledged", "silenced", "resolved"]))]
    status: Option<String>,
    /// Order, descending. Default: `priority`.
    #[schemars(extend("enum" = ["priority", "last_seen", "first_seen", "alerts"]))]
    sort: Option<String>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Lists findings. With search parameters, only findings with a matching alert are listed, and only
/// the matching alerts are counted.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Text<rest::Findings>, ApiError> {
    consistency.wait(&api).await?;

    let status = parameters
        .status
        .filter(|text| !text.is_empty())
        .map(|text| parse_status(&text))
        .transpose()?;
    let order = parse_order(parameters.sort.as_deref().unwrap_or_default())?;
    let skipped = query::parse_offset(parameters.cursor.as_deref())?;
    let now = api.view.now();
    let query = query::parse_page(
        pairs,
        &["status", "sort", "cursor", "consistency"],
        now,
        principal.scope()?,
    )?;

    // A client continues the stream at `head`. It is read before the findings, so that the client
    // misses no change.
    let head = Position::current(&api);

    // The state has the findings with the wanted status. `count_within` then removes those without
    // a matching alert, and counts the others again.
    let reader = api.clone();
    let findings =
        spawn_blocking(move || select(&reader, |_, current| status.is_none() || current == status));
    let mut findings = findings.await.map_err(|_| STOPPING)?;
    let (latest_positions, complete) = count_within(&api, &query, &mut findings).await?;

    let page = spawn_blocking(move || {
        sort_by(&mut findings, order);
        let total = findings.len();
        let end = total.min(skipped.saturating_add(query.limit));
        let page = &findings[skipped.min(end)..end];

        // Each finding is shown with its latest matching alert, and with the receivers that still
        // lack a notification about it.
        let alerts = read_latest(&api, page.iter(), &latest_positions);
        let mut undelivered = undelivered(&api);
        let mut texts = Vec::new();
        for entry in page {
            let alert = alerts.get(&entry.fingerprint);
            let receivers = undelivered.remove(&entry.fingerprint).unwrap_or_default();
            texts.push(finding_json(entry, alert, receivers, now));
        }

        let next_cursor = (end < total).then(|| end.to_string());

        // The findings are already JSON, so they are inserted into the text of the document.
        let document = rest::Findings {
            findings: Vec::new(),
            total,
            next_cursor,
            head: head.to_string(),
            complete,
        };
        splice(&document, "findings", &format!("[{}]", texts.join(",")))
    });
    Ok(Text::new(page.await.map_err(|_| STOPPING)?))
}

/// Returns a finding as JSON. Its latest alert is inserted as text, so that it remains as stored.
fn finding_json(
    entry: &Entry,
    latest: Option<&HistoryAlert>,
    undelivered: BTreeSet<String>,
    now: UnixMillis,
) -> String {
    let mut finding = describe(entry, now);
    finding.undelivered = undelivered.into_iter().collect();

    let Some(alert) = latest else {
        return splice(&finding, "latest", "null");
    };
    finding.process_tree = tree_id(alert);
    finding.latest_id = alert.alert_id.to_string();
    splice(&finding, "latest", &alert_json(alert))
}

/// Acknowledges, resolves or reopens findings.
pub(crate) async fn set_status(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(posted): Json<rest::NewStatus>,
) -> Result<Json<rest::Empty>, ApiError> {
    if posted.fingerprints.len() > CHANGED_MAX {
        return Err(ApiError::parameter(
            "fingerprints",
            "too many",
            format!("at most {CHANGED_MAX}"),
        ));
    }

    let fingerprints = posted
        .fingerprints
        .iter()
        .map(|text| parse_fingerprint(text))
        .collect::<Result<Vec<_>, _>>()?;
    check_findings(&api, &principal, &fingerprints).await?;

    let idle_timeout_ms = idle_timeout_ms(posted.idle_timeout.as_deref())?;
    let status = new_status(
        &posted.status,
        posted.classification,
        posted.note,
        idle_timeout_ms,
    )?;

    // A user with a scope must not stop notifications about alerts outside of that scope.
    check_reach(&api, principal.filter()?, &fingerprints, &status).await?;

    let action = UserAction::SetStatus {
        fingerprints,
        status,
    };
    apply_user_action(&api, &principal, action).await?;
    tracing::info!(
        status = posted.status.as_str(),
        author = %principal.author,
        "status of findings changed"
    );
    Ok(Json(rest::Empty {}))
}

/// Fails unless all findings exist and the user may see them. Without this check, the state machine
/// would skip an unknown finding, change the others, and report success.
async fn check_findings(
    api: &Api,
    principal: &Principal,
    fingerprints: &[Fingerprint],
) -> Result<(), ApiError> {
    api.operations.catch_up().await?;
    let mut unknown = None;
    api.view.read(&mut |state| {
        unknown = fingerprints
            .iter()
            .find(|fingerprint| state.tracked_finding(**fingerprint).is_none())
    });

    // A finding without an alert in the scope of the user counts as unknown.
    if !principal.access.scope.is_empty() {
        let query = Query {
            filter: principal.filter()?,
            ..Query::default()
        };
        let (visible, _) =
            search::run(api, query, |history, query| history.fingerprints(query)).await?;
        unknown = fingerprints
            .iter()
            .find(|fingerprint| !visible.contains(fingerprint))
            .or(unknown);
    }

    let Some(unknown) = unknown else {
        return Ok(());
    };
    Err(ApiError::NotFound {
        message: format!("no finding {unknown}"),
        hint: "nothing has changed; list your findings with GET /api/v1/findings",
    })
}

/// Serializes a document, with `value` as the value of `key`. `value` is already JSON text.
fn splice(document: &impl serde::Serialize, key: &str, value: &str) -> String {
    let mut document = serde_json::to_value(document).expect("a document has text keys");
    document
        .as_object_mut()
        .expect("a document is an object")
        .remove(key);

    let text = document.to_string();
    let without_end = text.strip_suffix('}').expect("a document is an object");
    format!("{without_end},\"{key}\":{value}}}")
}

fn parse_order(text: &str) -> Result<Order, ApiError> {
    Ok(match text {
        "" | "priority" => Order::Priority,
        "last_seen" => Order::LastSeen,
        "first_seen" => Order::FirstSeen,
        "alerts" => Order::Alerts,
        _ => {
            let hint = "priority, last_seen, first_seen or alerts";
            return Err(ApiError::parameter(
                "sort",
                format!("`{text}` is unknown"),
                hint,
            ));
        }
    })
}
