//! The server behind every listener of the agent and the aggregator, for HTTP and for gRPC.
//!
//! A [`Server`] serves an axum router on one socket, within the [`Limits`] of that listener. The
//! limits bound the memory that clients can occupy, also before they have logged in. When a limit
//! is reached, the server does not turn the next client away. It closes a connection of the client
//! that occupies the most, so that one client cannot shut out the others. Every such rejection is
//! counted and logged in [`tiercel_tls::Rejections`].
//!
//! Start with `limits.rs`, which lists what a client can do to a server. `server.rs` accepts
//! connections, and `connection.rs` serves one of them with hyper. `ledger.rs` records what each
//! client occupies, and `body.rs` charges the bodies of requests and responses to that ledger.

mod body;
mod connection;
mod ledger;
mod limits;
mod listener;
mod server;

pub use body::{BodyError, read_body};
pub use connection::{ConnectionEnd, mark_authenticated, remote_address};
pub use limits::{Limits, Protocol};
pub use listener::{Listener, bind};
pub use server::{RunningServer, Server};
