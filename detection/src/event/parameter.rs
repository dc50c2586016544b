//! The parameters of an event, with Falco's names, order and rendering (`evt.arg.*`, `evt.args`).

use std::sync::Arc;

use tiercel_alert::Text;

use super::fd::{FdKind, L4Protocol};

/// Names of flags or enumeration values, in the order in which Falco prints them.
#[derive(Debug, PartialEq, Eq)]
pub struct FlagTable {
    pub name: &'static str,
    /// The values with their names, in the order of printing.
    pub rows: &'static [(u64, &'static str)],
}

#[derive(Debug, Clone)]
pub struct Parameter {
    /// Falco's name of the parameter.
    pub name: &'static str,
    pub value: ParameterValue,
}

/// The parameters of an event in Falco's order. They are on the heap, because one allocation costs
/// less than moving them around with the event.
pub type Parameters = Vec<Parameter>;

/// The value of a parameter, with the data for its raw and its resolved text.
#[derive(Debug, Clone)]
pub enum ParameterValue {
    /// Not captured or empty; printed as `<NA>`.
    Empty,
    /// A signed number.
    Signed(i64),
    /// An unsigned number.
    Unsigned(u64),
    /// An unsigned number, printed in upper-case hexadecimal digits without a prefix.
    Hex(u64),
    /// An unsigned number, printed in octal digits after a zero.
    Octal(u64),
    /// A return value; negative values are printed as errno names.
    Errno(i64),
    /// A descriptor; negative values are printed as errno names, -100 as `AT_FDCWD`.
    Fd {
        number: i64,
        /// Type of the descriptor, if known.
        kind: Option<FdKind>,
        /// Protocol of a socket.
        protocol: L4Protocol,
        /// Name of the descriptor.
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
        /// The ID, `u32::MAX` for none.
        id: u32,
        /// The account name; `None` if there is none. A live event has `None` only for the ID
        /// `u32::MAX`, and a placeholder for an unknown account.
        name: Option<Text>,
    },
    /// A group ID with its name.
    Gid {
        /// The ID, `u32::MAX` for none.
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
        /// Absolute and normalised; `None` if it equals `given`.
        resolved: Option<Text>,
    },
    /// A value whose raw and resolved texts were already rendered by the source of the event.
    Shown {
        raw: Text,
        resolved: Text,
    },
    Text(Text),
    /// Raw bytes.
    Bytes(Arc<[u8]>),
}
