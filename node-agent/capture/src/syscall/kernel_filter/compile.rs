//! Compiles an event type's filter into the lookup tables that the BPF programs use to filter a
//! syscall.
//!
//! A filter is a list of alternatives, each of which is a list of tests. A syscall passes the
//! filter if it passes every test in at least one alternative. Each alternative is assigned one or
//! more bits in a mask. Each table is indexed by one property of the syscall, such as its errno or
//! an argument, and yields the mask of the alternatives that can still match.
//!
//! Tests that the tables can't express are omitted, which only lets more events through.

use std::cmp::Reverse;

use tiercel_detection::event::flags::{CHMOD_MODE, FILE_FLAGS, ppm_open_flags, ppm_ptrace_request};
use tiercel_detection::event::{EventKind, FdKind, kinds};
use tiercel_detection::kernel_filter::{
    DESCRIPTOR_KINDS, KernelTest, KindFilter, PathSubject, Quantity, Ranges,
};
use tiercel_ebpf::abi::{
    ARGUMENT_NONE, BIT_NOT_DIRECTORY, BitTest, CHOICE_MESSAGE_ADDRESS, CHOICE_RESULT, HANDLER_DUP,
    HANDLER_NETWORK, HANDLER_OPEN, PLAN_TASK, PathTrigrams, PortRange, ValueFilter,
};

use super::trigrams::{self, Trigram};
use crate::kernel_event::CONNECT_INTERRUPTED;
use crate::syscall::call::Call;

/// `EINPROGRESS`. The agent tracks an in-progress connection as if it were established.
const IN_PROGRESS: usize = 115;

/// Number of mask bits to divide among a filter's alternatives. A filter always has fewer
/// alternatives than this.
const BITS_MAX: usize = 31;

/// Number of file access modes. Each has its own bit in the flags value that the BPF program tests.
const ACCESS_MODES: u32 = 4;

/// The read and write bits in Falco's open flags.
const FALCO_READ_WRITE: u64 = 3;
const FALCO_WRITE: u64 = 2;
const FALCO_TRUNCATE: u64 = 0x100;
/// Falco's flag for an open that created the file, which is known only on syscall exit.
const FALCO_CREATED: u64 = 0x4000;
/// Falco's overlay layer flags, which don't depend on the call's arguments.
const FALCO_LAYERS: u64 = 0x1_8000;
/// `O_CREAT` and the `O_TMPFILE` bit. Creating a file requires one of them.
const CREATE_FLAGS: u32 = 0o20_000_100;

/// Builds one syscall's filter. Initially, the tables allow every alternative for every value.
/// Adding a test to an alternative clears the alternative's bits for the values that fail the test.
pub(super) struct FilterBuilder<'a> {
    call: &'a Call,
    /// Whether successful calls change state that the agent tracks, and so must not be filtered.
    updates_state: bool,
    /// A mask covering every alternative.
    all_alternatives: u32,
    filter: ValueFilter,
    /// Number of used entries in `filter.bits`.
    bit_test_count: usize,
    /// Number of used entries in `filter.ports`.
    port_range_count: usize,
    /// Alternatives that require a port.
    port_alternatives: u32,
    trigram_table: PathTrigrams,
    /// Alternatives that require a path that can be tested with trigrams.
    path_alternatives: u32,
}

/// Compiles a syscall's filter, along with a trigram table if it tests paths. Returns `None` if the
/// filter would exclude nothing. `tracks_sockets` indicates whether later events depend on socket
/// state.
pub(super) fn compile(
    call: &Call,
    filter: &KindFilter,
    passes_writes: bool,
    tracks_sockets: bool,
) -> Option<(ValueFilter, Option<Box<PathTrigrams>>)> {
    let is_write = [KernelTest::Bits {
        parameter: "flags",
        table: None,
        mask: FALCO_WRITE | FALCO_TRUNCATE,
    }];
    let mut terms = Vec::from_iter(filter.terms().iter().map(|term| term.tests()));
    if passes_writes {
        terms.push(&is_write);
    }
    if filter.passes_all() || terms.is_empty() {
        return None;
    }

    let pairs = Vec::from_iter(terms.iter().map(|tests| path_trigrams(call, tests)));
    let widths = allocate_bits(&Vec::from_iter(pairs.iter().map(Vec::len)));
    let mut builder = FilterBuilder::new(
        call,
        widths.iter().sum(),
        updates_state(call, tracks_sockets),
    );

    let mut first_bit = 0;
    for ((tests, pairs), width) in terms.into_iter().zip(pairs).zip(widths) {
        let alternative = ((1 << width) - 1) << first_bit;
        first_bit += width;

        for test in tests {
            builder.add(alternative, test);
        }
        builder.require_path(alternative, pairs);
    }
    builder.finish()
}

/// Translates the first usable path test into trigram pairs. A path can pass only if it contains
/// both trigrams of at least one pair. The result is empty if no path test is usable.
fn path_trigrams(call: &Call, tests: &[KernelTest]) -> Vec<[Trigram; 2]> {
    let mut patterns = tests.iter().filter_map(|test| match test {
        KernelTest::Path(PathSubject::Given | PathSubject::Descriptor, patterns)
            if is_open(call) =>
        {
            Some(patterns)
        }
        KernelTest::Number(..) | KernelTest::Bits { .. } | KernelTest::Path(..) => None,
    });
    patterns
        .find_map(trigrams::for_patterns)
        .unwrap_or_default()
}

/// Returns how many mask bits each alternative gets, given its number of path patterns. Every
/// alternative gets one bit, and each remaining bit goes to the alternative with the most patterns
/// per bit.
fn allocate_bits(pattern_counts: &[usize]) -> Vec<usize> {
    let mut widths = vec![1; pattern_counts.len()];
    for _ in widths.len()..BITS_MAX {
        let patterns_per_bit = |index: &usize| pattern_counts[*index].div_ceil(widths[*index]);
        match (0..widths.len()).max_by_key(patterns_per_bit) {
            Some(index) if patterns_per_bit(&index) > 1 => widths[index] += 1,
            Some(_) | None => break,
        }
    }
    widths
}

impl<'a> FilterBuilder<'a> {
    /// Creates a filter that passes every call. `bit_count` is the total number of mask bits
    /// allocated to the alternatives.
    ///
    /// The port and trigram tables start empty because no alternative requires a port or path yet.
    /// Table sizes are fixed by the BPF programs.
    fn new(call: &'a Call, bit_count: usize, updates_state: bool) -> Self {
        let all_alternatives = (1 << bit_count) - 1;
        let filter = ValueFilter {
            by_errno: [all_alternatives; 160],
            by_choice: [all_alternatives; 64],
            bits: [BitTest {
                any: u32::MAX,
                otherwise: all_alternatives,
            }; 4],
            ports: [PortRange {
                first: 0,
                last: 0,
                alternatives: 0,
            }; 16],
            without_port: all_alternatives,
            in_containers: 0,
            without_path: all_alternatives,
            with_new_peer: 0,
            choice: ARGUMENT_NONE,
            bits_argument: ARGUMENT_NONE,
            trigrams: 0,
        };
        let trigram_table = PathTrigrams {
            alternatives: [0; 4096],
        };

        Self {
            call,
            updates_state,
            all_alternatives,
            filter,
            bit_test_count: 0,
            port_range_count: 0,
            port_alternatives: 0,
            trigram_table,
            path_alternatives: 0,
        }
    }

    /// Adds a test to the alternative whose mask is `alternative`, unless the tables can't express
    /// the test.
    fn add(&mut self, alternative: u32, test: &KernelTest) {
        match test {
            KernelTest::Number(Quantity::Result, ranges) => {
                self.restrict_results(alternative, ranges)
            }

            // `NameChanged` and `InContainer` are booleans, so a range that excludes 0 requires
            // them to be true.
            KernelTest::Number(Quantity::NameChanged, ranges) if !ranges.contains(0) => {
                self.require_new_peer(alternative)
            }
            // Calls that update the agent's state must pass whenever they succeed, so skip the
            // remaining tests.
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
                self.restrict_file_type(alternative, ranges);
            }
            KernelTest::Number(Quantity::InContainer, ranges) if !ranges.contains(0) => {
                self.filter.in_containers |= alternative;
            }
            KernelTest::Number(Quantity::EnumParameter(name, _), ranges) => {
                self.restrict_enum_parameter(alternative, name, ranges)
            }
            KernelTest::Bits {
                parameter: "flags",
                table,
                mask,
            } if is_open(self.call) && table.is_none_or(|table| table == FILE_FLAGS) => {
                if let Some(bits) = open_bits(*mask) {
                    self.require_bits(alternative, self.call.open_flags_position(), bits);
                }
            }
            KernelTest::Bits {
                parameter: "mode",
                table: Some(table),
                mask,
            } if *table == CHMOD_MODE => {
                // The mode is the third argument to fchmodat, and the second otherwise.
                let position = if self.call.kind == kinds::FCHMODAT {
                    2
                } else {
                    1
                };
                if let Ok(any) = u32::try_from(*mask) {
                    self.require_bits(alternative, position, any);
                }
            }
            // `require_path` handles all path tests together.
            KernelTest::Number(..) | KernelTest::Bits { .. } | KernelTest::Path(..) => {}
        }
    }

    /// Restricts an alternative to calls whose result is in `ranges`.
    fn restrict_results(&mut self, alternative: u32, ranges: &Ranges) {
        for (errno, passing) in (0..).zip(&mut self.filter.by_errno) {
            let possible = if errno == 0 {
                has_value_at_least(ranges, 0)
            } else {
                ranges.contains(-errno)
            };
            if !possible {
                *passing &= !alternative;
            }
        }

        // `by_errno` has a single entry for all successful results, so use `by_choice` to tell them
        // apart. That table is indexed by either the result or one argument, so it is unavailable
        // if it already tests an argument.
        if !self.updates_state && [ARGUMENT_NONE, CHOICE_RESULT].contains(&self.filter.choice) {
            self.filter.choice = CHOICE_RESULT;
            self.restrict_choices(alternative, |result| ranges.contains(result));
        }
    }

    /// Restricts an alternative to calls whose new file descriptor is in `ranges`. A failed call
    /// counts as descriptor -1.
    fn restrict_descriptor(&mut self, alternative: u32, ranges: &Ranges) {
        let [success, errors @ ..] = &mut self.filter.by_errno;
        if !has_value_at_least(ranges, 0) {
            *success &= !alternative;
        }
        if !ranges.contains(-1) {
            for passing in errors {
                *passing &= !alternative;
            }
        }
    }

    /// Restricts an alternative to opens of the file types in `ranges`. Failed opens still pass
    /// because their file type is unknown.
    fn restrict_file_type(&mut self, alternative: u32, ranges: &Ranges) {
        let allows_files = contains_kind(ranges, FdKind::File);
        let allows_directories = contains_kind(ranges, FdKind::Directory);
        match (allows_files, allows_directories) {
            (false, false) => self.filter.by_errno[0] &= !alternative,
            (true, false) => self.require_bits(
                alternative,
                self.call.open_flags_position(),
                BIT_NOT_DIRECTORY,
            ),
            (_, true) => {}
        }
    }

    /// Restricts an alternative to calls whose `name` parameter is in `ranges`. Only three
    /// parameters are supported, and each is its call's first argument.
    fn restrict_enum_parameter(&mut self, alternative: u32, name: &str, ranges: &Ranges) {
        // The ranges contain Falco's values, which can differ from the kernel's.
        let to_falco: fn(u64) -> u64 = match (self.call.kind, name) {
            (kinds::PTRACE, "request") => ppm_ptrace_request,
            (kinds::SOCKET, "domain") | (kinds::BPF, "cmd") => |value| value,
            _ => return,
        };

        // `by_choice` can't be indexed by both the result and an argument. The argument is more
        // selective, so it takes precedence.
        if self.filter.choice == CHOICE_RESULT {
            self.filter.by_choice = [self.all_alternatives; 64];
        }
        self.filter.choice = 0;

        self.restrict_choices(alternative, |value| {
            let value = u64::try_from(value).map(to_falco).unwrap_or(u64::MAX);
            i64::try_from(value).is_ok_and(|value| ranges.contains(value))
        });
    }

    /// Clears an alternative from each `by_choice` entry whose index fails `is_allowed`. The last
    /// entry is a catch-all, so it keeps every alternative.
    fn restrict_choices(&mut self, alternative: u32, is_allowed: impl Fn(i64) -> bool) {
        let last = self.filter.by_choice.len() - 1;
        for (value, passing) in (0..).zip(&mut self.filter.by_choice[..last]) {
            if !is_allowed(value) {
                *passing &= !alternative;
            }
        }
    }

    /// Restricts an alternative to calls whose argument at `position` has at least one bit from
    /// `any` set. Identical tests share a table entry. The test is omitted if the table is full or
    /// already tests another argument.
    fn require_bits(&mut self, alternative: u32, position: i8, any: u32) {
        if position == ARGUMENT_NONE
            || ![ARGUMENT_NONE, position].contains(&self.filter.bits_argument)
        {
            return;
        }
        self.filter.bits_argument = position;

        let used = &mut self.filter.bits[..self.bit_test_count];
        if let Some(existing) = used.iter_mut().find(|test| test.any == any) {
            existing.otherwise &= !alternative;
        } else if let Some(free) = self.filter.bits.get_mut(self.bit_test_count) {
            *free = BitTest {
                any,
                otherwise: self.all_alternatives & !alternative,
            };
            self.bit_test_count += 1;
        }
    }

    /// Restricts an alternative to sends and receives whose address differs from the socket's last
    /// peer. Other transfers change neither the name nor the state of their socket.
    fn require_new_peer(&mut self, alternative: u32) {
        let address_position = match self.call.kind {
            kinds::SENDTO | kinds::RECVFROM => Some(self.call.address_position()),
            kinds::SENDMSG | kinds::RECVMSG => Some(CHOICE_MESSAGE_ADDRESS),
            kinds::SENDMMSG | kinds::RECVMMSG => None,
            _ => return,
        };
        self.filter.with_new_peer |= alternative;

        // Most transfers have no address, and the tables can discard those before the handler runs.
        if let Some(position) = address_position {
            self.filter.choice = position;
            self.restrict_choices(alternative, |address| address != 0);
        }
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

        let free_entries = &mut self.filter.ports[self.port_range_count..];
        if self.port_alternatives & alternative != 0 || intervals.len() > free_entries.len() {
            return;
        }

        self.port_alternatives |= alternative;
        self.port_range_count += intervals.len();
        for (entry, (first, last)) in free_entries.iter_mut().zip(intervals) {
            *entry = PortRange {
                first,
                last,
                alternatives: alternative,
            };
        }
    }

    /// Restricts an alternative to paths that contain one of the trigram pairs. Does nothing if
    /// `pairs` is empty.
    fn require_path(&mut self, alternative: u32, mut pairs: Vec<[Trigram; 2]>) {
        if pairs.is_empty() {
            return;
        }
        self.path_alternatives |= alternative;

        // When two patterns share a bit, a path with one trigram from each also passes. Spread the
        // patterns across the alternative's bits to reduce these false positives, and keep up to
        // half of the bits for patterns with a common trigram, such as `/sh`.
        pairs.sort_by_key(|pair| (Reverse(trigrams::commonness(*pair)), *pair));
        pairs.dedup();
        let common = pairs.partition_point(|pair| trigrams::commonness(*pair) > 0);
        let bits = Vec::from_iter(
            (0..BITS_MAX)
                .map(|position| 1 << position)
                .filter(|bit| bit & alternative != 0),
        );
        let (exclusive, shared) = bits.split_at(common.min(bits.len() / 2));
        let bits = exclusive.iter().chain(shared.iter().cycle()).copied();
        for (pair, bit) in pairs.into_iter().zip(bits) {
            trigrams::add(&mut self.trigram_table, pair, bit);
        }
    }

    /// Returns the filter, along with its trigrams if it tests paths, or `None` if it would exclude
    /// nothing.
    fn finish(mut self) -> Option<(ValueFilter, Option<Box<PathTrigrams>>)> {
        // A call that updates state always passes if it succeeded (errno 0) or is in progress.
        if self.updates_state {
            self.filter.by_errno[0] = self.all_alternatives;
            self.filter.by_errno[IN_PROGRESS] = self.all_alternatives;
        }
        if self.call.kind == kinds::CONNECT {
            // An interrupted `connect` is reported as in progress, so its errors must pass wherever
            // `EINPROGRESS` passes.
            let in_progress = self.filter.by_errno[IN_PROGRESS];
            for (errno, passing) in (0_i64..).zip(&mut self.filter.by_errno) {
                if CONNECT_INTERRUPTED.contains(&-errno) {
                    *passing |= in_progress;
                }
            }
        }

        // A call without a path or port can match only the alternatives that do not require one.
        self.filter.without_path = self.all_alternatives & !self.path_alternatives;
        self.filter.without_port = self.all_alternatives & !self.port_alternatives;
        let tests_choice = self
            .filter
            .by_choice
            .iter()
            .any(|passing| *passing != self.all_alternatives);
        if !tests_choice {
            self.filter.choice = ARGUMENT_NONE;
        }

        // An empty mask in `by_errno` means that no rule matches a call with that error.
        let excludes_calls = self.filter.by_errno.contains(&0)
            || tests_choice
            || self.bit_test_count > 0
            || self.port_alternatives != 0
            || self.filter.with_new_peer != 0
            || self.filter.in_containers != 0
            || self.path_alternatives != 0;
        if !excludes_calls {
            return None;
        }

        let trigrams = (self.path_alternatives != 0).then(|| Box::new(self.trigram_table));
        Some((self.filter, trigrams))
    }
}

/// Returns whether successful calls change socket or task state that later events depend on.
///
/// `socket` doesn't count, because a new socket has no state yet. It could pick up stale state from
/// a closed socket with the same inode number, but inode numbers repeat only after four billion
/// sockets.
fn updates_state(call: &Call, tracks_sockets: bool) -> bool {
    tracks_sockets && call.handler() == HANDLER_NETWORK && call.kind != kinds::SOCKET
        || call.has_flag(PLAN_TASK)
}

/// Returns whether a syscall's event depends on earlier calls on its socket.
pub(super) fn uses_socket_state(call: &Call) -> bool {
    const INDEPENDENT_KINDS: [EventKind; 6] = [
        kinds::SOCKET,
        kinds::CONNECT,
        kinds::ACCEPT,
        kinds::ACCEPT4,
        kinds::BIND,
        kinds::LISTEN,
    ];
    call.handler() == HANDLER_DUP
        || (call.handler() == HANDLER_NETWORK && !INDEPENDENT_KINDS.contains(&call.kind))
}

fn is_open(call: &Call) -> bool {
    call.handler() == HANDLER_OPEN && call.kind != kinds::OPEN_BY_HANDLE_AT
}

fn creates_descriptor(call: &Call) -> bool {
    const OTHER_KINDS: [EventKind; 2] = [kinds::SOCKET, kinds::OPEN_BY_HANDLE_AT];
    is_open(call) || OTHER_KINDS.contains(&call.kind)
}

/// Returns whether `ranges`, a set of indices into [`DESCRIPTOR_KINDS`], contains `kind`.
fn contains_kind(ranges: &Ranges, kind: FdKind) -> bool {
    (0..)
        .zip(DESCRIPTOR_KINDS)
        .any(|(position, candidate)| candidate == kind && ranges.contains(position))
}

fn has_value_at_least(ranges: &Ranges, minimum: i64) -> bool {
    ranges
        .intervals()
        .last()
        .is_some_and(|(_, high)| *high >= minimum)
}

/// Converts a test on Falco's open flags into one on the kernel's. The rule requires at least one
/// of the Falco flags in `any`, and an open can match only if it has one of the returned bits.
/// Returns `None` if a flag in `any` doesn't depend on the call's arguments.
fn open_bits(any: u64) -> Option<u32> {
    if any & FALCO_LAYERS != 0 {
        return None;
    }

    // Convert kernel flags to Falco's and keep the ones that the rule tests, assuming an existing
    // file that isn't on an overlay.
    let tested_flags = |flags: u32| ppm_open_flags(flags, false, false, false) & any;
    let mut bits = 0;

    // The BPF program encodes access mode `n` (such as `O_RDWR`) as bit `n`.
    for mode in 0..ACCESS_MODES {
        if tested_flags(mode) & FALCO_READ_WRITE != 0 {
            bits |= 1 << mode;
        }
    }

    // Check the remaining kernel flags one bit at a time. A bit matters if it sets a tested flag on
    // its own, or if a tested flag is lost when this is the only bit cleared. The second case
    // catches multi-bit flags such as `O_TMPFILE`.
    let tested_non_mode_flags = |flags: u32| tested_flags(flags) & !FALCO_READ_WRITE;
    let all_non_mode_bits = !(ACCESS_MODES - 1);
    // Skip the bit after the access modes, which is `BIT_NOT_DIRECTORY`.
    for position in ACCESS_MODES + 1..u32::BITS {
        let bit = 1 << position;
        if tested_non_mode_flags(bit) != 0
            || tested_non_mode_flags(all_non_mode_bits)
                != tested_non_mode_flags(all_non_mode_bits & !bit)
        {
            bits |= bit;
        }
    }

    // File creation is known only after the call, but it requires one of `CREATE_FLAGS`.
    if any & FALCO_CREATED != 0 {
        bits |= CREATE_FLAGS;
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
        // Falco's 0x4 is O_CREAT. Its 0x2000 is O_TMPFILE, which includes the O_DIRECTORY bit.
        assert_eq!(
            (open_bits(0x4), open_bits(0x2000)),
            (Some(0o100), Some(0o20_200_000))
        );
        assert_eq!(
            (open_bits(FALCO_CREATED), open_bits(FALCO_LAYERS)),
            (Some(CREATE_FLAGS), None)
        );
    }
}
