//! Selects the syscalls that the rules need and builds the corresponding BPF map contents.

mod call;
pub(super) mod kernel_filter;

use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_detection::RuleSet;
use tiercel_detection::event::{KindSet, kinds};
use tiercel_detection::field::FieldId;
use tiercel_ebpf::abi::{
    self, COMPAT_NONE, COMPAT_SOCKETCALL, CallPlan, CallRow, SOCKETCALLS_MAX, SYSCALLS_MAX,
    URING_OPCODES_MAX,
};

pub(crate) use call::{Call, find_call};
pub use call::{capturable_kinds, syscall_kind};

use self::call::{CALLS, IS_ARM64, SOCKETCALL, X32_NUMBERS, not_captured};
use self::kernel_filter::SyscallFilters;

/// The syscalls to capture, with their kernel filters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredSyscalls {
    /// A bitset of syscall numbers.
    numbers: [u64; (SYSCALLS_MAX / 64) as usize],
    /// Whether path arguments are compared between syscall entry and exit.
    compare_paths: bool,
    /// Whether changes to the standard streams are captured, regardless of the filters.
    capture_stdio: bool,
    /// Whether exec events contain the environment.
    capture_environment: bool,
    /// Filters that discard calls that no rule can match.
    filters: Arc<SyscallFilters>,
    /// The names and event types of the enabled rules, if the syscalls were derived from rules.
    rules: Arc<[(Text, KindSet)]>,
}

impl RequiredSyscalls {
    /// Returns the syscalls that are needed to keep the process table up to date.
    pub fn for_process_table() -> Self {
        Self::matching(|call| call.changes_state)
    }

    /// Returns the syscalls for these event types, plus the syscalls that keep the process table up
    /// to date. If none of the types needs a syscall, the result is empty, and the process table
    /// relies on exec, fork and exit events alone.
    pub fn for_kinds(required: &KindSet) -> Self {
        // Comparing paths requires the `sys_enter` hook, which adds overhead to every syscall on
        // the host. Enable it only if a rule uses the path change event.
        let compare_paths = required.contains(kinds::ASYNCEVENT);

        let is_required = |call: &Call| {
            required.contains(call.kind)
                || compare_paths && call.has_compared_paths()
                || required.contains(kinds::UPLOAD) && call.connects()
        };
        let needs_syscalls = CALLS.iter().any(is_required);
        Self {
            compare_paths,
            ..Self::matching(|call| needs_syscalls && (call.changes_state || is_required(call)))
        }
    }

    /// Returns all supported syscalls.
    pub fn all() -> Self {
        Self {
            compare_paths: true,
            capture_stdio: true,
            ..Self::matching(|_| true)
        }
    }

    /// Returns the syscalls that the rules need, with filters that discard calls no rule can match.
    pub fn for_rules(rules: &RuleSet) -> Self {
        Self::for_rules_and_kinds(rules, KindSet::EMPTY)
    }

    /// Like [`Self::for_rules`], but also captures every call for the `unfiltered` event types.
    /// For opens, that applies only to those for writing.
    pub fn for_rules_and_kinds(rules: &RuleSet, unfiltered: KindSet) -> Self {
        let capture_stdio = rules.uses_field(FieldId::depends_on_stdio);
        let mut required = rules
            .required_kinds()
            .union(rules.provenance_kinds())
            .union(unfiltered);
        if capture_stdio {
            // The dup calls can replace a standard stream.
            for call in CALLS
                .iter()
                .filter(|call| call.handler() == abi::HANDLER_DUP)
            {
                required.insert(call.kind);
            }
        }
        let syscalls = Self::for_kinds(&required);

        // Never filter calls that update the process table or whose paths are compared between
        // entry and exit.
        let filterable = syscalls.calls().filter(|call| {
            let compares_paths = syscalls.compare_paths && call.has_compared_paths();
            call.produces_events()
                && !call.changes_state
                && !compares_paths
                && (!unfiltered.contains(call.kind) || call.handler() == abi::HANDLER_OPEN)
        });

        // Provenance already passes all writes.
        let writes = unfiltered.intersection(rules.provenance_kinds().complement());
        let filters = Arc::new(SyscallFilters::new(filterable, rules, writes));

        let syscall_rules = rules
            .rules()
            .iter()
            .filter(|rule| rule.enabled && &*rule.source == "syscall");
        Self {
            capture_stdio,
            filters,
            rules: syscall_rules
                .map(|rule| (rule.name.clone(), rule.kinds))
                .collect(),
            capture_environment: reads_environment(rules),
            ..syscalls
        }
    }

    /// Returns the names of the rules whose event types satisfy `predicate`.
    pub(super) fn rules_matching(&self, predicate: impl Fn(&KindSet) -> bool) -> Vec<Text> {
        let selected = self.rules.iter().filter(|(_, kinds)| predicate(kinds));
        selected.map(|(name, _)| name.clone()).collect()
    }

    /// Sets whether exec events contain the environment.
    #[must_use]
    pub fn with_environment(self, capture_environment: bool) -> Self {
        Self {
            capture_environment,
            ..self
        }
    }

    /// Returns whether exec events contain the environment.
    pub fn has_environment(&self) -> bool {
        self.capture_environment
    }

    /// Returns the same syscalls without filters.
    #[must_use]
    pub fn unfiltered(self) -> Self {
        Self {
            filters: Arc::new(self.filters.without_filters()),
            ..self
        }
    }

    /// Returns the kernel filters.
    pub(super) fn filters(&self) -> &SyscallFilters {
        &self.filters
    }

    fn matching(is_required: impl Fn(&Call) -> bool) -> Self {
        let mut numbers = [0; (SYSCALLS_MAX / 64) as usize];
        for call in CALLS.iter().filter(|call| is_required(call)) {
            numbers[usize::from(call.number) / 64] |= 1 << (call.number % 64);
        }
        Self {
            numbers,
            compare_paths: false,
            capture_stdio: false,
            capture_environment: false,
            filters: Arc::default(),
            rules: Arc::default(),
        }
    }

    /// Returns whether path arguments are compared between syscall entry and exit.
    pub(crate) fn compares_paths(&self) -> bool {
        self.compare_paths
    }

    /// Returns the syscall numbers in ascending order.
    pub fn numbers(&self) -> impl Iterator<Item = u16> {
        self.calls().map(|call| call.number)
    }

    /// Returns whether the given syscall is captured.
    pub fn contains(&self, number: u16) -> bool {
        self.numbers
            .get(usize::from(number) / 64)
            .is_some_and(|word| word & (1 << (number % 64)) != 0)
    }

    /// Returns the contents of the `calls` BPF map, indexed by native syscall number.
    /// `first_filter` is where the active filters start in the filter map.
    pub(super) fn rows(&self, first_filter: u16) -> Vec<CallRow> {
        let unused_row = CallRow {
            plan: not_captured(),
            compat: COMPAT_NONE,
            padding: 0,
        };
        let mut rows = vec![unused_row; SYSCALLS_MAX as usize];

        for call in self.calls() {
            rows[usize::from(call.row())].plan = self.plan_for(call, first_filter);
            for number in call.compat {
                rows[usize::from(*number)].compat = call.row();
            }
            if call.socketcall != 0 {
                rows[usize::from(SOCKETCALL)].compat = COMPAT_SOCKETCALL;
            }
        }

        // x32 uses the x86-64 numbers with an extra bit, which the BPF programs clear. Calls with
        // different struct layouts have their own x32 numbers, which need rows too.
        for (x32, native) in X32_NUMBERS.iter().filter(|_| !IS_ARM64) {
            rows[usize::from(*x32)].plan = rows[usize::from(*native)].plan;
        }
        rows
    }

    /// Returns the plan that tells the BPF programs how to record `call`, with the rule-dependent
    /// filter and flags filled in.
    fn plan_for(&self, call: &Call, first_filter: u16) -> CallPlan {
        let mut plan = call.plan;
        let filter_index = self.filters.index_of(call.number);
        plan.values = filter_index.map_or(0, |index| first_filter + index + 1);
        if self.capture_stdio && call.handler() == abi::HANDLER_DUP {
            plan.flags |= abi::PLAN_DESCRIPTORS;
        }
        plan
    }

    /// Returns the contents of the `socketcalls` BPF map, which maps each i386 `socketcall`
    /// operation to its row in `calls`.
    pub(super) fn socketcalls(&self) -> Vec<u16> {
        let mut row_indices = vec![COMPAT_NONE; SOCKETCALLS_MAX as usize];
        for call in self.calls().filter(|call| call.socketcall != 0) {
            row_indices[usize::from(call.socketcall)] = call.row();
        }
        row_indices
    }

    /// Returns the contents of the `ring_operations` BPF map, which maps each io_uring operation to
    /// the equivalent syscall's row in `calls`.
    pub(super) fn ring_operations(&self) -> Vec<u16> {
        let mut row_indices = vec![COMPAT_NONE; URING_OPCODES_MAX as usize];
        for call in self.calls() {
            for operation in call.io_uring_opcodes {
                row_indices[usize::from(*operation)] = call.row();
            }
        }
        row_indices
    }

    fn calls(&self) -> impl Iterator<Item = &'static Call> {
        CALLS.iter().filter(|call| self.contains(call.number))
    }
}

/// Returns whether any rule reads the process environment. The environment is captured only on
/// demand because it adds up to 4 KiB to each exec event.
pub fn reads_environment(rules: &RuleSet) -> bool {
    let has_argument = |text: &str| text.contains("arg.env") || text.contains("arg[env]");
    rules.uses_field(|field| matches!(field, FieldId::ProcEnv | FieldId::ProcAenv))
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

    /// Returns the syscall number for an event type, or `None` if it can't be captured.
    fn syscall_number(kind: EventKind) -> Option<u32> {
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
                syscall_number(call.kind),
                Some(u32::from(call.number)),
                "{:?}",
                call.kind
            );
            assert_eq!(syscall_kind(u32::from(call.number)), Some(call.kind));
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
                i64::from(find_call(syscall_number(kind).unwrap()).unwrap().native),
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
            .flat_map(|call| call.io_uring_opcodes.iter().copied())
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
            "chdir is needed to track the working directory"
        );
        assert!(!required.contains(2), "no rule needs open");
        let rows = required.rows(0);
        assert_eq!(rows[usize::from(OPENAT)].plan.handler, abi::HANDLER_OPEN);
        assert_eq!(rows[[295, 322][ARCHITECTURE]].compat, OPENAT);
        assert_eq!(rows[5].compat, COMPAT_NONE);
    }
}
