//! The messages that members exchange.

pub(crate) mod join_token;
pub(crate) mod operation;
pub(crate) mod peer_info;
pub(crate) mod proposal;
pub(crate) mod snapshot_file;
pub(crate) mod types;
pub(crate) mod wire;
