//! Tamper attempts and the alerts they raise.

use std::path::PathBuf;

use nix::sys::signal::Signal;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_ebpf::self_protection::{
    OWN_LINK, OWN_MAP, OWN_PROGRAM, TAMPER_BPF, TAMPER_FILE, TAMPER_PIDFD_GETFD, TAMPER_PRLIMIT,
    TAMPER_PROC_FILE, TAMPER_PROCESS_VM, TAMPER_PTRACE, TAMPER_SIGNAL, TamperEvent,
};
use tiercel_linux::ContainerRuntime;

use super::offending_process::{OffendingProcess, from_nul_terminated};

/// setrlimit(2) resource names, in numeric order.
const RESOURCES: &str = "CPU FSIZE DATA STACK CORE RSS NPROC NOFILE MEMLOCK AS LOCKS SIGPENDING MSGQUEUE NICE RTPRIO RTTIME";

/// An action taken against the agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TamperAction {
    /// A signal that kills or stops the process.
    Signal {
        number: i32,
        /// Sent by the kernel, for example in response to a terminal keystroke or an out-of-memory
        /// condition.
        from_kernel: bool,
        /// Sent by the process that manages the agent.
        from_manager: bool,
    },
    /// A debugger was attached.
    Ptrace,
    /// The agent's memory was read or written.
    Memory { is_write: bool },
    /// A file descriptor was copied.
    Descriptor { number: u32 },
    /// A resource limit, such as `CPU`, was set.
    Limit { resource: &'static str },
    /// A file in /proc/<agent> was opened.
    ProcFile { name: Text, is_write: bool },
    /// bpf(2) was called for a program, map or link.
    Bpf {
        command: BpfCommand,
        object: &'static str,
        id: u32,
    },
    /// A file or directory was changed.
    File {
        path: PathBuf,
        verb: &'static str,
        is_spool: bool,
    },
}

/// A bpf(2) command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BpfCommand {
    /// Opens an object by ID, which tools also do when listing objects.
    Open,
    /// Modifies an object. Holds the verb for the alert message.
    Change(&'static str),
}

/// An action against the agent and the process responsible.
#[derive(Debug, Clone)]
pub(super) struct TamperAttempt {
    pub(super) time: Timestamp,
    pub(super) action: TamperAction,
    pub(super) process: OffendingProcess,
    /// Whether the kernel denied the access.
    pub(super) is_denied: bool,
}

impl BpfCommand {
    /// Converts an `enum bpf_cmd` value. The BPF program only reports commands that modify or open
    /// an object, so any value not listed here maps to `Open`.
    fn from_number(number: u32) -> Self {
        match number {
            // MAP_UPDATE_ELEM, MAP_UPDATE_BATCH
            2 | 26 => Self::Change("updated"),
            // MAP_DELETE_ELEM, MAP_DELETE_BATCH, MAP_LOOKUP_AND_DELETE_ELEM,
            // MAP_LOOKUP_AND_DELETE_BATCH
            3 | 27 | 21 | 25 => Self::Change("deleted an entry from"),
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
    /// Converts a BPF event, or returns `None` if it isn't recognized. The meaning of
    /// `event.detail` and `event.object` depends on `event.action`.
    pub(super) fn from_kernel(event: &TamperEvent, from_manager: bool) -> Option<Self> {
        // Only meaningful for memory and `/proc` file accesses.
        let is_write = event.detail != 0;
        Some(match event.action {
            TAMPER_SIGNAL => Self::Signal {
                number: i32::try_from(event.detail).unwrap_or_default(),
                from_kernel: event.object != 0,
                from_manager,
            },
            TAMPER_PTRACE => Self::Ptrace,
            TAMPER_PROCESS_VM => Self::Memory { is_write },
            TAMPER_PIDFD_GETFD => Self::Descriptor {
                number: event.object,
            },
            TAMPER_PRLIMIT => Self::Limit {
                resource: RESOURCES.split(' ').nth(event.detail as usize)?,
            },
            TAMPER_PROC_FILE => Self::ProcFile {
                name: from_nul_terminated(&event.file),
                is_write,
            },
            TAMPER_FILE => {
                // `object` is the agent's own file descriptor for the protected file.
                let path = std::fs::read_link(format!("/proc/self/fd/{}", event.object))
                    .unwrap_or_default();
                Self::File {
                    path,
                    verb: "tried to change",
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

    /// Returns whether this is a signal sent by the kernel itself.
    pub(super) fn is_signal_from_kernel(&self) -> bool {
        matches!(
            self,
            Self::Signal {
                from_kernel: true,
                ..
            }
        )
    }

    /// Returns the alert's rule.
    pub(super) fn rule(&self) -> InternalRule {
        match self {
            Self::Signal { .. } => InternalRule::SignalSent,
            Self::Ptrace
            | Self::Memory { .. }
            | Self::Descriptor { .. }
            | Self::Limit { .. }
            | Self::ProcFile { .. } => InternalRule::ProcessAccessed,
            Self::Bpf { .. } => InternalRule::BpfObjectsAccessed,
            Self::File { .. } => InternalRule::FilesModified,
        }
    }

    /// Returns the alert priority: notice for a signal from the agent's manager or a terminal,
    /// warning for opening a BPF object or changing a file outside the spool, and critical for
    /// everything else.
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
            | Self::Ptrace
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
            Self::Ptrace | Self::Memory { .. } | Self::Descriptor { .. } => Vec::new(),
        }
    }
}

impl std::fmt::Display for TamperAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Signal { number, .. } => write!(f, "sent {} to the agent", signal_name(*number)),
            Self::Ptrace => f.write_str("attached a debugger to the agent"),
            Self::Memory { is_write: true } => f.write_str("wrote to the agent's memory"),
            Self::Memory { is_write: false } => f.write_str("read the agent's memory"),
            Self::Descriptor { number } => {
                write!(f, "copied the agent's file descriptor {number}")
            }
            Self::Limit { resource } => write!(f, "set the agent's RLIMIT_{resource}"),
            Self::ProcFile { name, .. } if name.is_empty() => {
                f.write_str("opened a debugging file in /proc/<agent>")
            }
            Self::ProcFile { name, is_write } => {
                let purpose = if *is_write { "writing" } else { "reading" };
                write!(f, "opened /proc/<agent>/{name} for {purpose}")
            }
            Self::Bpf {
                command: BpfCommand::Open,
                object,
                id,
            } => write!(f, "opened the agent's BPF {object} {id}"),
            Self::Bpf {
                command: BpfCommand::Change(verb),
                object,
                id,
            } => {
                write!(f, "{verb} the agent's BPF {object} {id}")
            }
            Self::File { path, verb, .. } => write!(f, "{verb} {}", path.display()),
        }
    }
}

/// Returns whether a terminal keystroke generates this signal. SIGHUP is omitted because it only
/// triggers a rule reload.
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

impl TamperAttempt {
    /// Returns whether a service manager is stopping the agent. No alert is needed, because the
    /// cluster reports agents that don't reconnect.
    pub(super) fn is_orderly_stop(&self) -> bool {
        let program = self
            .process
            .executable
            .rsplit('/')
            .next()
            .unwrap_or_default();
        let is_sigterm_from_manager = matches!(
            self.action,
            TamperAction::Signal {
                number: libc::SIGTERM,
                from_manager: true,
                ..
            }
        );
        let stops_containers = matches!(
            ContainerRuntime::from_name(program),
            Some(ContainerRuntime::Oci | ContainerRuntime::Monitor)
        );
        is_sigterm_from_manager && (program == "systemd" || stops_containers)
    }

    /// Describes the attempt in one sentence, without a trailing period.
    pub(super) fn describe(&self) -> String {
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

    /// Builds the alert. If `repeats` is nonzero, the alert summarizes that many similar attempts,
    /// ending with this one.
    pub(super) fn alert(&self, repeats: u64, context: &OutputContext) -> Alert {
        let rule = self.action.rule();
        let suffix = if repeats == 0 {
            String::new()
        } else {
            format!(", the last of {repeats} similar attempts")
        };

        let mut fields = self.fields();
        fields.push(number("n_attempts", repeats.max(1)));
        let message = format!("{rule}. {}{suffix}.", self.describe());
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
