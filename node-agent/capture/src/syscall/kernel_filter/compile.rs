//! Converts the filter of an event type into the lookup tables by which the BPF programs filter a
//! system call.
//!
//! A filter is a list of alternatives, and a system call passes if it meets all tests of at least
//! one alternative. Each alternative owns some bits of a mask. For each value of the system call, a
//! table has the mask of the alternatives that remain possible with that value.
//!
//! Tests that the tables cannot express are omitted, so that more events pass.

use tiercel_detection::event::flags::{CHMOD_MODE, FILE_FLAGS, ppm_open_flags, ppm_ptrace_request};
use tiercel_detection::event::{EventKind, FdKind, kinds};
use tiercel_detection::kernel_filter::{
    DESCRIPTOR_KINDS, KernelTest, KindFilter, PathSubject, Quantity, Ranges,
};
use tiercel_ebpf::abi::{
    ARGUMENT_NONE, BIT_NO_DIRECTORY, BitTest, CHOICE_MESSAGE_ADDRESS, CHOICE_RESULT, HANDLER_DUP,
    HANDLER_NETWORK, HANDLER_OPEN, PLAN_TASK, PathTrigrams, PortRange, ValueFilter,
};

use super::trigrams::{self, Trigram};
use crate::kernel_event::CONNECT_CONTINUES;
use crate::syscall::call::Call;

/// `EINPROGRESS`: the socket table treats such a connection like an established one.
const IN_PROGRESS: usize = 115;

/// Bits of a mask that are divided among the alternatives of a filter. A filter always has fewer
/// alternatives than this.
const BITS_MAX: usize = 31;

/// Number of access modes of an open; each has its own bit in the tested word.
const ACCESS_MODES: u32 = 4;

/// The bits for reading and writing in Falco's flags of an open.
const READ_WRITE: u64 = 3;
/// Falco's flag for an open that created the file. It is known only at the end of the call.
const CREATED: u64 = 0x4000;
/// Falco's flags for a file in a layer of an overlay. They do not depend on the call's arguments.
const LAYERS: u64 = 0x1_8000;
/// `O_CREAT` and the bit of `O_TMPFILE`; without one of them no file is created.
const CREATING: u32 = 0o20_000_100;

/// Builds the filter of one system call. At first every value allows all alternatives; each test
/// then clears the bits of its alternative for the values that fail the test.
pub(super) struct FilterBuilder<'a> {
    call: &'a Call,
    /// Successful calls change state that the agent tracks, so they must not be filtered.
    updates_state: bool,
    /// The mask with the bits of all alternatives.
    all: u32,
    filter: ValueFilter,
    /// Number of used entries in `filter.bits`.
    bit_tests: usize,
    /// Number of used entries in `filter.ports`.
    port_ranges: usize,
    /// Alternatives that require a port.
    by_port: u32,
    paths: PathTrigrams,
    /// Alternatives that require a path which can be tested by trigrams.
    by_path: u32,
}

/// Returns the filter of a system call, with the trigrams of its paths if it tests any; `None` if
/// it would filter nothing. `tracks_sockets` tells whether later events need the state of sockets.
pub(super) fn compile(
    call: &Call,
    filter: &KindFilter,
    tracks_sockets: bool,
) -> Option<(ValueFilter, Option<Box<PathTrigrams>>)> {
    if filter.passes_all() || filter.passes_none() {
        return None;
    }

    let pairs = Vec::from_iter(
        filter
            .terms()
            .iter()
            .map(|term| path_trigrams(call, term.tests())),
    );
    let widths = divide_bits(&Vec::from_iter(pairs.iter().map(Vec::len)));
    let mut builder = FilterBuilder::new(
        call,
        widths.iter().sum(),
        updates_state(call, tracks_sockets),
    );

    let mut first_bit = 0;
    for ((term, pairs), width) in filter.terms().iter().zip(pairs).zip(widths) {
        let alternative = ((1 << width) - 1) << first_bit;
        first_bit += width;

        for test in term.tests() {
            builder.add(alternative, test);
        }
        builder.require_path(alternative, pairs);
    }
    builder.finish()
}

/// Translates the first usable path test among `tests` into pairs of trigrams. A path can pass that
/// test only if it contains both trigrams of at least one pair. The result is empty if no path test
/// is usable.
fn path_trigrams(call: &Call, tests: &[KernelTest]) -> Vec<[Trigram; 2]> {
    let mut patterns = tests.iter().filter_map(|test| match test {
        KernelTest::Path(PathSubject::Given | PathSubject::Descriptor, patterns)
            if is_open(call) =>
        {
            Some(patterns)
        }
        KernelTest::Number(..) | KernelTest::Bits { .. } | KernelTest::Path(..) => None,
    });
    patterns.find_map(trigrams::of_patterns).unwrap_or_default()
}

/// Returns how many bits of a mask each alternative owns, given the number of its path patterns. Each
/// gets one, and each further bit goes to the alternative in which most patterns share a bit.
fn divide_bits(pattern_counts: &[usize]) -> Vec<usize> {
    let mut widths = vec![1; pattern_counts.len()];
    for _ in widths.len()..BITS_MAX {
        let sharing = |index: &usize| pattern_counts[*index].div_ceil(widths[*index]);
        match (0..widths.len()).max_by_key(sharing) {
            Some(index) if sharing(&index) > 1 => widths[index] += 1,
            Some(_) | None => break,
        }
    }
    widths
}

impl<'a> FilterBuilder<'a> {
    /// Starts a filter that lets every call pass. A call is recorded if it satisfies one of the
    /// alternatives of the filter. Each table entry is a mask of the alternatives that are possible
    /// with that value, and at first allows all of them. `bits` is the number of mask bits that the
    /// alternatives own together.
    ///
    /// `updates_state` says that the agent tracks the effect of the call, so that it must pass
    /// whenever it succeeds. The tables of ports and paths start empty, because no alternative
    /// requires a port or a path yet. The lengths of all tables are fixed by the BPF programs.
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

    /// Adds one test of an alternative to the tables of the filter. A call is recorded if it passes
    /// all tests of one alternative, so a test that the tables cannot express is safely omitted.
    /// `alternative` is the mask with the bits of that alternative.
    fn add(&mut self, alternative: u32, test: &KernelTest) {
        match test {
            KernelTest::Number(Quantity::Result, ranges) => {
                self.restrict_results(alternative, ranges)
            }

            // `Renamed` (the call has changed the name of its socket) and `Contained` (the process
            // is in a container) are 0 or 1, so ranges without 0 require them to be true. Only a
            // call with an address can change the name of its socket.
            KernelTest::Number(Quantity::Renamed, ranges) if !ranges.contains(0) => {
                self.require_address(alternative)
            }
            // The remaining tests are skipped for calls that update the agent's state, because
            // these must pass whenever they succeed.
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
                // The mode is the third argument of fchmodat, and the second one otherwise.
                let position = if self.call.kind == kinds::FCHMODAT {
                    2
                } else {
                    1
                };
                if let Ok(any) = u32::try_from(*any) {
                    self.require_bits(alternative, position, any);
                }
            }
            // `require_path` handles all tests of paths together.
            KernelTest::Number(..) | KernelTest::Bits { .. } | KernelTest::Path(..) => {}
        }
    }

    /// Restricts an alternative to calls whose result is in `ranges`.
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

        // `by_errno` has only one row for success. `by_choice` can distinguish successful results,
        // unless it is already used for an argument.
        if !self.updates_state && [ARGUMENT_NONE, CHOICE_RESULT].contains(&self.filter.choice) {
            self.filter.choice = CHOICE_RESULT;
            self.restrict_choices(alternative, |result| ranges.contains(result));
        }
    }

    /// Restricts an alternative to calls whose new file descriptor is in `ranges`. A failed call
    /// counts as descriptor -1.
    fn restrict_descriptor(&mut self, alternative: u32, ranges: &Ranges) {
        let [success, errors @ ..] = &mut self.filter.by_errno;
        if !reaches(ranges, 0) {
            *success &= !alternative;
        }
        if !ranges.contains(-1) {
            for passing in errors {
                *passing &= !alternative;
            }
        }
    }

    /// Restricts an alternative to opens of the file types in `ranges`. Failed opens still pass,
    /// because the type of their file is unknown.
    fn restrict_kind(&mut self, alternative: u32, ranges: &Ranges) {
        let allows_files = contains_kind(ranges, FdKind::File);
        let allows_directories = contains_kind(ranges, FdKind::Directory);
        match (allows_files, allows_directories) {
            (false, false) => self.filter.by_errno[0] &= !alternative,
            (true, false) => {
                self.require_bits(alternative, self.call.open_flags(), BIT_NO_DIRECTORY)
            }
            (_, true) => {}
        }
    }

    /// Restricts an alternative to calls whose parameter `name` is in `ranges`. Only three
    /// parameters are supported, and each is the first argument of its call.
    fn restrict_choice(&mut self, alternative: u32, name: &str, ranges: &Ranges) {
        // The ranges contain Falco's values, which can differ from the kernel's.
        let portable: fn(u64) -> u64 = match (self.call.kind, name) {
            (kinds::PTRACE, "request") => ppm_ptrace_request,
            (kinds::SOCKET, "domain") | (kinds::BPF, "cmd") => |value| value,
            _ => return,
        };

        // `by_choice` can test only one value. An argument is more selective than the result, so
        // it replaces a test of the result.
        if self.filter.choice == CHOICE_RESULT {
            self.filter.by_choice = [self.all; 64];
        }
        self.filter.choice = 0;

        self.restrict_choices(alternative, |value| {
            let value = u64::try_from(value).map(portable).unwrap_or(u64::MAX);
            i64::try_from(value).is_ok_and(|value| ranges.contains(value))
        });
    }

    /// Removes an alternative from the rows of `by_choice` whose value `contains` rejects. The last
    /// row stands for all other values, so it keeps all alternatives.
    fn restrict_choices(&mut self, alternative: u32, contains: impl Fn(i64) -> bool) {
        let last = self.filter.by_choice.len() - 1;
        for (value, passing) in (0..).zip(&mut self.filter.by_choice[..last]) {
            if !contains(value) {
                *passing &= !alternative;
            }
        }
    }

    /// Restricts an alternative to calls whose argument at `position` has one of the bits in `any`.
    /// Equal tests share an entry of the table. A test is omitted if the table is full or already
    /// tests another argument.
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

    /// Restricts an alternative to sends and receives that have an address. A transfer without an
    /// address changes neither the name nor the state of its socket.
    fn require_address(&mut self, alternative: u32) {
        let position = match self.call.kind {
            kinds::SENDTO | kinds::RECVFROM => self.call.address(),
            kinds::SENDMSG | kinds::RECVMSG => CHOICE_MESSAGE_ADDRESS,
            _ => return,
        };
        self.filter.choice = position;
        self.restrict_choices(alternative, |address| address != 0);
    }

    /// Restricts an alternative to sockets with a port in `ranges`. The test is omitted if the
    /// alternative already tests a port, or if the table has no space for the ranges.
    fn require_port(&mut self, alternative: u32, ranges: &Ranges) {
        let clamp_to_port =
            |port: i64| u16::try_from(port.clamp(0, u16::MAX.into())).unwrap_or(u16::MAX);
        let intervals = ranges
            .intervals()
            .iter()
            .filter(|(low, high)| *low <= u16::MAX.into() && *high >= 0);

        // A connection that was closed before `connect` returned has port 0, but a rule can still
        // match it by the port that was requested.
        let closed = (self.call.kind == kinds::CONNECT).then_some((0, 0));
        let intervals: Vec<(u16, u16)> = intervals
            .map(|(low, high)| (clamp_to_port(*low), clamp_to_port(*high)))
            .chain(closed)
            .collect();

        // `port_ranges` counts the used entries of the table. `by_port` and `alternative` are
        // masks, and `by_port` has the bits of the alternatives that test a port.
        let free_entries = &mut self.filter.ports[self.port_ranges..];
        if self.by_port & alternative != 0 || intervals.len() > free_entries.len() {
            return;
        }

        self.by_port |= alternative;
        self.port_ranges += intervals.len();
        for (entry, (first, last)) in free_entries.iter_mut().zip(intervals) {
            *entry = PortRange {
                first,
                last,
                alternatives: alternative,
            };
        }
    }

    /// Restricts an alternative to paths that contain one of these pairs of trigrams, if there are any.
    fn require_path(&mut self, alternative: u32, pairs: Vec<[Trigram; 2]>) {
        if pairs.is_empty() {
            return;
        }
        self.by_path |= alternative;

        // If two patterns share a bit, a path also passes with one trigram from each of them. So
        // the patterns are spread over all bits of the alternative.
        let bits = (0..BITS_MAX)
            .map(|at| 1 << at)
            .filter(|bit| bit & alternative != 0)
            .cycle();
        for (pair, bit) in pairs.into_iter().zip(bits) {
            trigrams::add(&mut self.paths, pair, bit);
        }
    }

    /// Returns the filter, with its trigrams if it tests paths; `None` if it would filter nothing.
    ///
    /// Each table entry is a mask of the alternatives that a call with that value can still match.
    /// `all` has all alternatives, and `by_path` and `by_port` those that require a path or a port.
    /// The choice is an argument that is tested against a set of values.
    fn finish(mut self) -> Option<(ValueFilter, Option<Box<PathTrigrams>>)> {
        // A call that updates state always passes if it has succeeded (error number 0) or is in
        // progress.
        if self.updates_state {
            self.filter.by_errno[0] = self.all;
            self.filter.by_errno[IN_PROGRESS] = self.all;
        }
        if self.call.kind == kinds::CONNECT {
            // Events report these errors as a connection in progress, so they pass wherever
            // EINPROGRESS passes.
            let in_progress = self.filter.by_errno[IN_PROGRESS];
            for (error, passing) in (0_i64..).zip(&mut self.filter.by_errno) {
                if CONNECT_CONTINUES.contains(&-error) {
                    *passing |= in_progress;
                }
            }
        }

        // A call without a path or port can match only the alternatives that do not require one.
        self.filter.without_path = self.all & !self.by_path;
        self.filter.without_port = self.all & !self.by_port;
        let tests_choice = self
            .filter
            .by_choice
            .iter()
            .any(|passing| *passing != self.all);
        if !tests_choice {
            self.filter.choice = ARGUMENT_NONE;
        }

        // An empty mask in `by_errno` means that no rule matches a call with that error.
        let excludes_calls = self.filter.by_errno.contains(&0)
            || tests_choice
            || self.bit_tests > 0
            || self.by_port != 0
            || self.filter.in_containers != 0
            || self.by_path != 0;
        if !excludes_calls {
            return None;
        }

        let trigrams = (self.by_path != 0).then(|| Box::new(self.paths));
        Some((self.filter, trigrams))
    }
}

/// Returns whether successful calls change the state of sockets or tasks, on which later events
/// depend.
///
/// A new socket has no state yet. The state of a closed socket with the same inode number need not
/// be removed here: inode numbers repeat only after four billion sockets.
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

/// Returns whether `ranges`, a set of positions in [`DESCRIPTOR_KINDS`], contains this kind.
fn contains_kind(ranges: &Ranges, kind: FdKind) -> bool {
    (0..)
        .zip(DESCRIPTOR_KINDS)
        .any(|(position, known)| known == kind && ranges.contains(position))
}

/// Returns whether the set contains a number not less than `least`.
fn reaches(ranges: &Ranges, least: i64) -> bool {
    ranges
        .intervals()
        .last()
        .is_some_and(|(_, high)| *high >= least)
}

/// Converts a test of Falco's open flags into a test of the kernel's. `any` holds the Falco flags
/// of which the rule requires at least one. An open can match only if it has one of the returned
/// bits. Returns `None` if a flag in `any` does not depend on the arguments of the call.
fn open_bits(any: u64) -> Option<u32> {
    if any & LAYERS != 0 {
        return None;
    }

    // Converts kernel open flags to Falco's, and keeps those that the rule tests. The three `false`
    // arguments mean that no file is created, and that the file is in neither overlay layer.
    let tested_flags = |flags: u32| ppm_open_flags(flags, false, false, false) & any;
    let mut bits = 0;

    // The BPF program represents the access mode `n` (such as `O_RDWR`) by bit `n`.
    for mode in 0..ACCESS_MODES {
        if tested_flags(mode) & READ_WRITE != 0 {
            bits |= 1 << mode;
        }
    }

    // The remaining kernel flags are examined bit by bit. A bit matters if it alone causes a tested
    // flag, or if a tested flag is lost without it. The second case finds flags that consist of
    // several bits, such as `O_TMPFILE`.
    let tested_non_mode_flags = |flags: u32| tested_flags(flags) & !READ_WRITE;
    let all_non_mode_bits = !(ACCESS_MODES - 1);
    // The bit after those of the access modes is skipped, because it is `BIT_NO_DIRECTORY`.
    for position in ACCESS_MODES + 1..u32::BITS {
        let bit = 1 << position;
        if tested_non_mode_flags(bit) != 0
            || tested_non_mode_flags(all_non_mode_bits)
                != tested_non_mode_flags(all_non_mode_bits & !bit)
        {
            bits |= bit;
        }
    }

    // Whether a file is created is known only afterwards, but it needs a flag in `CREATING`.
    if any & CREATED != 0 {
        bits |= CREATING;
    }
    Some(bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_flags_are_converted_to_required_bits() {
        const READ: u64 = 1;
        const WRITE: u64 = 2;
        // Reading needs O_RDONLY (bit 0) or O_RDWR (bit 2). Writing needs O_WRONLY (bit 1) or
        // O_RDWR.
        assert_eq!(
            (open_bits(READ), open_bits(WRITE)),
            (Some(0b101), Some(0b110))
        );
        // Falco's 0x4 is O_CREAT. Its 0x2000 is O_TMPFILE, which includes the bit of O_DIRECTORY.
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
