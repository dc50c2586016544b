//! Handles requests from the cluster: journal searches, assessments, watches and manual
//! response actions.
//!
//! The uplink runs each request on a blocking thread. Results are redacted like alerts. Flags and
//! watches can only raise alerts. The responder performs only the actions that the node's
//! configuration allows, and all other requests are read-only.

mod assessment;
mod flag;
mod watches;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Recipient;
use tiercel_agent_capture::Scope;
use tiercel_agent_host::time_budget::TimeBudget;
use tiercel_agent_journal::{Journal, Lineage, Reader, Tracer};
use tiercel_agent_response::{Incident, ProcessSource, ResponderHandle, ResponseError};
use tiercel_agent_uplink::RequestHandler;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::v1::{self, agent_request, agent_response};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout_at;

pub use self::flag::Flagger;
use self::watches::WatchUpdater;
use crate::config::{Config, ResponseSection};
use crate::detect::actor::{ListProcesses, SetWatches};

/// Time limit for one search. Scanning a default-sized journal takes about this long on a slow
/// machine.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit for the journal thread to answer. It leaves time to answer with a gap.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

/// An action misses whatever isn't read in time, so it may take longer than an assessment.
const RESPONSE_LOAD_TIMEOUT: Duration = Duration::from_secs(4);

/// Time limit for an assessment to look up files and sockets.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(1);

/// Each search is charged this multiple of its duration against [`SEARCH_BUDGET`]. As a result,
/// searches use at most a tenth of a core on average.
const SEARCH_COST_FACTOR: u32 = 10;
const SEARCH_BUDGET: Duration = Duration::from_mins(5);

/// Why a request failed. The message is shown to users after the node name.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("journal is disabled")]
    JournalDisabled,
    #[error("another search is still running")]
    SearchInProgress,
    #[error("too many searches; try again in a minute")]
    SearchBudgetExceeded,
    #[error("failed to read journal: {0}")]
    Journal(io::Error),
    #[error("its journal doesn't contain this entry")]
    NoSuchEntry,
    #[error("too many entries were flagged on this node; try again in a few minutes")]
    TooManyFlags,
    #[error("agent is too busy processing events")]
    Busy,
    #[error("agent is not capturing events from the kernel")]
    NotCapturing,
    #[error("invalid watches: {0:#}")]
    InvalidWatches(anyhow::Error),
    #[error("response is disabled on this node")]
    ResponseDisabled,
    #[error(transparent)]
    Response(#[from] ResponseError),
}

/// The agent state needed to serve requests.
#[derive(Debug)]
pub struct Requests {
    /// `None` if the journal is disabled.
    journal: Option<Journal>,
    /// Locked for the duration of a search, so only one runs at a time.
    search_budget: Mutex<TimeBudget>,
    /// The same allowance for the journal reads of assessments. Responses aren't limited.
    assessment_budget: parking_lot::Mutex<TimeBudget>,
    detect: Recipient<ListProcesses>,
    flagger: Flagger,
    watches: WatchUpdater,
    scope: Scope,
    redactor: Option<Redactor>,
    responder: Option<ResponderHandle>,
    /// Whether the config has a `response` section, even if the responder isn't running.
    is_response_configured: bool,
}

impl Requests {
    pub fn new(
        config: &Config,
        journal: Option<Journal>,
        detect: Recipient<ListProcesses>,
        flagger: Flagger,
        watches: Recipient<SetWatches>,
        responder: Option<ResponderHandle>,
    ) -> Self {
        Self {
            journal,
            search_budget: Mutex::default(),
            assessment_budget: parking_lot::Mutex::default(),
            detect,
            flagger,
            watches: WatchUpdater::new(config, watches),
            scope: config.capture.scope.clone(),
            redactor: config.redactor.clone(),
            responder,
            is_response_configured: config.response != ResponseSection::Off,
        }
    }

    fn search(&self, text: &str, deadline: Instant) -> Result<v1::JournalMatches, RequestError> {
        self.read_journal(deadline, |reader| {
            let deadline = deadline.min(Instant::now() + SEARCH_TIMEOUT);
            tiercel_agent_journal::search(reader, text, deadline)
        })
    }

    fn excerpt(
        &self,
        id: v1::EntryId,
        deadline: Instant,
    ) -> Result<v1::JournalExcerpt, RequestError> {
        let excerpt = self.read_journal(deadline, |reader| {
            // An excerpt takes two passes over the journal.
            let deadline = deadline.min(Instant::now() + 2 * SEARCH_TIMEOUT);
            tiercel_agent_journal::read_excerpt(reader, id, deadline)
        })?;
        excerpt.ok_or(RequestError::NoSuchEntry)
    }

    fn flag(&self, request: v1::FlagEntry, deadline: Instant) -> Result<v1::EntryId, RequestError> {
        let id = request.entry.ok_or(RequestError::NoSuchEntry)?;
        let table = self.process_table(deadline)?;
        let excerpt = self.excerpt(id, deadline)?;
        self.flagger
            .flag(request, excerpt, &table, self.responder.as_ref(), deadline)?;
        Ok(id)
    }

    /// Runs `read` and charges its duration to the search budget.
    fn read_journal<T>(
        &self,
        deadline: Instant,
        read: impl FnOnce(&Reader) -> io::Result<T>,
    ) -> Result<T, RequestError> {
        let journal = self.journal.as_ref().ok_or(RequestError::JournalDisabled)?;

        // A search stuck on a hung disk must not block later requests past their deadline.
        let acquire = async { timeout_at(deadline.into(), self.search_budget.lock()).await };
        let Ok(mut budget) = Handle::current().block_on(acquire) else {
            return Err(RequestError::SearchInProgress);
        };

        let started = Instant::now();
        if budget.debt(started) > SEARCH_BUDGET {
            return Err(RequestError::SearchBudgetExceeded);
        }

        let result = read(journal.reader());
        budget.charge(started.elapsed() * SEARCH_COST_FACTOR, started);
        result.map_err(RequestError::Journal)
    }

    fn process_table(&self, deadline: Instant) -> Result<Vec<Arc<Process>>, RequestError> {
        let query = async {
            let table = self.detect.send(ListProcesses);
            timeout_at(deadline.into(), table).await
        };
        let Ok(Ok(mut table)) = Handle::current().block_on(query) else {
            return Err(RequestError::Busy);
        };

        table.retain(|process| self.scope.may_include_cgroup(&process.cgroup));
        Ok(table)
    }

    /// Once `budget` is spent, only the newest entries are read, and the rest is a gap.
    fn tracer(
        &self,
        roots: &v1::LineageRoots,
        budget: Option<&parking_lot::Mutex<TimeBudget>>,
        deadline: Instant,
    ) -> Result<Tracer, RequestError> {
        let table = self.process_table(deadline)?;
        let journal = self
            .journal
            .as_ref()
            .and_then(|journal| journal.snapshot(SNAPSHOT_TIMEOUT));

        let started = Instant::now();
        let is_spent = budget.is_some_and(|budget| budget.lock().debt(started) > SEARCH_BUDGET);
        let timeout = if is_spent {
            Duration::ZERO
        } else if budget.is_none() {
            RESPONSE_LOAD_TIMEOUT
        } else {
            Tracer::LOAD_TIMEOUT
        };
        let deadline = deadline.min(started + timeout);
        let tracer = Tracer::load(
            journal.as_ref(),
            roots,
            &table,
            self.redactor.as_ref(),
            deadline,
        );
        if let Some(budget) = budget.filter(|_| !is_spent) {
            budget
                .lock()
                .charge(started.elapsed() * SEARCH_COST_FACTOR, started);
        }
        Ok(tracer)
    }

    fn assess(
        &self,
        request: v1::Assess,
        deadline: Instant,
    ) -> Result<v1::Assessment, RequestError> {
        let roots = request.roots.unwrap_or_default();
        let mut tracer = self.tracer(&roots, Some(&self.assessment_budget), deadline)?;
        let table = self.process_table(deadline)?;
        let lineage = tracer.lineage(&table);

        let responder = self.responder.as_ref();
        let incident = self.incident(&roots, &lineage, &table);
        let mut response = responder.map(|responder| responder.capabilities(incident));
        if responder.is_none() && self.is_response_configured {
            let error = "responder failed to start; check the agent's health".to_owned();
            response = Some(v1::ResponseCapabilities {
                error,
                ..Default::default()
            });
        }

        let assessor = assessment::Assessor {
            tracer: &tracer,
            redactor: self.redactor.as_ref(),
            responder,
            deadline: deadline.min(Instant::now() + LOOKUPS_TIMEOUT),
        };
        Ok(v1::Assessment {
            response,
            ..assessor.assess(lineage, &table)
        })
    }

    fn incident<'a>(
        &'a self,
        roots: &'a v1::LineageRoots,
        lineage: &'a Lineage,
        table: &'a [Arc<Process>],
    ) -> Incident<'a> {
        Incident {
            roots,
            lineage,
            table,
            redactor: self.redactor.as_ref(),
        }
    }

    fn responder(&self) -> Result<&ResponderHandle, RequestError> {
        self.responder
            .as_ref()
            .ok_or(RequestError::ResponseDisabled)
    }

    fn respond(
        &self,
        request: v1::Respond,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, RequestError> {
        let responder = self.responder()?;
        let mut roots = request.roots.clone().unwrap_or_default();
        let mut tracer = self.tracer(&roots, None, deadline)?;
        let table = self.process_table(deadline)?;
        let lineage = tracer.lineage(&table);

        // A login from another node may not have alerted here. The responder acts only on origins
        // that have, so that no action goes without an incident.
        if roots.origins.is_empty()
            && let Some((origin, entry)) = tracer.first_login()
        {
            let flag = v1::FlagEntry {
                entry: entry.id(),
                author: request.requester.clone().unwrap_or_default().author,
            };
            let excerpt = v1::JournalExcerpt {
                origin: Some(origin.clone()),
                entries: vec![entry.clone()],
                ..Default::default()
            };
            self.flagger
                .flag(flag, excerpt, &table, Some(responder), deadline)?;
            roots.origins.push(origin);
        }

        let incident = self.incident(&roots, &lineage, &table);
        Ok(responder.respond(&request, incident, tracer, deadline)?)
    }
}

impl ProcessSource for Requests {
    fn table(&self, deadline: Instant) -> Option<Vec<Arc<Process>>> {
        self.process_table(deadline).ok()
    }

    fn load_tracer(&self, roots: &v1::LineageRoots, deadline: Instant) -> Option<Tracer> {
        self.tracer(roots, None, deadline).ok()
    }
}

impl RequestHandler for Requests {
    fn handle(&self, request: agent_request::Kind, deadline: Instant) -> agent_response::Kind {
        let result = match request {
            agent_request::Kind::SearchJournal(request) => self
                .search(&request.text, deadline)
                .map(agent_response::Kind::JournalMatches),
            agent_request::Kind::ReadJournal(id) => self
                .excerpt(id, deadline)
                .map(agent_response::Kind::JournalExcerpt),
            agent_request::Kind::FlagEntry(request) => self
                .flag(request, deadline)
                .map(agent_response::Kind::FlaggedEntry),
            agent_request::Kind::Assess(request) => self
                .assess(request, deadline)
                .map(agent_response::Kind::Assessment),
            agent_request::Kind::Respond(request) => self
                .respond(request, deadline)
                .map(agent_response::Kind::ResponseResult),
            agent_request::Kind::Undo(request) => self
                .responder()
                .and_then(|responder| Ok(responder.undo(request, deadline)?))
                .map(agent_response::Kind::ResponseResult),
            agent_request::Kind::SetWatches(request) => self
                .watches
                .update(&request, deadline)
                .map(|()| agent_response::Kind::WatchesVersion(request.version)),
            // Without a responder, there is nothing to suspend, so the request succeeds.
            agent_request::Kind::SuspendResponse(request) => self
                .responder
                .as_ref()
                .map_or(Ok(()), |responder| {
                    responder.set_suspended(request.is_suspended, deadline)
                })
                .map(|()| agent_response::Kind::Suspension(request))
                .map_err(RequestError::from),
        };
        result.unwrap_or_else(|error| agent_response::Kind::Error(error.to_string()))
    }
}
