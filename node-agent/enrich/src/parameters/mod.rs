//! Builds event parameters and `fd.*` fields from the `KernelEventData` variants.

mod dns;
mod dup;
mod exec;
mod exit;
mod files;
mod fork;
mod links;
mod network;
mod open;
mod path;
mod path_change;
mod scalar;

use std::sync::{Arc, LazyLock};

use tiercel_alert::Text;
use tiercel_detection::event::{
    EventKind, FdKind, FileDescriptor, FlagTable, L4Protocol, Parameter, ParameterValue,
    Parameters, Process, Trust,
};

pub(super) use dns::dns;
pub(super) use dup::{descriptors, dup};
pub(super) use exec::exec;
pub(super) use exit::exit;
pub(crate) use files::anonymous_kind;
pub(super) use fork::{fork, fork_flags};
pub(super) use links::{path_aliases, pids_sharing_mounts, resolve_script_path};
pub(super) use network::{network, upload};
pub(super) use open::open;
pub(super) use path::path_call;
pub(super) use path_change::path_change;
pub(super) use scalar::scalar;

use super::accounts::files::AccountId;
use super::accounts::{AccountScope, Accounts};
use super::file_identity::FileIdentities;
use super::host::Host;
use super::process::ProcessTable;
use super::sockets::SocketTable;

/// File descriptor number for the current directory.
const AT_FDCWD: i32 = -100;

/// Falco's placeholder for a missing tuple, path or buffer.
static NULL: LazyLock<Text> = LazyLock::new(|| "NULL".into());

/// A shared empty string.
static EMPTY: LazyLock<Text> = LazyLock::new(|| "".into());

/// The host state needed to build an event's parameters.
#[derive(Debug)]
pub(super) struct ParameterContext<'a> {
    /// The process, with the event already applied.
    pub(super) process: &'a Arc<Process>,
    /// The process's ancestors, parent first.
    pub(super) lineage: &'a [Arc<Process>],
    /// Host thread ID.
    pub(super) thread_id: u32,
    pub(super) processes: &'a ProcessTable,
    pub(super) accounts: &'a Accounts,
    pub(super) account_scope: AccountScope,
    pub(super) identities: &'a mut FileIdentities,
    pub(super) sockets: &'a mut SocketTable,
    /// Provides any host data that the fields above don't have.
    pub(super) host: &'a mut dyn Host,
    /// The event timestamp, in nanoseconds since boot.
    pub(super) now_ns: u64,
    pub(super) host_mount_namespace: u32,
}

/// The type-specific part of an event.
#[derive(Debug)]
pub(super) struct EventPayload {
    pub(super) kind: EventKind,
    pub(super) result: Option<i64>,
    pub(super) parameters: Parameters,
    pub(super) fd: Option<FileDescriptor>,
    pub(super) trust: Trust,
}

impl ParameterContext<'_> {
    fn user(&self, name: &'static str, id: u32) -> Parameter {
        let user_name = (id != u32::MAX).then(|| {
            self.accounts
                .cached_name(&self.account_scope, AccountId::User(id))
        });
        parameter(
            name,
            ParameterValue::Uid {
                id,
                name: user_name,
            },
        )
    }

    fn group(&self, name: &'static str, id: u32) -> Parameter {
        let group_name = (id != u32::MAX).then(|| {
            self.accounts
                .cached_name(&self.account_scope, AccountId::Group(id))
        });
        parameter(
            name,
            ParameterValue::Gid {
                id,
                name: group_name,
            },
        )
    }

    /// Creates a PID parameter, including the process name if it's known. Zero and negative IDs get
    /// no name, because they don't refer to a single process.
    fn pid(&self, name: &'static str, id: i64) -> Parameter {
        let process_name = u32::try_from(id)
            .ok()
            .filter(|pid| *pid != 0)
            .and_then(|pid| self.processes.name_of(pid).cloned());
        parameter(
            name,
            ParameterValue::Pid {
                id,
                name: process_name,
            },
        )
    }

    /// Like [`Self::pid`], for a signal's target, which can exit before the syscall returns.
    fn signal_target(&self, name: &'static str, id: i32) -> Parameter {
        let mut target = self.pid(name, id.into());
        if let ParameterValue::Pid { name, .. } = &mut target.value
            && name.is_none()
            && let Ok(pid) = u32::try_from(id)
        {
            *name = self.processes.name_of_exited(pid).cloned();
        }
        target
    }

    /// Creates a PID parameter that refers to the event's own process.
    fn own_pid(&self, name: &'static str, id: i64) -> Parameter {
        let process_name = Some(self.process.name.clone());
        parameter(
            name,
            ParameterValue::Pid {
                id,
                name: process_name,
            },
        )
    }
}

fn parameter(name: &'static str, value: ParameterValue) -> Parameter {
    Parameter { name, value }
}

fn empty(name: &'static str) -> Parameter {
    parameter(name, ParameterValue::Empty)
}

/// Creates a parameter that Falco has but that wasn't captured. If that is true of every event of a
/// type, list the parameter in [`EventKind::missing_parameters`].
fn missing(name: &'static str) -> Parameter {
    parameter(name, ParameterValue::Missing)
}

fn errno(name: &'static str, value: i64) -> Parameter {
    parameter(name, ParameterValue::Errno(value))
}

fn signed(name: &'static str, value: i64) -> Parameter {
    parameter(name, ParameterValue::Signed(value))
}

fn unsigned(name: &'static str, value: u64) -> Parameter {
    parameter(name, ParameterValue::Unsigned(value))
}

fn hex(name: &'static str, value: u64) -> Parameter {
    parameter(name, ParameterValue::Hex(value))
}

fn text(name: &'static str, value: impl Into<Text>) -> Parameter {
    parameter(name, ParameterValue::Text(value.into()))
}

/// Creates a text parameter, or Falco's `NULL` if the value is missing.
fn text_or_null(name: &'static str, value: Option<String>) -> Parameter {
    parameter(
        name,
        ParameterValue::Text(value.map_or_else(|| NULL.clone(), Text::from)),
    )
}

/// Creates a bytes parameter, or Falco's `NULL` if the value is empty.
fn bytes(name: &'static str, value: &[u8]) -> Parameter {
    match value {
        [] => parameter(name, ParameterValue::Text(NULL.clone())),
        data => parameter(name, ParameterValue::Bytes(data.into())),
    }
}

fn flags(name: &'static str, value: u64, table: &'static FlagTable) -> Parameter {
    parameter(name, ParameterValue::Flags(value, table))
}

fn choice(name: &'static str, value: u64, table: &'static FlagTable) -> Parameter {
    parameter(name, ParameterValue::Enum(value, table))
}

/// Creates a parameter for a new file descriptor, or the negative errno of a failed call.
fn new_fd(name: &'static str, result: i64, fd: &FileDescriptor) -> Parameter {
    if result < 0 {
        unresolved_fd(name, result)
    } else {
        resolved_fd(name, result, fd)
    }
}

/// Creates a parameter for a file descriptor and its file.
fn resolved_fd(name: &'static str, number: i64, fd: &FileDescriptor) -> Parameter {
    let protocol = fd
        .socket
        .as_ref()
        .map_or(L4Protocol::Unknown, |socket| socket.protocol);
    parameter(
        name,
        ParameterValue::Fd {
            number,
            kind: fd.kind,
            protocol,
            name: fd.name.clone(),
        },
    )
}

/// Creates a parameter for a file descriptor whose file is unknown.
fn unresolved_fd(name: &'static str, number: i64) -> Parameter {
    parameter(
        name,
        ParameterValue::Fd {
            number,
            kind: None,
            protocol: L4Protocol::Unknown,
            name: EMPTY.clone(),
        },
    )
}

/// Creates a file descriptor parameter, including the file if it's known.
fn optional_fd(name: &'static str, number: i64, fd: Option<&FileDescriptor>) -> Parameter {
    match fd {
        Some(fd) => resolved_fd(name, number, fd),
        None => unresolved_fd(name, number),
    }
}

/// Creates a parameter for a path that has no separate absolute form.
fn plain_path(name: &'static str, given: &Text) -> Parameter {
    let value = ParameterValue::Path {
        given: given.clone(),
        resolved: None,
    };
    parameter(name, value)
}

/// Creates a path parameter. Relative paths also carry their absolute form.
fn path(name: &'static str, given: &Text, absolute: impl FnOnce() -> Text) -> Parameter {
    let resolved = (!given.is_empty() && !given.starts_with('/')).then(absolute);
    parameter(
        name,
        ParameterValue::Path {
            given: given.clone(),
            resolved,
        },
    )
}

/// Returns the `fd.*` fields of a file descriptor whose file is unknown.
fn unknown_descriptor(number: i64) -> FileDescriptor {
    FileDescriptor::named(number, EMPTY.clone(), EMPTY.clone())
}

/// Returns the `fd.*` fields of a call that failed to create a file descriptor.
fn no_descriptor() -> FileDescriptor {
    unknown_descriptor(-1)
}

/// Returns the `fd.*` fields of a new file descriptor without a path.
fn typed_descriptor(result: i64, kind: FdKind, name: Text) -> FileDescriptor {
    if result < 0 {
        return no_descriptor();
    }
    FileDescriptor {
        number: result,
        kind: Some(kind),
        name,
        raw_name: EMPTY.clone(),
        ..FileDescriptor::default()
    }
}

/// Converts an argument register to a C `int`.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the kernel also reads only the low 32 bits"
)]
fn int(argument: u64) -> i32 {
    argument as i32
}

/// Converts an argument register to a C `unsigned int`.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the kernel also reads only the low 32 bits"
)]
fn uint(argument: u64) -> u32 {
    argument as u32
}
