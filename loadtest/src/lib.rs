//! Load, fault and end-to-end tests with the real programs. Not deployed.

pub mod attacks;
pub mod bench;
pub mod benign;
pub mod chaos;
pub mod harness;
pub mod storm;
pub mod webhook_receiver;
