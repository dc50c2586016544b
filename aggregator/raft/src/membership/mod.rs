//! Members of the cluster: bootstrap, join, changes of voters and addresses, and leadership
//! transfer.

pub(crate) mod admin;
pub(crate) mod bootstrap;
pub(crate) mod change_address;
pub(crate) mod feature_level;
pub(crate) mod join;
pub(crate) mod leadership_transfer;
