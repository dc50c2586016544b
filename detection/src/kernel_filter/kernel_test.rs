//! The tests that the BPF programs can run, with an equivalent user-space implementation.

use tiercel_alert::Text;

use super::patterns::PathPatterns;
use super::ranges::Ranges;
use crate::event::{Event, FdKind, FlagTable, L4Protocol, ParameterValue, kinds};

/// A numeric value that is available before the event is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantity {
    /// The syscall's return value.
    Result,
    /// The descriptor that the syscall created, or -1 on failure.
    Descriptor,
    /// The descriptor type, as an index into [`DESCRIPTOR_KINDS`].
    DescriptorKind,
    /// The socket protocol, as an index into [`PROTOCOLS`].
    Protocol,
    /// The local or remote port. A test passes if either port matches, and fails if the descriptor
    /// has no ports.
    Port,
    /// 1 if the event changed the descriptor's name, otherwise 0. Only datagrams with a destination
    /// address change the name.
    NameChanged,
    /// The effective user ID.
    User,
    /// 1 in a container, 0 on the host.
    InContainer,
    /// A numeric parameter.
    Parameter(&'static str),
    /// An enum parameter, in the given table's encoding.
    EnumParameter(&'static str, &'static FlagTable),
}

/// Descriptor types, indexed by [`Quantity::DescriptorKind`] value.
pub const DESCRIPTOR_KINDS: [FdKind; 18] = [
    FdKind::File,
    FdKind::Directory,
    FdKind::Ipv4,
    FdKind::Ipv6,
    FdKind::Unix,
    FdKind::Netlink,
    FdKind::Pipe,
    FdKind::Event,
    FdKind::Signal,
    FdKind::EventPoll,
    FdKind::Inotify,
    FdKind::Timer,
    FdKind::Bpf,
    FdKind::Userfaultfd,
    FdKind::IoUring,
    FdKind::Memfd,
    FdKind::Pidfd,
    FdKind::Unknown,
];

/// Protocols, indexed by [`Quantity::Protocol`] value.
pub const PROTOCOLS: [L4Protocol; 5] = [
    L4Protocol::Tcp,
    L4Protocol::Udp,
    L4Protocol::Icmp,
    L4Protocol::Raw,
    L4Protocol::Unknown,
];

/// Selects which of an event's paths to test.
///
/// Filtering by path is only safe if the kernel knows every name that rules are evaluated against.
/// An opened file has three: the path as passed, the kernel-resolved path, and the canonical path
/// for its device and inode.
///
/// An open event is therefore never filtered by path if its path is truncated, if its device and
/// inode belong to a file that a rule names, or if the file is a regular file with multiple hard
/// links (whose names are resolved in user space). Relative and unnormalized paths can only be
/// filtered by tests that don't depend on the order of the path's components.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathSubject {
    /// All of the descriptor's names: the passed path made absolute, the kernel-resolved path, and
    /// the canonical path for its device and inode.
    Descriptor,
    /// The path as the program passed it, without repeated slashes (`fd.nameraw`).
    Given,
    Parameter(&'static str),
}

/// A test that a BPF program can run. Unknown values pass, except for [`Quantity::Port`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KernelTest {
    /// The quantity must be in one of the ranges.
    Number(Quantity, Ranges),
    /// The parameter must have at least one of the bits in `mask` set.
    Bits {
        parameter: &'static str,
        /// The flag encoding, or `None` for a plain number.
        table: Option<&'static FlagTable>,
        mask: u64,
    },
    /// The path or one of its aliases must match the patterns.
    Path(PathSubject, PathPatterns),
}

impl KernelTest {
    /// Returns whether the event definitely fails the test.
    pub fn rejects(&self, event: &Event) -> bool {
        match self {
            Self::Number(Quantity::Port, ranges) => rejects_ports(event, ranges),
            Self::Number(quantity, ranges) => {
                number(event, *quantity).is_some_and(|number| !ranges.contains(number))
            }
            Self::Bits {
                parameter,
                table,
                mask,
            } => bits(event, parameter, *table).is_some_and(|bits| bits & mask == 0),
            Self::Path(subject, patterns) => {
                let fails = |name: &Text| !patterns.is_match(name);
                path_and_aliases(event, *subject)
                    .is_some_and(|(first, others)| fails(first) && others.iter().all(fails))
            }
        }
    }

    /// Returns whether every event that passes this test also passes `other`.
    pub(super) fn implies(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Number(ours, inner), Self::Number(theirs, outer)) => {
                ours == theirs && inner.is_subset(outer)
            }
            (Self::Bits { mask: inner, .. }, Self::Bits { mask: outer, .. }) => {
                self.has_same_subject(other) && inner & !outer == 0
            }
            (Self::Path(ours, inner), Self::Path(theirs, outer)) => {
                ours == theirs && inner.implies(outer)
            }
            (Self::Number(..) | Self::Bits { .. } | Self::Path(..), _) => false,
        }
    }

    /// Returns a single test for "`self` or `other`". Returns `None` if the tests examine different
    /// values or their union can't be expressed as one test.
    pub(super) fn or(&self, other: &Self) -> Option<Self> {
        if !self.has_same_subject(other) {
            return None;
        }
        match (self, other) {
            (Self::Number(quantity, left), Self::Number(_, right)) => {
                Some(Self::Number(*quantity, left.union(right)))
            }
            (
                Self::Bits {
                    parameter,
                    table,
                    mask: left,
                },
                Self::Bits { mask: right, .. },
            ) => Some(Self::Bits {
                parameter,
                table: *table,
                mask: left | right,
            }),
            (Self::Path(subject, left), Self::Path(_, right)) => {
                left.union(right).map(|merged| Self::Path(*subject, merged))
            }
            (Self::Number(..) | Self::Bits { .. } | Self::Path(..), _) => None,
        }
    }

    /// Returns whether both tests examine the same event value.
    fn has_same_subject(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Number(left, _), Self::Number(right, _)) => left == right,
            (
                Self::Bits {
                    parameter: left,
                    table: left_table,
                    ..
                },
                Self::Bits {
                    parameter: right,
                    table: right_table,
                    ..
                },
            ) => left == right && left_table == right_table,
            (Self::Path(left, _), Self::Path(right, _)) => left == right,
            (Self::Number(..) | Self::Bits { .. } | Self::Path(..), _) => false,
        }
    }
}

/// Returns the number that a BPF program would test for this event, or `None` if it is unknown.
fn number(event: &Event, quantity: Quantity) -> Option<i64> {
    let kind = || event.fd.as_ref().and_then(|fd| fd.kind);
    let index_as_number = |at: Option<usize>| at.and_then(|at| i64::try_from(at).ok());

    match quantity {
        Quantity::Result => event.result,
        // Every failed syscall maps to descriptor -1, regardless of the error.
        Quantity::Descriptor => event.fd.as_ref().map(|fd| fd.number.max(-1)),
        Quantity::DescriptorKind => index_as_number(
            DESCRIPTOR_KINDS
                .iter()
                .position(|known| Some(*known) == kind()),
        ),
        Quantity::Protocol => {
            // The protocol is only known if the descriptor type is.
            kind()?;
            let socket = event.fd.as_ref().and_then(|fd| fd.socket.as_ref());
            let protocol = socket.map_or(L4Protocol::Unknown, |socket| socket.protocol);
            index_as_number(PROTOCOLS.iter().position(|known| *known == protocol))
        }
        // Handled by `rejects_ports`, because a socket has two ports.
        Quantity::Port => None,
        Quantity::NameChanged => {
            let fd = event.fd.as_ref();
            Some(
                fd.is_some_and(|fd| fd.kind.is_some() && fd.name_changed)
                    .into(),
            )
        }
        // If the event has no process, the user and container are unknown.
        Quantity::User => has_process(event).then(|| event.process.user.id.into()),
        Quantity::InContainer => {
            has_process(event).then(|| event.process.container.is_some().into())
        }
        Quantity::Parameter(name) => parameter_value(event, name).and_then(plain_number),
        Quantity::EnumParameter(name, table) => {
            let ParameterValue::Enum(number, actual_table) = parameter_value(event, name)? else {
                return None;
            };

            // Values from different tables aren't comparable, so treat a mismatch as unknown.
            i64::try_from(*number)
                .ok()
                .filter(|_| *actual_table == table)
        }
    }
}

fn has_process(event: &Event) -> bool {
    !event
        .capture_details
        .as_ref()
        .is_some_and(|details| details.unknown_thread)
}

fn rejects_ports(event: &Event, ranges: &Ranges) -> bool {
    let socket = event.fd.as_ref().and_then(|fd| fd.socket.as_ref());
    let mut endpoints = socket
        .into_iter()
        .flat_map(|socket| [socket.local, socket.remote])
        .flatten();
    !endpoints.any(|endpoint| ranges.contains(endpoint.port.into()))
}

fn parameter_value<'a>(event: &'a Event, name: &str) -> Option<&'a ParameterValue> {
    event
        .parameters
        .iter()
        .find(|parameter| parameter.name == name)
        .map(|parameter| &parameter.value)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other values are not numbers"
)]
fn plain_number(value: &ParameterValue) -> Option<i64> {
    match value {
        ParameterValue::Signed(number) | ParameterValue::Errno(number) => Some(*number),
        ParameterValue::Unsigned(number)
        | ParameterValue::Hex(number)
        | ParameterValue::Octal(number) => i64::try_from(*number).ok(),
        ParameterValue::Flags(number, _) | ParameterValue::Enum(number, _) => {
            i64::try_from(*number).ok()
        }
        ParameterValue::Mode(mode) => Some((*mode).into()),
        _ => None,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other values are not bit masks"
)]
fn bits(event: &Event, name: &str, expected_table: Option<&'static FlagTable>) -> Option<u64> {
    match parameter_value(event, name)? {
        ParameterValue::Flags(bits, table) | ParameterValue::Enum(bits, table) => expected_table
            .is_none_or(|expected| expected == *table)
            .then_some(*bits),
        ParameterValue::Mode(mode) => {
            let table = crate::event::flags::CHMOD_MODE;
            expected_table
                .is_none_or(|expected| expected == table)
                .then_some((*mode).into())
        }
        ParameterValue::Unsigned(bits)
        | ParameterValue::Hex(bits)
        | ParameterValue::Octal(bits) => expected_table.is_none().then_some(*bits),
        _ => None,
    }
}

/// Returns the selected path and its aliases, or `None` if the kernel can't know them all. For
/// example, user space derives additional names from relative and unnormalized paths.
fn path_and_aliases(event: &Event, subject: PathSubject) -> Option<(&Text, &[Text])> {
    let fd = event.fd.as_ref();
    let aliases = fd.map_or(&[][..], |fd| fd.aliases.as_slice());
    match subject {
        PathSubject::Descriptor => {
            let fd = fd?;

            let is_name_known = match event.kind {
                kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT => {
                    is_clean(&fd.raw_name) && fd.raw_name == fd.name
                }
                // For these syscalls, the name comes from the kernel.
                kinds::FCHMOD | kinds::FCHOWN | kinds::FCHDIR => is_clean(&fd.name),
                _ => false,
            };
            let are_all_known = is_name_known && aliases.iter().all(|alias| is_clean(alias));
            are_all_known.then_some((&fd.name, aliases))
        }
        // The raw path has no aliases.
        PathSubject::Given => fd.map(|fd| (&fd.raw_name, &[][..])),
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other values are not paths"
        )]
        PathSubject::Parameter(name) => match parameter_value(event, name)? {
            ParameterValue::Path {
                given,
                resolved: None,
            } => Some((given, aliases)),
            ParameterValue::Text(text) => Some((text, aliases)),
            _ => None,
        },
    }
}

/// Returns whether the path is absolute and normalized. Conservatively returns false if any
/// component starts with a dot.
fn is_clean(path: &str) -> bool {
    path.starts_with('/')
        && (path.len() == 1 || !path.ends_with('/'))
        && !path.contains("//")
        && !path.contains("/.")
}
