//! Converts kernel events into events for the rules: adds processes and their ancestors, users,
//! containers, file names and Falco's parameters.
//!
//! Start reading at [`Enricher::handle`]. The enricher keeps tables of processes, containers,
//! accounts, sockets and DNS names, and gets everything that is not in an event from a [`Host`].
//! [`LinuxHost`] is the real host, and [`HostRecording`] replays one. [`containers`] fetches metadata
//! from container runtimes and Kubernetes. [`Options`] holds the settings.

mod accounts;
mod container_table;
pub mod containers;
mod dns;
mod enricher;
mod file_identity;
mod host;
mod linux_host;
mod lookup;
mod metrics;
mod on_demand;
mod origin;
mod parameters;
mod process;
mod recent;
mod sockets;
#[cfg(test)]
mod tests;

use tiercel_agent_host::helper::{AnyLookup, NAMED_FILES};

pub use accounts::name_service::NameService;
pub use container_table::TableCounts;
pub use dns::DnsCounts;
pub use enricher::{Corrections, Counters, Enricher, Options};
pub use host::recording::{Answer, AnswerLog, HostRecorder, HostRecording};
pub use host::{
    Account, AccountTables, Host, HostChange, RunningProcess, RunningProcesses, ScannedProcess,
    Snapshot,
};
pub use linux_host::LinuxHost;
pub use linux_host::cgroups::select as cgroup_of;
pub use metrics::EnrichMetrics;
pub use on_demand::{Hashes, OnDemandState, Sha256, ip_sockets, is_running};

/// All lookups that worker processes can run. A worker finds a lookup in this list by its name.
pub const LOOKUPS: &[&dyn AnyLookup] = &[
    &NAMED_FILES,
    &linux_host::CONTAINER,
    &linux_host::accounts::OF_CONTAINER,
    &linux_host::accounts::IN_DIRECTORY,
    &linux_host::accounts::OF_HOST,
    &linux_host::resolv_conf::SERVERS,
    &linux_host::resolve::RESOLVE,
    &linux_host::scan::BRIEF,
    &linux_host::scan::PROCESS,
    &linux_host::units::HAS_UNIT,
    &accounts::name_service::getent::GETENT,
    &on_demand::DESCRIPTOR,
    &on_demand::FD_COUNT,
    &on_demand::FD_KINDS,
    &on_demand::REMOTE_ADDRESS,
    &on_demand::RESOURCES,
    &on_demand::hashes::file::SHA256_OF,
];
