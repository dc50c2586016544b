//! What people see and decide: incidents with their findings, notes and saved views.

pub(crate) mod decision;
pub(crate) mod finding;
pub(crate) mod incident;
pub(crate) mod incidents;
pub(crate) mod notes;
pub(crate) mod views;
