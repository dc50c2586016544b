//! Reasons not to notify about an alert.

pub(crate) mod inhibition;
pub(crate) mod rate_limits;
mod silence_index;
pub(crate) mod silences;
