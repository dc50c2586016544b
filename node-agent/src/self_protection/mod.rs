//! Self-protection: detects access to the agent, its BPF objects and its files, independently of
//! the rules.

pub mod actor;
mod file_watch;
mod incident;
mod incident_log;
mod limits;
mod monitor;
mod offending_process;
pub mod privileges;
mod repair;
mod rule_writers;
mod run_marker;

pub use file_watch::{FileWatch, protected_paths};
pub use monitor::{Monitor, MonitorOptions};
pub use rule_writers::RuleWriters;
