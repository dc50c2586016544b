//! `/api/v1/alerts/{id}/process-tree`: the ancestors of the process that caused an alert, and their
//! other descendants with alerts.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::State;
use tiercel_history::{Filter, Page, ProcessFilter, Query};
use tiercel_rest as rest;
use tiercel_state::UnixMillis;

use crate::auth::Principal;
use crate::resources::alerts::{specific, tree_id};
use crate::resources::{alerts, incidents, process_tree, search};
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// Related alerts are searched this long before and after the alert. An attack that lasts longer
/// continues in the trees of its later alerts.
const WINDOW_MS: u64 = 3_600_000;

/// Limit for related alerts. Nobody could read a larger tree.
const RELATED_MAX: usize = 500;

/// Returns the process tree of an alert.
pub(crate) async fn tree(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<rest::ProcessTree>, ApiError> {
    let alert = alerts::by_id(&api, &principal, &id).await?;
    if alert.processes.is_empty() {
        return Ok(Json(rest::ProcessTree {
            complete: true,
            ..rest::ProcessTree::default()
        }));
    }

    // Related alerts come from the same sender and have a process in common with this alert.
    // `specific` leaves out init and the service that it started, which unrelated alerts share too.
    let query = Query {
        filter: Filter {
            processes: Some(ProcessFilter {
                sender: alert.sender.clone(),
                processes: specific(&alert.processes).to_vec(),
            }),
            ..principal.filter()?
        },
        since: Some(UnixMillis(
            alert.cursor.received_at.0.saturating_sub(WINDOW_MS),
        )),
        until: Some(alert.cursor.received_at.plus_ms(WINDOW_MS)),
        limit: RELATED_MAX,
        ..Query::default()
    };
    let mut page = search::run(&api, query.clone(), |history, query| history.query(query)).await?;
    let mut complete = is_complete(&page);

    if let Some(id) = alert.incident {
        // An alert lists only its nearest ancestors, so deeply nested processes may share none. Add
        // the alerts of the same incident that have the same tree ID.
        let query = Query {
            filter: incidents::with_ids(principal.filter()?, [id]),
            ..query
        };
        let others = search::run(&api, query, |history, query| history.query(query)).await?;
        complete &= is_complete(&others);
        page.alerts.extend(
            others
                .alerts
                .into_iter()
                .filter(|other| tree_id(other) == tree_id(&alert)),
        );
        page.alerts.sort_by_key(|alert| Reverse(alert.cursor));
        page.alerts.dedup_by_key(|alert| alert.cursor);
    }

    // The page has the newest alert first, and the tree is built from the oldest on.
    let (processes, process_of_alert) =
        process_tree::build(std::slice::from_ref(&alert), page.alerts.iter().rev());
    Ok(Json(rest::ProcessTree {
        processes,
        alerted: process_of_alert[0],
        complete,
    }))
}

/// Returns whether a page has all alerts that match its query.
fn is_complete(page: &Page) -> bool {
    page.next_cursor.is_none() && page.missing.is_none()
}
