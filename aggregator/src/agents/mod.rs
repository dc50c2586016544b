//! Tracks agent connection state, and raises alerts when an agent goes offline or its rules drift.
//!
//! Each member collects heartbeats from its agents and forwards them to the leader every second.
//! The leader keeps the heartbeats in memory. It writes to the Raft log when an agent's status
//! changes, along with any resulting alert, and otherwise only every few minutes.

mod alerts;
mod liveness;
mod monitor;
mod removed_nodes;
mod rule_drift;

pub use monitor::start;
pub use rule_drift::{RULE_DRIFT_GRACE, report_rule_drift};
