//! Notification dispatch. The leader claims pending notifications by recording in the Raft log that
//! it is about to send them. It then sends them and commits the results.
//!
//! Each receiver has its own worker, so a failing receiver never delays the others.

mod advice;
pub mod archives;
mod circuit_breaker;
mod claim_store;
mod dispatcher;
mod expired_claims;
mod minimal_fallback;
mod receiver_worker;
mod rejections;
mod window;

pub use dispatcher::{Dispatch, start};
