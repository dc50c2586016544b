//! The operating system services and process-wide state that all agent crates share.
//!
//! - [`host_files`] finds the host's files and namespaces, even from inside a container.
//! - [`helper`] runs lookups that can block in separate processes, with a deadline.
//! - [`clock`] reads the system clocks, and [`time_debt`] limits the time spent on optional work.
//! - [`seccomp`], [`memory`] and [`shutdown`] confine, tune and stop the agent process.
//! - [`health`], [`metrics`](mod@metrics) and [`internal_alert`] report on the agent itself.
//!
//! This is the lowest layer of the agent. It knows nothing about BPF or the cluster.

pub mod clock;
pub mod health;
pub mod helper;
pub mod host_files;
pub mod internal_alert;
pub mod memory;
pub mod metrics;
pub mod seccomp;
pub mod shutdown;
pub mod time_debt;
