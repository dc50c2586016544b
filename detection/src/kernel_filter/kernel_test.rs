//! Tests that the BPF programs can perform, and their meaning for an event.

use tiercel_alert::Text;

use super::patterns::PathPatterns;
use super::ranges::Ranges;
use crate::event::{Event, FdKind, FlagTable, L4Protocol, ParameterValue, kinds};

/// A number that is known before the event is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantity {
    /// The result of the call.
    Result,
    /// The descriptor that the call created, -1 if it failed.
    Descriptor,
    /// The type of the descriptor: an index in [`DESCRIPTOR_KINDS`].
    DescriptorKind,
    /// The protocol of a socket: an index in [`PROTOCOLS`].
    Protocol,
    /// The local or remote port. The test passes if one of them is in the set, and fails for
    /// descriptors without ports.
    Port,
    /// 1 if the event changed the name of the descriptor, otherwise 0. Only datagrams with a
    /// destination address can do this.
    Renamed,
    /// The effective user ID.
    User,
    /// 1 in a container, 0 on the host.
    Contained,
    /// A numeric parameter.
    Parameter(&'static str),
    /// An enumeration parameter, in the encoding of the table.
    Choice(&'static str, &'static FlagTable),
}

/// Types of descriptors, indexed by the number for [`Quantity::DescriptorKind`].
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

/// Protocols, indexed by the number for [`Quantity::Protocol`].
pub const PROTOCOLS: [L4Protocol; 5] = [
    L4Protocol::Tcp,
    L4Protocol::Udp,
    L4Protocol::Icmp,
    L4Protocol::Raw,
    L4Protocol::Unknown,
];

/// Which path of an event a test is about.
///
/// An event may be filtered by path only if the kernel knows all names for which rules are
/// evaluated. An opened file has three names: the given path, the path from the kernel, and the
/// canonical path of its device and inode.
///
/// The following opens are therefore never filtered: those with a cut path, those of files whose
/// device and inode are named by rules, and those of regular files with several links, whose names
/// user space determines. Relative paths and paths that are not normalised may only be filtered by
/// a test that does not depend on the order of their components.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathSubject {
    /// The path of the descriptor, with each of its names: given and made absolute, resolved by the
    /// kernel, and canonical for its device and inode.
    Descriptor,
    /// The path as the program passed it, without repeated slashes (`fd.nameraw`).
    Given,
    Parameter(&'static str),
}

/// A test that a BPF program can perform. An event passes the test if the tested value is unknown,
/// except for [`Quantity::Port`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KernelTest {
    /// The number must be in the set.
    Number(Quantity, Ranges),
    /// The parameter must have one of the bits.
    Bits {
        parameter: &'static str,
        /// Encoding of the bits; `None` for a plain number.
        table: Option<&'static FlagTable>,
        /// The bits.
        any: u64,
    },
    /// One of the names of the path must match the patterns.
    Path(PathSubject, PathPatterns),
}

impl KernelTest {
    /// Returns whether the event certainly fails the test.
    pub fn rejects(&self, event: &Event) -> bool {
        match self {
            Self::Number(Quantity::Port, ranges) => rejects_ports(event, ranges),
            Self::Number(quantity, ranges) => {
                number(event, *quantity).is_some_and(|number| !ranges.contains(number))
            }
            Self::Bits {
                parameter,
                table,
                any,
            } => bits(event, parameter, *table).is_some_and(|bits| bits & any == 0),
            Self::Path(subject, patterns) => {
                let fails = |name: &Text| !patterns.is_match(name);
                names(event, *subject)
                    .is_some_and(|(first, others)| fails(first) && others.iter().all(fails))
            }
        }
    }

    /// Returns whether every event that passes this test passes the other one.
    pub(super) fn implies(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Number(own, inner), Self::Number(theirs, outer)) => {
                own == theirs && inner.is_within(outer)
            }
            (Self::Bits { any: inner, .. }, Self::Bits { any: outer, .. }) => {
                self.is_about_the_same_as(other) && inner & !outer == 0
            }
            (Self::Path(own, inner), Self::Path(theirs, outer)) => {
                own == theirs && inner.implies(outer)
            }
            (Self::Number(..) | Self::Bits { .. } | Self::Path(..), _) => false,
        }
    }

    /// Merges two tests into one that means "`self` or `other`". Returns `None` if the tests
    /// examine different values, or if no single test can express both. A test of bits passes if
    /// any bit of its mask `any` is set, so two such tests are merged by joining their masks.
    pub(super) fn or(&self, other: &Self) -> Option<Self> {
        if !self.is_about_the_same_as(other) {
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
                    any: left,
                },
                Self::Bits { any: right, .. },
            ) => Some(Self::Bits {
                parameter,
                table: *table,
                any: left | right,
            }),
            (Self::Path(subject, left), Self::Path(_, right)) => {
                left.union(right).map(|both| Self::Path(*subject, both))
            }
            (Self::Number(..) | Self::Bits { .. } | Self::Path(..), _) => None,
        }
    }

    /// Returns whether both tests examine the same value of an event.
    fn is_about_the_same_as(&self, other: &Self) -> bool {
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
/// Types of descriptors and protocols are numbered by their index in a table, and true is 1.
fn number(event: &Event, quantity: Quantity) -> Option<i64> {
    let kind = || event.fd.as_ref().and_then(|fd| fd.kind);
    let index_as_number = |at: Option<usize>| at.and_then(|at| i64::try_from(at).ok());

    match quantity {
        Quantity::Result => event.result,
        // A failed call counts as the descriptor -1, whatever its error is.
        Quantity::Descriptor => event.fd.as_ref().map(|fd| fd.number.max(-1)),
        Quantity::DescriptorKind => index_as_number(
            DESCRIPTOR_KINDS
                .iter()
                .position(|known| Some(*known) == kind()),
        ),
        Quantity::Protocol => {
            // The protocol is unknown unless the type of the descriptor is known.
            kind()?;
            let socket = event.fd.as_ref().and_then(|fd| fd.socket.as_ref());
            let protocol = socket.map_or(L4Protocol::Unknown, |socket| socket.protocol);
            index_as_number(PROTOCOLS.iter().position(|known| *known == protocol))
        }
        // A socket has two ports, so `rejects_ports` tests them.
        Quantity::Port => None,
        Quantity::Renamed => {
            let fd = event.fd.as_ref();
            Some(
                fd.is_some_and(|fd| fd.kind.is_some() && fd.name_changed)
                    .into(),
            )
        }
        // Without a process, comparisons of these fields are false.
        Quantity::User => has_process(event).then(|| event.process.user.id.into()),
        Quantity::Contained => has_process(event).then(|| event.process.container.is_some().into()),
        Quantity::Parameter(name) => value(event, name).and_then(plain_number),
        Quantity::Choice(name, table) => {
            let ParameterValue::Enum(number, known) = value(event, name)? else {
                return None;
            };

            // A number from another table has another meaning, so it counts as unknown.
            i64::try_from(*number).ok().filter(|_| *known == table)
        }
    }
}

fn has_process(event: &Event) -> bool {
    !event
        .details
        .as_ref()
        .is_some_and(|details| details.without_process)
}

fn rejects_ports(event: &Event, ranges: &Ranges) -> bool {
    let socket = event.fd.as_ref().and_then(|fd| fd.socket.as_ref());
    let mut ends = socket
        .into_iter()
        .flat_map(|socket| [socket.local, socket.remote])
        .flatten();
    !ends.any(|end| ranges.contains(end.port.into()))
}

fn value<'a>(event: &'a Event, name: &str) -> Option<&'a ParameterValue> {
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
    reason = "the other values are not bits"
)]
fn bits(event: &Event, name: &str, wanted: Option<&'static FlagTable>) -> Option<u64> {
    match value(event, name)? {
        ParameterValue::Flags(bits, table) | ParameterValue::Enum(bits, table) => {
            Some(*bits).filter(|_| wanted.is_none_or(|wanted| wanted == *table))
        }
        ParameterValue::Mode(mode) => {
            let table = crate::event::flags::CHMOD_MODE;
            Some((*mode).into()).filter(|_| wanted.is_none_or(|wanted| wanted == table))
        }
        ParameterValue::Unsigned(bits)
        | ParameterValue::Hex(bits)
        | ParameterValue::Octal(bits) => Some(*bits).filter(|_| wanted.is_none()),
        _ => None,
    }
}

/// Returns the path that `subject` refers to, and its aliases. Returns `None` unless the kernel can
/// know all these names. It cannot for a relative or unnormalised path, from which user space
/// derives further names.
fn names(event: &Event, subject: PathSubject) -> Option<(&Text, &[Text])> {
    let fd = event.fd.as_ref();
    let aliases = fd.map_or(&[][..], |fd| fd.aliases.as_slice());
    match subject {
        PathSubject::Descriptor => {
            let fd = fd?;

            // `is_clean` means absolute and normalised. `raw_name` is the path that the program
            // passed.
            let is_name_known = match event.kind {
                kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT => {
                    is_clean(&fd.raw_name) && fd.raw_name == fd.name
                }
                // The name is the path from the kernel.
                kinds::FCHMOD | kinds::FCHOWN | kinds::FCHDIR => is_clean(&fd.name),
                _ => false,
            };
            let are_all_known = is_name_known && aliases.iter().all(|alias| is_clean(alias));
            are_all_known.then_some((&fd.name, aliases))
        }
        // The path as the program passed it has no other names.
        PathSubject::Given => fd.map(|fd| (&fd.raw_name, &[][..])),
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other values are not paths"
        )]
        PathSubject::Parameter(name) => match value(event, name)? {
            ParameterValue::Path {
                given,
                resolved: None,
            } => Some((given, aliases)),
            ParameterValue::Text(text) => Some((text, aliases)),
            _ => None,
        },
    }
}

/// Returns whether the path is absolute and normalised.
fn is_clean(path: &str) -> bool {
    path.starts_with('/')
        && (path.len() == 1 || !path.ends_with('/'))
        && !path.contains("//")
        && !path.contains("/.")
}
