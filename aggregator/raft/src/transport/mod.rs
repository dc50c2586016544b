//! Connections to the other members.

pub(crate) mod append_limit;
pub(crate) mod guard;
pub(crate) mod local_member;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod probe;
