//! `/api/v1/findings`: all alerts with the same fingerprint as one row, with their status.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Fingerprint;
use tiercel_history::Query;
use tiercel_rest as rest;
use tiercel_state::UserAction;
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

/// Lists findings. Parameters of a search select those with a matching alert, and the alerts that
/// are counted.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(own): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Text<rest::Findings>, ApiError> {
    consistency.wait(&api).await?;
    let ListQuery {
        status,
        sort,
        cursor,
    } = own;
    let status = status
        .filter(|text| !text.is_empty())
        .map(|text| parse_status(&text))
        .transpose()?;
    let order = parse_order(sort.as_deref().unwrap_or_default())?;
    let skipped = query::parse_offset(cursor.as_deref())?;
    let now = api.view.now();
    let query = query::parse_page(
        pairs,
        &["status", "sort", "cursor", "consistency"],
        now,
        principal.scope()?,
    )?;
    let head = Position::current(&api);
    let reader = api.clone();
    let findings =
        spawn_blocking(move || select(&reader, |_, current| status.is_none() || current == status));
    let mut findings = findings.await.map_err(|_| STOPPING)?;
    let (latest, complete) = count_within(&api, &query, &mut findings).await?;
    let page = spawn_blocking(move || {
        sort_by(&mut findings, order);
        let total = findings.len();
        let end = total.min(skipped.saturating_add(query.limit));
        let page = &findings[skipped.min(end)..end];
        let (latest, mut undelivered) =
            (read_latest(&api, page.iter(), &latest), undelivered(&api));
        let with_latest = |entry: &Entry| {
            let (finding, latest) = (describe(entry, now), latest.get(&entry.0));
            let finding = rest::Finding {
                process_tree: latest.and_then(tree_id),
                undelivered: undelivered.remove(&entry.0).into_iter().flatten().collect(),
                latest_id: latest.map_or(finding.latest_id, |alert| alert.alert_id.to_string()),
                ..finding
            };
            splice(
                &finding,
                "latest",
                &latest.map_or_else(|| "null".to_owned(), alert_json),
            )
        };
        let findings: Vec<String> = page.iter().map(with_latest).collect();
        let next_cursor = (end < total).then(|| end.to_string());
        let document = rest::Findings {
            findings: Vec::new(),
            total,
            next_cursor,
            head: head.to_string(),
            complete,
        };
        splice(&document, "findings", &format!("[{}]", findings.join(",")))
    });
    Ok(Text::new(page.await.map_err(|_| STOPPING)?))
}

/// Acknowledges, resolves or reopens findings.
pub(crate) async fn set_status(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(posted): Json<rest::NewStatus>,
) -> Result<Json<rest::Empty>, ApiError> {
    let rest::NewStatus {
        fingerprints,
        status,
        classification,
        note,
        idle_timeout,
    } = posted;
    if fingerprints.len() > CHANGED_MAX {
        return Err(ApiError::parameter(
            "fingerprints",
            "too many",
            format!("at most {CHANGED_MAX}"),
        ));
    }
    let fingerprints = fingerprints
        .iter()
        .map(|text| parse_fingerprint(text))
        .collect::<Result<Vec<_>, _>>()?;
    check_findings(&api, &principal, &fingerprints).await?;
    let new_status = new_status(
        &status,
        classification,
        note,
        idle_timeout_ms(idle_timeout.as_deref())?,
    )?;
    check_reach(&api, principal.filter()?, &fingerprints, &new_status).await?;
    apply_user_action(
        &api,
        &principal,
        UserAction::SetStatus {
            fingerprints,
            status: new_status,
        },
    )
    .await?;
    tracing::info!(status = status.as_str(), author = %principal.author, "status of findings changed");
    Ok(Json(rest::Empty {}))
}

/// Fails unless all findings exist and are visible. The state would change the others, and report
/// success.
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
            .find(|it| state.tracked_finding(**it).is_none())
    });
    if !principal.access.scope.is_empty() {
        let query = Query {
            filter: principal.filter()?,
            ..Query::default()
        };
        let (visible, _) =
            search::run(api, query, |history, query| history.fingerprints(query)).await?;
        unknown = fingerprints
            .iter()
            .find(|it| !visible.contains(it))
            .or(unknown);
    }
    let Some(unknown) = unknown else {
        return Ok(());
    };
    let message = format!("no finding {unknown}");
    Err(ApiError::NotFound {
        message,
        hint: "nothing has changed; list your findings with GET /api/v1/findings",
    })
}

/// Serializes a document and replaces the value of its key by JSON text.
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
