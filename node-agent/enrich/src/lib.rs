//! Turns kernel events into the events that rules see, by adding process ancestry, users,
//! containers, file names and Falco's event parameters.
//!
//! The entry point is [`Enricher::handle`], which processes events in timestamp order on a single
//! thread. The enricher tracks processes, containers, accounts, sockets and DNS names, and queries
//! a [`Host`] for anything that events don't carry. [`LinuxHost`] is the real host, and runs any
//! read that can block in a helper process, with a timeout. [`HostRecording`] replays a recorded
//! host. [`Options`] holds the settings.
//!
//! # Modules
//!
//! - `enricher` applies events to the process table (`process`), and resyncs the table with the
//!   kernel after events are dropped.
//! - `parameters` builds event parameters and the `fd.*` fields.
//! - `container_table` maps cgroups to containers, and [`containers`] fetches their metadata from
//!   container runtimes and Kubernetes.
//! - `origin` determines which login, scheduled job or service is behind each process. Alerts
//!   report the result in their `origin.*` fields.
//! - `provenance` determines which network server each process descends from, and whether it runs
//!   downloaded content.
//! - `accounts` resolves user and group names.
//! - `dns` maps IP addresses to the hostnames that processes resolved.
//! - `on_demand` lazily reads data that few rules need, such as executable hashes.

mod accounts;
mod container_table;
pub mod containers;
mod dns;
mod enricher;
mod file_changes;
mod file_identity;
mod host;
mod linux_host;
mod lookup;
mod metrics;
mod on_demand;
mod origin;
mod parameters;
mod process;
mod provenance;
mod recent;
mod sockets;
#[cfg(test)]
mod tests;
mod uploads;

use tiercel_agent_host::helper::{AnyLookup, NAMED_FILES};

pub use accounts::name_service::NameService;
pub use container_table::TableCounts;
pub use dns::DnsCounts;
pub use enricher::{Corrections, Counters, Enricher, Options};
pub use host::recording::{HostRecorder, HostRecording, HostResponse, HostResponseLog};
pub use host::{
    Account, AccountTables, Host, HostChange, Ownership, RunningProcess, RunningProcesses,
    ScannedProcess, Snapshot,
};
pub use linux_host::LinuxHost;
pub use linux_host::cgroups::select as select_cgroup;
pub use linux_host::resolve::{FileStatus, ProcessRoot, inspect_files};
pub use metrics::publish_metrics;
pub use on_demand::{Hashes, OnDemandState, Sha256, ip_sockets, is_running};
pub use sockets::Listener;

/// All lookups that worker processes can run. Workers dispatch on the lookup's name.
pub const LOOKUPS: &[&dyn AnyLookup] = &[
    &NAMED_FILES,
    &linux_host::CONTAINER,
    &linux_host::accounts::CONTAINER_ACCOUNTS,
    &linux_host::accounts::ROOTFS_ACCOUNTS,
    &linux_host::accounts::HOST_ACCOUNTS,
    &linux_host::contents::COPIED_PROGRAM,
    &linux_host::contents::EVALUATED_COMMANDS,
    &linux_host::resolv_conf::SERVERS,
    &linux_host::resolve::INSPECT,
    &linux_host::resolve::RESOLVE,
    &linux_host::ownership::OWNERSHIP,
    &linux_host::scan::SUMMARY,
    &linux_host::scan::PROCESS,
    &linux_host::units::HAS_UNIT,
    &accounts::name_service::getent::GETENT,
    &on_demand::DESCRIPTOR,
    &on_demand::FD_COUNT,
    &on_demand::FD_KINDS,
    &on_demand::LISTENER,
    &on_demand::REMOTE_ADDRESS,
    &on_demand::RESOURCES,
    &on_demand::hashes::file::HASH_FILE,
];
