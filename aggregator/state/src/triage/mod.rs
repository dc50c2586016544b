//! What people see and decide: findings with their status, notes and saved views.

pub(crate) mod exceptions;
pub(crate) mod findings;
pub(crate) mod incidents;
pub(crate) mod notes;
pub(crate) mod views;
