//! Event types of `.scap` files. The meaning of a code never changes; parameters are only appended.

mod calls;
mod conversions;
mod events;
mod flags;

use std::sync::LazyLock;

use tiercel_detection::event::{EventKind, FlagTable};

use super::conversion::Conversion;

/// Encoding and meaning of a parameter.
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
    /// Returns the size of the value in bytes; 0 if it is variable.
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

/// Output format of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Decimal,
    Hex,
    Octal,
}

/// A parameter of an event type.
#[derive(Debug, Clone, Copy)]
pub struct ParameterRow {
    /// Falco's name.
    pub name: &'static str,
    /// Encoding.
    pub kind: ParameterKind,
    /// Output format.
    pub format: Format,
    /// Names of flags or enumeration values.
    pub names: Option<&'static FlagTable>,
    /// Possible types of a dynamic value, which contains its own type.
    pub choices: &'static [ParameterRow],
    /// Index of the parameter with the directory file descriptor, for relative paths.
    pub base: Option<usize>,
}

// The flags of an event type, with the values of `ppm_event_flags` in Falco's libraries.
const CREATES_FD: u16 = 0x1;
const DESTROYS_FD: u16 = 0x2;
const USES_FD: u16 = 0x4;
const UNUSED: u16 = 0x40;
const STATELESS: u16 = 0x100;
const OLD_VERSION: u16 = 0x200;
const LARGE_PAYLOAD: u16 = 0x800;
const CONVERTER_MANAGED: u16 = 0x1000;

/// An event type.
#[derive(Debug)]
pub struct EventRow {
    /// Falco's name.
    pub name: &'static str,
    flags: u16,
    /// Whether it is a system call.
    pub syscall: bool,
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

    /// Returns whether the event is about the capture instead of a thread.
    pub fn is_stateless(&self) -> bool {
        self.flags & STATELESS != 0
    }

    pub(super) fn is_unused(&self) -> bool {
        self.flags & UNUSED != 0
    }

    /// Returns whether current programs no longer write events of this type.
    pub(super) fn is_old(&self) -> bool {
        self.flags & OLD_VERSION != 0
    }

    /// Returns whether events of this type may need a conversion to their current form.
    pub(super) fn is_managed(&self) -> bool {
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

/// Returns the name of a system call, given Falco's system call code.
pub fn call(code: u16) -> Option<&'static str> {
    calls::CALLS
        .get(usize::from(code))
        .copied()
        .filter(|name| !name.is_empty())
}

/// Returns the kind of events of a system call, given Falco's system call code.
pub fn call_kind(code: u16) -> Option<EventKind> {
    static KINDS: LazyLock<Vec<Option<EventKind>>> = LazyLock::new(|| {
        calls::CALLS
            .iter()
            .map(|name| EventKind::from_name(name))
            .collect()
    });
    *KINDS.get(usize::from(code))?
}

/// Returns the conversion for events with this code and number of parameters.
pub(super) fn conversion(code: u16, parameters: usize) -> Option<&'static Conversion> {
    let first = *FIRST_CONVERSIONS.get(usize::from(code))?;
    let mut of_code = conversions::CONVERSIONS[first..]
        .iter()
        .take_while(|row| row.code == code);
    of_code.find(|row| usize::from(row.parameters) == parameters)
}

/// The index of the first conversion of each code.
static FIRST_CONVERSIONS: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let first = |code| conversions::CONVERSIONS.partition_point(|row| usize::from(row.code) < code);
    (0..events::EVENTS.len()).map(first).collect()
});

const fn event_row(
    name: &'static str,
    flags: u16,
    syscall: bool,
    parameters: &'static [ParameterRow],
) -> EventRow {
    EventRow {
        name,
        flags,
        syscall,
        parameters,
    }
}

const fn parameter(name: &'static str, kind: ParameterKind, format: Format) -> ParameterRow {
    ParameterRow {
        name,
        kind,
        format,
        names: None,
        choices: &[],
        base: None,
    }
}

const fn with_names(
    name: &'static str,
    kind: ParameterKind,
    format: Format,
    names: &'static FlagTable,
) -> ParameterRow {
    ParameterRow {
        names: Some(names),
        ..parameter(name, kind, format)
    }
}

const fn with_choice(
    name: &'static str,
    format: Format,
    choices: &'static [ParameterRow],
) -> ParameterRow {
    ParameterRow {
        choices,
        ..parameter(name, ParameterKind::Dynamic, format)
    }
}

const fn with_base(name: &'static str, base: usize) -> ParameterRow {
    ParameterRow {
        base: Some(base),
        ..parameter(name, ParameterKind::RelativePath, Format::Decimal)
    }
}
