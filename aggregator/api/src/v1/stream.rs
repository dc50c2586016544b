//! `GET /api/v1/stream`: new alerts and incident updates as server-sent events.
//!
//! Events aren't queued. Each stream tracks a log position and reads newer events from the history
//! and the replicated state, so slow clients need no buffering and a stream can resume on any
//! member.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tiercel_alert::Fingerprint;
use tiercel_history::{HistoryAlert, Page, Query};
use tiercel_rest as rest;
use tiercel_state::{AgentState, AlertOutcome, IncidentStatus};

use crate::auth::Principal;
use crate::resources::alerts::alert_json;
use crate::resources::position::Position;
use crate::resources::{incidents, search};
use crate::server::endpoint::{Describe, Operation};
use crate::server::extract::UrlQuery;
use crate::server::query;
use crate::server::stream_permits::StreamPermit;
use crate::{Api, ApiError};

/// How often a stream checks for new events. The history is updated at the same interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often the status is computed.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a stream can be idle before it sends a keep-alive comment. Proxies close idle
/// connections, often after 30 seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Maximum stream lifetime. When the browser reconnects, the user's permissions are checked again.
const STREAM_LIFETIME_MAX: Duration = Duration::from_secs(15 * 60);

/// Maximum number of alerts read per poll. A client that falls further behind must reload.
const ALERTS_MAX: usize = 5_000;

/// A server-sent events response.
pub(crate) struct Events(Body);

impl IntoResponse for Events {
    fn into_response(self) -> Response {
        let headers = [
            ("content-type", "text/event-stream"),
            ("cache-control", "no-store"),
            // Otherwise, nginx holds events until its buffer fills.
            ("x-accel-buffering", "no"),
        ];
        (headers, self.0).into_response()
    }
}

impl Describe for Result<Events, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        operation.returns::<rest::StreamEvent>("text/event-stream");
    }
}

/// Streams events starting at `after`, or from now if it is omitted. Search parameters filter
/// alerts but not incident updates. Scoped users don't receive incident updates.
pub(crate) async fn stream(
    State(api): State<Arc<Api>>,
    principal: Principal,
    request: Parts,
    UrlQuery(mut pairs): UrlQuery<Vec<(String, String)>>,
) -> Result<Events, ApiError> {
    let permit = api.streams.acquire(principal.author.username())?;

    // Here `after` is a stream position, so remove it before parsing the search.
    let after = pairs
        .extract_if(.., |(name, _)| *name == "after")
        .next()
        .map(|(_, text)| text);
    let query = Query {
        limit: ALERTS_MAX,
        ..query::parse(pairs, &[], api.view.now(), principal.scope()?)?
    };

    // Browsers send this header when they reconnect.
    let last_event_id = request
        .headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok());
    let position = match last_event_id
        .or(after.as_deref())
        .filter(|text| !text.is_empty())
    {
        Some(text) => Position::parse(text, &api)?,
        None => Position::current(&api),
    };

    let now = Instant::now();
    let reader = Reader {
        api,
        principal,
        query,
        position,
        last_status: None,
        status_checked_at: now,
        last_sent_at: now,
        started_at: now,
        _permit: permit,
    };
    let chunks = futures::stream::unfold(reader, Reader::next);
    Ok(Events(Body::from_stream(chunks)))
}

/// State of one stream.
struct Reader {
    api: Arc<Api>,
    principal: Principal,
    query: Query,
    position: Position,
    last_status: Option<rest::StreamStatus>,
    status_checked_at: Instant,
    last_sent_at: Instant,
    started_at: Instant,
    _permit: StreamPermit,
}

/// Events that are sent together.
#[derive(Default)]
struct Batch(Vec<(&'static str, String)>);

impl Batch {
    fn add(&mut self, event: &'static str, data: &impl Serialize) {
        self.0.push((
            event,
            serde_json::to_string(data).expect("event data should serialize to JSON"),
        ));
    }

    /// Formats the batch as server-sent events. Only the last event gets an ID, so a client that
    /// disconnects mid-batch receives the whole batch again.
    fn render(self, position: Position) -> String {
        let mut text = String::new();
        let last = self.0.len() - 1;
        for (index, (event, data)) in self.0.into_iter().enumerate() {
            let id = if index == last {
                format!("id: {position}\n")
            } else {
                String::new()
            };
            write!(text, "event: {event}\n{id}data: {data}\n\n")
                .expect("writing to a String cannot fail");
        }
        text
    }
}

impl Reader {
    /// Waits for the next events. Returns `None` at the end of the stream.
    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        loop {
            if self.api.streams.is_closed()
                || self.started_at.elapsed() > STREAM_LIFETIME_MAX
                || !self.principal.is_valid(&self.api)
            {
                return None;
            }

            let batch = self.read().await.ok()?;
            let text = if !batch.0.is_empty() {
                batch.render(self.position)
            } else if self.last_sent_at.elapsed() > KEEP_ALIVE_INTERVAL {
                ":\n\n".to_owned()
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            self.last_sent_at = Instant::now();
            return Some((Ok(text.into()), self));
        }
    }

    /// Returns new events and advances the stream position. Emits `reload` if the client missed
    /// events, either because there were too many or because the history has a gap.
    async fn read(&mut self) -> Result<Batch, ApiError> {
        let mut batch = Batch::default();
        if self.api.history.head() > self.position.alert_cursor {
            let Some(page) = self.new_alerts().await? else {
                return Ok(self.skip_to_latest());
            };
            if page.missing.is_some() {
                batch.add("reload", &rest::Empty {});
            }
            add_alerts(page.alerts, &mut batch);
            self.position.alert_cursor = page.head.max(self.position.alert_cursor);
        }

        // Incident and status events are derived from all alerts, so scoped users don't receive
        // them.
        if !self.principal.access.scope.is_empty() {
            return Ok(batch);
        }
        let has_all_changes = self.add_changed_incidents(&mut batch);
        if !has_all_changes {
            return Ok(self.skip_to_latest());
        }

        if self.last_status.is_none() || self.status_checked_at.elapsed() > STATUS_INTERVAL {
            let status = Some(status(&self.api));
            self.status_checked_at = Instant::now();
            if self.last_status != status {
                batch.add("status", &status);
                self.last_status = status;
            }
        }
        Ok(batch)
    }

    /// Reads the alerts after the current position, or returns `None` if there are too many. This
    /// can take several pages because a slow search returns a partial page.
    async fn new_alerts(&self) -> Result<Option<Page>, ApiError> {
        let mut found = Page::default();
        while found.alerts.len() < ALERTS_MAX {
            let after = self.position.alert_cursor;
            let query = Query {
                after,
                before: found.next_cursor,
                ..self.query.clone()
            };
            let page = search::run_with_backend(
                &self.api,
                self.api.history.backend(),
                query,
                |history, query| history.query(query),
            )
            .await?;

            found.alerts.extend(page.alerts);
            // Keep the history head (its newest alert) from the first page. Later pages only go
            // further back in time, so using their head would skip alerts that arrived in the
            // meantime.
            found.head = found.head.or(page.head);
            found.next_cursor = page.next_cursor;
            found.missing = found.missing.or(page.missing);
            if found.next_cursor.is_none() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Tells a client that has fallen too far behind to reload, and resumes from the latest
    /// position.
    fn skip_to_latest(&mut self) -> Batch {
        self.position = Position::current(&self.api);
        let mut batch = Batch::default();
        batch.add("reload", &rest::Empty {});
        batch
    }

    /// Adds an event for each incident that changed since the current position. Returns false if
    /// the stream is so far behind that some changes are no longer available.
    fn add_changed_incidents(&mut self, batch: &mut Batch) -> bool {
        // Becomes `None` if some changes since the position have been evicted.
        let mut changed = Some(Vec::new());
        let position = &mut self.position;

        self.api.view.read(&mut |state| {
            if state.last_incident_change() > position.incident_change {
                // Deduplicate incidents that changed more than once.
                let ids = state.incidents_changed_after(position.incident_change);
                changed = ids.map(|ids| {
                    let ids = BTreeSet::from_iter(ids).into_iter();
                    ids.filter_map(|id| state.incident(id).cloned()).collect()
                });
                position.incident_change = state.last_incident_change();
            }
        });

        let Some(changed) = changed else { return false };
        for incident in &changed {
            batch.add("incident", &incidents::describe(incident));
        }
        true
    }
}

/// Adds alerts, oldest first. Repeats of a finding that didn't trigger a notification are sent as a
/// count, so that a noisy rule can't overwhelm the UI.
fn add_alerts(alerts: Vec<HistoryAlert>, batch: &mut Batch) {
    let mut duplicates: BTreeMap<Fingerprint, u64> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for alert in alerts.iter().rev() {
        let fingerprint = alert.fingerprint;
        let is_duplicate = matches!(alert.outcome, AlertOutcome::Duplicate { .. });
        let is_notified = matches!(alert.outcome, AlertOutcome::Notified { .. });
        if is_notified || (seen.insert(fingerprint) && !is_duplicate) {
            batch.0.push(("alert", alert_json(alert)));
        } else {
            *duplicates.entry(fingerprint).or_default() += 1;
        }
    }
    for (fingerprint, alerts) in duplicates {
        batch.add(
            "duplicate",
            &rest::Duplicates {
                fingerprint: fingerprint.to_string(),
                alerts,
            },
        );
    }
}

fn status(api: &Api) -> rest::StreamStatus {
    let mut status = rest::StreamStatus {
        has_leader: api.view.status().leader.is_some(),
        ..rest::StreamStatus::default()
    };
    api.view.read(&mut |state| {
        let by_status = state.incidents_by_status();
        status.open_incidents = by_status
            .iter()
            .filter(|(status, _)| *status == IncidentStatus::Open)
            .map(|(_, count)| count)
            .sum();
        status.offline_agents = state
            .agents()
            .iter()
            .filter(|(_, agent)| agent.state == AgentState::Offline)
            .count();
        status.dead_letters = state.dead_letter_count();
    });
    status
}
