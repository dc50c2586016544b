//! Selects the system calls that the rules need, and builds the content of the BPF maps for them.

mod call;
pub(super) mod kernel_filter;

use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_detection::RuleSet;
use tiercel_detection::event::{KindSet, kinds};
use tiercel_detection::field::FieldId;
use tiercel_ebpf::abi::{
    self, CALLS_MAX, COMPAT_NONE, COMPAT_SOCKETCALL, CallPlan, CallRow, RING_OPERATIONS_MAX,
    SOCKETCALLS_MAX,
};

pub(crate) use call::{Call, call_of};
pub use call::{kind_of, recorded_kinds};

use self::call::{CALLS, IS_ARM64, SOCKETCALL, X32_NUMBERS, not_captured};
use self::kernel_filter::SyscallFilters;

/// System calls to capture, with their kernel filters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredSyscalls {
    /// A bit set of the system call numbers.
    numbers: [u64; (CALLS_MAX / 64) as usize],
    /// Whether path arguments are compared between the start and the end of a call.
    compared: bool,
    /// Whether changes of the standard streams are captured, whatever the filters are.
    streams: bool,
    /// Whether exec events contain the environment.
    environment: bool,
    /// Filters for system calls that no rule can match.
    filters: Arc<SyscallFilters>,
    /// The names and event types of the enabled rules, if the system calls were derived from rules.
    rules: Arc<[(Text, KindSet)]>,
}

impl RequiredSyscalls {
    /// Returns the system calls that are needed to keep the process table up to date.
    pub fn state() -> Self {
        Self::of(|call| call.state)
    }

    /// Returns the system calls of these event types, plus the calls that keep the process table up
    /// to date. If no event type is a system call, the result is empty: exec, fork and exit events
    /// are then sufficient.
    pub fn for_kinds(required: &KindSet) -> Self {
        // Comparing paths needs the `sys_enter` hook, which adds cost to every system call of the
        // host. So paths are compared only if a rule asks for the event that reports a change.
        let compared = required.contains(kinds::ASYNCEVENT);

        let is_required =
            |call: &Call| required.contains(call.kind) || compared && call.is_compared();
        let needs_syscalls = CALLS.iter().any(is_required);
        Self {
            compared,
            ..Self::of(|call| needs_syscalls && (call.state || is_required(call)))
        }
    }

    /// Returns all system calls.
    pub fn all() -> Self {
        Self {
            compared: true,
            streams: true,
            ..Self::of(|_| true)
        }
    }

    /// Returns the system calls that the rules need, with filters that exclude those that no rule
    /// can match.
    pub fn for_rules(rules: &RuleSet) -> Self {
        Self::for_rules_and(rules, KindSet::EMPTY)
    }

    /// Like [`Self::for_rules`], and all calls of the `unfiltered` event types in addition.
    pub fn for_rules_and(rules: &RuleSet, unfiltered: KindSet) -> Self {
        // `streams` says whether a rule reads a field about stdin, stdout or stderr.
        let streams = rules.reads(FieldId::is_about_streams);
        let mut required = rules.required_kinds().union(unfiltered);
        if streams {
            // The dup calls can replace a standard stream.
            for call in CALLS
                .iter()
                .filter(|call| call.handler() == abi::HANDLER_DUP)
            {
                required.insert(call.kind);
            }
        }
        let calls = Self::for_kinds(&required);

        // Two further kinds of calls must not be filtered: those that update the process table (`state`),
        // and those whose path is compared between their start and their end.
        let filterable = calls.calls().filter(|call| {
            let compares_paths = calls.compared && call.is_compared();
            !call.state && !compares_paths && !unfiltered.contains(call.kind)
        });
        let filters = Arc::new(SyscallFilters::new(filterable, rules));

        let rules_of_kernel = rules
            .rules()
            .iter()
            .filter(|rule| rule.enabled && &*rule.source == "syscall");
        Self {
            streams,
            filters,
            rules: rules_of_kernel
                .map(|rule| (rule.name.clone(), rule.kinds))
                .collect(),
            environment: reads_environment(rules),
            ..calls
        }
    }

    /// Returns the names of the rules for whose event types `selects` is true.
    pub(super) fn rules_with(&self, selects: impl Fn(&KindSet) -> bool) -> Vec<Text> {
        let selected = self.rules.iter().filter(|(_, kinds)| selects(kinds));
        selected.map(|(name, _)| name.clone()).collect()
    }

    /// Sets whether exec events contain the environment.
    #[must_use]
    pub fn with_environment(self, environment: bool) -> Self {
        Self {
            environment,
            ..self
        }
    }

    /// Returns whether exec events contain the environment.
    pub fn has_environment(&self) -> bool {
        self.environment
    }

    /// Returns the same system calls without filters.
    #[must_use]
    pub fn unfiltered(self) -> Self {
        Self {
            filters: Arc::new(self.filters.only_paths()),
            ..self
        }
    }

    /// Returns the kernel filters.
    pub(super) fn filters(&self) -> &SyscallFilters {
        &self.filters
    }

    fn of(is_required: impl Fn(&Call) -> bool) -> Self {
        let mut numbers = [0; (CALLS_MAX / 64) as usize];
        for call in CALLS.iter().filter(|call| is_required(call)) {
            numbers[usize::from(call.number) / 64] |= 1 << (call.number % 64);
        }
        Self {
            numbers,
            compared: false,
            streams: false,
            environment: false,
            filters: Arc::default(),
            rules: Arc::default(),
        }
    }

    /// Returns whether path arguments are compared between the start and the end of a call.
    pub(crate) fn compares_paths(&self) -> bool {
        self.compared
    }

    /// Returns the numbers of the system calls in ascending order.
    pub fn numbers(&self) -> impl Iterator<Item = u16> {
        self.calls().map(|call| call.number)
    }

    /// Returns whether this system call is captured.
    pub fn contains(&self, number: u16) -> bool {
        self.numbers
            .get(usize::from(number) / 64)
            .is_some_and(|word| word & (1 << (number % 64)) != 0)
    }

    /// Returns the content of the BPF map `calls`, indexed by the system call numbers of this
    /// architecture. `first_filter` is the index of the first filter in the map of filters.
    pub(super) fn rows(&self, first_filter: u16) -> Vec<CallRow> {
        let unused_row = CallRow {
            plan: not_captured(),
            compat: COMPAT_NONE,
            padding: 0,
        };
        let mut rows = vec![unused_row; CALLS_MAX as usize];

        for call in self.calls() {
            rows[usize::from(call.row())].plan = self.plan_of(call, first_filter);
            for number in call.compat {
                rows[usize::from(*number)].compat = call.row();
            }
            if call.socketcall != 0 {
                rows[usize::from(SOCKETCALL)].compat = COMPAT_SOCKETCALL;
            }
        }

        // x32 uses the x86-64 numbers with an additional bit, which the BPF programs clear. Only
        // calls whose structures differ have numbers of their own, and these need rows too.
        for (x32, native) in X32_NUMBERS.iter().filter(|_| !IS_ARM64) {
            rows[usize::from(*x32)].plan = rows[usize::from(*native)].plan;
        }
        rows
    }

    /// Returns the plan of a call, with the filter and the flags that depend on the rules.
    fn plan_of(&self, call: &Call, first_filter: u16) -> CallPlan {
        let mut plan = call.plan;
        let filter_index = self.filters.index_of(call.number);
        plan.values = filter_index.map_or(0, |index| first_filter + index + 1);
        if self.streams && call.handler() == abi::HANDLER_DUP {
            plan.flags |= abi::PLAN_DESCRIPTORS;
        }
        plan
    }

    /// Returns the content of the BPF map `socketcalls`: for each call that i386's `socketcall`
    /// multiplexes, its row in the map `calls`.
    pub(super) fn socketcalls(&self) -> Vec<u16> {
        let mut numbers = vec![COMPAT_NONE; SOCKETCALLS_MAX as usize];
        for call in self.calls().filter(|call| call.socketcall != 0) {
            numbers[usize::from(call.socketcall)] = call.row();
        }
        numbers
    }

    /// Returns the content of the BPF map `ring_operations`: for each io_uring operation, the row
    /// of the equivalent system call in the map `calls`.
    pub(super) fn ring_operations(&self) -> Vec<u16> {
        let mut numbers = vec![COMPAT_NONE; RING_OPERATIONS_MAX as usize];
        for call in self.calls() {
            for operation in call.operations {
                numbers[usize::from(*operation)] = call.row();
            }
        }
        numbers
    }

    fn calls(&self) -> impl Iterator<Item = &'static Call> {
        CALLS.iter().filter(|call| self.contains(call.number))
    }
}

/// Returns whether a rule reads the environment of processes. The environment is captured only
/// then, because it adds up to 4 KiB to each exec event.
pub fn reads_environment(rules: &RuleSet) -> bool {
    let has_argument = |text: &str| text.contains("arg.env") || text.contains("arg[env]");
    rules.reads(|field| matches!(field, FieldId::ProcEnv | FieldId::ProcAenv))
        || rules.rules().iter().any(|rule| {
            rule.enabled && (has_argument(&rule.condition) || has_argument(&rule.output))
        })
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::EventKind;

    use super::call::ARCHITECTURE;
    use super::*;

    const OPENAT: u16 = [257, 56][ARCHITECTURE];

    /// Returns the number of the system call with this event type; `None` if it cannot be captured.
    fn number_of(kind: EventKind) -> Option<u32> {
        CALLS
            .iter()
            .find(|call| call.kind == kind)
            .map(|call| u32::from(call.number))
    }

    #[test]
    fn table_is_sorted_and_event_types_are_unique() {
        assert!(CALLS.windows(2).all(|pair| pair[0].number < pair[1].number));
        for call in CALLS {
            assert_eq!(
                number_of(call.kind),
                Some(u32::from(call.number)),
                "{:?}",
                call.kind
            );
            assert_eq!(kind_of(u32::from(call.number)), Some(call.kind));
        }
    }

    #[test]
    fn numbers_match_libc() {
        let pairs = [
            (libc::SYS_openat, kinds::OPENAT),
            (libc::SYS_accept4, kinds::ACCEPT4),
            (libc::SYS_renameat2, kinds::RENAMEAT2),
            (libc::SYS_finit_module, kinds::FINIT_MODULE),
            (libc::SYS_fchmodat2, kinds::FCHMODAT2),
            (libc::SYS_setresgid, kinds::SETRESGID),
            (libc::SYS_process_vm_writev, kinds::PROCESS_VM_WRITEV),
        ];
        for (number, kind) in pairs {
            assert_eq!(
                i64::from(call_of(number_of(kind).unwrap()).unwrap().native),
                number
            );
        }
    }

    #[test]
    fn rows_and_32_bit_numbers_are_unique() {
        let compat = CALLS
            .iter()
            .flat_map(|call| call.compat.iter().copied())
            .collect();
        for mut numbers in [CALLS.iter().map(Call::row).collect::<Vec<u16>>(), compat] {
            let count = numbers.len();
            numbers.sort_unstable();
            numbers.dedup();
            assert_eq!(numbers.len(), count);
        }
    }

    #[test]
    fn io_uring_operations_are_unique() {
        let operations: Vec<u8> = CALLS
            .iter()
            .flat_map(|call| call.operations.iter().copied())
            .collect();
        let captured = RequiredSyscalls::all()
            .ring_operations()
            .iter()
            .filter(|number| **number != COMPAT_NONE)
            .count();
        assert_eq!(operations.len(), captured);
        let required = RequiredSyscalls::for_kinds(&[kinds::OPENAT].into_iter().collect());
        assert_eq!(
            (
                required.ring_operations()[18],
                required.ring_operations()[28]
            ),
            (OPENAT, COMPAT_NONE)
        );
    }

    #[test]
    fn openat_rule_requires_openat_and_process_state() {
        let required = RequiredSyscalls::for_kinds(&[kinds::OPENAT].into_iter().collect());
        assert!(required.contains(257));
        assert!(
            required.contains(80),
            "chdir is needed for the current directory"
        );
        assert!(!required.contains(2), "no rule needs open");
        let rows = required.rows(0);
        assert_eq!(rows[usize::from(OPENAT)].plan.handler, abi::HANDLER_OPEN);
        assert_eq!(rows[[295, 322][ARCHITECTURE]].compat, OPENAT);
        assert_eq!(rows[5].compat, COMPAT_NONE);
    }
}
