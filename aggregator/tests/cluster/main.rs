//! Tests of whole nodes in one process, with mutual TLS over loopback.

#![expect(clippy::unwrap_used, reason = "a test ends where it fails")]

mod activity;
mod agent;
mod agents;
mod api;
mod archives;
mod backups;
mod bench;
mod config;
mod delivery;
mod earlier_run;
mod elections;
mod hostile_agent;
mod membership;
mod quarantine;
mod receiver;
mod recovery;
mod replication;
mod revocation;
mod silences;
