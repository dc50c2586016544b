//! The replicated alert aggregator: a quorum stores each alert of the agents once, and the leader
//! notifies receivers.
//!
//! This crate is the running node. It connects the crates below `aggregator/`: `tiercel-state`
//! decides what happens to an alert, `tiercel-raft` replicates the commands for that state,
//! `tiercel-history` stores alerts on disk, `tiercel-notify` talks to receivers, and `tiercel-api`
//! serves users.
//!
//! An alert takes this path:
//!
//! 1. It arrives from an agent in [`ingest`], or from Falco in [`http_input`].
//!    [`ingest::Parser`] validates and routes it.
//! 2. [`ingest::AlertSubmitter`] proposes it together with other alerts. The sender gets an ack
//!    when a quorum has stored the proposal.
//! 3. Every member applies the proposal to its state, which may enqueue notifications.
//! 4. On the leader, [`dispatch`] claims these notifications, sends them and commits the results.
//!
//! [`agents`], [`backups`], [`health`], [`history`] and [`watchdog`] are background tasks.
//! [`requests`] lets the API ask agents.
//!
//! Start reading at [`app::run`], which starts all parts, and then follow an alert from
//! `ingest/session.rs` to `dispatch/receiver_worker.rs`.

pub mod agents;
pub mod app;
pub mod backups;
mod certificates;
pub mod dispatch;
pub mod health;
pub mod history;
pub mod http_input;
pub mod ingest;
pub mod metrics;
mod progress;
pub mod requests;
pub mod watchdog;
