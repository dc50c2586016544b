//! The API's interface to the member that it runs on.

pub(crate) mod agent_ca;
pub(crate) mod agents;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod cluster_keys;
pub(crate) mod inputs;
pub(crate) mod kubernetes;
pub(crate) mod operations;
pub(crate) mod receivers;
