//! The Tiercel agent, the daemon that runs on each node. It captures system calls with BPF
//! programs, tests them against rules, and delivers the alerts to local outputs and to the cluster
//! of aggregators.
//!
//! An event passes through these modules, in this order:
//!
//! 1. [`capture`] loads the BPF programs and decodes their records into
//!    [`KernelEvent`](capture::KernelEvent)s.
//! 2. [`enrich`] keeps the table of processes. Its [`Enricher`](enrich::Enricher) adds the
//!    process, the user and the container (from [`containers`]) to each event.
//! 3. [`detect`] evaluates the rules. Its [`Detector`](detect::Detector) takes batches of events
//!    and returns alerts. [`kubernetes_audit`] is a second source of events for it.
//! 4. [`outputs`] writes the alerts locally. [`uplink`] stores them in a spool on disk and sends
//!    them until the cluster has acked them.
//!
//! [`journal`] records what processes did, and sends the part that belongs to an incident.
//! [`requests`] answers the cluster's questions about the journal and the running processes.
//! [`respond`] kills, pauses or isolates what has alerted, if the node permits that.
//!
//! Around this pipeline, [`config`] validates `agent.yaml`, [`rules`] and [`indicators`] load and
//! reload what events are tested against, [`self_protection`] reports attacks on the agent, and
//! [`status`] serves health and metrics.
//!
//! Start reading at [`app::run`], which builds, starts and stops all of these parts. [`replay`] is
//! the same pipeline in a few lines, for capture files. The command line is in `main.rs`.

pub mod app;
pub mod capture;
pub mod clock;
pub mod config;
pub mod containers;
pub mod detect;
pub mod enrich;
pub mod health;
pub mod helper;
pub mod host_files;
pub mod indicators;
pub mod input;
pub mod internal_alert;
pub mod journal;
pub mod kubernetes_audit;
mod memory;
pub mod metrics;
pub mod outputs;
pub mod recording;
pub mod replay;
pub mod requests;
pub mod respond;
pub mod rules;
pub mod scap;
pub mod seccomp;
pub mod self_protection;
pub mod shutdown;
pub mod status;
mod time_debt;
pub mod uplink;
