//! Reads Falco and sysdig capture files (`.scap`), so that the agent can replay them against its
//! rules and get the same alerts as Falco.
//!
//! The crate has two layers. The [`mod@file`] module decodes the format: a [`file::Reader`] returns
//! the initial host state ([`file::Metadata`]), followed by a stream of [`file::CapturedEvent`]s
//! with legacy events converted to the current format. [`CaptureState`] tracks the captured host's
//! threads, file descriptors, users and containers, and turns each captured event into an event
//! that rules can evaluate. It follows Falco closely, including its quirks, which are marked by
//! comments that start with "As in Falco".
//!
//! Start with [`file::Reader::read_event`] and [`CaptureState::handle`]. The agent's `scap.rs`
//! shows how to use them together.

pub mod file;
mod state;

pub use state::CaptureState;
