//! The replicated alert aggregator. A quorum stores each alert from the agents once, and the leader
//! notifies receivers.
//!
//! This crate implements a running member by wiring together the crates under `aggregator/`:
//! `tiercel-state` decides what happens to an alert, `tiercel-raft` replicates the commands for
//! that state, `tiercel-history` stores alerts on disk, `tiercel-notify` talks to receivers, and
//! `tiercel-api` serves users.
//!
//! An alert takes this path:
//!
//! 1. It arrives from an agent in [`ingest`], or from Falco in [`http_input`]. [`ingest::Parser`]
//!    validates and routes it.
//! 2. [`ingest::AlertSubmitter`] batches it into a proposal. The sender gets an ack once a quorum
//!    has stored the proposal.
//! 3. Every member applies the proposal to its state, which may enqueue notifications.
//! 4. On the leader, [`dispatch`] claims the notifications, sends them and commits the results.
//!
//! Start reading at [`app::run`], which starts everything, then follow an alert from
//! `ingest/session.rs` to `dispatch/receiver_worker.rs`.
//!
//! # Modules
//!
//! - [`app`] creates the subsystems in `app/build.rs` and stops them in order in `app/running.rs`.
//! - [`ingest`] identifies agents by their certificates and forwards their batches to the leader.
//!   While the leader's history is congested, only critical alerts are proposed. `admission.rs`
//!   rejects revoked and expired certificates, and `shared_certificates.rs` detects a certificate
//!   shared by two machines. `activity.rs` proposes journal activity a few messages at a time, and
//!   `bundles.rs` sends a rule bundle when a heartbeat shows that the agent needs it.
//! - [`dispatch`] runs one worker per receiver, with retries and a circuit breaker.
//!   `minimal_fallback.rs` sends a minimal notification if a receiver rejects the full text.
//!   `archives.rs` sends every accepted alert from the history to the archives in batches, and
//!   commits a cursor for each archive. `relay.rs` has another member contact a receiver that the
//!   leader can't reach.
//! - [`agents`] detects offline agents, rule drift and nodes that Kubernetes has removed.
//! - [`requests`] lets the API on any member query any agent. Requests have a deadline, bypass Raft
//!   and are relayed by the member that the agent is connected to.
//! - [`health`] raises alerts about unhealthy components. `certificates` renews this member's
//!   certificate and reports the agent CA's health.
//! - [`retention`] tells the history which incidents need their evidence.
//! - [`history`] fills gaps in this member's history, [`backups`] writes scheduled backups, and
//!   [`watchdog`] notifies a dead man's switch.
//! - [`memory`] divides `memory_limit` among the subsystems and monitors actual usage.
//!   `ingest/windows.rs` shares the alert queue among the agents, and `grpc` frames their messages.
//! - [`metrics`](mod@crate::metrics) serves the counters and histograms from the `metrics` facade,
//!   plus values that are read at scrape time, such as replicated counters and per-receiver series.
//!
//! # Actors
//!
//! | Actor | Thread | Mailbox capacity | When full | Health check |
//! |---|---|---|---|---|
//! | `BatcherActor` | Dedicated | 1,024 | The sender retries later | `batcher` |
//! | `Dispatcher` | Main | 16 | The sender waits | `dispatcher` |
//! | `ReceiverWorker` | Main | 4 | The redundant wakeup is dropped | `dispatcher` |
//!
//! The dispatch actors need only small mailboxes, because their work is queued in the replicated
//! state. A check fails if its actor's thread is blocked for 15 seconds.

pub mod agents;
pub mod app;
pub mod backups;
mod certificates;
pub mod dispatch;
mod grpc;
pub mod health;
pub mod history;
pub mod http_input;
pub mod ingest;
pub mod memory;
pub mod metrics;
mod progress;
pub mod requests;
pub mod retention;
pub mod watchdog;
