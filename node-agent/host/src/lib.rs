//! Operating system services and process-wide state shared by all agent crates.
//!
//! - [`host_files`] finds the host's files and namespaces, even from inside a container.
//! - [`helper`] runs blocking lookups in separate processes, with a timeout.
//! - [`credentials`] opens the files that a process names, with that process's permissions.
//! - [`clock`] reads the system clocks, and [`time_budget`] limits the time spent on optional work.
//! - [`ticker`] schedules periodic jobs.
//! - [`seccomp`], [`memory`] and [`shutdown`] sandbox, tune and stop the agent process.
//! - [`health`], [`metrics`](mod@metrics) and [`internal_alert`] report on the agent itself.
//!
//! This is the lowest layer of the agent. It knows nothing about BPF or the cluster.

pub mod clock;
pub mod credentials;
pub mod health;
pub mod helper;
pub mod host_files;
pub mod internal_alert;
pub mod memory;
pub mod metrics;
pub mod seccomp;
pub mod shutdown;
pub mod ticker;
pub mod time_budget;
