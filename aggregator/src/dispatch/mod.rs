//! Sends notifications, on the leader only: claims them through the log, sends them, and commits
//! the results.
//!
//! Each receiver has its own worker, so that a failing receiver never delays another one.

mod advice;
pub mod archives;
mod circuit_breaker;
mod claim_store;
mod dispatcher;
mod expired_claims;
mod receiver_worker;
mod refusals;
mod rejections;
mod window;

pub use dispatcher::{Dispatch, start};
