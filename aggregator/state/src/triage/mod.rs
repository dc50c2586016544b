//! Triage state: incidents, their findings and users' decisions.

pub(crate) mod containments;
pub(crate) mod decision;
pub(crate) mod finding;
pub(crate) mod incident;
pub(crate) mod incidents;
pub(crate) mod recent_execs;
pub(crate) mod repeats;
