//! Tests of the sensor on the running kernel: a child process makes system calls, and the captured
//! events are compared with them.
//!
//! The tests need root and a kernel with BTF; otherwise they are skipped with a message. Only the
//! child and its descendants are captured, so that no data of other processes is printed.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each test selects event type of event"
)]
#![expect(clippy::print_stderr, reason = "skipped tests are reported")]

mod cgroups;
mod drops;
mod events;
mod fork_storm;
mod harness;
mod hooks;
mod kernel_filter;
mod numbers;
mod on_demand;
mod process_table;
mod resync;
mod scope;
mod syscall_interfaces;
mod verify_hooks;
mod workload;
