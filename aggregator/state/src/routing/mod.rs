//! Selects the receivers of an alert.

pub(crate) mod route;
pub(crate) mod router;
pub(crate) mod time_interval;
