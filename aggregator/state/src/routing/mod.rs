//! Routes alerts to receivers.

pub(crate) mod route;
pub(crate) mod router;
pub(crate) mod time_interval;
