//! Detects tampering with the agent's process, BPF objects and files, independently of the rules.

pub mod actor;
mod alert_limiter;
mod file_watch;
mod limits;
mod monitor;
mod offending_process;
pub mod privileges;
mod repair;
mod rule_writers;
mod run_marker;
pub(crate) mod scope_change;
mod tamper;

pub use file_watch::{FileWatch, protected_paths};
pub use monitor::{Monitor, MonitorOptions};
pub use rule_writers::RuleWriterWatch;
