//! The Tiercel agent, the daemon that runs on each node. It captures system calls with BPF
//! programs, tests them against rules, and delivers the alerts to local outputs and to the cluster
//! of aggregators.
//!
//! This crate holds the configuration, rule loading, detection and local outputs, and wires them to
//! the other agent crates. An event passes through these stages:
//!
//! 1. [`tiercel_agent_capture`] loads the BPF programs and decodes their records.
//! 2. [`tiercel_agent_enrich`] adds the process, the user and the container to each event.
//! 3. [`detect`] evaluates the rules. Its [`Detector`](detect::Detector) takes batches of events
//!    and returns alerts. [`kubernetes_audit`] is a second source of events for it.
//! 4. [`outputs`] writes the alerts locally. [`tiercel_agent_uplink`] stores them in a spool on disk
//!    and sends them until the cluster has acked them.
//!
//! [`tiercel_agent_journal`] records what processes did, and sends the part that belongs to an incident.
//! [`requests`] answers the cluster's questions about the journal and the running processes.
//! [`tiercel_agent_response`] kills, pauses or isolates what has alerted, if the node permits that.
//!
//! Around this pipeline, [`config`] validates `agent.yaml`, [`rules`] and [`indicators`] load and
//! reload what events are tested against, [`self_protection`] reports attacks on the agent, and
//! [`status`] serves health and metrics.
//!
//! Start reading at [`app::run`], which builds, starts and stops all of these parts. [`replay`] is
//! the same pipeline in a few lines, for capture files. The command line is in `main.rs`.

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
