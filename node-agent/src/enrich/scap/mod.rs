//! Converts events of `.scap` files into events for the rules. Threads, file descriptors, users and groups are tracked
//! in the same way as in Falco, so that rules have the same results.

mod accounts;
mod address;
mod call;
mod containers;
mod describe;
mod descriptor;
mod event_type;
mod family;
mod interfaces;
mod parameters;
mod path;
mod state;
mod state_update;
mod thread;
mod threads;

pub use state::CaptureState;
