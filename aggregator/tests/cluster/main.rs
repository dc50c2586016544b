//! Cluster tests that run complete members in one process, with mutual TLS over loopback.

#![expect(clippy::unwrap_used, reason = "tests should panic on failure")]

mod activity;
mod agent;
mod agents;
mod api;
mod archives;
mod backups;
mod config;
mod delivery;
mod earlier_run;
mod elections;
mod harness;
mod hostile_agent;
mod membership;
mod quarantine;
mod receiver;
mod recovery;
mod replication;
mod revocation;
mod silences;
