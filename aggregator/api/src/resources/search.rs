//! Runs searches of the history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tiercel_history::{Backend, HistoryError, IncidentState, IncidentStates, Query};
use tiercel_state::UnixMillis;
use tokio::task::spawn_blocking;

use crate::{Api, ApiError};

pub(crate) const STOPPING: ApiError = ApiError::Internal {
    message: "the node is stopping",
};

/// Stops a search when its request is dropped, because the client is gone.
struct Cancel(Arc<AtomicBool>);

impl Drop for Cancel {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Adds the status and the assignee of all listed incidents to a query, if its conditions or the
/// `counted` fields use `status` or `assignee`. The history does not store these two fields.
pub(crate) fn add_incidents(api: &Api, query: &mut Query, counted: &[String]) {
    let is_needed =
        |name: &str| query.filter.tests(name) || counted.iter().any(|field| field == name);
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

/// Runs a search on a thread where blocking is permitted.
pub(crate) async fn run<T: Send + 'static>(
    api: &Api,
    query: Query,
    search: impl FnOnce(&dyn Backend, &Query) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ApiError> {
    run_in(api, api.backend.clone(), query, search).await
}

/// Like [`run`], but in the given backend. Callers that need only new alerts pass the local
/// history.
pub(crate) async fn run_in<T: Send + 'static>(
    api: &Api,
    backend: Arc<dyn Backend>,
    mut query: Query,
    search: impl FnOnce(&dyn Backend, &Query) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ApiError> {
    if query.filter.incidents.is_empty() {
        add_incidents(api, &mut query, &[]);
    }

    // Use a new cancellation flag: a cloned query shares the flag of an earlier search, which was
    // set when that search ended.
    query.cancelled = Arc::default();
    let _cancel = Cancel(Arc::clone(&query.cancelled));

    let permit = backend.permits().acquire().await.map_err(|_| STOPPING)?;
    let search = move || {
        // A cancelled search keeps its permit until it has stopped.
        let _permit = permit;
        backend.catch_up();
        search(&*backend, &query)
    };
    Ok(spawn_blocking(search).await.map_err(|_| STOPPING)??)
}

/// Returns the end of the searched period.
pub(crate) fn end(api: &Api, query: &Query, now: UnixMillis) -> UnixMillis {
    // The clock of the leader can be ahead.
    let newest = api
        .history
        .head()
        .map_or(now, |head| head.received_at.plus_ms(1));
    query.until.unwrap_or_else(|| newest.max(now))
}
