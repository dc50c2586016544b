//! Event parameters, named, ordered and formatted as in Falco (`evt.arg.*`, `evt.args`).

use std::sync::Arc;

use tiercel_alert::Text;

use super::fd::{FdKind, L4Protocol};

/// Maps flags or enum values to their names.
#[derive(Debug, PartialEq, Eq)]
pub struct FlagTable {
    pub name: &'static str,
    /// `(value, name)` pairs, in Falco's print order.
    pub rows: &'static [(u64, &'static str)],
}

#[derive(Debug, Clone)]
pub struct Parameter {
    /// Falco's name for the parameter.
    pub name: &'static str,
    pub value: ParameterValue,
}

/// An event's parameters, in Falco's order. They are stored on the heap because one allocation is
/// cheaper than copying them every time the event is moved.
pub type Parameters = Vec<Parameter>;

/// A parameter value, with enough data to print both its raw form (such as a UID) and its resolved
/// form (such as the account name).
#[derive(Debug, Clone)]
pub enum ParameterValue {
    /// Empty in Falco too; printed and compared as `<NA>`.
    Empty,
    /// Not captured, so every comparison is false. Keeps later parameters at their indexes.
    Missing,
    Signed(i64),
    Unsigned(u64),
    /// Printed as uppercase hex with no prefix.
    Hex(u64),
    /// Printed as octal with a leading zero.
    Octal(u64),
    /// A return value; negative values are printed as errno names.
    Errno(i64),
    /// A descriptor; negative values are printed as errno names, -100 as `AT_FDCWD`.
    Fd {
        number: i64,
        kind: Option<FdKind>,
        /// The protocol, if the descriptor is a socket.
        protocol: L4Protocol,
        name: Text,
    },
    Pid {
        /// PID on the host.
        id: i64,
        /// Command name, if known.
        name: Option<Text>,
    },
    /// A user ID with its account name.
    Uid {
        /// `u32::MAX` if unset.
        id: u32,
        /// The account name, if any. In live events, this is `None` only when the ID is `u32::MAX`;
        /// unknown accounts get a placeholder.
        name: Option<Text>,
    },
    /// A group ID with its name.
    Gid {
        /// `u32::MAX` if unset.
        id: u32,
        /// The group name; `None` in the same cases as for [`Self::Uid`].
        name: Option<Text>,
    },
    /// Flags in Falco's portable encoding.
    Flags(u64, &'static FlagTable),
    /// An enumeration value in Falco's portable encoding.
    Enum(u64, &'static FlagTable),
    /// Permission bits, printed as octal digits and `S_I*` names.
    Mode(u32),
    Path {
        /// The path as the program passed it.
        given: Text,
        /// The absolute, normalized path, or `None` if it is the same as `given`.
        resolved: Option<Text>,
    },
    /// A value that the event source has already formatted.
    Preformatted {
        raw: Text,
        resolved: Text,
    },
    Text(Text),
    /// Raw bytes.
    Bytes(Arc<[u8]>),
}
