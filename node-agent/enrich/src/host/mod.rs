//! Data that enrichment needs besides the kernel events.
//!
//! [`LinuxHost`](super::LinuxHost) reads it from the running host,
//! [`HostRecording`](super::HostRecording) from a capture file. Enrichment itself reads neither
//! files nor clocks, so the same kernel events and answers always result in the same events.

pub(super) mod recording;
mod scope_filter;

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;
use tiercel_detection::event::KubernetesObject;

use crate::containers::{ContainerCandidate, ContainerUpdate, LookupCounts, RuntimeContainer};

/// State of the host at the start of the capture.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// Host name.
    pub hostname: String,
    /// Difference between wall clock and boot clock, nanoseconds: the wall-clock time of the boot.
    pub boot_offset_ns: u64,
    /// Inode numbers of the host's PID, mount, network and user namespaces.
    pub namespaces: [u32; 4],
    /// Users and groups of the host.
    pub accounts: AccountTables,
    /// All processes except kernel threads.
    pub processes: Vec<ScannedProcess>,
}

/// A process, read from `/proc`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScannedProcess {
    /// Host process ID.
    pub pid: u32,
    /// Start time in clock ticks since boot, the resolution of `/proc`.
    pub start_ticks: u64,
    /// Host process ID of the parent; 0 if there is none.
    pub parent_pid: u32,
    /// Process ID in its own PID namespace.
    pub virtual_pid: u32,
    /// Session ID in its own PID namespace.
    pub session_id: u32,
    /// Process group ID on the host.
    pub group_id: u32,
    /// Process group ID in its own PID namespace.
    pub virtual_group_id: u32,
    /// Controlling terminal as a device number; 0 if there is none.
    pub tty: u32,
    /// Command name (`comm`).
    pub name: Text,
    /// Arguments, including the first one.
    pub arguments: Vec<Text>,
    /// Environment variables as `KEY=value`, up to 4096 bytes in total.
    pub environment: Vec<Text>,
    pub cwd: Text,
    /// Path of the executable, without a ` (deleted)` suffix.
    pub exe_path: Text,
    /// Inode number of the executable; 0 if unknown.
    pub exe_inode: u64,
    /// Change time of the inode, nanoseconds since the Unix epoch.
    pub exe_changed_ns: u64,
    /// Modification time of the inode, nanoseconds since the Unix epoch.
    pub exe_modified_ns: u64,
    /// The user has write permission for the executable.
    pub exe_writable: bool,
    /// Effective user ID.
    pub uid: u32,
    /// Effective group ID.
    pub gid: u32,
    /// Audit user ID; `u32::MAX` if it is not set.
    pub login_uid: u32,
    /// Capability sets: permitted, effective, inheritable.
    pub capabilities: [u64; 3],
    /// Inode numbers of the PID, mount, network and user namespaces.
    pub namespaces: [u32; 4],
    /// Start time of the init process of its PID namespace, nanoseconds since boot; 0 if unknown.
    pub pid_namespace_started_boot_ns: u64,
    /// Path of the process's cgroup, in the hierarchy that is most likely to show its container.
    pub cgroup: Text,
}

/// An entry in the list of running processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningProcess {
    /// Host process ID.
    pub pid: u32,
    /// Start time in clock ticks since boot.
    pub start_ticks: u64,
    /// Host process ID of the parent; 0 if there is none.
    pub parent_pid: u32,
    /// Inode number of the executable; 0 if unknown.
    pub exe_inode: u64,
}

/// List of running processes, without kernel threads.
#[derive(Debug, Clone, Default)]
pub struct RunningProcesses {
    /// Start of the scan, nanoseconds since boot.
    pub from_ns: u64,
    /// End of the scan. Processes that ran during the whole scan are in the list; those that
    /// started or exited in between may be missing.
    pub until_ns: u64,
    pub processes: Vec<RunningProcess>,
}

/// An entry of `/etc/passwd` or `/etc/group`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// User or group ID.
    pub id: u32,
    pub name: Text,
    /// Home directory; empty for groups.
    pub home: Text,
    /// Login shell; empty for groups.
    pub shell: Text,
}

/// Users and groups of the host or of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountTables {
    pub users: Vec<Account>,
    pub groups: Vec<Account>,
}

/// Changes on the host since the previous query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostChange {
    /// See [`Snapshot::boot_offset_ns`]; it changes when the wall clock is set.
    pub boot_offset_ns: u64,
    /// Users and groups, if they have changed.
    pub accounts: Option<AccountTables>,
}

/// Source of host data for enrichment.
pub trait Host: Send + std::fmt::Debug {
    /// Returns a process for which no exec or fork event was captured.
    fn process(&mut self, pid: u32) -> Option<ScannedProcess>;

    /// Returns the number of queries so far that returned nothing because they timed out.
    fn timeouts(&self) -> u64 {
        0
    }

    /// Sets whether [`Host::process`] reads the environment. Returns whether this has changed.
    fn set_environment_use(&mut self, _is_used: bool) -> bool {
        false
    }

    /// Lists the running processes; `None` during a replay.
    fn running(&mut self) -> Option<RunningProcesses> {
        None
    }

    /// Reads the users and groups in the root directory of a process; `None` if the process has
    /// exited or has no such files.
    fn accounts_of(&mut self, pid: u32) -> Option<AccountTables>;

    /// Reads the users and groups in the root directory of a container, given its path on the host;
    /// `None` if it has no such files or is the root directory of the host.
    fn accounts_in(&mut self, _root: &Text) -> Option<AccountTables> {
        None
    }

    /// Returns the container with this name and cgroup, if the state files of a runtime contain it.
    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer>;

    /// Requests the metadata of a container from the runtimes, by its full ID and engine. Returns
    /// whether there will be an update.
    fn request_container(&mut self, id: &Text, engine: &Text) -> bool;

    /// Requests the metadata of a container again, either because it is missing or, if it
    /// `is_known`, to check that the runtime responds.
    /// Returns whether there will be an update.
    fn repeat_request(&mut self, _id: &Text, _engine: &Text, _is_known: bool) -> bool {
        false
    }

    /// Returns a pod of this node, its namespace and its owners; `None` during a replay.
    fn pod_objects(&self, _uid: &str) -> Option<Arc<[KubernetesObject]>> {
        None
    }

    /// Returns the container metadata received since the previous call.
    fn container_updates(&mut self) -> Vec<ContainerUpdate>;

    /// Returns the counters of requests to container runtimes; all 0 during a replay.
    fn lookup_counts(&self) -> LookupCounts {
        LookupCounts::default()
    }

    /// Returns the regular files at the given paths, except those created after `until_ns`
    /// (nanoseconds since boot). A file is listed twice if the BPF programs and `stat` report
    /// different devices for it: first with the BPF device, then with that of `stat`.
    fn named_files(&mut self, paths: &[Text], until_ns: Option<u64>) -> Vec<NamedFile>;

    /// Returns the file at a path, with links resolved, as the first of these processes that is
    /// still running sees it.
    fn resolve(&mut self, _pids: &[u32], _path: &str) -> Option<NamedFile> {
        None
    }

    /// Returns the address of the client if this process of an SSH server has a connection.
    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr>;

    /// Returns the DNS servers in the `resolv.conf` of the first of these processes that is still
    /// running. Without processes, returns the servers of the host.
    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>>;

    /// Returns whether systemd has a unit with this name, such as `logrotate.timer`.
    fn has_unit(&mut self, unit: &Text) -> bool;

    /// Returns the changes on the host since the previous call, if any.
    fn host_change(&mut self) -> Option<HostChange>;
}
