//! The protocol between the agent and the responder. The agent first sends
//! [`ResponderSettings`](crate::ResponderSettings), and the responder replies with a [`Greeting`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::net::UnixStream;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_host::helper;
use tiercel_proto::response::{Action, Outcome, Record, Target};

pub(super) fn send(socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    helper::send(
        socket,
        &postcard::to_vec(message).map_err(io::Error::other)?,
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

/// Correlates a reply with a request.
pub(super) type ReplyId = u64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Act(Box<Request>),
    /// The reply to [`Report::Select`], or `None` if the process table is unavailable.
    Selected(ReplyId, Option<Box<Selection>>),
    Undo {
        /// Identifies the action and the requester.
        request: Box<Record>,
        reply_id: ReplyId,
    },
    /// Records that this origin raised an alert. Users can only act on origins that have done so.
    RecordOffender(Origin),
    Suspend(bool),
    /// Confirms that the agent has forwarded a record, identified by its [`Decision::receipt`].
    Confirm(u64),
    /// Undoes all active actions and exits.
    Stop,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    Decision(Box<Decision>),
    /// Asks the agent to select a request's processes again.
    Select {
        reply_id: ReplyId,
        /// Whether the action has started, and has therefore been charged to the budget.
        has_started: bool,
    },
    Status(Status),
    /// The node has exhausted its action budget. The string says which limit was reached.
    BudgetExhausted(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Decision {
    pub(super) entry: ResponseEntry,
    pub(super) reply_id: Option<ReplyId>,
    /// Previews are returned to the user but not recorded.
    pub(super) is_preview: bool,
    /// The record's key in the responder's ledger, if it's stored there. The ledger keeps the
    /// record until the agent returns this key in [`Command::Confirm`].
    pub(super) receipt: Option<u64>,
    /// For a kill or pause that was carried out, the verdict and leftovers that the record
    /// summarizes.
    pub(super) result: Option<(Verdict, Leftovers)>,
}

/// What a kill or pause didn't stop.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Leftovers {
    pub(super) survivors: Vec<Member>,
    pub(super) caveats: Vec<String>,
}

/// A record and the origin that determines its incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResponseEntry {
    pub(super) record: Record,
    pub(super) origin: Origin,
}

impl ResponseEntry {
    pub(super) fn with_verdict(mut self, verdict: Verdict) -> Self {
        self.record.outcome = verdict.outcome;
        self.record.detail = verdict.detail;
        self.record.truncate();
        self
    }
}

/// A request's outcome and the reason for it.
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
    /// The partially filled record, including the action.
    pub(super) entry: ResponseEntry,
    pub(super) cause: Cause,
    pub(super) reply_id: ReplyId,
    pub(super) target: Target,
    /// The process that raised the alert, or that identifies the target of a user's request.
    pub(super) subject: Option<Subject>,
    pub(super) scope: ActionScope,
    pub(super) selection: Selection,
}

impl Request {
    pub(super) fn action(&self) -> Action {
        self.entry.record.action
    }

    pub(super) fn is_preview(&self) -> bool {
        matches!(
            self.cause,
            Cause::User {
                is_preview: true,
                ..
            }
        )
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Cause {
    Policy {
        /// The event's timestamp, in nanoseconds since boot.
        event_boot_ns: u64,
        /// Set if the request is a dry run.
        dry_run_reason: Option<String>,
    },
    User {
        /// `run_id` and `issued_boot_ns` form a *ticket*. The agent issues a ticket when the
        /// cluster queries the available actions, and the user's request echoes it back. The
        /// responder rejects tickets that have expired or whose `run_id` isn't its own.
        run_id: u64,
        issued_boot_ns: u64,
        is_preview: bool,
        /// The origins from which the target was derived.
        origins: Vec<Origin>,
    },
}

/// The processes and cgroups that a request affects.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum ActionScope {
    /// Only the subject, for `collect`. Secrets in command lines are masked.
    Evidence {
        /// One line each for the subject and its ancestors.
        ancestors: String,
        script: Option<String>,
        credentials: Credentials,
    },
    /// The selected processes.
    Processes,
    /// The cgroup of a container or a pod.
    Container(String),
}

/// A target's processes, according to the agent's process table. Some may have exited.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Selection {
    pub(super) members: Vec<Member>,
    /// Related processes that aren't part of the target, such as one that runs a planted file. The action is
    /// incomplete while they run.
    pub(super) excluded: Vec<Member>,
    /// The PIDs of all processes in the table that aren't members.
    pub(super) bystanders: BTreeSet<u32>,
    /// Any of these makes the action incomplete.
    pub(super) caveats: Vec<String>,
}

impl Selection {
    pub(super) fn knows(&self, pid: u32) -> bool {
        self.bystanders.contains(&pid)
            || self.members.iter().any(|member| member.instance.pid == pid)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) instance: ProcessInstance,
    /// As of the last fork or exec.
    pub(super) cgroup: String,
    pub(super) container: Option<ContainerNames>,
    /// Masked and truncated.
    pub(super) command: String,
}

/// Identifies a process uniquely, even across PID reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ProcessInstance {
    pub(super) pid: u32,
    pub(super) started_boot_ns: u64,
}

/// A process as the agent last saw it. It may have since exited or executed another program.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Subject {
    pub(super) instance: ProcessInstance,
    pub(super) identity: Identity,
    pub(super) parent: Option<Identity>,
    pub(super) container: Option<ContainerNames>,
}

/// The attributes that determine whether a process is protected. A process can't spoof any of them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) pid: u32,
    pub(super) exe_path: String,
    /// Whether `exe_path` is a host path, as opposed to a path in a container or a user's private
    /// mounts.
    pub(super) is_on_host: bool,
    pub(super) is_root: bool,
    /// Whether the process descends from the agent, as its helpers and their workers do.
    pub(super) is_agent_descendant: bool,
    /// Whether the process is an SSH server that handles a connection instead of listening.
    pub(super) serves_connection: bool,
    /// Whether the process was forked into a container and still runs an installed program that
    /// was executed outside of it.
    pub(super) runs_host_program: bool,
    pub(super) cgroup: String,
}

/// A container's Kubernetes namespace and image, which are checked against the `protect` settings.
/// They're `None` until the container runtime reports them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ContainerNames {
    pub(super) namespace: Option<String>,
    pub(super) image: Option<String>,
}

/// The responder's state, which it reports after every change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    /// A random ID generated at startup.
    pub(super) run_id: u64,
    pub(super) is_suspended: bool,
    /// Set while the responder treats all users' requests as dry runs.
    pub(super) dry_run_reason: Option<String>,
    /// Problems that prevent allowed actions from working.
    pub(super) problems: Vec<String>,
    pub(super) active: Vec<Containment>,
}

/// An active pause or isolation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Containment {
    pub(super) entry: ResponseEntry,
    pub(super) target: Target,
    /// A process that identifies the target when a user extends the action.
    pub(super) pid: u32,
    pub(super) expires_boot_ns: u64,
}
