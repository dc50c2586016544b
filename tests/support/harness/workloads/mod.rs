//! Workloads that run on a monitored host: attack scripts and syscall loops.

pub mod attack_steps;
pub(super) mod static_program;
pub(super) mod syscall_loops;
