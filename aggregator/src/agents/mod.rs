//! Connection state of the agents, and alerts about agents that are offline or have other rules.
//!
//! Every member collects the heartbeats of its agents and forwards them to the leader each second.
//! The leader keeps them in memory and writes only changes to the log, together with the alert for
//! receivers.

mod alerts;
mod liveness;
mod monitor;
mod removed_nodes;
mod rule_drift;

pub use monitor::start;
pub use rule_drift::{RULE_DRIFT_GRACE, report_rule_drift};
