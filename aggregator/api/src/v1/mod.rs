//! Handlers of our own API, one file for each resource. They never use each other.

pub(crate) mod action_links;
pub(crate) mod agent_tokens;
pub(crate) mod agents;
pub(crate) mod alerts;
pub(crate) mod audit;
pub(crate) mod bundles;
pub(crate) mod cluster;
pub(crate) mod conditions;
pub(crate) mod config;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod findings;
pub(crate) mod notes;
pub(crate) mod notifications;
pub(crate) mod processes;
pub(crate) mod receivers;
pub(crate) mod revocations;
pub(crate) mod rules;
pub(crate) mod search;
pub(crate) mod session;
pub(crate) mod sso;
pub(crate) mod status;
pub(crate) mod stream;
pub(crate) mod users;
pub(crate) mod views;
