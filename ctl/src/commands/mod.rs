//! One module per command group.

pub(crate) mod activity;
pub(crate) mod agents;
pub(crate) mod alerts;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod dead_letters;
pub(crate) mod incidents;
pub(crate) mod login;
pub(crate) mod receivers;
pub(crate) mod response;
pub(crate) mod revocations;
pub(crate) mod routes;
pub(crate) mod rules;
pub(crate) mod silences;
pub(crate) mod users;
pub(crate) mod watches;
