//! The uplink: stores alerts on disk and sends them to the cluster until a quorum has acked them.
//!
//! ```text
//! UplinkHandle ─► worker thread ─► connection thread ── gRPC over mTLS ─► aggregator
//!                    │     ▲               │
//!                    ▼     └───────────────┘
//!       spool, fallback    acks, rejections
//! ```
//!
//! [`start`] takes an [`UplinkConfig`] and returns the [`UplinkHandle`]. The uplink calls back into
//! the agent only through [`RequestHandler`] and [`FallbackOutput`]. It also obtains and renews the
//! agent's certificate.
//!
//! # Modules
//!
//! - `spool` stores the alerts and assigns the sequence numbers in their IDs.
//! - `state_machine` is pure, and decides when to connect and send. `worker` executes its commands,
//!   and `connection` manages the gRPC stream.
//! - `addresses` chooses a member, and `probe` checks a member before the agent moves to it.
//! - `fallback` writes critical alerts to a local output if they aren't acked in time.
//! - `members` persists the cluster's member addresses, and `renewal` renews the certificate
//!   through any member.
//! - `enrollment` exchanges a join token for a certificate, and `state_file` reports the result.

mod addresses;
mod config;
mod connection;
mod enrollment;
mod fallback;
mod handle;
mod members;
mod messages;
mod metrics;
mod node_addresses;
mod outgoing;
mod probe;
mod renewal;
mod request_handler;
mod spool;
mod state_file;
mod state_machine;
#[cfg(test)]
mod tests;
mod worker;

pub use config::{JoinConfig, UplinkConfig};
pub use enrollment::{SavedToken, install_ca, is_enrolled_as};
pub use fallback::{Fallback, FallbackOutput};
pub use handle::{StartError, UplinkHandle, start};
pub use metrics::{ConnectionState, NodeReport, UplinkStatus};
pub use outgoing::OutgoingAlert;
pub use renewal::name_mismatch;
pub use request_handler::RequestHandler;
pub use spool::{SkipReason, SpoolCounts, SpoolError, SpoolOptions};
pub use state_file::RunningState;
pub use worker::BundleExchange;
