//! Fleet state: agents and their tokens, rules and spools.

pub(crate) mod agent_tokens;
pub(crate) mod agents;
pub(crate) mod producers;
pub(crate) mod revocations;
pub(crate) mod rule_bundles;
pub(crate) mod rule_sets;
pub(crate) mod watches;
