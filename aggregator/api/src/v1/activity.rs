//! `/api/v1/activity/search`: searches the agents' journals, which are stored on their nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_alert::Redactor;
use tiercel_config::pluralize;
use tiercel_detection::search::SearchCondition;
use tiercel_investigation::describe::format_time;
use tiercel_proto::journal_search::LoginMatch;
use tiercel_proto::v1::{self, OriginFields, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Change, Incident, UnixMillis, UserAction};

use crate::auth::Principal;
use crate::resources::activity::{failure_reason, selects_whole_hosts};
use crate::resources::audit::apply_user_action;
use crate::resources::hits;
use crate::server::extract::Json;
use crate::{Api, ApiError};

/// How long to wait for the agents. Each agent spends at most half of this time searching.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum number of matches per host and in total. At least one match is listed for every host
/// that has any, even if that exceeds the total limit.
const MATCHES_PER_HOST_MAX: usize = 100;
const MATCHES_MAX: usize = 2_000;

const DAY_MS: u64 = 86_400_000;

/// Searches all agents' journals for a string and records the search in the audit log.
pub(crate) async fn search(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<rest::NewActivitySearch>,
) -> Result<Json<rest::ActivitySearch>, ApiError> {
    let text = hits::search_term(&body)?;
    let scope = hits::scope(&principal)?;

    // Journals reveal what people did, so commit the audit log entry before searching.
    let redacted = Redactor::default().mask(text);
    let change = Change::new(
        "search activity",
        redacted.as_deref().unwrap_or(text),
        "",
        "",
    );
    apply_user_action(&api, &principal, UserAction::Audit(change)).await?;

    let incidents = hits::unresolved_incidents(&api, &principal)
        .await?
        .incidents;
    let mut search = Search::new(&api, scope, text, incidents);
    let agents = search.agents();
    let request = agent_request::Kind::SearchJournal(v1::SearchJournal { text: text.into() });
    let mut responses = api.agents.query(agents.clone(), request, TIMEOUT).await;
    for agent in agents {
        let response = responses.remove(&agent);
        search.add_response(agent, response);
    }
    Ok(Json(search.finish()))
}

/// Collects the agents' responses, filtered by the user's scope.
struct Search<'a> {
    api: &'a Api,
    now: UnixMillis,
    scope: Option<SearchCondition>,
    /// Set if the search term is an SSH connection.
    connection: Option<v1::Connection>,
    incidents: Vec<Arc<Incident>>,
    /// False if the scope covers only parts of hosts. The user then sees only the hosts
    /// that have a match within the scope.
    can_list_hosts: bool,
    /// How far back each listed host was searched.
    searched_since: Vec<UnixMillis>,
    result: rest::ActivitySearch,
}

impl<'a> Search<'a> {
    fn new(
        api: &'a Api,
        scope: Option<SearchCondition>,
        text: &str,
        incidents: Vec<Arc<Incident>>,
    ) -> Self {
        let can_list_hosts = scope.as_ref().is_none_or(selects_whole_hosts);
        Self {
            api,
            now: api.view.now(),
            can_list_hosts,
            scope,
            connection: v1::Connection::parse(text),
            incidents,
            searched_since: Vec::new(),
            result: rest::ActivitySearch {
                // Don't reveal whether every host was searched to a user who can't list hosts.
                // Their results are always marked incomplete.
                complete: can_list_hosts,
                ..rest::ActivitySearch::default()
            },
        }
    }

    fn is_visible(&self, agent: &str, origin: &OriginFields) -> bool {
        let scope = self.scope.as_ref();
        scope.is_none_or(|scope| scope.matches_alert(&origin.to_alert(agent)))
    }

    /// Returns the agents that could have in-scope activity, sorted by name.
    fn agents(&self) -> Vec<String> {
        let mut agents = Vec::new();
        self.api.view.read(&mut |state| {
            agents.extend(state.agents().iter().map(|(name, _)| name.to_string()));
        });

        agents.retain(|agent| {
            !self.can_list_hosts || self.is_visible(agent, &OriginFields::default())
        });
        agents.sort_unstable();
        agents
    }

    fn add_response(&mut self, agent: String, response: Option<agent_response::Kind>) {
        let Some(agent_response::Kind::JournalMatches(found)) = response else {
            self.result.complete = false;
            if self.can_list_hosts {
                self.result.missing.push(rest::MissingHost {
                    reason: failure_reason(self.api, &agent, response),
                    hostname: agent,
                });
            }
            return;
        };

        let mut matches = Vec::from_iter(
            found
                .origins
                .iter()
                .filter_map(|origin| self.to_rest_match(&agent, origin)),
        );
        let remaining = MATCHES_MAX.saturating_sub(self.result.matches.len());
        let limit = remaining.clamp(1, MATCHES_PER_HOST_MAX);
        let has_more = found.has_more_origins || matches.len() > limit;
        matches.truncate(limit);

        self.result.complete &= !has_more && !found.truncated;
        if matches.is_empty() && !self.can_list_hosts {
            return;
        }

        let warnings = [
            (found.truncated, "its search timed out"),
            (found.has_gaps, "its journal has gaps"),
            (
                found.has_unhashed_files,
                "some of its programs were not hashed",
            ),
            (
                has_more && self.can_list_hosts,
                "only some of its matches are shown",
            ),
        ];
        let warnings = warnings.into_iter().filter(|(applies, _)| *applies);
        let searched_since = self
            .now
            .min(UnixMillis(found.searched_since_unix_micros / 1_000));

        self.searched_since.push(searched_since);
        self.result.matches.append(&mut matches);
        self.result.searched.push(rest::SearchedHost {
            hostname: agent,
            searched_since: tiercel_state::rfc3339(searched_since),
            warnings: warnings.map(|(_, warning)| warning.to_owned()).collect(),
        });
    }

    /// Converts an agent's matches for one origin to their REST form. Returns `None` if the origin
    /// is outside the user's scope, or if the agent omitted the origin or its latest entry.
    fn to_rest_match(
        &self,
        agent: &str,
        matches: &v1::OriginMatches,
    ) -> Option<rest::ActivityMatch> {
        let origin = matches
            .origin
            .as_ref()
            .filter(|origin| self.is_visible(agent, origin))?;
        let latest = matches.latest.as_ref()?;

        let login_match = self
            .connection
            .as_ref()
            .map(|connection| connection.match_login(latest));

        Some(rest::ActivityMatch {
            entries: matches.entries,
            first_seen: format_time(matches.first_unix_micros),
            uncertain: login_match.is_some_and(|quality| quality != Some(LoginMatch::Exact)),
            ..hits::describe(agent, origin, latest, &self.incidents)
        })
    }

    fn finish(mut self) -> rest::ActivitySearch {
        self.result.summary = self.summary();
        self.result
    }

    fn describe_matches(&self) -> String {
        let matches = &self.result.matches;
        if self.connection.is_none() {
            return match BTreeSet::from_iter(matches.iter().map(|hit| &hit.hostname)).len() {
                0 => "not found".to_owned(),
                count => format!("found on {}", pluralize(count, "host")),
            };
        }
        match matches.as_slice() {
            [] => "no login found".to_owned(),
            [login] if !login.uncertain => "found the login".to_owned(),
            candidates => format!("found {}", pluralize(candidates.len(), "possible login")),
        }
    }

    fn summary(&self) -> String {
        let result = &self.result;
        let found = self.describe_matches();

        if !self.can_list_hosts {
            return format!("{found} in your scope; other searched hosts are not shown");
        }

        let searched = result.searched.len();
        let mut summary = format!(
            "{found}; searched {searched} of {}",
            pluralize(searched + result.missing.len(), "host")
        );
        if let Some((&oldest, &newest)) = self
            .searched_since
            .iter()
            .min()
            .zip(self.searched_since.iter().max())
        {
            summary += &format!(" back to {}", self.format_date(newest));
            if newest.since_ms(oldest) > DAY_MS {
                summary += &format!(", and some back to {}", self.format_date(oldest));
            }
        }
        summary
    }

    /// Formats a timestamp as `Dec 21`, adding the time of day if it is recent or the year if it is
    /// old.
    fn format_date(&self, time: UnixMillis) -> String {
        let format = match self.now.since_ms(time) / DAY_MS {
            0..2 => "%b %-d %H:%M UTC",
            2..300 => "%b %-d",
            _ => "%b %-d, %Y",
        };
        let milliseconds = i64::try_from(time.0).unwrap_or_default();
        let time = jiff::Timestamp::from_millisecond(milliseconds).unwrap_or_default();
        time.strftime(format).to_string()
    }
}
