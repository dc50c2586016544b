//! Notification suppression: inhibition, rate limits and silences.

pub(crate) mod inhibition;
pub(crate) mod rate_limits;
mod silence_index;
pub(crate) mod silences;
