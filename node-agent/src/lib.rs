//! The Tiercel agent: capture, enrich, detect, uplink.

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
pub mod input;
pub mod internal_alert;
pub mod kubernetes_audit;
mod memory;
pub mod metrics;
pub mod outputs;
pub mod recording;
pub mod replay;
pub mod rules;
pub mod scap;
pub mod seccomp;
pub mod self_protection;
pub mod shutdown;
pub mod status;
pub mod uplink;
