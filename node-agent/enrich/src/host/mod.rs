//! The interface to host data that isn't in kernel events.
//!
//! [`LinuxHost`](super::LinuxHost) reads from the live host, and
//! [`HostRecording`](super::HostRecording) reads from a capture file. The enricher never reads
//! files or clocks directly, so the same kernel events and host responses always produce the same
//! output.

pub(super) mod recording;
mod scope_filter;

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;
use tiercel_detection::event::{Container, ContainerSpec, KubernetesObject};

use crate::containers::{ContainerCandidate, ContainerUpdate, LookupCounts, RuntimeContainer};
use crate::sockets::Listener;

/// The host's state when capture starts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// The system hostname.
    pub hostname: String,
    /// The wall clock's offset from the boot clock (that is, the boot time), in nanoseconds.
    pub boot_offset_ns: u64,
    /// Inode numbers of the host's PID, mount, network and user namespaces.
    pub namespaces: [u32; 4],
    /// The host's users and groups.
    pub accounts: AccountTables,
    /// All processes except kernel threads.
    pub processes: Vec<ScannedProcess>,
}

/// A process scanned from `/proc`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScannedProcess {
    /// Host process ID.
    pub pid: u32,
    /// Start time in clock ticks since boot, as reported by `/proc`.
    pub start_ticks: u64,
    /// The parent's host PID; 0 if there is no parent.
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
    /// Arguments, including `argv[0]`.
    pub arguments: Vec<Text>,
    /// Environment variables as `KEY=value`, up to 4096 bytes in total.
    pub environment: Vec<Text>,
    pub cwd: Text,
    /// Executable path, without any ` (deleted)` suffix.
    pub exe_path: Text,
    /// The executable's inode number; 0 if unknown.
    pub exe_inode: u64,
    /// The executable's ctime, in nanoseconds since the Unix epoch.
    pub exe_changed_ns: u64,
    /// The executable's mtime, in nanoseconds since the Unix epoch.
    pub exe_modified_ns: u64,
    /// Whether the process's user can write to the executable.
    pub exe_writable: bool,
    /// The executable's `FILE_*` flags, from the BPF process iterator. Not stored in capture files.
    #[serde(skip)]
    pub exe_flags: u32,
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
    /// When the PID namespace's init process started, in nanoseconds since boot; 0 if unknown.
    pub pid_namespace_started_boot_ns: u64,
    /// The cgroup path, from the hierarchy most likely to identify the container.
    pub cgroup: Text,
}

/// An entry in the list of running processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningProcess {
    /// Host process ID.
    pub pid: u32,
    /// Start time in clock ticks since boot.
    pub start_ticks: u64,
    /// The parent's host PID; 0 if there is no parent.
    pub parent_pid: u32,
    /// The executable's inode number; 0 if unknown.
    pub exe_inode: u64,
}

/// The running processes, excluding kernel threads.
#[derive(Debug, Clone, Default)]
pub struct RunningProcesses {
    /// When the scan started, in nanoseconds since boot.
    pub scan_start_ns: u64,
    /// When the scan finished. Processes that ran throughout the scan are always listed; any that
    /// started or exited during it may be missing.
    pub scan_end_ns: u64,
    pub processes: Vec<RunningProcess>,
}

/// Who owns a path, and which file is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// Whether only root can write to each part of the path that exists.
    pub root_owned: bool,
    /// `None` if the file doesn't exist.
    pub inode: Option<u64>,
    /// The file's ctime, in nanoseconds since the Unix epoch.
    pub changed_ns: Option<u64>,
}

/// An entry in `/etc/passwd` or `/etc/group`.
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

/// The users and groups on the host or in a container.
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
    /// Looks up a process whose exec or fork wasn't captured.
    fn process(&mut self, pid: u32) -> Option<ScannedProcess>;

    /// Returns the total number of queries that have timed out.
    fn timeouts(&self) -> u64 {
        0
    }

    /// Sets whether [`Host::process`] reads the environment. Returns whether the setting changed.
    fn set_reads_environment(&mut self, _enabled: bool) -> bool {
        false
    }

    /// Lists the running processes; `None` during replay.
    fn running_processes(&mut self) -> Option<RunningProcesses> {
        None
    }

    /// Reads the account files under a process's root directory. Returns `None` if the process has
    /// exited or the files don't exist.
    fn accounts_for_pid(&mut self, pid: u32) -> Option<AccountTables>;

    /// Reads the account files under a container's root directory, given as a host path. Returns
    /// `None` if the files don't exist or the path is the host's own root.
    fn accounts_in_root(&mut self, _root: &Text) -> Option<AccountTables> {
        None
    }

    /// Looks up a container by name and cgroup in the runtimes' state files.
    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer>;

    /// Requests a container's metadata by full ID and engine. Returns whether an update will
    /// follow.
    fn request_container(&mut self, id: &Text, engine: &Text) -> bool;

    /// Requests a container's metadata again, either as a retry or, if `is_known`, as a runtime
    /// health check. Returns whether an update will follow.
    fn repeat_request(&mut self, _id: &Text, _engine: &Text, _is_known: bool) -> bool {
        false
    }

    /// Returns a local pod, its namespace and its owners; `None` during replay.
    fn pod_objects(&self, _uid: &str) -> Option<Arc<[KubernetesObject]>> {
        None
    }

    /// Returns a container's part of its pod spec; `None` during replay.
    fn container_spec(&self, _container: &Container) -> Option<Arc<ContainerSpec>> {
        None
    }

    /// Returns the container metadata received since the previous call.
    fn container_updates(&mut self) -> Vec<ContainerUpdate>;

    /// Returns the container runtime lookup counters; all zero during replay.
    fn lookup_counts(&self) -> LookupCounts {
        LookupCounts::default()
    }

    /// Returns the regular files at `paths`, excluding any created after `until_ns` (nanoseconds
    /// since boot). If the BPF programs and `stat` report different devices for a file, the file is
    /// listed twice: first with the BPF device, then with the `stat` device.
    fn named_files(&mut self, paths: &[Text], until_ns: Option<u64>) -> Vec<NamedFile>;

    /// Resolves a path, following symlinks, as seen by the first of `pids` that is still running.
    /// With `after_ns` (nanoseconds since boot), any lookup made after that time will do.
    fn resolve(&mut self, _pids: &[u32], _path: &str, _after_ns: Option<u64>) -> Option<NamedFile> {
        None
    }

    /// Checks who owns a path, as seen by the first of `pids` that is still running.
    fn ownership(&mut self, _pids: &[u32], _path: &str) -> Option<Ownership> {
        None
    }

    /// Returns the most exposed kind of socket that a process is listening on.
    fn listener(&mut self, _pid: u32) -> Option<Listener> {
        None
    }

    /// Returns the name of the system program that the file at `path` is a copy of.
    fn copied_program(&mut self, _pids: &[u32], _path: &Text) -> Option<Text> {
        None
    }

    /// Returns the commands whose output a shell script runs with `eval` or `source`.
    fn evaluated_commands(
        &mut self,
        _pids: &[u32],
        _credentials: Credentials,
        _script: &Text,
    ) -> Vec<Text> {
        Vec::new()
    }

    /// Returns the client address for an SSH server process, if it has a connection.
    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr>;

    /// Returns the DNS servers in `resolv.conf`, as seen by the first of `pids` that is still
    /// running. If `pids` is empty, returns the host's servers.
    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>>;

    /// Returns whether systemd has a unit with this name, such as `logrotate.timer`.
    fn has_unit(&mut self, unit: &Text) -> bool;

    /// Returns the changes on the host since the previous call, if any.
    fn host_change(&mut self) -> Option<HostChange>;
}
