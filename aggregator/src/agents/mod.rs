//! Tracks agent connection state, and raises alerts when an agent goes offline or its rules drift.
//!
//! Each member collects heartbeats from its agents and forwards them to the leader every second.
//! The leader keeps the heartbeats in memory. When an agent's status changes, the leader writes the
//! change and any resulting alert to the Raft log. It writes routine heartbeats only every few
//! minutes.

mod alerts;
mod liveness;
mod monitor;
mod nodes;
mod rule_drift;
mod updates;

pub use monitor::start;
pub use rule_drift::{RULE_DRIFT_GRACE, report_rule_drift};
