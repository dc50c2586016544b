//! Load tests, benchmarks and fault injection with the real programs. This crate is not deployed.
//!
//! Each of these modules is one command of `tiercel-loadtest`, with a type for its arguments and a function
//! `run`:
//!
//! - [`storm`] is a synthetic agent that sends numbered alerts and counts their acks.
//! - [`mod@bench`] measures the throughput, failover and memory of a cluster.
//! - [`chaos`] injects faults into a cluster, and then checks that no alert was lost.
//! - [`day`] sends the alerts of a realistic day, in which four attacks are hidden.
//!
//! [`recorded`] has the real alerts that `bench` and `day` send.
//!
//! Start reading at [`storm::Storm`], which also produces the load of `bench` and `chaos`. The code
//! that starts clusters, agents and virtual networks is in `tiercel_tests::harness`.

pub mod bench;
pub mod chaos;
pub mod day;
pub mod recorded;
pub mod storm;
