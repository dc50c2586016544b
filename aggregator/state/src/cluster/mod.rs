//! The members and their shared configuration.

pub(crate) mod config;
pub(crate) mod expiry_clock;
pub(crate) mod membership;
