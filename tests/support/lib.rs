//! The code that the end-to-end tests and `tiercel-loadtest` share. It is never deployed.
//!
//! [`harness`] starts the real programs and stops them again. Start reading at [`harness::Agent`]
//! and [`harness::Cluster`], which both run their processes as a [`harness::Daemon`].
//!
//! [`attacks`] has harmless forms of attacks, grouped by [`attacks::Suite`], and reports which of
//! them the default rules detect. The tests themselves are in the folders beside `support`.

pub mod attacks;
pub mod harness;
