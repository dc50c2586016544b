//! Runs history searches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tiercel_history::{Backend, HistoryError, IncidentState, IncidentStates, Query};
use tiercel_state::UnixMillis;

use crate::blocking::{SHUTTING_DOWN, run_blocking};
use crate::{Api, ApiError};

/// Cancels a search when the client disconnects and its request is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Attaches each incident's status and assignee to `query` if the query's conditions or
/// `facet_fields` use either field. The history doesn't store these two fields.
pub(crate) fn attach_incident_states(api: &Api, query: &mut Query, facet_fields: &[String]) {
    let is_needed = |name: &str| {
        query.filter.uses_field(name) || facet_fields.iter().any(|field| field == name)
    };
    if !is_needed("status") && !is_needed("assignee") {
        return;
    }

    let mut incidents = IncidentStates::new();
    api.view.read(&mut |state| {
        for incident in state.incidents() {
            let current = IncidentState {
                status: incident.status.name(),
                assignee: incident.assignee.clone(),
            };
            incidents.insert(incident.id.to_string(), current);
        }
    });
    query.filter.incidents = Arc::new(incidents);
}

/// Returns the value for [`Query::stale_since`].
pub(crate) fn stale_since(api: &Api) -> Option<UnixMillis> {
    let mut applied_at = None;
    if !api.view.status().lag.is_up_to_date() {
        api.view.read(&mut |state| applied_at = Some(state.now()));
    }
    applied_at
}

/// Runs a search on the blocking thread pool.
pub(crate) async fn run<T: Send + 'static>(
    api: &Api,
    query: Query,
    search: impl FnOnce(&dyn Backend, &Query) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ApiError> {
    run_with_backend(api, api.backend(), query, search).await
}

/// Like [`run`], but uses the given backend. Callers that need only recent alerts pass the local
/// history.
pub(crate) async fn run_with_backend<T: Send + 'static>(
    api: &Api,
    backend: Arc<dyn Backend>,
    mut query: Query,
    search: impl FnOnce(&dyn Backend, &Query) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ApiError> {
    if query.filter.incidents.is_empty() {
        attach_incident_states(api, &mut query, &[]);
    }
    query.stale_since = stale_since(api);

    // Use a fresh cancellation flag. A cloned query may share its flag with an earlier search, and
    // that search set the flag when it finished.
    query.canceled = Arc::default();
    let _cancel = CancelOnDrop(Arc::clone(&query.canceled));

    let permit = backend
        .permits()
        .acquire()
        .await
        .map_err(|_| SHUTTING_DOWN)?;
    let search = move || {
        // A canceled search holds its permit until it actually stops.
        let _permit = permit;
        backend.catch_up();
        search(&*backend, &query)
    };
    Ok(run_blocking(search).await??)
}

/// Returns the end of the query's time range.
pub(crate) fn end_time(api: &Api, query: &Query, now: UnixMillis) -> UnixMillis {
    // Alerts are timestamped by the leader, whose clock may be ahead of ours. Extend the range to
    // include the newest alert.
    let newest = api
        .history
        .head()
        .map_or(now, |head| head.received_at.plus_ms(1));
    query.until.unwrap_or_else(|| newest.max(now))
}
