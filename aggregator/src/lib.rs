//! The replicated alert aggregator: a quorum stores each alert of the agents once, and the leader notifies receivers.

pub mod agent_ca;
pub mod agents;
pub mod api;
pub mod app;
pub mod backups;
pub mod cluster_view;
pub mod config;
pub mod config_sync;
pub mod dispatch;
pub mod http_input;
pub mod ingest;
pub(crate) mod internal_alert;
pub mod listeners;
pub mod metrics;
pub mod no_quorum;
pub mod shared_config;
#[cfg(test)]
pub(crate) mod testing;
pub mod watchdog;
