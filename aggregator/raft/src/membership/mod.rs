//! Cluster membership: bootstrapping, joining, voter and address changes, and leadership transfer.

pub(crate) mod admin;
pub(crate) mod bootstrap;
pub(crate) mod change_address;
pub(crate) mod finalize_upgrade;
pub(crate) mod join;
pub(crate) mod leadership_transfer;
