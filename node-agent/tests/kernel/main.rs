//! Tests the sensor against the running kernel: a child process (the workload) makes syscalls, and
//! the tests check the captured events. In expected output, `$D` stands for the workload's
//! directory.
//!
//! The tests require root and a kernel with BTF, and are otherwise skipped with a message. Only the
//! workload and its descendants are captured, so data from other processes is never printed.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each test looks at only a few event types"
)]
#![expect(clippy::print_stderr, reason = "skipped tests are reported")]

mod cgroups;
mod datagrams;
mod drops;
mod effects;
mod events;
mod fork_storm;
mod harness;
mod hooks;
mod kernel_filter;
mod model;
mod numbers;
mod on_demand;
mod preemption;
mod process_table;
mod resync;
mod scope;
mod syscall_interfaces;
mod verify_hooks;
mod wakeups;
mod workload;
