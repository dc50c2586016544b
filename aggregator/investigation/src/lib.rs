//! Analyzes an incident's alerts and journal entries.
//!
//! This crate does no I/O and never reads a clock. The API authorizes a request, loads what the
//! user may see, and passes it in. Start with [`activity::analyze`] for what happened, and
//! [`attack::Attack`] for what is left.

pub mod activity;
pub mod assessment;
pub mod attack;
pub mod commands;
pub mod describe;
mod effects;
pub mod entry_point;
mod evidence;
mod indicators;
pub mod links;
pub mod watch_candidates;

pub use evidence::{IncidentAlert, JournalRecord};
