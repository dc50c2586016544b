//! Load tests, benchmarks and fault injection against the real binaries. This crate is not
//! deployed.
//!
//! Each of these modules implements a `tiercel-loadtest` subcommand, with an arguments type and a
//! `run` function:
//!
//! - [`storm`] is a synthetic agent that sends numbered alerts and counts their acks.
//! - [`mod@bench`] measures a cluster's throughput, failover and memory usage.
//! - [`chaos`] injects faults into a cluster, then checks that no alerts were lost.
//! - [`day`] sends a realistic day's worth of alerts, with four attacks hidden among them.
//!
//! [`recorded`] holds the real alerts that `bench` and `day` send.
//!
//! Start with [`storm::Storm`], which also generates the load for `bench` and `chaos`. The code
//! that starts clusters, agents and virtual networks is in `tiercel_tests::harness`.

pub mod bench;
pub mod chaos;
pub mod day;
pub mod recorded;
pub mod storm;
