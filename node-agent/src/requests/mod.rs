//! Answers the requests of the cluster: searches of the journal, lists of running processes, and the
//! responses of people.
//!
//! The uplink runs each request on a thread where it may block. The answers are masked like alerts. Only
//! the responder can change anything, and only as far as the node permits.

mod processes;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Recipient;
use tiercel_agent_capture::Scope;
use tiercel_agent_host::time_debt::TimeDebt;
use tiercel_agent_journal::Reader;
use tiercel_agent_response::{ResponderHandle, ResponseError};
use tiercel_agent_uplink::RequestHandler;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::v1::{self, agent_request, agent_response};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout_at;

use crate::config::{Config, ResponseSection};
use crate::detect::actor::ListProcesses;

/// Limit for one search. The default size of the journal takes about as long on a slow machine.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

/// Each search adds this multiple of its duration to the debt, so searches take at most a tenth of a
/// core in the long run.
const DEBT_FACTOR: u32 = 10;
const DEBT_MAX: Duration = Duration::from_mins(5);

/// Why a request has no answer. Users see the message after the name of the node.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("its journal is disabled")]
    JournalDisabled,
    #[error("it is still busy with an earlier search")]
    SearchInProgress,
    #[error("it has searched too much; try again in a minute")]
    SearchBudget,
    #[error("it cannot read its journal: {0}")]
    Journal(io::Error),
    #[error("it is too busy with events")]
    Busy,
    #[error("response is off on this node")]
    ResponseOff,
    #[error(transparent)]
    Response(#[from] ResponseError),
}

/// The parts of the agent that requests read.
#[derive(Debug)]
pub struct Requests {
    /// `None` if the journal is disabled.
    journal: Option<Reader>,
    /// A search holds the lock, so searches take turns.
    debt: Mutex<TimeDebt>,
    detect: Recipient<ListProcesses>,
    scope: Scope,
    redactor: Option<Redactor>,
    responder: Option<ResponderHandle>,
    /// Whether the node has a section `response`, even if no responder runs.
    wants_response: bool,
}

impl Requests {
    pub fn new(
        config: &Config,
        detect: Recipient<ListProcesses>,
        responder: Option<ResponderHandle>,
    ) -> Self {
        Self {
            journal: config.active_journal().map(Reader::new),
            debt: Mutex::default(),
            detect,
            scope: config.capture.scope.clone(),
            redactor: config.redactor.clone(),
            responder,
            wants_response: config.response != ResponseSection::Off,
        }
    }

    fn search(&self, text: &str, deadline: Instant) -> Result<v1::JournalMatches, RequestError> {
        let reader = self.journal.as_ref().ok_or(RequestError::JournalDisabled)?;

        // A search on a disk that hangs must not keep further requests waiting.
        let turn = async { timeout_at(deadline.into(), self.debt.lock()).await };
        let Ok(mut debt) = Handle::current().block_on(turn) else {
            return Err(RequestError::SearchInProgress);
        };

        let started = Instant::now();
        if debt.amount(started) > DEBT_MAX {
            return Err(RequestError::SearchBudget);
        }

        let found =
            tiercel_agent_journal::search(reader, text, deadline.min(started + SEARCH_TIME_MAX));
        debt.add(started.elapsed() * DEBT_FACTOR, started);
        found.map_err(RequestError::Journal)
    }

    fn process_table(&self, deadline: Instant) -> Result<Vec<Arc<Process>>, RequestError> {
        let asking = async {
            let table = self.detect.send(ListProcesses);
            timeout_at(deadline.into(), table).await
        };
        let Ok(Ok(mut table)) = Handle::current().block_on(asking) else {
            return Err(RequestError::Busy);
        };

        table.retain(|process| self.scope.permits_cgroup(&process.cgroup));
        Ok(table)
    }

    fn list_processes(
        &self,
        wanted: &v1::ListProcesses,
        deadline: Instant,
    ) -> Result<v1::RunningProcesses, RequestError> {
        let table = self.process_table(deadline)?;
        let responder = self.responder.as_ref();
        let mut answer =
            processes::list(table, wanted, self.redactor.as_ref(), responder, deadline);

        if responder.is_none() && self.wants_response {
            let error = "response has failed to start; see the health of the agent".to_owned();
            answer.response = Some(v1::ResponseCapabilities {
                error,
                ..Default::default()
            });
        }
        Ok(answer)
    }

    fn responder(&self) -> Result<&ResponderHandle, RequestError> {
        self.responder.as_ref().ok_or(RequestError::ResponseOff)
    }

    fn respond(
        &self,
        wanted: v1::Respond,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, RequestError> {
        let responder = self.responder()?;
        let table = self.process_table(deadline)?;
        Ok(responder.respond(wanted, &table, self.redactor.as_ref(), deadline)?)
    }
}

impl RequestHandler for Requests {
    fn handle(&self, request: agent_request::Kind, deadline: Instant) -> agent_response::Kind {
        let answer = match request {
            agent_request::Kind::SearchJournal(wanted) => self
                .search(&wanted.text, deadline)
                .map(agent_response::Kind::JournalMatches),
            agent_request::Kind::ListProcesses(wanted) => self
                .list_processes(&wanted, deadline)
                .map(agent_response::Kind::RunningProcesses),
            agent_request::Kind::Respond(wanted) => self
                .respond(wanted, deadline)
                .map(agent_response::Kind::ResponseResult),
            agent_request::Kind::Undo(wanted) => self
                .responder()
                .and_then(|responder| Ok(responder.undo(wanted, deadline)?))
                .map(agent_response::Kind::ResponseResult),
            // A node without a responder is as good as suspended.
            agent_request::Kind::SuspendResponse(wanted) => self
                .responder
                .as_ref()
                .map_or(Ok(()), |it| it.suspend(wanted.is_suspended, deadline))
                .map(|()| agent_response::Kind::Suspension(wanted))
                .map_err(RequestError::from),
        };
        answer.unwrap_or_else(|error| agent_response::Kind::Error(error.to_string()))
    }
}
