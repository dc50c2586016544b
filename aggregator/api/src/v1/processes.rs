//! `/api/v1/alerts/{id}/process-tree`: an alerting process's ancestors, plus any of their
//! descendants that also triggered alerts.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::State;
use tiercel_history::{Filter, Page, ProcessFilter, Query};
use tiercel_rest as rest;
use tiercel_state::UnixMillis;

use crate::auth::Principal;
use crate::resources::alerts::{strip_shared_ancestors, tree_id};
use crate::resources::{alerts, incidents, process_tree, search};
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// How far before and after the alert to search for related alerts. If an attack lasts longer, its
/// later steps appear in the process trees of later alerts.
const WINDOW_MS: u64 = 3_600_000;

/// Maximum number of related alerts. A larger tree would be unreadable.
const RELATED_MAX: usize = 500;

/// Returns an alert's process tree.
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

    // Related alerts have the same sender and share a process with this alert. Ignore the topmost
    // ancestors (init and the service that it started), because unrelated alerts share them too.
    let query = Query {
        filter: Filter {
            processes: Some(ProcessFilter {
                sender: alert.sender.clone(),
                processes: strip_shared_ancestors(&alert.processes).to_vec(),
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
        // An alert lists only its process's nearest ancestors, so two alerts from a deep tree may
        // list no process in common. To cover that case, also include the incident's alerts with
        // the same tree ID.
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

    // The page is sorted newest first, but the tree is built oldest first.
    let (processes, alerted) = process_tree::build(&alert, page.alerts.iter().rev());
    Ok(Json(rest::ProcessTree {
        processes,
        alerted,
        complete,
    }))
}

/// Returns whether a page contains every alert that matches its query.
fn is_complete(page: &Page) -> bool {
    page.next_cursor.is_none() && page.missing.is_none()
}
