//! The HTTP and gRPC server behind every agent and aggregator listener.
//!
//! A [`Server`] serves an axum router on one socket and enforces that listener's [`Limits`], which
//! bound how much memory clients can use, even before they authenticate. When a limit is reached,
//! the server evicts a connection from the heaviest client instead of rejecting newcomers, so one
//! client can't lock out the others. Every eviction is counted and logged by
//! [`tiercel_tls::Rejections`].
//!
//! Start with `limits.rs`, which lists the ways a client can abuse a server. `server.rs` accepts
//! connections, and `connection.rs` serves each one with hyper. `ledger.rs` tracks per-client
//! usage, and `body.rs` and `unread.rs` charge request and response bodies to the ledger.
//!
//! The only workspace crates that this crate may depend on are `tiercel-panic` and `tiercel-tls`.

mod body;
mod connection;
mod json;
mod ledger;
mod limits;
mod listener;
mod server;
mod unread;

pub use body::{BodyError, BodyReader, read_body};
pub use connection::{CloseWatcher, mark_authenticated, remote_address};
pub use json::Json;
pub use limits::{Limits, Protocol};
pub use listener::{Listener, bind};
pub use server::{RunningServer, Server};
