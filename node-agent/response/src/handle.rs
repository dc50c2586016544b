//! The agent's connection to the responder. One thread writes commands, and another reads reports.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::{Mutex, MutexGuard};
use tiercel_agent_host::helper::child_command;
use tiercel_proto::response::Record;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::config::ResponseConfig;
use super::messages::{
    self, Command, Decision, Entry, Greeting, ReplyNumber, Report, Request, Status, Verdict,
};
use super::records::Records;
use super::responder::{self, PROCESS_NAME};
use super::{COMMAND, COMPONENT};

/// How long the agent waits for the responder, which loads BPF programs first.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Limit for the commands that wait for the responder.
const COMMANDS_MAX: usize = 256;

static RESPONDER_PID: OnceLock<u32> = OnceLock::new();

/// Returns the PID of the responder on the host, if it was started.
pub fn responder_pid() -> Option<u32> {
    RESPONDER_PID.get().copied()
}

/// Reports that response is configured, but disabled.
pub fn report_problem(problem: &str) {
    error!(problem, "response is disabled, detection goes on");
    tiercel_agent_host::health::report_problem(
        COMPONENT,
        Some(format!("response is disabled: {problem}")),
    );
}

/// Why the responder made no decision. Users see the message after the name of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    #[error("its version does not know this action")]
    UnknownAction,
    #[error("its version does not know this target")]
    UnknownTarget,
    #[error("that action is no longer active")]
    NotActive,
    #[error("the responder has ended, and its actions were undone; restart the agent")]
    Exited,
    #[error("its responder is too busy")]
    Busy,
    #[error("its responder does not answer")]
    Unresponsive,
    /// The deadline has passed, but the action may still take effect.
    #[error("it has not finished yet; the log of the incident will have the result")]
    Pending,
}

/// A responder that is ready, before the agent has threads.
#[derive(Debug)]
pub struct ResponderProcess {
    config: ResponseConfig,
    socket: UnixStream,
    status: Status,
}

impl ResponderProcess {
    /// Starts the responder. Must be called before the agent drops its privileges.
    pub fn start(config: &ResponseConfig) -> anyhow::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;

        // The child is never reaped, so that no other process can get the PID whose events are ignored.
        let child = child_command(PROCESS_NAME, &COMMAND, OwnedFd::from(theirs)).spawn();
        drop(child.context("failed to start the responder")?);

        socket.set_read_timeout(Some(START_TIMEOUT))?;
        messages::send(&socket, &config.settings)?;
        let greeting: Greeting =
            messages::receive(&socket).context("the responder does not answer")?;
        let (pid, status) = match greeting {
            Greeting::Ready { pid, status } => (pid, status),
            Greeting::Failed { reason } => bail!(reason),
        };
        socket.set_read_timeout(None)?;

        RESPONDER_PID.get_or_init(|| pid);
        info!(
            pid,
            is_enforced = config.settings.is_enforced,
            "started the responder"
        );
        Ok(Self {
            config: config.clone(),
            socket,
            status,
        })
    }

    /// Starts the threads of the connection.
    pub fn connect(self) -> std::io::Result<ResponderHandle> {
        let (commands, queued) = bounded::<Command>(COMMANDS_MAX);
        let handle = ResponderHandle {
            config: Arc::new(self.config),
            commands,
            shared: Arc::new(Mutex::new(Shared {
                status: Some(self.status),
                ..Shared::default()
            })),
            ended: CancellationToken::new(),
        };

        let socket = self.socket.try_clone()?;
        let writer = handle.clone();
        let thread = std::thread::Builder::new().name("response-out".to_owned());
        thread.spawn(move || writer.write_commands(&socket, &queued))?;

        let reader = handle.clone();
        let thread = std::thread::Builder::new().name("response-in".to_owned());
        thread.spawn(move || reader.read_reports(&self.socket))?;
        Ok(handle)
    }
}

/// The connection to the responder. Clones share it.
#[derive(Debug, Clone)]
pub struct ResponderHandle {
    pub(super) config: Arc<ResponseConfig>,
    commands: Sender<Command>,
    shared: Arc<Mutex<Shared>>,
    ended: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// `None` once the responder has ended.
    status: Option<Status>,
    is_stopping: bool,
    pub(super) records: Records,
    /// A warning for each policy without a rule.
    pub(super) idle_policies: Vec<String>,
    /// The people who wait for an answer.
    replies: HashMap<ReplyNumber, Sender<Record>>,
    last_reply: ReplyNumber,
}

impl ResponderHandle {
    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Returns the latest status of the responder, or why there is none.
    pub(super) fn status(&self) -> Result<Status, ResponseError> {
        self.shared().status.clone().ok_or(ResponseError::Exited)
    }

    /// Records a decision that the agent has made itself.
    pub(super) fn record(&self, entry: Entry) {
        self.shared().records.add(entry, None, Instant::now());
    }

    /// Queues a command without blocking. Returns false if the queue is full.
    pub(super) fn try_send(&self, command: Command) -> bool {
        self.commands.try_send(command).is_ok()
    }

    /// Queues a request of a policy, or records why that is not possible.
    pub(super) fn submit(&self, request: Request) {
        let entry = request.entry.clone();
        if !self.try_send(Command::Act(Box::new(request))) {
            self.record(entry.ending(Verdict::rejected("the responder is too busy")));
        }
    }

    /// Sends a command, and waits for its record.
    pub(super) fn ask(
        &self,
        command: impl FnOnce(ReplyNumber) -> Command,
        deadline: Instant,
    ) -> Result<Record, ResponseError> {
        self.status()?;
        let (reply, replied) = bounded(1);
        let number = {
            let mut shared = self.shared();
            shared.last_reply += 1;
            let number = shared.last_reply;
            shared.replies.insert(number, reply);
            number
        };

        let sent = self.commands.send_deadline(command(number), deadline);
        let answer = sent.map_err(|_| ResponseError::Busy).and_then(|()| {
            replied
                .recv_deadline(deadline)
                .map_err(|_| ResponseError::Pending)
        });
        self.shared().replies.remove(&number);
        answer
    }

    /// Updates the health component.
    pub fn report_health(&self) {
        let mut problems = self
            .status()
            .map_or_else(|error| vec![error.to_string()], |it| it.problems);
        problems.extend_from_slice(&self.shared().idle_policies);
        let problem = (!problems.is_empty()).then(|| problems.join("; "));
        tiercel_agent_host::health::report_problem(COMPONENT, problem);
    }

    /// Makes the responder undo its actions, and waits until it has reported that and exited.
    pub async fn stop(&self) {
        self.shared().is_stopping = true;
        if self.try_send(Command::Stop) {
            self.ended.cancelled().await;
        }
    }

    fn write_commands(&self, socket: &UnixStream, queued: &Receiver<Command>) {
        for command in queued {
            if let (Err(_), Command::Act(request)) = (messages::send(socket, &command), command) {
                self.record(request.entry.ending(Verdict::failed(ResponseError::Exited)));
            }
        }
    }

    fn read_reports(&self, socket: &UnixStream) {
        while let Ok(report) = messages::receive(socket) {
            match report {
                Report::Decided(decision) => self.take_decision(*decision),
                Report::Status(status) => self.shared().status = Some(status),
                Report::BudgetUsedUp(reason) => self.shared().records.add_used_up_budget(reason),
            }
        }

        let is_expected = {
            let mut shared = self.shared();
            shared.status = None;
            shared.is_stopping
        };
        if !is_expected {
            self.undo_actions_of_dead_responder();
        }
        self.ended.cancel();
    }

    fn take_decision(&self, decision: Decision) {
        let mut shared = self.shared();
        if let Some(reply) = decision.reply.and_then(|it| shared.replies.remove(&it)) {
            drop(reply.try_send(decision.entry.record.clone()));
        }
        if !decision.is_preview {
            shared
                .records
                .add(decision.entry, decision.receipt, Instant::now());
        }
    }

    /// Ends the pauses that a dead responder has left behind, and records that. Isolations end by
    /// themselves when the responder exits, but a paused cgroup would stay frozen.
    fn undo_actions_of_dead_responder(&self) {
        error!("{}", ResponseError::Exited);
        match responder::undo_abandoned(&self.config.settings.directory) {
            Ok(entries) => entries.into_iter().for_each(|entry| self.record(entry)),
            Err(error) => error!(
                error = format!("{error:#}"),
                "failed to undo the actions of the responder"
            ),
        }
    }
}
