//! Third-party servers that receive alerts.

pub(super) mod kafka;
pub(super) mod postgresql;
