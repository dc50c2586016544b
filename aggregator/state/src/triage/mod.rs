//! What people see and decide: incidents with their findings, and saved views.

pub(crate) mod decision;
pub(crate) mod finding;
pub(crate) mod incident;
pub(crate) mod incidents;
pub(crate) mod views;
