//! `/api/v1/activity/search`: searches the journals of the agents, which stay on their nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use tiercel_alert::Redactor;
use tiercel_detection::search::SearchCondition;
use tiercel_proto::v1::{self, OriginFields, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Change, UnixMillis, UserAction};

use crate::auth::Principal;
use crate::resources::activity::{reason_for, refusal_of, time_text};
use crate::resources::audit::apply_user_action;
use crate::server::extract::Json;
use crate::{Api, ApiError};

/// How long the agents may take. Each searches for at most half of this time.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The permitted length of the text to search for. A shorter text would match almost every entry.
const TEXT_BYTES: std::ops::RangeInclusive<usize> = 3..=512;

/// Limits for the matches of one host, and for the matches of all hosts together. Even beyond the
/// second limit, one match is listed for each host that has any.
const MATCHES_OF_HOST_MAX: usize = 100;
const MATCHES_MAX: usize = 2_000;

const DAY_MS: u64 = 86_400_000;

/// Searches the journals of all agents for a text, and adds the search to the audit log.
pub(crate) async fn search(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(new): Json<rest::NewActivitySearch>,
) -> Result<Json<rest::ActivitySearch>, ApiError> {
    let text = new.text.trim();
    if !TEXT_BYTES.contains(&text.len()) {
        let expected = format!("{} to {} bytes", TEXT_BYTES.start(), TEXT_BYTES.end());
        let reason = format!("has {} bytes", text.len());
        return Err(ApiError::parameter("text", reason, expected));
    }
    let scope = principal.scope()?;
    if let Some(reason) = refusal_of(scope.as_ref()) {
        return Err(ApiError::Forbidden {
            message: format!("you cannot search activity: {reason}"),
            hint: "ask an admin for a scope that tests hostname, k8s.ns.name, k8s.pod.name or origin.*"
                .to_owned(),
        });
    }

    // Journals say what people did, so no search runs without its entry in the audit log.
    let shown = Redactor::default().mask(text);
    let change = Change::new("search activity", shown.as_deref().unwrap_or(text), "", "");
    apply_user_action(&api, &principal, UserAction::Record(change)).await?;

    let mut search = Search::new(&api, scope);
    let agents = search.agents();
    let request = agent_request::Kind::SearchJournal(v1::SearchJournal { text: text.into() });
    let mut answers = api.agents.ask(agents.clone(), request, TIMEOUT).await;
    for agent in agents {
        let answer = answers.remove(&agent);
        search.add(agent, answer);
    }
    Ok(Json(search.finish()))
}

/// Collects the answers of the agents, as far as the user may see them.
struct Search<'a> {
    api: &'a Api,
    now: UnixMillis,
    scope: Option<SearchCondition>,
    /// Whether the user may know which hosts there are. With a scope that selects namespaces or
    /// origins, the user learns only of the hosts that have a match in that scope.
    knows_hosts: bool,
    /// How far back each listed host was searched.
    searched_since: Vec<UnixMillis>,
    result: rest::ActivitySearch,
}

impl<'a> Search<'a> {
    fn new(api: &'a Api, scope: Option<SearchCondition>) -> Self {
        let mut fields = scope.iter().flat_map(SearchCondition::fields);
        let knows_hosts = fields.all(|field| field.name() == "hostname");
        Self {
            api,
            now: api.view.now(),
            knows_hosts,
            scope,
            searched_since: Vec::new(),
            result: rest::ActivitySearch {
                // A user who may not know which hosts exist must not learn whether all of them were
                // searched either. For that user the result is never complete.
                complete: knows_hosts,
                ..rest::ActivitySearch::default()
            },
        }
    }

    fn may_see(&self, agent: &str, origin: &OriginFields) -> bool {
        let scope = self.scope.as_ref();
        scope.is_none_or(|scope| scope.holds(&origin.to_alert(agent)))
    }

    /// Returns the listed agents that may have something in the scope, sorted by name.
    fn agents(&self) -> Vec<String> {
        let mut agents = Vec::new();
        self.api.view.read(&mut |state| {
            agents.extend(state.agents().iter().map(|(name, _)| name.to_string()));
        });

        agents.retain(|agent| !self.knows_hosts || self.may_see(agent, &OriginFields::default()));
        agents.sort_unstable();
        agents
    }

    fn add(&mut self, agent: String, answer: Option<agent_response::Kind>) {
        let Some(agent_response::Kind::JournalMatches(found)) = answer else {
            self.result.complete = false;
            if self.knows_hosts {
                self.result.missing.push(rest::MissingHost {
                    reason: reason_for(self.api, &agent, answer),
                    hostname: agent,
                });
            }
            return;
        };

        let mut matches = Vec::from_iter(
            found
                .origins
                .iter()
                .filter_map(|it| self.describe(&agent, it)),
        );
        let room = MATCHES_MAX.saturating_sub(self.result.matches.len());
        let kept = room.clamp(1, MATCHES_OF_HOST_MAX);
        let has_more = found.has_more_origins || matches.len() > kept;
        matches.truncate(kept);

        self.result.complete &= !has_more && !found.truncated;
        if matches.is_empty() && !self.knows_hosts {
            return;
        }

        let warnings = [
            (found.truncated, "its search has run out of time"),
            (found.has_gaps, "its journal has gaps"),
            (
                found.has_unhashed_files,
                "some of its programs were not hashed",
            ),
            (
                has_more && self.knows_hosts,
                "it has more matches than are listed",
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

    /// Converts an agent's matches in one origin for the response. Returns `None` if the origin is
    /// outside of the user's scope, or if the agent has not sent the origin or its latest entry.
    fn describe(&self, agent: &str, matches: &v1::OriginMatches) -> Option<rest::ActivityMatch> {
        let origin = matches
            .origin
            .as_ref()
            .filter(|it| self.may_see(agent, it))?;
        let latest = matches.latest.as_ref()?;

        // The entry's target, script or executable is appended, unless the command line contains
        // it. A command line lacks the path of its program, and a user who searches for a hash
        // needs that path.
        let details = [&latest.target, &latest.script, &latest.exe_path];
        let detail = details.into_iter().find(|it| !it.is_empty());
        let activity = match detail.filter(|it| !latest.command_line.contains(*it)) {
            Some(detail) => format!("{} → {detail}", latest.command_line),
            None => latest.command_line.clone(),
        };

        Some(rest::ActivityMatch {
            hostname: agent.to_owned(),
            origin: origin
                .to_alert(agent)
                .identity("agent", agent)
                .origin
                .describe(),
            entries: matches.entries,
            first_seen: time_text(matches.first_unix_micros),
            last_seen: time_text(latest.time_unix_micros),
            user: latest.user.clone(),
            activity,
        })
    }

    fn finish(self) -> rest::ActivitySearch {
        rest::ActivitySearch {
            summary: self.summary(),
            ..self.result
        }
    }

    fn summary(&self) -> String {
        let result = &self.result;
        let hosts = BTreeSet::from_iter(result.matches.iter().map(|it| &it.hostname));
        let found = match hosts.len() {
            0 => "not found".to_owned(),
            1 => "on 1 host".to_owned(),
            count => format!("on {count} hosts"),
        };

        if !self.knows_hosts {
            return format!(
                "{found} in your scope; which other hosts were searched is outside of it"
            );
        }

        let searched = result.searched.len();
        let mut summary = format!(
            "{found}; {searched} of {} searched",
            searched + result.missing.len()
        );
        if let Some((&oldest, &youngest)) = self
            .searched_since
            .iter()
            .min()
            .zip(self.searched_since.iter().max())
        {
            summary += &format!(", back to {}", self.date(youngest));
            if youngest.since_ms(oldest) > DAY_MS {
                summary += &format!(" on all and to {} on some", self.date(oldest));
            }
        }
        summary
    }

    /// Writes a time as `21 December`, with the time of day if it is within the last two days.
    fn date(&self, time: UnixMillis) -> String {
        let format = match self.now.since_ms(time) / DAY_MS {
            0..2 => "%-d %B, %H:%M UTC",
            2..300 => "%-d %B",
            _ => "%-d %B %Y",
        };
        let milliseconds = i64::try_from(time.0).unwrap_or_default();
        let time = jiff::Timestamp::from_millisecond(milliseconds).unwrap_or_default();
        time.strftime(format).to_string()
    }
}
