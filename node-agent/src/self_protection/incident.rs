//! An access to the agent, with its priority and its alert.

use std::path::PathBuf;

use nix::sys::signal::Signal;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_ebpf::self_protection::{
    OWN_LINK, OWN_MAP, OWN_PROGRAM, TAMPER_BPF, TAMPER_DESCRIPTOR, TAMPER_FILE, TAMPER_LIMIT,
    TAMPER_MEMORY, TAMPER_PROC_FILE, TAMPER_SIGNAL, TAMPER_TRACE, TamperEvent,
};

use super::offending_process::{OffendingProcess, zero_terminated};

/// The resources of setrlimit(2), by number.
const RESOURCES: &str = "CPU FSIZE DATA STACK CORE RSS NPROC NOFILE MEMLOCK AS LOCKS SIGPENDING MSGQUEUE NICE RTPRIO RTTIME";

/// The programs that stop a service or a container.
const SERVICE_MANAGERS: [&str; 5] = [
    "systemd",
    "runc",
    "crun",
    "conmon",
    "containerd-shim-runc-v2",
];

/// What was done to the agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TamperAction {
    /// A signal that kills or stops the process.
    Signal {
        number: i32,
        /// Sent by the kernel, for a key on a terminal or because memory is exhausted.
        from_kernel: bool,
        /// Sent by the process that manages the agent.
        from_manager: bool,
    },
    /// A debugger was attached.
    Trace,
    /// The memory was read or written.
    Memory { writes: bool },
    /// A file descriptor was copied.
    Descriptor { number: u32 },
    /// A resource limit was set, such as `CPU`.
    Limit { resource: &'static str },
    /// A file in /proc/<agent> was opened.
    ProcFile { name: Text, writes: bool },
    /// bpf(2) was called for a program, map or link.
    Bpf {
        command: BpfCommand,
        object: &'static str,
        id: u32,
    },
    /// A file or directory was changed.
    File {
        path: PathBuf,
        change: &'static str,
        is_spool: bool,
    },
}

/// The command of a bpf(2) call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BpfCommand {
    /// Opens an object by its ID, as tools do that list all objects.
    Open,
    /// Changes an object. The text is a verb for the alert.
    Change(&'static str),
}

/// An access with the process that caused it.
#[derive(Debug, Clone)]
pub(super) struct Incident {
    pub(super) time: Timestamp,
    pub(super) action: TamperAction,
    pub(super) process: OffendingProcess,
    /// The kernel denied the access.
    pub(super) is_denied: bool,
}

impl BpfCommand {
    /// Converts a number of `enum bpf_cmd`. Besides the commands listed here, the BPF program
    /// reports only commands that open an object.
    fn from_number(number: u32) -> Self {
        match number {
            // MAP_UPDATE_ELEM, MAP_UPDATE_BATCH
            2 | 26 => Self::Change("updated"),
            // MAP_DELETE_ELEM, MAP_DELETE_BATCH, MAP_LOOKUP_AND_DELETE_ELEM,
            // MAP_LOOKUP_AND_DELETE_BATCH
            3 | 27 | 21 | 25 => Self::Change("deleted an entry of"),
            // MAP_FREEZE
            22 => Self::Change("froze"),
            // LINK_UPDATE
            29 => Self::Change("replaced"),
            // LINK_DETACH
            34 => Self::Change("detached"),
            _ => Self::Open,
        }
    }
}

impl TamperAction {
    /// Converts an event of the BPF programs. Returns `None` for an unknown kind. The meaning of
    /// the event's `detail` and `object` depends on its action. `from_manager` says that the event
    /// was caused by the process that manages the agent.
    pub(super) fn from_kernel(event: &TamperEvent, from_manager: bool) -> Option<Self> {
        // This meaning of `detail` applies only to accesses to memory and to files in `/proc`.
        let writes = event.detail != 0;
        Some(match event.action {
            TAMPER_SIGNAL => Self::Signal {
                number: i32::try_from(event.detail).unwrap_or_default(),
                from_kernel: event.object != 0,
                from_manager,
            },
            TAMPER_TRACE => Self::Trace,
            TAMPER_MEMORY => Self::Memory { writes },
            TAMPER_DESCRIPTOR => Self::Descriptor {
                number: event.object,
            },
            TAMPER_LIMIT => Self::Limit {
                // `RESOURCES` has the names of the resources in the order of their numbers.
                resource: RESOURCES.split(' ').nth(event.detail as usize)?,
            },
            TAMPER_PROC_FILE => Self::ProcFile {
                name: zero_terminated(&event.file),
                writes,
            },
            TAMPER_FILE => {
                // The event has the descriptor by which the agent keeps the protected file open.
                let path = std::fs::read_link(format!("/proc/self/fd/{}", event.object))
                    .unwrap_or_default();
                Self::File {
                    path,
                    change: "tried to change",
                    is_spool: false,
                }
            }
            TAMPER_BPF => {
                let object = match event.kind {
                    OWN_PROGRAM => "program",
                    OWN_MAP => "map",
                    OWN_LINK => "link",
                    _ => return None,
                };
                Self::Bpf {
                    command: BpfCommand::from_number(event.detail),
                    object,
                    id: event.object,
                }
            }
            _ => return None,
        })
    }

    /// Returns whether this is a signal that the kernel itself has sent.
    pub(super) fn is_signal_from_kernel(&self) -> bool {
        matches!(
            self,
            Self::Signal {
                from_kernel: true,
                ..
            }
        )
    }

    /// Returns the name of the alert.
    pub(super) fn rule(&self) -> &'static str {
        match self {
            Self::Signal { .. } => "Tiercel internal: signal sent to agent",
            Self::Trace
            | Self::Memory { .. }
            | Self::Descriptor { .. }
            | Self::Limit { .. }
            | Self::ProcFile { .. } => "Tiercel internal: agent process accessed",
            Self::Bpf { .. } => "Tiercel internal: agent BPF objects accessed",
            Self::File { .. } => "Tiercel internal: agent files modified",
        }
    }

    /// Returns the priority of the alert. An ordinary way to stop the agent is a notice. Opening a
    /// BPF object or changing a file outside the spool is a warning. Everything else is critical.
    pub(super) fn priority(&self) -> Priority {
        match self {
            Self::Signal {
                from_manager: true, ..
            } => Priority::Notice,
            Self::Signal {
                number,
                from_kernel: true,
                ..
            } if is_from_terminal(*number) => Priority::Notice,
            Self::Bpf {
                command: BpfCommand::Open,
                ..
            }
            | Self::File {
                is_spool: false, ..
            } => Priority::Warning,
            Self::Signal { .. }
            | Self::Trace
            | Self::Memory { .. }
            | Self::Descriptor { .. }
            | Self::Limit { .. }
            | Self::ProcFile { .. }
            | Self::Bpf {
                command: BpfCommand::Change(_),
                ..
            }
            | Self::File { is_spool: true, .. } => Priority::Critical,
        }
    }

    fn fields(&self) -> Vec<(Text, FieldValue)> {
        match self {
            Self::Signal { number, .. } => vec![text("signal", &signal_name(*number))],
            Self::Limit { resource } => vec![text("limit", &format!("RLIMIT_{resource}"))],
            Self::ProcFile { name, .. } => vec![text("file", name)],
            Self::Bpf { object, id, .. } => vec![text("object", object), number("object_id", *id)],
            Self::File { path, .. } => vec![text("fd.name", &path.to_string_lossy())],
            Self::Trace | Self::Memory { .. } | Self::Descriptor { .. } => Vec::new(),
        }
    }
}

impl std::fmt::Display for TamperAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Signal { number, .. } => write!(f, "sent {} to the agent", signal_name(*number)),
            Self::Trace => f.write_str("attached a debugger to the agent"),
            Self::Memory { writes: true } => f.write_str("wrote to the memory of the agent"),
            Self::Memory { writes: false } => f.write_str("read the memory of the agent"),
            Self::Descriptor { number } => {
                write!(f, "copied file descriptor {number} of the agent")
            }
            Self::Limit { resource } => write!(f, "set the limit RLIMIT_{resource} of the agent"),
            Self::ProcFile { name, .. } if name.is_empty() => {
                f.write_str("opened a file for debuggers in /proc/<agent>")
            }
            Self::ProcFile { name, writes } => {
                let purpose = if *writes { "writing" } else { "reading" };
                write!(f, "opened /proc/<agent>/{name} for {purpose}")
            }
            Self::Bpf {
                command: BpfCommand::Open,
                object,
                id,
            } => write!(f, "opened BPF {object} {id} of the agent"),
            Self::Bpf {
                command: BpfCommand::Change(change),
                object,
                id,
            } => {
                write!(f, "{change} BPF {object} {id} of the agent")
            }
            Self::File { path, change, .. } => write!(f, "{change} {}", path.display()),
        }
    }
}

/// Returns whether the kernel sends this signal for a key on a terminal. SIGHUP is not in the list,
/// because it only makes the agent reload its rules.
fn is_from_terminal(signal: i32) -> bool {
    [Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTSTP]
        .iter()
        .any(|known| *known as i32 == signal)
}

fn signal_name(number: i32) -> String {
    Signal::try_from(number).map_or_else(
        |_| format!("signal {number}"),
        |signal| signal.as_str().to_owned(),
    )
}

impl Incident {
    /// Returns whether this is a service manager that stops the agent. That needs no alert, because
    /// the cluster reports an agent that does not come back.
    pub(super) fn is_orderly_stop(&self) -> bool {
        let program = self.process.program.rsplit('/').next().unwrap_or_default();
        let is_sigterm_from_manager = matches!(
            self.action,
            TamperAction::Signal {
                number: libc::SIGTERM,
                from_manager: true,
                ..
            }
        );
        is_sigterm_from_manager && SERVICE_MANAGERS.contains(&program)
    }

    /// Returns the access and its process as a sentence without a period.
    pub(super) fn sentence(&self) -> String {
        if self.action.is_signal_from_kernel() {
            return format!(
                "The kernel {} while {} was running",
                self.action, self.process
            );
        }

        let denied = if self.is_denied {
            " (denied by the kernel)"
        } else {
            ""
        };
        format!("{} {}{denied}", self.process, self.action)
    }

    /// Returns the alert fields.
    pub(super) fn fields(&self) -> Vec<(Text, FieldValue)> {
        let mut fields = self.process.fields();
        fields.extend(self.action.fields());
        fields
    }

    /// Returns the alert for this incident. If `repeats` is not 0, the alert summarises that many
    /// similar incidents, of which this one is the last.
    pub(super) fn alert(&self, repeats: u64, context: &OutputContext) -> Alert {
        let rule = self.action.rule();
        let suffix = if repeats == 0 {
            String::new()
        } else {
            format!(", the last of {repeats} similar accesses")
        };

        let mut fields = self.fields();
        fields.push(number("n_attempts", repeats.max(1)));
        let message = format!("{rule}. {}{suffix}.", self.sentence());
        internal_alert::alert(
            context,
            rule,
            self.action.priority(),
            &message,
            fields,
            self.time,
        )
    }
}
