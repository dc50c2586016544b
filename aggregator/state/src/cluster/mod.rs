//! Cluster membership, the shared configuration and its secrets, and the clock used for retention.

pub(crate) mod config;
pub(crate) mod expiry_clock;
pub(crate) mod membership;
pub(crate) mod secrets;
