//! Code shared by the end-to-end tests and `tiercel-loadtest`. This crate is never deployed.
//!
//! [`harness`] starts and stops the real binaries. Start reading at [`harness::Agent`] and
//! [`harness::Cluster`], which both run their processes as a [`harness::Daemon`].
//!
//! [`attacks`] contains harmless attack simulations, grouped by [`attacks::Suite`], and reports
//! which ones the built-in rules detect. The tests themselves are in the directories next to
//! `support`.

pub mod attacks;
pub mod harness;
