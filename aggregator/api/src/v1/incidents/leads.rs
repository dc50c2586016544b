//! Leads from activity to incidents: finds the incidents that contain a search term, reads the
//! activity around a journal entry, and flags an entry so that its origin gets an incident.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::extract::State;
use tiercel_alert::InternalRule;
use tiercel_history::{Backend, HistoryError, Query};
use tiercel_investigation::activity::describe_reported_gaps;
use tiercel_investigation::describe::format_time;
use tiercel_investigation::{JournalRecord, commands};
use tiercel_proto::journal_search::{EXCERPT_MINUTES, Needle};
use tiercel_proto::v1::{self, EntryId, JournalEntry, OriginFields, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Change, Incident, UserAction};

use super::activity::{activity_query, parse_message};
use crate::auth::Principal;
use crate::resources::activity::failure_reason;
use crate::resources::audit::apply_user_action;
use crate::resources::{hits, incidents, search};
use crate::server::extract::Json;
use crate::{Api, ApiError};

/// How long to wait for an agent, which spends at most half of this time reading its journal.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a flagged entry's alert to reach this member.
const ALERT_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time limits for searching stored activity. One noisy incident can't use up the whole search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(4);
const INCIDENT_SEARCH_TIMEOUT: Duration = Duration::from_millis(500);
const MATCHES_MAX: usize = 100;

/// Searches the stored activity of unresolved incidents. No agent is queried.
pub(crate) async fn search_activity(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::NewActivitySearch>,
) -> Result<Json<rest::IncidentMatches>, ApiError> {
    let needle = Needle::new(hits::search_term(&body)?);
    hits::scope(&principal)?;
    let mut unresolved = hits::unresolved_incidents(&api, &principal).await?;
    unresolved
        .incidents
        .retain(|incident| incident.activity_messages > 0);
    incidents::sort_by_urgency(&mut unresolved.incidents);

    let query = Query {
        filter: principal.filter()?,
        ..Query::default()
    };
    let result = search::run_with_backend(
        &api,
        api.history.activity(),
        query,
        move |history, query| {
            let deadline = Instant::now() + SEARCH_TIMEOUT;
            let mut result = rest::IncidentMatches {
                matches: Vec::new(),
                complete: unresolved.is_complete,
            };
            for incident in &unresolved.incidents {
                if Instant::now() >= deadline
                    || result.matches.len() >= MATCHES_MAX
                    || query.canceled.load(Ordering::Relaxed)
                {
                    result.complete = false;
                    break;
                }
                let query = activity_query(incident, query.filter.clone());
                search_incident(history, query, incident, &needle, &mut result)?;
            }
            Ok(result)
        },
    );
    result.await.map(Json)
}

fn search_incident(
    history: &dyn Backend,
    mut query: Query,
    incident: &Incident,
    needle: &Needle,
    result: &mut rest::IncidentMatches,
) -> Result<(), HistoryError> {
    let deadline = Instant::now() + INCIDENT_SEARCH_TIMEOUT;
    while Instant::now() < deadline {
        let page = history.query(&query)?;
        let messages = page.alerts.iter();
        let mut entries = messages.flat_map(|message| parse_message(&message.alert_json).1);
        if let Some(entry) = entries.find(|entry| needle.matches_entry(entry)) {
            result.matches.push(rest::IncidentMatch {
                incident: incident.id.to_string(),
                name: incident.origin.to_string(),
                activity: hits::describe_entry(&entry),
            });
            return Ok(());
        }

        result.complete &= page.missing.is_none();
        query.after = page.next_cursor;
        if query.after.is_none() {
            return Ok(());
        }
    }
    result.complete = false;
    Ok(())
}

/// Reads the activity around a journal entry, and records the access in the audit log.
pub(crate) async fn read_excerpt(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::EntryReference>,
) -> Result<Json<rest::JournalExcerpt>, ApiError> {
    let hit = Hit::read(&api, &principal, body).await?;
    let change = hit.audit_entry("read activity");
    apply_user_action(&api, &principal, UserAction::AuditOnce(change)).await?;

    let unresolved = hits::unresolved_incidents(&api, &principal).await?;
    Ok(Json(hit.describe(&unresolved.incidents)))
}

/// Asks an agent to raise an alert for a journal entry, and returns the alert's incident.
pub(crate) async fn flag_entry(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::EntryReference>,
) -> Result<Json<rest::FlaggedEntry>, ApiError> {
    let hit = Hit::read(&api, &principal, body).await?;
    let change = hit.audit_entry("flag activity");
    apply_user_action(&api, &principal, UserAction::Audit(change)).await?;

    let origin = hits::origin(&hit.agent, &hit.origin);
    let flag_counts = || {
        let candidates = incidents::select(&api, |incident| {
            hits::has_origin(incident, &hit.agent, &origin)
        });
        Vec::from_iter(candidates.iter().filter_map(|incident| {
            let rule = incident
                .rules
                .iter()
                .find(|rule| *rule.name == *InternalRule::ActivityFlagged.name())?;
            Some((incident.id, rule.alerts))
        }))
    };
    let before = flag_counts();

    let request = agent_request::Kind::FlagEntry(v1::FlagEntry {
        entry: hit.entry.id(),
        author: principal.author.to_string(),
    });
    let response = query_agent(&api, &hit.agent, request).await;
    if !matches!(response, Some(agent_response::Kind::FlaggedEntry(_))) {
        return Err(agent_error(&api, &hit.agent, response));
    }

    let deadline = Instant::now() + ALERT_TIMEOUT;
    while Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some((id, _)) = flag_counts().iter().find(|count| !before.contains(count)) {
            return Ok(Json(rest::FlaggedEntry {
                incident: id.to_string(),
            }));
        }
    }
    Err(ApiError::Rejected {
        message: format!("{} raised the alert, but it has no incident yet", hit.agent),
        hint: format!(
            "search the alerts for \"{}\" in a moment",
            InternalRule::ActivityFlagged
        ),
    })
}

/// A journal entry within the user's scope, and the activity around it.
struct Hit {
    agent: String,
    origin: OriginFields,
    entry: JournalEntry,
    excerpt: v1::JournalExcerpt,
}

impl Hit {
    async fn read(
        api: &Api,
        principal: &Principal,
        reference: rest::EntryReference,
    ) -> Result<Self, ApiError> {
        let scope = hits::scope(principal)?;
        let agent = reference.hostname;
        let id = EntryId::parse(&reference.entry).ok_or_else(|| {
            ApiError::invalid_parameter("entry", "invalid ID", "use an ID from a search result")
        })?;

        // Scoped users get the same error for every failure, so it reveals no hosts or entries.
        let not_found = || ApiError::NotFound {
            message: format!("journal entry {id} not found"),
            hint: "the entry may have expired or be outside your scope, or its agent may be offline",
        };
        let response = query_agent(api, &agent, agent_request::Kind::ReadJournal(id)).await;
        let Some(agent_response::Kind::JournalExcerpt(mut excerpt)) = response else {
            return Err(match scope {
                Some(_) => not_found(),
                None => agent_error(api, &agent, response),
            });
        };

        let origin = excerpt.origin.take().unwrap_or_default();
        let is_visible = scope.is_none_or(|scope| scope.matches_alert(&origin.to_alert(&agent)));
        let entry = excerpt.entries.iter().find(|entry| entry.id() == Some(id));
        let entry = entry.filter(|_| is_visible).ok_or_else(not_found)?.clone();
        Ok(Self {
            agent,
            origin,
            entry,
            excerpt,
        })
    }

    /// Omits the command, because users who can't read journals can read the audit log.
    fn audit_entry(&self, action: &str) -> Change {
        let id = self.entry.id().unwrap_or_default();
        Change::new(action, format!("entry {id} on {}", self.agent), "", "")
    }

    fn describe(self, unresolved: &[Arc<Incident>]) -> rest::JournalExcerpt {
        let records = Vec::from_iter(self.excerpt.entries.into_iter().map(|entry| JournalRecord {
            hostname: self.agent.as_str().into(),
            entry,
        }));
        let (commands, omitted) = commands::build(&records, &[]);

        let mut gaps = vec![format!(
            "Only activity within {EXCERPT_MINUTES} minutes of this entry is shown."
        )];
        gaps.extend(describe_reported_gaps(&records));
        if omitted > 0 {
            gaps.push(format!("{omitted} commands were omitted."));
        }

        let parse_time = |text: &str| text.parse::<jiff::Timestamp>().ok();
        let time = parse_time(&format_time(self.entry.time_unix_micros));
        let hit_index = commands.iter().rposition(|command| {
            command.command == self.entry.command_line && parse_time(&command.time) <= time
        });

        let ids = Vec::from_iter(records.iter().filter_map(|record| record.entry.id()));
        let earlier = ids.first().filter(|_| self.excerpt.has_earlier);
        let later = ids.last().filter(|_| self.excerpt.has_later);
        rest::JournalExcerpt {
            hit: hits::describe(&self.agent, &self.origin, &self.entry, unresolved),
            commands,
            hit_index,
            gaps,
            earlier: earlier.map(ToString::to_string),
            later: later.map(ToString::to_string),
        }
    }
}

async fn query_agent(
    api: &Api,
    agent: &str,
    request: agent_request::Kind,
) -> Option<agent_response::Kind> {
    let query = api
        .agents
        .query(vec![agent.to_owned()], request, AGENT_TIMEOUT);
    query.await.remove(agent)
}

fn agent_error(api: &Api, agent: &str, response: Option<agent_response::Kind>) -> ApiError {
    let reason = failure_reason(api, agent, response);
    ApiError::Rejected {
        message: format!("no result from {agent}: {reason}"),
        hint: "try again, or repeat the search".to_owned(),
    }
}
