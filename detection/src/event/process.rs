//! Processes, users and containers: the `proc.*`, `thread.*`, `user.*`, `group.*`, `container.*`
//! and `k8s.*` fields.

use std::sync::Arc;

use tiercel_alert::{ProcessSummary, Text, Timestamp};

use super::fd::FdKind;
use super::origin::{Launcher, Origin};

/// Length of a clock tick in `/proc`.
pub const NANOSECONDS_PER_TICK: u64 = 10_000_000;

/// Limit for [`Process::forebears`], so that a long chain of processes cannot exhaust memory.
const FOREBEARS_MAX: usize = 128;

/// The ID of the process that starts all services.
pub const INIT_PID: u32 = 1;

/// Identity of a process until the host reboots: PIDs are reused, but not with the same start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct ProcessKey {
    /// PID on the host.
    pub pid: u32,
    /// Start of the thread group leader, nanoseconds since boot; 0 if unknown.
    pub started_boot_ns: u64,
}

/// Formats the key as `4711:123456`, the PID and the start time. The time is in clock ticks, as in
/// `/proc`, so that a restart of the agent does not change the text.
impl std::fmt::Display for ProcessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}:{}",
            self.pid,
            self.started_boot_ns / NANOSECONDS_PER_TICK
        )
    }
}

/// A user or group with its name in the account database that the process sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Numeric ID; `u32::MAX` if unknown or unset.
    pub id: u32,
    /// Account name. An ID without an account is named `<NA>`, except that 0 is named `root`.
    pub name: Text,
    /// Home directory; empty if unknown.
    pub home: Text,
    /// Login shell; empty if unknown.
    pub shell: Text,
}

impl Default for User {
    fn default() -> Self {
        Self {
            id: u32::MAX,
            name: "<NA>".into(),
            home: "".into(),
            shell: "".into(),
        }
    }
}

/// Capability sets: bit n is capability n in `linux/capability.h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capabilities {
    /// Permitted set.
    pub permitted: u64,
    /// Effective set.
    pub effective: u64,
    /// Inheritable set.
    pub inheritable: u64,
}

/// The descriptors of a process at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Descriptors {
    /// Type and name of descriptors 0, 1 and 2 (`proc.stdin.name`, ...); `None` for a closed one.
    pub standard: [Option<(FdKind, Text)>; 3],
    /// Number and type of the descriptors 3 to 63 at an exec. Later changes are not captured.
    pub inherited: Box<[(u16, FdKind)]>,
    /// Number of open descriptors.
    pub count: u32,
}

/// A mount of a container, as reported by its runtime.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mount {
    /// Path on the host.
    pub source: Text,
    /// Path in the container.
    pub destination: Text,
    /// Mode, as reported by the runtime.
    pub mode: Text,
    pub writable: bool,
    /// Propagation, as reported by the runtime.
    pub propagation: Text,
}

/// A pod, its namespace, or one of its owners (`k8smeta.*`).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KubernetesObject {
    /// The kind as in the Kubernetes API, such as `ReplicaSet`.
    pub kind: Text,
    pub name: Text,
    pub uid: Text,
    /// The labels, sorted by key; empty if only the reference to the object is known.
    pub labels: Vec<(Text, Text)>,
    /// Whether the object is the topmost owner of the pod, or a pod without an owner.
    pub is_workload: bool,
}

/// The container of a process. Optional fields are `None` until the runtime has returned the
/// metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Container {
    /// First 12 characters of the ID (`container.id`).
    pub id: Text,
    /// Full ID (`container.full_id`).
    pub full_id: Text,
    /// Container engine, detected from the cgroup name: docker, podman, cri-o, containerd, lxc, ...
    /// (`container.type`).
    pub engine: Text,
    /// Container name (`container.name`).
    pub name: Option<Text>,
    /// Image reference as passed to the runtime (`container.image`); `None` if it consists of
    /// repository and tag.
    pub image: Option<Text>,
    /// Image ID (`container.image.id`).
    pub image_id: Option<Text>,
    /// Image reference without tag and digest (`container.image.repository`).
    pub image_repository: Option<Text>,
    /// Image tag (`container.image.tag`).
    pub image_tag: Option<Text>,
    /// Image digest (`container.image.digest`).
    pub image_digest: Option<Text>,
    /// Whether the container is privileged (`container.privileged`).
    pub privileged: Option<bool>,
    /// Whether the container uses the network namespace of the host (`container.host_network`).
    pub host_network: Option<bool>,
    /// Whether the container uses the PID namespace of the host (`container.host_pid`).
    pub host_pid: Option<bool>,
    /// Whether the container uses the IPC namespace of the host (`container.host_ipc`).
    pub host_ipc: Option<bool>,
    /// Mounts (`container.mounts`).
    pub mounts: Option<Arc<[Mount]>>,
    /// Labels (`container.label`, `container.labels`), sorted by key.
    pub labels: Option<Arc<[(Text, Text)]>>,
    /// Primary IPv4 address (`container.ip`).
    pub ip: Option<Text>,
    /// Pod name, from the label `io.kubernetes.pod.name`.
    pub pod_name: Option<Text>,
    /// Pod namespace, from the label `io.kubernetes.pod.namespace`.
    pub pod_namespace: Option<Text>,
    /// Pod UID, from the label `io.kubernetes.pod.uid`.
    pub pod_uid: Option<Text>,
    /// Pod labels (`k8s.pod.label`, `k8s.pod.labels`), sorted by key; `None` if only the labels of
    /// the container are known.
    pub pod_labels: Option<Arc<[(Text, Text)]>>,
    /// Pod IPv4 address (`k8s.pod.ip`).
    pub pod_ip: Option<Text>,
    /// Full ID of the pod sandbox (`k8s.pod.full_sandbox_id`).
    pub sandbox_id: Option<Text>,
    /// The pod, its namespace and its owners, as far as the API server has returned them.
    pub pod_objects: Arc<[KubernetesObject]>,
}

/// Number of ancestors in an alert. An attack that starts in a container or a login session is
/// rarely deeper.
const SUMMARISED_ANCESTORS_MAX: usize = 8;

impl From<&Process> for ProcessSummary {
    fn from(process: &Process) -> Self {
        Self {
            pid: process.key.pid,
            started_at: process.started_at,
            exe_path: process.exe_path.clone(),
            command_line: process.command_line.clone(),
            user: process.user.name.clone(),
            tree: None,
        }
    }
}

/// State of a process at a point in time. Immutable: the process table creates a new value for
/// every change.
#[derive(Debug, Clone, Default)]
pub struct Process {
    /// PID and start time.
    pub key: ProcessKey,
    /// PID on the host (`proc.pid`); -1 for an unknown process.
    pub pid: i64,
    /// PID of the parent on the host (`proc.ppid`); -1 if unknown.
    pub parent_pid: i64,
    /// PID in its PID namespace (`proc.vpid`).
    pub virtual_pid: i64,
    /// Session ID in its PID namespace (`proc.sid`).
    pub session_id: i64,
    /// Process group ID on the host (`proc.pgid`).
    pub group_id: i64,
    /// Process group ID in its PID namespace (`proc.vpgid`).
    pub virtual_group_id: i64,
    /// Device number of the controlling terminal (`proc.tty`); 0 if there is none.
    pub tty: u32,
    /// Command name, at most 15 bytes (`proc.name`).
    pub name: Text,
    /// First argument (`proc.exe`).
    pub exe: Text,
    /// Path of the executable as the kernel has it, without the suffix ` (deleted)`
    /// (`proc.exepath`).
    pub exe_path: Text,
    /// Arguments without the first.
    pub arguments: Arc<[Text]>,
    /// Arguments without the first, separated by spaces (`proc.args`).
    pub arguments_text: Text,
    /// Name and arguments (`proc.cmdline`).
    pub command_line: Text,
    /// The script that the process runs (`proc.script`).
    pub script: Option<Text>,
    /// The number of captured execs since the process was forked (`proc.exec_count`).
    pub exec_count: u32,
    /// Environment as `KEY=value` (`proc.env`), cut after 4096 bytes.
    pub environment: Arc<[Text]>,
    /// Current directory with a trailing slash (`proc.cwd`).
    pub cwd: Text,
    /// Effective user (`user.uid`, `user.name`).
    pub user: Arc<User>,
    /// Effective group (`group.gid`, `group.name`).
    pub group: Arc<User>,
    /// Audit user (`user.loginuid`, `user.loginname`); the ID is `u32::MAX` if unset.
    pub login_user: Arc<User>,
    /// Capability sets.
    pub capabilities: Capabilities,
    /// Inode number of the executable (`proc.exe_ino`); 0 if unknown.
    pub exe_inode: u64,
    /// Device and inode generation of the executable (`fs.key`); 0 unless the exec was captured.
    pub exe_device: u64,
    pub exe_generation: u32,
    /// Change time of the executable.
    pub exe_changed_at: Timestamp,
    /// Modification time of the executable.
    pub exe_modified_at: Timestamp,
    /// Whether the user could write to the executable at execve (`EXE_WRITABLE`).
    pub exe_writable: bool,
    /// Whether the executable was in the upper layer of an overlay.
    pub exe_upper_layer: bool,
    /// Whether the executable was in a lower layer of an overlay.
    pub exe_lower_layer: bool,
    /// Whether the executable was anonymous memory created by memfd_create.
    pub exe_from_memfd: bool,
    /// Whether the executable had no name in a file system at execve.
    pub exe_deleted: bool,
    /// The descriptors after the last exec or duplication of a standard stream; `None` if neither
    /// was captured.
    pub descriptors: Option<Arc<Descriptors>>,
    /// Whether the process has capabilities that no executable or system call can have granted.
    pub unexplained_privileges: bool,
    /// Time of the clone (`proc.pid.ts`); zero if unknown.
    pub started_at: Timestamp,
    /// Start time of the init of the process's PID namespace (`proc.pidns_init_start_ts`); zero if
    /// unknown.
    pub pid_namespace_started_at: Timestamp,
    /// Inode number of the PID namespace.
    pub pid_namespace: u32,
    /// Inode number of the mount namespace.
    pub mount_namespace: u32,
    /// Inode number of the network namespace.
    pub net_namespace: u32,
    /// Path of the cgroup.
    pub cgroup: Text,
    /// The container of the process; `None` for processes of the host.
    pub container: Option<Arc<Container>>,
    /// The original parent and its ancestors, parent first, if that parent has exited. The kernel
    /// gives an orphan another parent, so a daemon would otherwise hide what started it.
    pub exited_ancestors: Arc<[ProcessSummary]>,
    /// The chain of processes that have forked this one, nearest first, whether they still run or
    /// not.
    pub forebears: Arc<[ProcessKey]>,
    /// The first process of the tree; `None` if this process is the first one itself.
    pub inherited_tree: Option<ProcessKey>,
    /// The login, job or service behind the process; `None` if it is unknown, as in Falco captures.
    pub origin: Option<Arc<Origin>>,
    /// Set if the process starts services, jobs or logins, each of which gets an origin of its own.
    pub launcher: Option<Launcher>,
}

impl Process {
    /// Returns a placeholder for an unknown process, with Falco's `<NA>` values.
    pub fn unknown(pid: u32) -> Self {
        let unknown: Text = "<NA>".into();
        Self {
            key: ProcessKey {
                pid,
                started_boot_ns: 0,
            },
            pid: -1,
            parent_pid: -1,
            virtual_pid: -1,
            session_id: -1,
            group_id: -1,
            virtual_group_id: -1,
            name: unknown.clone(),
            exe: unknown.clone(),
            command_line: unknown,
            ..Self::default()
        }
    }

    /// Returns the first process of the tree that this process belongs to (`proc.tree`).
    pub fn tree(&self) -> ProcessKey {
        self.inherited_tree.unwrap_or(self.key)
    }

    /// Sets the forebears and the tree of a new process. The container and the login user
    /// of the new process must already be set.
    pub fn descend_from(&mut self, creator: &Self) {
        self.forebears = std::iter::once(&creator.key)
            .chain(&*creator.forebears)
            .take(FOREBEARS_MAX)
            .copied()
            .collect();
        let continues = self.continues_tree_of(creator, creator.forebears.first().copied());
        self.inherited_tree = continues.then(|| creator.tree());
    }

    /// Returns whether this process belongs to the tree of its creator. A new tree starts with
    /// init, with a service, with a child of a service, and when the container or the login user
    /// changes.
    pub(super) fn continues_tree_of(
        &self,
        creator: &Self,
        its_creator: Option<ProcessKey>,
    ) -> bool {
        creator.key.pid != INIT_PID
            && its_creator.is_none_or(|key| key.pid != INIT_PID)
            && self.place() == creator.place()
    }

    /// Returns the ID of the container and the login user. A process starts a new tree if either
    /// differs from that of its creator.
    pub fn place(&self) -> (Option<Text>, u32) {
        (
            self.container
                .as_ref()
                .map(|container| container.full_id.clone()),
            self.login_user.id,
        )
    }

    /// Returns summaries of the process and of the processes that started it, nearest first.
    /// `lineage` are the current ancestors of the process.
    pub fn summarise(&self, lineage: &[Arc<Self>]) -> Vec<ProcessSummary> {
        let mut summaries = Vec::with_capacity(1 + SUMMARISED_ANCESTORS_MAX);
        for process in std::iter::once(self).chain(lineage.iter().map(AsRef::as_ref)) {
            summaries.push(process.into());
            summaries.extend_from_slice(&process.exited_ancestors);
            // Stop at an orphan: its current ancestors have only adopted it, and did not start it.
            if !process.exited_ancestors.is_empty() || summaries.len() > SUMMARISED_ANCESTORS_MAX {
                break;
            }
        }
        summaries.truncate(1 + SUMMARISED_ANCESTORS_MAX);
        summaries
    }
}
