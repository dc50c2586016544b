//! The Tiercel agent: capture, enrich, detect, uplink.

pub mod app;
pub mod capture;
pub mod clock;
pub mod config;
pub mod detect;
pub mod enrich;
pub mod input;
pub mod internal_alert;
pub mod kubernetes_audit;
pub mod metrics;
pub mod outputs;
mod read_buffer;
pub mod recording;
pub mod replay;
pub mod self_protection;
pub mod shutdown;
pub mod status;
pub mod uplink;
