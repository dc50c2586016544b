//! What people see and decide: incidents with their findings, exceptions, notes and saved views.

pub(crate) mod decision;
pub(crate) mod exceptions;
pub(crate) mod finding;
pub(crate) mod incident;
pub(crate) mod incidents;
pub(crate) mod notes;
pub(crate) mod views;
