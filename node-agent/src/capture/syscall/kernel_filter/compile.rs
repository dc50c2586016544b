//! Converts the filter of an event type into the lookup tables by which the BPF programs filter a system call.
//!
//! Conditions that the tables cannot express are omitted, so that more events pass.

use tiercel_detection::event::flags::{CHMOD_MODE, FILE_FLAGS, ppm_open_flags, ppm_ptrace_request};
use tiercel_detection::event::{EventKind, FdKind, kinds};
use tiercel_detection::kernel_filter::{
    DESCRIPTOR_KINDS, KernelTest, KindFilter, PathPatterns, PathSubject, Quantity, Ranges,
};
use tiercel_ebpf::abi::{
    ARGUMENT_NONE, BIT_NO_DIRECTORY, BitTest, CHOICE_MESSAGE_ADDRESS, CHOICE_RESULT, HANDLER_DUP,
    HANDLER_NETWORK, HANDLER_OPEN, PLAN_TASK, PathTrigrams, PortRange, ValueFilter,
};

use super::trigrams;
use crate::capture::kernel_event::CONNECT_CONTINUES;
use crate::capture::syscall::Call;

/// `EINPROGRESS`: the socket table treats such a connection like an established one.
const IN_PROGRESS: usize = 115;

/// Bits for the alternatives of a filter. There are fewer alternatives.
const BITS_MAX: usize = 31;

/// Number of access modes of an open; each has its own bit in the tested word.
const ACCESS_MODES: u32 = 4;

/// Falco's flags of an open that the kernel sets at the end: the file was created, or is in a layer of an overlay.
const CREATED: u64 = 0x4000;
const LAYERS: u64 = 0x1_8000;
/// `O_CREAT` and the bit of `O_TMPFILE`; without one of them no file is created.
const CREATING: u32 = 0o20_000_100;

/// Builds the filter of one system call. Each alternative of the condition has its own bits, and is possible while one
/// of them is set.
pub(super) struct FilterBuilder<'a> {
    call: &'a Call,
    updates_state: bool,
    all: u32,
    filter: ValueFilter,
    bit_tests: usize,
    port_ranges: usize,
    /// Alternatives that require a port.
    by_port: u32,
    paths: PathTrigrams,
    /// Alternatives that require a path which can be tested by trigrams.
    by_path: u32,
}

/// Returns the filter of a system call, with the trigrams of its paths if it tests any; `None` if it would filter
/// nothing. `tracks_sockets` tells whether later events need the state of sockets.
pub(super) fn compile(
    call: &Call,
    filter: &KindFilter,
    tracks_sockets: bool,
) -> Option<(ValueFilter, Option<Box<PathTrigrams>>)> {
    if filter.passes_all() || filter.passes_none() {
        return None;
    }
    let width = BITS_MAX / filter.terms().len();
    let mut builder = FilterBuilder::new(
        call,
        width * filter.terms().len(),
        updates_state(call, tracks_sockets),
    );
    for (at, term) in filter.terms().iter().enumerate() {
        term.tests()
            .iter()
            .for_each(|test| builder.add(((1 << width) - 1) << (at * width), test));
    }
    builder.finish()
}

impl<'a> FilterBuilder<'a> {
    fn new(call: &'a Call, bits: usize, updates_state: bool) -> Self {
        let all = (1 << bits) - 1;
        let filter = ValueFilter {
            by_errno: [all; 160],
            by_choice: [all; 64],
            bits: [BitTest {
                any: u32::MAX,
                otherwise: all,
            }; 4],
            ports: [PortRange {
                first: 0,
                last: 0,
                alternatives: 0,
            }; 16],
            without_port: all,
            in_containers: 0,
            without_path: all,
            choice: ARGUMENT_NONE,
            bits_argument: ARGUMENT_NONE,
            trigrams: 0,
        };
        let paths = PathTrigrams {
            alternatives: [0; 4096],
        };
        Self {
            call,
            updates_state,
            all,
            filter,
            bit_tests: 0,
            port_ranges: 0,
            by_port: 0,
            paths,
            by_path: 0,
        }
    }

    fn add(&mut self, alternative: u32, test: &KernelTest) {
        match test {
            KernelTest::Number(Quantity::Result, ranges) => {
                self.restrict_results(alternative, ranges)
            }
            KernelTest::Number(Quantity::Renamed, ranges) if !ranges.contains(0) => {
                self.require_address(alternative)
            }
            // Successful calls update state, so they pass whatever their values are.
            _ if self.updates_state => {}
            KernelTest::Number(Quantity::Port, ranges)
                if self.call.handler() == HANDLER_NETWORK =>
            {
                self.require_port(alternative, ranges);
            }
            KernelTest::Number(Quantity::Descriptor, ranges) if creates_descriptor(self.call) => {
                self.restrict_descriptor(alternative, ranges);
            }
            KernelTest::Number(Quantity::DescriptorKind, ranges) if is_open(self.call) => {
                self.restrict_kind(alternative, ranges);
            }
            KernelTest::Number(Quantity::Contained, ranges) if !ranges.contains(0) => {
                self.filter.in_containers |= alternative;
            }
            KernelTest::Number(Quantity::Choice(name, _), ranges) => {
                self.restrict_choice(alternative, name, ranges)
            }
            KernelTest::Bits {
                parameter: "flags",
                table,
                any,
            } if is_open(self.call) && table.is_none_or(|table| table == FILE_FLAGS) => {
                if let Some(bits) = open_bits(*any) {
                    self.require_bits(alternative, self.call.open_flags(), bits);
                }
            }
            KernelTest::Bits {
                parameter: "mode",
                table: Some(table),
                any,
            } if *table == CHMOD_MODE => {
                let position = if self.call.kind == kinds::FCHMODAT {
                    2
                } else {
                    1
                };
                if let Ok(any) = u32::try_from(*any) {
                    self.require_bits(alternative, position, any);
                }
            }
            KernelTest::Path(PathSubject::Given | PathSubject::Descriptor, patterns)
                if is_open(self.call) =>
            {
                self.require_path(alternative, patterns);
            }
            KernelTest::Number(..) | KernelTest::Bits { .. } | KernelTest::Path(..) => {}
        }
    }

    fn restrict_results(&mut self, alternative: u32, ranges: &Ranges) {
        for (error, passing) in (0..).zip(&mut self.filter.by_errno) {
            let possible = if error == 0 {
                reaches(ranges, 0)
            } else {
                ranges.contains(-error)
            };
            if !possible {
                *passing &= !alternative;
            }
        }
        if !self.updates_state && [ARGUMENT_NONE, CHOICE_RESULT].contains(&self.filter.choice) {
            self.filter.choice = CHOICE_RESULT;
            self.restrict_choices(alternative, |result| ranges.contains(result));
        }
    }

    /// A failed call has the file descriptor -1.
    fn restrict_descriptor(&mut self, alternative: u32, ranges: &Ranges) {
        let [success, errors @ ..] = &mut self.filter.by_errno;
        if !reaches(ranges, 0) {
            *success &= !alternative;
        }
        if !ranges.contains(-1) {
            errors
                .iter_mut()
                .for_each(|passing| *passing &= !alternative);
        }
    }

    /// The type of the file is unknown if the open failed.
    fn restrict_kind(&mut self, alternative: u32, ranges: &Ranges) {
        let has = |kind| {
            (0..)
                .zip(DESCRIPTOR_KINDS)
                .any(|(place, known)| known == kind && ranges.contains(place))
        };
        match (has(FdKind::File), has(FdKind::Directory)) {
            (false, false) => self.filter.by_errno[0] &= !alternative,
            (true, false) => {
                self.require_bits(alternative, self.call.open_flags(), BIT_NO_DIRECTORY)
            }
            (_, true) => {}
        }
    }

    fn restrict_choice(&mut self, alternative: u32, name: &str, ranges: &Ranges) {
        let portable: fn(u64) -> u64 = match (self.call.kind, name) {
            (kinds::PTRACE, "request") => ppm_ptrace_request,
            (kinds::SOCKET, "domain") | (kinds::BPF, "cmd") => |value| value,
            _ => return,
        };
        // A filter tests only one value besides errno and bits. An argument is more selective than the result.
        if self.filter.choice == CHOICE_RESULT {
            self.filter.by_choice = [self.all; 64];
        }
        self.filter.choice = 0;
        let contains = |value: i64| {
            let value = u64::try_from(value).map(portable).unwrap_or(u64::MAX);
            i64::try_from(value).is_ok_and(|value| ranges.contains(value))
        };
        self.restrict_choices(alternative, contains);
    }

    /// The last entry is for all other values; it passes all alternatives.
    fn restrict_choices(&mut self, alternative: u32, contains: impl Fn(i64) -> bool) {
        let last = self.filter.by_choice.len() - 1;
        for (value, passing) in (0..).zip(&mut self.filter.by_choice[..last]) {
            if !contains(value) {
                *passing &= !alternative;
            }
        }
    }

    /// Equal tests share an entry. Tests beyond the limit are omitted.
    fn require_bits(&mut self, alternative: u32, position: i8, any: u32) {
        if position == ARGUMENT_NONE
            || ![ARGUMENT_NONE, position].contains(&self.filter.bits_argument)
        {
            return;
        }
        self.filter.bits_argument = position;
        let used = &mut self.filter.bits[..self.bit_tests];
        if let Some(known) = used.iter_mut().find(|test| test.any == any) {
            known.otherwise &= !alternative;
        } else if let Some(free) = self.filter.bits.get_mut(self.bit_tests) {
            *free = BitTest {
                any,
                otherwise: self.all & !alternative,
            };
            self.bit_tests += 1;
        }
    }

    /// A transfer without an address neither renames its socket nor changes the state of the socket.
    fn require_address(&mut self, alternative: u32) {
        let position = match self.call.kind {
            kinds::SENDTO | kinds::RECVFROM => self.call.address(),
            kinds::SENDMSG | kinds::RECVMSG => CHOICE_MESSAGE_ADDRESS,
            _ => return,
        };
        self.filter.choice = position;
        self.restrict_choices(alternative, |address| address != 0);
    }

    fn require_port(&mut self, alternative: u32, ranges: &Ranges) {
        let bound = |port: i64| u16::try_from(port.clamp(0, u16::MAX.into())).unwrap_or(u16::MAX);
        let intervals = ranges
            .intervals()
            .iter()
            .filter(|(low, high)| *low <= u16::MAX.into() && *high >= 0);
        // A connection that was closed before `connect` returned has no port any more, but it can match by the
        // requested one.
        let closed = (self.call.kind == kinds::CONNECT).then_some((0, 0));
        let intervals: Vec<(u16, u16)> = intervals
            .map(|(low, high)| (bound(*low), bound(*high)))
            .chain(closed)
            .collect();
        let free = &mut self.filter.ports[self.port_ranges..];
        if self.by_port & alternative != 0 || intervals.len() > free.len() {
            return;
        }
        self.by_port |= alternative;
        self.port_ranges += intervals.len();
        for (entry, (first, last)) in free.iter_mut().zip(intervals) {
            *entry = PortRange {
                first,
                last,
                alternatives: alternative,
            };
        }
    }

    fn require_path(&mut self, alternative: u32, patterns: &PathPatterns) {
        if self.by_path & alternative != 0 {
            return;
        }
        if let Some(trigrams) = trigrams::of_patterns(patterns) {
            self.by_path |= alternative;
            // A path passes with trigrams of two patterns that share a bit, so as few as possible do.
            let bits = (0..BITS_MAX)
                .map(|at| 1 << at)
                .filter(|bit| bit & alternative != 0)
                .cycle();
            trigrams
                .into_iter()
                .zip(bits)
                .for_each(|(pair, bit)| trigrams::add(&mut self.paths, pair, bit));
        }
    }

    fn finish(mut self) -> Option<(ValueFilter, Option<Box<PathTrigrams>>)> {
        if self.updates_state {
            self.filter.by_errno[0] = self.all;
            self.filter.by_errno[IN_PROGRESS] = self.all;
        }
        if self.call.kind == kinds::CONNECT {
            // The event describes these results as a connection in progress.
            let in_progress = self.filter.by_errno[IN_PROGRESS];
            let rows = (0..).zip(&mut self.filter.by_errno);
            let continuing =
                rows.filter(|(error, _): &(i64, _)| CONNECT_CONTINUES.contains(&-error));
            continuing.for_each(|(_, passing)| *passing |= in_progress);
        }
        self.filter.without_path = self.all & !self.by_path;
        self.filter.without_port = self.all & !self.by_port;
        if self
            .filter
            .by_choice
            .iter()
            .all(|passing| *passing == self.all)
        {
            self.filter.choice = ARGUMENT_NONE;
        }
        let filters = self.filter.by_errno.contains(&0)
            || self
                .filter
                .by_choice
                .iter()
                .any(|passing| *passing != self.all)
            || self.bit_tests > 0
            || self.by_port != 0
            || self.filter.in_containers != 0
            || self.by_path != 0;
        // Paths are tested only if every alternative requires one.
        filters.then(|| {
            (
                self.filter,
                (self.by_path != 0).then(|| Box::new(self.paths)),
            )
        })
    }
}

/// Returns whether successful calls change the state of sockets or tasks, on which later events depend.
///
/// A new socket has no state yet. The state of a closed socket with the same inode number need not be removed here:
/// inode numbers repeat only after four billion sockets.
fn updates_state(call: &Call, tracks_sockets: bool) -> bool {
    tracks_sockets && call.handler() == HANDLER_NETWORK && call.kind != kinds::SOCKET
        || call.has_flag(PLAN_TASK)
}

/// Returns whether the event of a system call depends on earlier calls on its socket.
pub(super) fn uses_socket_state(call: &Call) -> bool {
    const OTHERS: [EventKind; 6] = [
        kinds::SOCKET,
        kinds::CONNECT,
        kinds::ACCEPT,
        kinds::ACCEPT4,
        kinds::BIND,
        kinds::LISTEN,
    ];
    call.handler() == HANDLER_DUP
        || (call.handler() == HANDLER_NETWORK && !OTHERS.contains(&call.kind))
}

fn is_open(call: &Call) -> bool {
    call.handler() == HANDLER_OPEN && call.kind != kinds::OPEN_BY_HANDLE_AT
}

fn creates_descriptor(call: &Call) -> bool {
    const OTHERS: [EventKind; 2] = [kinds::SOCKET, kinds::OPEN_BY_HANDLE_AT];
    is_open(call) || OTHERS.contains(&call.kind)
}

/// Returns whether the set contains a number not less than `least`.
fn reaches(ranges: &Ranges, least: i64) -> bool {
    ranges
        .intervals()
        .last()
        .is_some_and(|(_, high)| *high >= least)
}

/// Returns the bits of an open of which at least one must be set so that one of the given flags of Falco can be set.
/// `None` if the kernel can set a flag independent of the arguments.
fn open_bits(any: u64) -> Option<u32> {
    if any & LAYERS != 0 {
        return None;
    }
    let has = |flags: u32| ppm_open_flags(flags, false, false, false) & any;
    let access = (0..ACCESS_MODES)
        .filter(|mode| has(*mode) & 3 != 0)
        .fold(0, |bits, mode| bits | 1 << mode);
    let every = !0o3;
    // A flag that consists of several bits requires each of them.
    let matters = |bit: &u32| has(*bit) & !3 != 0 || has(every) & !3 != has(every & !bit) & !3;
    let flags = (ACCESS_MODES + 1..u32::BITS)
        .map(|at| 1 << at)
        .filter(matters)
        .fold(0, |bits, bit| bits | bit);
    Some(access | flags | if any & CREATED != 0 { CREATING } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_flags_are_converted_to_required_bits() {
        const READ: u64 = 1;
        const WRITE: u64 = 2;
        // O_RDONLY and O_RDWR; O_WRONLY and O_RDWR.
        assert_eq!(
            (open_bits(READ), open_bits(WRITE)),
            (Some(0b101), Some(0b110))
        );
        // O_CREAT; O_TMPFILE has the bit of O_DIRECTORY too.
        assert_eq!(
            (open_bits(0x4), open_bits(0x2000)),
            (Some(0o100), Some(0o20_200_000))
        );
        assert_eq!(
            (open_bits(CREATED), open_bits(LAYERS)),
            (Some(CREATING), None)
        );
    }
}
