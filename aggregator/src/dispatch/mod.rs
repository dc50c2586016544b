//! Notification dispatch. The leader claims pending notifications by recording in the Raft log that
//! it is about to send them. It then sends them and commits the results.
//!
//! Each receiver has its own worker, so a failing receiver never delays the others. If the leader
//! can't reach a receiver, another member makes the attempt for it (see `relay.rs`).

mod advice;
pub mod archives;
mod attempt;
mod circuit_breaker;
mod claim_store;
mod crash_guard;
mod dispatcher;
mod expired_claims;
mod failover;
mod feed;
mod minimal_fallback;
mod receiver_worker;
mod rejections;
mod relay;
mod relay_service;
mod removed_receivers;
mod window;

pub use crash_guard::CrashGuard;
pub use dispatcher::{Dispatch, start};
pub use relay::{Relay, RelayTransport};
pub(crate) use relay_service::Offloaded;
pub use relay_service::RelayService;
pub use removed_receivers::announce_removals;
