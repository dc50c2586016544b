//! Tables that describe the event types in `.scap` files. Each type has a numeric code. Across
//! Falco versions, a code's meaning never changes, and parameters are only ever appended.

mod conversions;
mod events;
mod flags;
mod syscalls;

use std::sync::LazyLock;

use tiercel_detection::event::{EventKind, FlagTable};

use super::conversion::Conversion;

/// A parameter's encoding and meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterKind {
    Empty,
    I8,
    I16,
    I32,
    I64,
    U8,
    U16,
    U32,
    U64,
    Text,
    Bytes,
    Errno,
    Address,
    Tuple,
    Fd,
    Fd32,
    Pid,
    Pid32,
    FdList,
    Path,
    RelativePath,
    SyscallId,
    Signal,
    Duration,
    Time,
    Port,
    Bool,
    Ipv4,
    Ipv6,
    Dynamic,
    Flags8,
    Flags16,
    Flags32,
    Enum8,
    Enum16,
    Enum32,
    Uid,
    Gid,
    Mode,
    TextList,
}

impl ParameterKind {
    /// Returns the value's size in bytes, or 0 if the size is variable.
    pub fn width(self) -> usize {
        use ParameterKind::*;
        match self {
            I8 | U8 | Signal | Flags8 | Enum8 => 1,
            I16 | U16 | SyscallId | Port | Flags16 | Enum16 => 2,
            I32 | U32 | Fd32 | Pid32 | Bool | Ipv4 | Flags32 | Enum32 | Uid | Gid | Mode => 4,
            I64 | U64 | Errno | Fd | Pid | Duration | Time => 8,
            Ipv6 => 16,
            Empty | Text | Bytes | Address | Tuple | FdList | Path | RelativePath | Dynamic
            | TextList => 0,
        }
    }
}

/// A number's output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Decimal,
    Hex,
    Octal,
}

/// Describes one of an event type's parameters.
#[derive(Debug, Clone, Copy)]
pub struct ParameterRow {
    /// The name that Falco uses.
    pub name: &'static str,
    /// Encoding.
    pub kind: ParameterKind,
    /// Output format.
    pub format: Format,
    /// Names of flags or enumeration values.
    pub value_names: Option<&'static FlagTable>,
    /// The possible types of a dynamic value, which carries its own type tag.
    pub dynamic_types: &'static [ParameterRow],
    /// For a relative path, the index of the `dirfd` parameter.
    pub dirfd_index: Option<usize>,
}

// Event type flags, from `ppm_event_flags` in Falco's libraries.
const CREATES_FD: u16 = 0x1;
const DESTROYS_FD: u16 = 0x2;
const USES_FD: u16 = 0x4;
const UNUSED: u16 = 0x40;
const STATELESS: u16 = 0x100;
const OLD_VERSION: u16 = 0x200;
const LARGE_PAYLOAD: u16 = 0x800;
const CONVERTER_MANAGED: u16 = 0x1000;

/// A row of the event table, which describes one event type.
#[derive(Debug)]
pub struct EventRow {
    /// The name that Falco uses.
    pub name: &'static str,
    flags: u16,
    /// Whether the event is a syscall.
    pub is_syscall: bool,
    pub parameters: &'static [ParameterRow],
}

impl EventRow {
    /// Returns whether the event creates a file descriptor.
    pub fn creates_fd(&self) -> bool {
        self.flags & CREATES_FD != 0
    }

    /// Returns whether the event creates, uses or closes a file descriptor.
    pub fn has_fd(&self) -> bool {
        self.flags & (CREATES_FD | DESTROYS_FD | USES_FD) != 0
    }

    /// Returns whether the event describes the capture itself instead of a thread.
    pub fn is_stateless(&self) -> bool {
        self.flags & STATELESS != 0
    }

    pub(super) fn is_unused(&self) -> bool {
        self.flags & UNUSED != 0
    }

    /// Returns whether current capture tools no longer write this event type.
    pub(super) fn is_legacy(&self) -> bool {
        self.flags & OLD_VERSION != 0
    }

    /// Returns whether events of this type may need to be converted to the current format.
    pub(super) fn is_converter_managed(&self) -> bool {
        self.flags & CONVERTER_MANAGED != 0
    }

    pub(super) fn has_large_payload(&self) -> bool {
        self.flags & LARGE_PAYLOAD != 0
    }

    /// Returns the index of a parameter.
    #[inline]
    pub fn position(&self, name: &str) -> Option<usize> {
        self.parameters.iter().position(|row| row.name == name)
    }
}

/// Returns the event type with this code.
pub fn event(code: u16) -> Option<&'static EventRow> {
    events::EVENTS.get(usize::from(code))
}

/// Returns the syscall name for a Falco syscall code.
pub fn syscall_name(code: u16) -> Option<&'static str> {
    syscalls::SYSCALLS
        .get(usize::from(code))
        .copied()
        .filter(|name| !name.is_empty())
}

/// Returns the event kind for a Falco syscall code.
pub fn syscall_kind(code: u16) -> Option<EventKind> {
    static KINDS: LazyLock<Vec<Option<EventKind>>> = LazyLock::new(|| {
        syscalls::SYSCALLS
            .iter()
            .map(|name| EventKind::from_name(name))
            .collect()
    });
    *KINDS.get(usize::from(code))?
}

/// Returns the conversion for events with this code and parameter count.
pub(super) fn conversion(code: u16, parameter_count: usize) -> Option<&'static Conversion> {
    let first = *FIRST_CONVERSIONS.get(usize::from(code))?;
    let mut candidates = conversions::CONVERSIONS[first..]
        .iter()
        .take_while(|row| row.code == code);
    candidates.find(|row| usize::from(row.parameter_count) == parameter_count)
}

/// For each event type code, the index of its first entry in `CONVERSIONS`.
static FIRST_CONVERSIONS: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let first = |code| conversions::CONVERSIONS.partition_point(|row| usize::from(row.code) < code);
    (0..events::EVENTS.len()).map(first).collect()
});

const fn event_row(
    name: &'static str,
    flags: u16,
    is_syscall: bool,
    parameters: &'static [ParameterRow],
) -> EventRow {
    EventRow {
        name,
        flags,
        is_syscall,
        parameters,
    }
}

const fn parameter(name: &'static str, kind: ParameterKind, format: Format) -> ParameterRow {
    ParameterRow {
        name,
        kind,
        format,
        value_names: None,
        dynamic_types: &[],
        dirfd_index: None,
    }
}

const fn with_names(
    name: &'static str,
    kind: ParameterKind,
    format: Format,
    names: &'static FlagTable,
) -> ParameterRow {
    ParameterRow {
        value_names: Some(names),
        ..parameter(name, kind, format)
    }
}

const fn dynamic_parameter(
    name: &'static str,
    format: Format,
    dynamic_types: &'static [ParameterRow],
) -> ParameterRow {
    ParameterRow {
        dynamic_types,
        ..parameter(name, ParameterKind::Dynamic, format)
    }
}

const fn relative_path_parameter(name: &'static str, dirfd_index: usize) -> ParameterRow {
    ParameterRow {
        dirfd_index: Some(dirfd_index),
        ..parameter(name, ParameterKind::RelativePath, Format::Decimal)
    }
}
