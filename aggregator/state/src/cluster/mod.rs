//! Cluster membership, the shared configuration, and the clock used for retention.

pub(crate) mod config;
pub(crate) mod expiry_clock;
pub(crate) mod membership;
