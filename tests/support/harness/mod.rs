//! Test harness that runs the real binaries in a temporary directory. It also provides a webhook
//! receiver, containers, and a cgroup that limits what the agent monitors.
//!
//! Each process is stopped through its own handle, so the harness cleans up everything it started
//! and touches nothing else.

mod agent;
mod api;
mod binaries;
mod clock;
mod cluster;
mod container;
mod daemon;
mod disk;
mod event_counts;
mod http;
mod lab;
mod network;
mod pki;
mod requirements;
mod resource_usage;
mod scope;
mod scratch;
mod servers;
mod wait;
mod webhook_receiver;
pub mod workloads;

pub use agent::{Agent, AgentSetup};
pub use api::Api;
pub use binaries::{binary, tool};
pub use clock::{AdjustableClock, SkewedClock};
pub use cluster::{Cluster, ClusterSetup, Host, Member, write_aggregator_config};
pub use container::{Container, Rootfs};
pub use daemon::{Daemon, PausedThread};
pub use disk::SmallDisk;
pub use event_counts::EventCounts;
pub use http::{get, metric_sum, post};
pub use lab::Lab;
pub use network::Network;
pub use pki::Pki;
pub use requirements::{
    builtin_rules_dir, falco_rule_files, missing_kernel_support, relaunch_outside_login, skip,
    system_program, unshare_root_option,
};
pub use resource_usage::{cpu_time_ns, peak_resident_mib, resident_mib};
pub use scope::Scope;
pub use scratch::Scratch;
pub use servers::kafka::Kafka;
pub use servers::postgresql::Postgresql;
pub use tiercel_ports::free_address;
pub use wait::{run_with_timeout, wait_for, wait_for_success, watch_for};
pub use webhook_receiver::{Delivery, WebhookReceiver};
pub use workloads::static_program::StaticProgram;
pub use workloads::syscall_loops::{connect_loop, exec_loop, open_loop};
