//! The replicated alert aggregator: a quorum stores each alert of the agents once, and the leader notifies receivers.

pub mod agents;
pub mod app;
pub mod backups;
pub mod dispatch;
pub mod health;
pub mod history;
pub mod http_input;
pub mod ingest;
pub mod metrics;
pub mod no_quorum;
mod progress;
pub mod watchdog;
