//! Reads the capture files of Falco and sysdig (`.scap`), so that the agent can replay them against
//! its rules and get the same alerts as Falco.
//!
//! The crate has two layers. The module [`mod@file`] decodes the format: a [`file::Reader`] returns
//! the state of the host at the start of the capture ([`file::Metadata`]), and then one
//! [`file::CapturedEvent`] after the other, with events of older formats converted to their current
//! form. [`CaptureState`] tracks the threads, file descriptors, users and containers of the
//! captured host, and turns each captured event into an event for the rules. It follows Falco
//! closely, even where Falco's behaviour is odd; comments that begin with "As in Falco" mark such
//! places.
//!
//! Start reading at [`file::Reader::read_event`] and [`CaptureState::handle`]. The agent's
//! `scap.rs` shows how the two are used together.

pub mod file;
mod state;

pub use state::CaptureState;
