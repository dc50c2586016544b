//! Runs the last day's alerts through route trees.

use std::collections::BTreeMap;
use std::ptr;
use std::time::{Duration, Instant};

use tiercel_alert::Alert;
use tiercel_history::{Backend, HistoryError, Query};
use tiercel_rest as rest;
use tiercel_state::{Route, UnixMillis};

use super::search;
use crate::{Api, ApiError};

const WINDOW_MS: u64 = 24 * 3_600_000;
const TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_SIZE: usize = 1_000;

/// Counts the alerts that each route matches, giving up after [`TIMEOUT`]. All trees see the same
/// alerts, so their counts can be compared.
pub(crate) async fn count<const N: usize>(
    api: &Api,
    roots: [Route; N],
) -> Result<[rest::Routes; N], ApiError> {
    let query = Query {
        since: Some(UnixMillis(api.view.now().0.saturating_sub(WINDOW_MS))),
        limit: PAGE_SIZE,
        ..Query::default()
    };
    search::run_with_backend(api, api.history.backend(), query, move |history, query| {
        count_in_history(&roots, history, query.clone())
    })
    .await
}

fn count_in_history<const N: usize>(
    roots: &[Route; N],
    history: &dyn Backend,
    mut query: Query,
) -> Result<[rest::Routes; N], HistoryError> {
    let started = Instant::now();
    // Routes have no IDs, so identify them by pointer.
    let mut counts = BTreeMap::new();
    let mut alerts = 0;
    let mut complete = false;

    while !complete && started.elapsed() < TIMEOUT {
        let page = history.query(&query)?;
        for alert in &page.alerts {
            let Ok(alert) = Alert::from_falco_json(&alert.alert_json) else {
                continue;
            };
            alerts += 1;
            for root in roots {
                root.select(&alert, &mut |route| {
                    *counts.entry(ptr::from_ref(route)).or_default() += 1;
                });
            }
        }

        complete = page.next_cursor.is_none();
        query.before = page.next_cursor;
    }

    // The counts are also incomplete if the history has a gap anywhere in the time range.
    query.before = None;
    complete &= history.describe_missing(&query).is_none();

    Ok(roots.each_ref().map(|root| rest::Routes {
        routes: describe(root, &counts),
        alerts,
        complete,
    }))
}

fn describe(root: &Route, counts: &BTreeMap<*const Route, u64>) -> Vec<rest::Route> {
    let routes = root.flatten().into_iter().map(|(path, route)| {
        let group_by = route.group_by.as_ref();
        rest::Route {
            path,
            receiver: route.receiver.to_string(),
            group_by: group_by.map(|group| group.labels.iter().map(ToString::to_string).collect()),
            continue_matching: route.continue_matching,
            alerts: counts.get(&ptr::from_ref(route)).copied().unwrap_or(0),
        }
    });
    routes.collect()
}
