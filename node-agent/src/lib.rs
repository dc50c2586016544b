//! The Tiercel agent, the daemon that runs on each node. It captures syscalls with BPF programs,
//! evaluates rules against them, and delivers alerts to local outputs and the aggregator cluster.
//!
//! This crate contains the configuration, rule loading, detection and local outputs, and wires them
//! to the other agent crates. An event passes through these stages:
//!
//! 1. [`tiercel_agent_capture`] loads the BPF programs and decodes their records.
//! 2. [`tiercel_agent_enrich`] adds process, user and container metadata to each event.
//! 3. [`detect`] evaluates the rules. Its [`Detector`](detect::Detector) takes batches of events
//!    and returns alerts. It also receives events from [`kubernetes_audit`].
//! 4. [`outputs`] writes the alerts locally. [`tiercel_agent_uplink`] spools them to disk and
//!    retries until the cluster acks them.
//!
//! [`tiercel_agent_journal`] records process activity and uploads the activity related to an
//! incident. [`requests`] handles the cluster's queries about the journal and running processes.
//! [`tiercel_agent_response`] kills, pauses or isolates the source of an alert, if the node allows
//! it.
//!
//! Start reading at [`app::run`], which builds, starts and stops all of these components. The CLI
//! is in `main.rs`.
//!
//! # Modules
//!
//! - [`app`] builds the components in `app/parts.rs`, and starts and stops them in order in
//!   `app/running.rs`. [`config`] validates `agent.yaml`.
//! - [`detect`] spreads each batch across a pool of rule engines (`engine_pool.rs`) and returns the
//!   alerts in event order. `hit_queue.rs` restores that order for correlation steps, and
//!   `pending_hashes.rs` holds alerts until their executables are hashed. Secrets are masked before
//!   an alert reaches any output or the uplink.
//! - [`rules`] decides which rule files become active (`loader.rs`), diffs rule sets
//!   (`inventory.rs`), pulls rules from OCI registries (`artifacts.rs`) and reports each change
//!   (`reloader.rs`). `rules/bundles` verifies bundles from the cluster, runs their canary periods
//!   and rolls them back if necessary.
//! - [`indicators`] loads and reloads threat indicator lists. [`watches`] holds the indicators
//!   that the cluster asks for, which `detect/watcher.rs` matches separately from the rules.
//! - [`outputs`] gives each local output its own thread and queue.
//! - [`self_protection`] detects tampering with the agent's process, BPF objects and files. Its
//!   alerts enter the pipeline at [`detect`]. It also drops unneeded privileges (`privileges.rs`).
//! - [`recording`] reads and writes Tiercel capture files, and [`scap`] reads Falco and sysdig
//!   capture files. [`replay`] evaluates either format without starting the actors.
//! - [`status`] serves health checks and metrics.
//!
//! # Actors
//!
//! Each actor runs on its own thread.
//!
//! | Actor | Mailbox capacity | Health check |
//! |---|---|---|
//! | `CaptureActor` | 16 control messages | `capture_loop` |
//! | `DetectActor` | 16 event batches | `detect` |
//! | `SelfProtectionActor` | 16 control messages | `self_protection_loop` |
//!
//! If a control message doesn't fit, its sender waits or retries. While the `DetectActor` mailbox
//! is full, capture buffers up to 32,768 critical events, and the kernel drops and counts any
//! events that overflow the ring buffers. Self-protection queues up to 1,024 alerts, then drops and
//! counts the excess, starting with noncritical alerts.
//!
//! An actor's component fails after 5 seconds without progress. The same timeout applies to the
//! uplink, which is a plain thread. The journal is degraded after 10 seconds, and the rule reloader
//! has no progress check. The agent reports component health to the cluster in its heartbeats.

mod alert_limiter;
pub mod app;
pub mod config;
pub mod detect;
mod exporter;
pub mod indicators;
pub mod input;
pub mod kubernetes_audit;
mod messages;
pub mod outputs;
pub mod recording;
pub mod replay;
pub mod requests;
pub mod rules;
pub mod scap;
pub mod self_protection;
pub mod status;
pub mod watches;
