//! The agent's connection to the responder. One thread writes commands, one reads reports, and one
//! selects targets' processes again when the responder asks.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::helper::child_command;
use tiercel_agent_uplink::OutgoingAlert;
use tiercel_alert::Redactor;
use tiercel_detection::OutputContext;
use tiercel_proto::v1::OriginFields;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::COMMAND;
use super::config::ResponseConfig;
use super::messages::{
    self, Command, Decision, Greeting, ReplyId, Report, Request, ResponseEntry, Status, Verdict,
};
use super::quota::{RateLimit, Spender};
use super::records::{self, Records};
use super::responder::{self, PROCESS_NAME};
use super::selector::{ProcessSource, Selector};

/// How long to wait for the responder to start, which includes loading BPF programs.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The command queue's capacity.
const COMMANDS_MAX: usize = 256;

/// The policies' requests that await a decision. One origin's quota must not keep the responder
/// busy until other origins' events are too old to act on.
type UndecidedRequests = RateLimit<48, 60>;

/// The pause between the rounds of a kill or pause, and the time limit for each selection.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
const SELECTION_TIMEOUT: Duration = Duration::from_secs(4);

static RESPONDER_PID: OnceLock<u32> = OnceLock::new();

/// Returns the responder's host PID, if it was started.
pub fn responder_pid() -> Option<u32> {
    RESPONDER_PID.get().copied()
}

/// Reports that response is configured but had to be disabled.
pub fn report_disabled(problem: &str) {
    error!(problem, "response is disabled; detection is unaffected");
    report_problem(
        Check::Response,
        Some(format!("response is disabled: {problem}")),
    );
}

/// Undoes a previous responder's actions and returns the records. Call this if the agent starts
/// without a responder.
pub fn undo_leftovers(
    directory: &Path,
    context: &OutputContext,
    redactor: Option<&Redactor>,
) -> Vec<OutgoingAlert> {
    let entries = responder::undo_leftovers(directory).unwrap_or_else(|error| {
        error!(
            error = format!("{error:#}"),
            "failed to undo response actions from a previous run"
        );
        Vec::new()
    });
    entries
        .into_iter()
        .map(|entry| records::to_outgoing(entry, context, redactor))
        .collect()
}

/// Why the responder didn't return a decision for a request. Shown to users after the node name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    #[error("the agent's version does not support this action")]
    UnknownAction,
    #[error("the agent's version does not support this target")]
    UnknownTarget,
    #[error("the action has ended or was replaced by an extension")]
    NotActive,
    #[error("the responder exited and its actions were undone; restart the agent")]
    Exited,
    #[error("the responder is too busy")]
    Busy,
    #[error("the responder is unresponsive")]
    Unresponsive,
    /// The deadline has passed, but the action may still take effect.
    #[error("the action has not finished yet; check the incident log for the result")]
    Pending,
}

/// A started responder whose connection threads haven't been spawned yet.
#[derive(Debug)]
pub struct ResponderProcess {
    config: ResponseConfig,
    socket: UnixStream,
    status: Status,
}

impl ResponderProcess {
    /// Starts the responder. Must be called before the agent drops its privileges.
    pub fn start(config: &ResponseConfig) -> anyhow::Result<Self> {
        let (socket, child_socket) = UnixStream::pair()?;

        // Never reap the child. The agent ignores events from the responder's PID, so that PID must
        // not be reused.
        let child = child_command(PROCESS_NAME, &COMMAND, OwnedFd::from(child_socket)).spawn();
        drop(child.context("failed to start the responder")?);

        socket.set_read_timeout(Some(START_TIMEOUT))?;
        messages::send(&socket, &config.settings)?;
        let greeting: Greeting =
            messages::receive(&socket).context("no reply from the responder")?;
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

    /// Spawns the reader and writer threads.
    pub fn connect(self) -> std::io::Result<ResponderHandle> {
        let (commands, receiver) = bounded::<Command>(COMMANDS_MAX);
        let handle = ResponderHandle {
            config: Arc::new(self.config),
            commands,
            shared: Arc::new(Mutex::new(Shared {
                status: Some(self.status),
                ..Shared::default()
            })),
            selection_due: Arc::default(),
            exited: CancellationToken::new(),
        };

        let socket = self.socket.try_clone()?;
        let writer = handle.clone();
        let thread = std::thread::Builder::new().name("response-out".to_owned());
        thread.spawn(move || writer.write_commands(&socket, &receiver))?;

        let reader = handle.clone();
        let thread = std::thread::Builder::new().name("response-in".to_owned());
        thread.spawn(move || reader.read_reports(&self.socket))?;
        Ok(handle)
    }
}

/// A cloneable handle to the responder connection.
#[derive(Debug, Clone)]
pub struct ResponderHandle {
    pub(super) config: Arc<ResponseConfig>,
    commands: Sender<Command>,
    shared: Arc<Mutex<Shared>>,
    /// Signals an addition to [`Shared::due_selections`].
    selection_due: Arc<Condvar>,
    exited: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// `None` once the responder has exited.
    status: Option<Status>,
    is_stopping: bool,
    pub(super) records: Records,
    /// Why policies can't act on the active rules.
    pub(super) policy_warnings: Vec<String>,
    undecided: UndecidedRequests,
    /// Reply channels for in-flight user requests.
    reply_senders: HashMap<ReplyId, Sender<Decision>>,
    /// The selector of each request that awaits a decision.
    selectors: HashMap<ReplyId, Arc<Mutex<Selector>>>,
    /// The requests that need a new selection, and whether their actions have started.
    due_selections: HashMap<ReplyId, bool>,
    last_reply_id: ReplyId,
}

impl Shared {
    fn register(&mut self, selector: Option<Selector>) -> ReplyId {
        self.last_reply_id += 1;
        let id = self.last_reply_id;
        self.selectors
            .extend(selector.map(|selector| (id, Arc::new(Mutex::new(selector)))));
        id
    }
}

impl ResponderHandle {
    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Returns the responder's latest status, or an error if it has exited.
    pub(super) fn status(&self) -> Result<Status, ResponseError> {
        self.shared().status.clone().ok_or(ResponseError::Exited)
    }

    /// Records a decision that the agent made without the responder.
    pub(super) fn record(&self, entry: ResponseEntry) {
        self.shared().records.add(entry, None, Instant::now());
    }

    /// Lets users act on an origin whose alert bypassed the policies. Returns false if the queue is
    /// full.
    pub fn record_offender(&self, origin: OriginFields) -> bool {
        self.try_send(Command::RecordOffender(origin.fields))
    }

    /// Queues a command without blocking. Returns false if the queue is full.
    pub(super) fn try_send(&self, command: Command) -> bool {
        self.commands.try_send(command).is_ok()
    }

    /// Queues a policy's request, or records a rejection if the queue has no room for its origin.
    pub(super) fn submit(&self, request: impl FnOnce(ReplyId) -> Request, selector: Selector) {
        let reply_id = self.shared().register(Some(selector));
        let request = request(reply_id);
        let entry = request.entry.clone();
        let spender = Spender::of(&entry);
        let has_room = self.shared().undecided.admit(spender, Instant::now());
        if !has_room || !self.try_send(Command::Act(Box::new(request))) {
            self.shared().selectors.remove(&reply_id);
            self.record(entry.with_verdict(Verdict::rejected("the responder is too busy")));
        }
    }

    /// Sends a command and waits for the decision.
    pub(super) fn call(
        &self,
        command: impl FnOnce(ReplyId) -> Command,
        selector: Option<Selector>,
        deadline: Instant,
    ) -> Result<Decision, ResponseError> {
        self.status()?;
        let (sender, receiver) = bounded(1);
        let reply_id = self.shared().register(selector);
        self.shared().reply_senders.insert(reply_id, sender);

        let sent = self.commands.send_deadline(command(reply_id), deadline);
        if sent.is_err() {
            self.shared().selectors.remove(&reply_id);
        }
        let result = sent.map_err(|_| ResponseError::Busy).and_then(|()| {
            receiver
                .recv_deadline(deadline)
                .map_err(|_| ResponseError::Pending)
        });
        self.shared().reply_senders.remove(&reply_id);
        result
    }

    /// Spawns the thread that answers [`Report::Select`]. Must be called within a Tokio runtime,
    /// which `source` may use.
    pub fn serve_selections(
        &self,
        source: Arc<dyn ProcessSource>,
        redactor: Option<Redactor>,
    ) -> std::io::Result<()> {
        let handle = self.clone();
        let runtime = tokio::runtime::Handle::current();
        let thread = std::thread::Builder::new().name("response-select".to_owned());
        thread.spawn(move || {
            let _runtime = runtime.enter();
            loop {
                handle
                    .selection_due
                    .wait_while(&mut handle.shared(), |shared| {
                        shared.due_selections.is_empty()
                    });
                std::thread::sleep(ROUND_INTERVAL);
                handle.send_due_selections(&*source, redactor.as_ref());
            }
        })?;
        Ok(())
    }

    fn send_due_selections(&self, source: &dyn ProcessSource, redactor: Option<&Redactor>) {
        let due = std::mem::take(&mut self.shared().due_selections);
        for (reply_id, has_started) in due {
            let selector = self.shared().selectors.get(&reply_id).cloned();
            let selection = selector.and_then(|selector| {
                let mut selector = selector.lock();
                if has_started {
                    selector.load_lineage(source, Instant::now() + SELECTION_TIMEOUT)?;
                }
                let table = source.table(Instant::now() + SELECTION_TIMEOUT)?;
                Some(Box::new(selector.select(
                    &table,
                    redactor,
                    &self.config.settings.protect,
                )))
            });
            drop(self.commands.send(Command::Selected(reply_id, selection)));
        }
    }

    /// Updates the health component.
    pub fn report_health(&self) {
        let mut problems = self
            .status()
            .map_or_else(|error| vec![error.to_string()], |status| status.problems);
        problems.extend_from_slice(&self.shared().policy_warnings);
        let problem = (!problems.is_empty()).then(|| problems.join("; "));
        report_problem(Check::Response, problem);
    }

    /// Stops the responder and waits for it to undo its actions, report them and exit.
    pub async fn stop(&self) {
        self.shared().is_stopping = true;
        if self.try_send(Command::Stop) {
            self.exited.cancelled().await;
        }
    }

    fn write_commands(&self, socket: &UnixStream, receiver: &Receiver<Command>) {
        for command in receiver {
            if let (Err(_), Command::Act(request)) = (messages::send(socket, &command), command) {
                self.shared().selectors.remove(&request.reply_id);
                self.record(
                    request
                        .entry
                        .with_verdict(Verdict::failed(ResponseError::Exited)),
                );
            }
        }
    }

    fn read_reports(&self, socket: &UnixStream) {
        while let Ok(report) = messages::receive(socket) {
            match report {
                Report::Decision(decision) => self.handle_decision(*decision),
                Report::Select {
                    reply_id,
                    has_started,
                } => {
                    self.shared().due_selections.insert(reply_id, has_started);
                    self.selection_due.notify_one();
                }
                Report::Status(status) => self.shared().status = Some(status),
                Report::BudgetExhausted(reason) => {
                    self.shared().records.set_budget_exhausted(reason)
                }
            }
        }

        let is_expected = {
            let mut shared = self.shared();
            shared.status = None;
            shared.is_stopping
        };
        if !is_expected {
            self.undo_abandoned_actions();
        }
        self.exited.cancel();
    }

    fn handle_decision(&self, decision: Decision) {
        let mut shared = self.shared();
        shared.undecided.refund(&Spender::of(&decision.entry));
        if !decision.is_preview {
            shared
                .records
                .add(decision.entry.clone(), decision.receipt, Instant::now());
        }
        if let Some(id) = decision.reply_id {
            shared.selectors.remove(&id);
            if let Some(sender) = shared.reply_senders.remove(&id) {
                drop(sender.try_send(decision));
            }
        }
    }

    /// Undoes and records any pauses that a dead responder left behind. Isolations are lifted
    /// automatically when the responder exits, but a paused cgroup would remain frozen.
    fn undo_abandoned_actions(&self) {
        error!("{}", ResponseError::Exited);
        match responder::undo_abandoned(&self.config.settings.directory) {
            Ok(entries) => entries.into_iter().for_each(|entry| self.record(entry)),
            Err(error) => error!(
                error = format!("{error:#}"),
                "failed to undo the responder's actions"
            ),
        }
    }
}
