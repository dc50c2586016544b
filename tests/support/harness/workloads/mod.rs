//! Workloads that run on a monitored host: scripts of attacks, and loops of system calls.

pub mod attack_steps;
pub(super) mod static_program;
pub(super) mod syscall_loops;
