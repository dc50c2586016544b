//! Handlers for Tiercel's native API, with one module per resource. These modules never depend on
//! each other; shared code lives in `resources`.

pub(crate) mod action_links;
pub(crate) mod activity;
pub(crate) mod agent_tokens;
pub(crate) mod agents;
pub(crate) mod alerts;
pub(crate) mod audit;
pub(crate) mod bundles;
pub(crate) mod cluster;
pub(crate) mod conditions;
pub(crate) mod config;
pub(crate) mod dead_letters;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod findings;
pub(crate) mod incidents;
pub(crate) mod notifications;
pub(crate) mod processes;
pub(crate) mod queue;
pub(crate) mod receivers;
pub(crate) mod revocations;
pub(crate) mod rules;
pub(crate) mod search;
pub(crate) mod session;
pub(crate) mod sso;
pub(crate) mod status;
pub(crate) mod stream;
pub(crate) mod suspension;
pub(crate) mod users;
