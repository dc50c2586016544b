//! What the agent and the responder tell each other. The first message of the agent is the
//! [`ResponderSettings`](crate::ResponderSettings), which the responder answers with a [`Greeting`].

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixStream;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_agent_host::helper;
use tiercel_proto::response::{Action, Outcome, Record};

pub(super) fn send(socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    helper::send(
        socket,
        &postcard::to_stdvec(message).map_err(io::Error::other)?,
    )
}

pub(super) fn receive<T: DeserializeOwned>(socket: &UnixStream) -> io::Result<T> {
    postcard::from_bytes(&helper::receive(socket)?).map_err(io::Error::other)
}

/// The first message from the responder.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Greeting {
    /// `pid` is in the host's PID namespace.
    Ready {
        pid: u32,
        status: Status,
    },
    Failed {
        reason: String,
    },
}

/// The fields of an origin, as in [`OriginFields`](tiercel_proto::v1::OriginFields).
pub(super) type Origin = BTreeMap<String, String>;

/// Matches an answer to the person who waits for it.
pub(super) type ReplyNumber = u64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Act(Box<Request>),
    Undo {
        /// Has the ID of the action, and names who asks.
        request: Box<Record>,
        reply: ReplyNumber,
    },
    /// This origin has raised an alert.
    NoteOffender(Origin),
    Suspend(bool),
    /// The agent has passed on the record with this receipt.
    Confirm(u64),
    /// Undoes the active actions, and exits.
    Stop,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    Decided(Box<Decision>),
    Status(Status),
    /// Says which limit was reached.
    BudgetUsedUp(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Decision {
    pub(super) entry: Entry,
    pub(super) reply: Option<ReplyNumber>,
    /// A preview is only an answer, and no record.
    pub(super) is_preview: bool,
    /// The ledger keeps the record until the agent confirms this number.
    pub(super) receipt: Option<u64>,
}

/// A record, with the origin that decides its incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) record: Record,
    pub(super) origin: Origin,
}

impl Entry {
    pub(super) fn ending(mut self, verdict: Verdict) -> Self {
        self.record.outcome = verdict.outcome;
        self.record.detail = verdict.detail;
        self.record.shorten();
        self
    }
}

/// How a request ends, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Verdict {
    pub(super) outcome: Outcome,
    pub(super) detail: String,
}

impl Verdict {
    pub(super) fn new(outcome: Outcome, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { outcome, detail }
    }

    pub(super) fn rejected(reason: impl Into<String>) -> Self {
        Self::new(Outcome::Rejected, reason)
    }

    pub(super) fn failed(error: impl std::fmt::Display) -> Self {
        Self::new(Outcome::Failed, format!("{error:#}"))
    }

    pub(super) fn gone() -> Self {
        Self::new(Outcome::Gone, "")
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    /// The record so far, with the action.
    pub(super) entry: Entry,
    pub(super) cause: Cause,
    /// The process that has alerted, or that a person has chosen.
    pub(super) subject: Subject,
    pub(super) reach: Reach,
}

impl Request {
    pub(super) fn action(&self) -> Action {
        self.entry.record.action
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Cause {
    Policy {
        /// The time of the event, in nanoseconds since boot.
        event_boot_ns: u64,
        /// Why the request is only a dry run, if it is.
        dry_run: Option<String>,
    },
    User {
        /// `run` and `issued_boot_ns` are the ticket, which the agent has issued with its offer and
        /// the request has sent back. The responder refuses an old ticket, or one of another run.
        run: u64,
        issued_boot_ns: u64,
        is_preview: bool,
        reply: ReplyNumber,
    },
}

/// What a request hits.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reach {
    /// The subject, for `collect`. The texts are masked.
    Evidence {
        /// A line for the subject and for each of its ancestors.
        ancestors: String,
        script: Option<String>,
        /// The effective user of the subject.
        user: u32,
    },
    /// These processes and their descendants.
    Processes(Vec<Instance>),
    Login {
        processes: Vec<Instance>,
        /// The cgroups of its sessions that contain nothing else.
        cgroups: Vec<String>,
    },
    /// The cgroup of a container or a pod.
    Container(String),
}

/// One process, although its PID may be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Instance {
    pub(super) pid: u32,
    pub(super) started_boot_ns: u64,
}

/// A process as the agent has seen it. It may have exited or run another program by now.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Subject {
    pub(super) instance: Instance,
    pub(super) identity: Identity,
    pub(super) parent: Option<Identity>,
    pub(super) container: Option<ContainerNames>,
}

/// What decides whether a process is protected. A process can choose none of it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) pid: u32,
    pub(super) exe_path: String,
    /// Whether `exe_path` is a path of the host, and not one in a container or in a user's own mounts.
    pub(super) is_of_host: bool,
    pub(super) is_root: bool,
    /// Whether the process descends from the agent, as its helpers and their workers do.
    pub(super) is_below_agent: bool,
    /// Whether the process is an SSH server that has a connection, and does not listen.
    pub(super) serves_connection: bool,
    /// Whether the process has executed no program since its fork.
    pub(super) is_fork: bool,
    pub(super) cgroup: String,
}

/// The names by which a container can be protected. They are `None` until the runtime has told them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ContainerNames {
    pub(super) namespace: Option<String>,
    pub(super) image: Option<String>,
}

/// The state of the responder, which it reports after each change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    /// Random, and new at each start.
    pub(super) run: u64,
    pub(super) is_suspended: bool,
    /// Why all requests are dry runs now, if they are.
    pub(super) dry_run: Option<String>,
    /// What keeps permitted actions from working.
    pub(super) problems: Vec<String>,
    /// The pauses and isolations, each with its end in nanoseconds since boot.
    pub(super) active: Vec<(Entry, u64)>,
}
