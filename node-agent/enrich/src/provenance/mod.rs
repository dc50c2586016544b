//! Tracks how processes are exposed to the network: which server they descend from, and whether
//! they run downloaded content.

mod downloads;
pub(super) mod entrypoint;
mod marks;
pub(super) mod servers;

pub(super) use downloads::{Downloads, connected_address};
