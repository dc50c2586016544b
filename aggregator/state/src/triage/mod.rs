//! What people see and decide: incidents with their findings.

pub(crate) mod decision;
pub(crate) mod finding;
pub(crate) mod incident;
pub(crate) mod incidents;
