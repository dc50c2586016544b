//! Converts kernel events into events for the rules: adds processes and their ancestors, users, containers, file names
//! and Falco's parameters.

mod account_files;
mod accounts;
mod container;
mod enricher;
mod file_identity;
mod host;
mod host_recording;
mod kind;
mod linux_host;
mod lookup;
mod memory_size;
mod metrics;
pub mod name_service;
mod on_demand;
mod parameters;
mod path;
mod privileges;
mod process;
mod process_attributes;
mod resolve;
mod scan;
pub mod scap;
mod scope_filter;
mod sockets;
mod string_interner;
#[cfg(test)]
mod tests;

pub use container::{
    ApiServer, ContainerDetails, ContainerMount, ContainerOptions, ContainerUpdate, Engine, LookupCounts, Lookups,
    Runtime, RuntimeSockets, Socket, TableCounts, container_id_in_path, cri_messages, node_labels, runtimes,
};
pub use enricher::{Corrections, Counters, Enricher, Options};
pub use host::{
    Account, AccountTables, ContainerCandidate, Host, HostChange, RunningProcess, RunningProcesses, RuntimeContainer,
    ScannedProcess, Snapshot,
};
pub use host_recording::{Answer, AnswerLog, HostRecorder, HostRecording};
pub use linux_host::LinuxHost;
pub use metrics::EnrichMetrics;
pub use on_demand::OnDemandState;
pub use process::PROCESSES_MAX;
