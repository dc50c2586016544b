//! Processes, users and containers: the `proc.*`, `thread.*`, `user.*`, `group.*`, `container.*`
//! and `k8s.*` fields.

use std::path::Path;
use std::sync::Arc;

use tiercel_alert::{ProcessSummary, Text, Timestamp};

use super::fd::FdKind;
use super::identity::{ProcessKey, User};
use super::origin::{Launcher, Origin, Server};

/// Caps the number of ancestors so that a long process chain can't exhaust memory.
pub const LINEAGE_DEPTH_MAX: usize = 128;

/// Maximum size of the stored arguments, and of the stored environment.
const ARGUMENT_BYTES_MAX: usize = 4096;

/// The PID of init.
pub const INIT_PID: u32 = 1;

/// The node's root directory, for a process that can see the node's init.
pub const NODE_ROOT_LINK: &str = "/proc/1/root";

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

/// A snapshot of a process's file descriptors.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Descriptors {
    /// Type and name of descriptors 0, 1 and 2 (`proc.stdin.name`, ...); `None` if closed.
    pub stdio: [Option<(FdKind, Text)>; 3],
    /// Number and type of descriptors 3 through 63 at exec time. Later changes aren't captured.
    pub inherited: Box<[(u16, FdKind)]>,
    /// Number of open descriptors.
    pub count: u32,
}

/// A container mount, as reported by the runtime.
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
    /// The Kubernetes API kind, such as `ReplicaSet`.
    pub kind: Text,
    pub name: Text,
    pub uid: Text,
    /// Labels, sorted by key. Empty if only a reference to the object is known.
    pub labels: Vec<(Text, Text)>,
    /// Whether this is the pod's top-level owner, or a pod with no owner.
    pub is_workload: bool,
}

/// Container metadata. Optional fields are `None` until the runtime responds.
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
    /// Image reference as passed to the runtime (`container.image`); `None` if it is just
    /// `repository:tag`.
    pub image: Option<Text>,
    /// Image ID (`container.image.id`).
    pub image_id: Option<Text>,
    /// Image reference without the tag or digest (`container.image.repository`).
    pub image_repository: Option<Text>,
    /// Image tag (`container.image.tag`).
    pub image_tag: Option<Text>,
    /// Image digest (`container.image.digest`).
    pub image_digest: Option<Text>,
    /// Whether the container is privileged (`container.privileged`).
    pub privileged: Option<bool>,
    /// Whether the container shares the host's network namespace (`container.host_network`).
    pub host_network: Option<bool>,
    /// Whether the container shares the host's PID namespace (`container.host_pid`).
    pub host_pid: Option<bool>,
    /// Whether the container shares the host's IPC namespace (`container.host_ipc`).
    pub host_ipc: Option<bool>,
    /// Mounts (`container.mounts`).
    pub mounts: Option<Arc<[Mount]>>,
    /// Labels (`container.label`, `container.labels`), sorted by key.
    pub labels: Option<Arc<[(Text, Text)]>>,
    /// Primary IPv4 address (`container.ip`).
    pub ip: Option<Text>,
    /// From the `io.kubernetes.pod.name` label.
    pub pod_name: Option<Text>,
    /// From the `io.kubernetes.pod.namespace` label.
    pub pod_namespace: Option<Text>,
    /// From the `io.kubernetes.pod.uid` label.
    pub pod_uid: Option<Text>,
    /// Pod labels (`k8s.pod.label`, `k8s.pod.labels`), sorted by key; `None` if only the container
    /// labels are known.
    pub pod_labels: Option<Arc<[(Text, Text)]>>,
    /// Pod IPv4 address (`k8s.pod.ip`).
    pub pod_ip: Option<Text>,
    /// Full ID of the pod sandbox (`k8s.pod.full_sandbox_id`).
    pub sandbox_id: Option<Text>,
    /// The pod, its namespace and its owners. Includes only the objects received from the API
    /// server so far.
    pub pod_objects: Arc<[KubernetesObject]>,
    /// `None` until it's received from the API server.
    pub spec: Option<Arc<ContainerSpec>>,
}

impl Container {
    /// Returns whether a mount's source is storage that the runtime or kubelet made for this
    /// container. Docker and Podman keep a volume's files in `_data`.
    fn owns(&self, source: &str) -> bool {
        let is_own_id = |name| {
            let mut ids = self.pod_uid.iter().chain(&self.sandbox_id);
            name == &*self.full_id || ids.any(|id| !id.is_empty() && name == &**id)
        };
        source.ends_with("/_data") || source.split('/').any(is_own_id)
    }
}

/// Returns the rest of `path`, if it's in `directory`.
fn relative_to<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    Path::new(path).strip_prefix(directory).ok()?.to_str()
}

/// Maximum number of ancestor processes listed in an alert. Attacks that start in a container or
/// login session rarely nest deeper.
const SUMMARY_ANCESTORS_MAX: usize = 8;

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

/// An immutable snapshot of a process. The process table creates a new one on every change.
#[derive(Debug, Clone, Default)]
pub struct Process {
    /// PID and start time.
    pub key: ProcessKey,
    /// PID on the host (`proc.pid`); -1 for an unknown process.
    pub pid: i64,
    /// Parent PID on the host (`proc.ppid`); -1 if unknown.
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
    /// `argv[0]` (`proc.exe`).
    pub exe: Text,
    /// Executable path as reported by the kernel, without the ` (deleted)` suffix (`proc.exepath`).
    pub exe_path: Text,
    /// Arguments, excluding `argv[0]`.
    pub arguments: Arc<[Text]>,
    /// `arguments` joined with spaces (`proc.args`).
    pub arguments_text: Text,
    /// Name and arguments (`proc.cmdline`).
    pub command_line: Text,
    /// The script that the process runs (`proc.script`).
    pub script: Option<Text>,
    /// The name of the program that really runs (`proc.real_name`).
    pub real_name: Text,
    /// Whether the executable, its libraries and any script are installed (`proc.is_installed`).
    pub is_installed: bool,
    /// The program, if it's installed and started with privileges (`proc.trusted_program`).
    pub trusted_program: Option<Text>,
    /// `trusted_program` as of the first exec since the process was forked.
    pub first_trusted_program: Option<Text>,
    /// The number of captured execs since the process was forked (`proc.exec_count`).
    pub exec_count: u32,
    /// Environment as `KEY=value` pairs (`proc.env`), truncated to 4096 bytes.
    pub environment: Arc<[Text]>,
    /// Current directory with a trailing slash (`proc.cwd`).
    pub cwd: Text,
    /// Effective user (`user.uid`, `user.name`).
    pub user: Arc<User>,
    /// Effective group (`group.gid`, `group.name`).
    pub group: Arc<User>,
    /// Login user (`user.loginuid`, `user.loginname`); the ID is `u32::MAX` if unset.
    pub login_user: Arc<User>,
    /// Capability sets.
    pub capabilities: Capabilities,
    /// Inode number of the executable (`proc.exe_ino`); 0 if unknown.
    pub exe_inode: u64,
    /// Device and inode generation of the executable (`fs.key`); 0 unless the exec was captured.
    pub exe_device: u64,
    pub exe_generation: u32,
    /// The executable's ctime.
    pub exe_changed_at: Timestamp,
    /// The executable's mtime.
    pub exe_modified_at: Timestamp,
    /// Whether the user could write to the executable at execve (`EXE_WRITABLE`).
    pub exe_writable: bool,
    /// Whether the executable was in the upper layer of an overlay.
    pub exe_upper_layer: bool,
    /// Whether the executable was in a lower layer of an overlay.
    pub exe_lower_layer: bool,
    /// Whether the executable was anonymous memory created by memfd_create.
    pub exe_from_memfd: bool,
    /// Whether the executable was unlinked at exec time.
    pub exe_deleted: bool,
    /// File descriptors as of the last exec or `dup` of a standard stream; `None` if neither was
    /// captured.
    pub descriptors: Option<Arc<Descriptors>>,
    /// Whether the process has capabilities that no executable or syscall could have granted.
    pub unexplained_privileges: bool,
    /// When the process was created (`proc.pid.ts`); zero if unknown.
    pub started_at: Timestamp,
    /// Start time of the PID namespace's init process (`proc.pidns_init_start_ts`); zero if
    /// unknown.
    pub pid_namespace_started_at: Timestamp,
    /// Like `pid_namespace_started_at`, but ignores namespaces created inside the container.
    pub container_started_at: Timestamp,
    /// Whether the container's entrypoint called for this program. See [`Self::is_entrypoint`].
    pub descends_from_entrypoint: bool,
    /// Inode number of the PID namespace.
    pub pid_namespace: u32,
    /// Inode number of the mount namespace.
    pub mount_namespace: u32,
    /// Inode number of the network namespace.
    pub net_namespace: u32,
    /// Inode number of the user namespace, in which `capabilities` apply.
    pub user_namespace: u32,
    /// The cgroup path.
    pub cgroup: Text,
    /// `None` for host processes.
    pub container: Option<Arc<Container>>,
    /// `None` for host processes, and if it's unknown.
    pub container_entry: Option<ContainerEntry>,
    /// Set if a container's process has joined the node's mount namespace or changed its root
    /// directory to the node's. Holds that directory's path in the process's mount namespace.
    pub node_root: Option<Text>,
    /// If the original parent has exited, that parent and its ancestors; otherwise empty. The
    /// kernel reparents orphans, so without this list a process could daemonize to hide what
    /// started it.
    pub exited_ancestors: Arc<[ProcessSummary]>,
    /// The process that forked this one, followed by that process's fork chain. Includes processes
    /// that have exited.
    pub fork_chain: Arc<[ProcessKey]>,
    /// The root of the process tree, or `None` if this process is the root.
    pub inherited_tree: Option<ProcessKey>,
    /// The login, job or service behind the process; `None` if it is unknown, as in Falco captures.
    pub origin: Option<Arc<Origin>>,
    /// Set if the process starts services, jobs or logins, each with its own origin.
    pub launcher: Option<Launcher>,
    /// The network server that the process is, or descends from.
    pub server: Option<Server>,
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
            real_name: unknown.clone(),
            exe: unknown.clone(),
            command_line: unknown,
            ..Self::default()
        }
    }

    /// Returns whether the arguments reached the capture limit (`proc.is_args_truncated`).
    pub fn has_truncated_arguments(&self) -> bool {
        // Account for the NUL terminators after `argv[0]` and the last argument.
        let terminators = 2;
        self.exe.len() + self.arguments_text.len() + terminators >= ARGUMENT_BYTES_MAX
    }

    /// Returns whether the environment reached the capture limit.
    pub fn has_truncated_environment(&self) -> bool {
        let bytes: usize = self.environment.iter().map(|pair| pair.len() + 1).sum();
        bytes >= ARGUMENT_BYTES_MAX
    }

    /// Returns the server that rules see (`proc.server.*`).
    pub fn confirmed_server(&self) -> Option<&Server> {
        self.server
            .as_ref()
            .filter(|server| !server.is_tentative || self.user.id != 0)
    }

    /// Returns whether the process is a container's startup script or one of its tools, as opposed
    /// to the application that the script starts (`proc.is_entrypoint`).
    pub fn is_entrypoint(&self) -> bool {
        let is_tool = || {
            let is_named_program = self.script.is_some() || !self.is_interpreter();
            is_named_program && tiercel_linux::is_command(self.program())
        };
        self.descends_from_entrypoint && (self.is_shell() || is_tool())
    }

    /// Returns whether this is a container's first process (`proc.is_container_init`). It isn't
    /// PID 1 if the container shares a PID namespace.
    pub fn is_container_init(&self) -> bool {
        let is_first_command = self
            .runtime_command()
            .is_some_and(|command| command.is_init && command.process == self.key);
        self.virtual_pid == 1 || is_first_command
    }

    /// Returns the path on the node of a file that a container's process sees at the resolved
    /// `path` (`fs.node_path`). Returns `None` for the container's own files and volumes.
    pub fn node_path(&self, path: &str) -> Option<String> {
        let container = self.container.as_deref()?;
        let mut roots = [NODE_ROOT_LINK]
            .into_iter()
            .chain(self.node_root.as_deref());
        if let Some(rest) = roots.find_map(|root| relative_to(path, root)) {
            return Some(format!("/{rest}"));
        }

        let mounts = container.mounts.as_deref()?.iter();
        let (mount, rest) = mounts
            .filter_map(|mount| Some((mount, relative_to(path, &mount.destination)?)))
            .min_by_key(|(_, rest)| rest.len())?;
        let is_nodes = mount.source.starts_with('/') && !container.owns(&mount.source);
        is_nodes.then(|| super::path::normalize(&format!("{}/{rest}", mount.source)))
    }

    /// Returns the address of the client that this command was run for (`proc.server.client`).
    pub fn server_client(&self) -> Option<&Text> {
        let server = self.server.as_ref()?;
        server.client.as_ref().filter(|_| server.is_client_final)
    }

    /// Returns the root of this process's tree (`proc.tree`).
    pub fn tree(&self) -> ProcessKey {
        self.inherited_tree.unwrap_or(self.key)
    }

    /// Initializes a new process's fork chain and tree from `creator`, the process that forked it.
    /// The new process's container and login user must already be set.
    pub fn descend_from(&mut self, creator: &Self) {
        self.fork_chain = std::iter::once(&creator.key)
            .chain(&*creator.fork_chain)
            .take(LINEAGE_DEPTH_MAX)
            .copied()
            .collect();
        let inherits = self.inherits_tree_from(creator, creator.fork_chain.first().copied());
        self.inherited_tree = inherits.then(|| creator.tree());
    }

    /// Returns whether this process belongs to its creator's tree. Children of init (services) and
    /// their direct children each start a new tree, as does a process whose container or login user
    /// differs from its creator's.
    pub(super) fn inherits_tree_from(
        &self,
        creator: &Self,
        grandparent: Option<ProcessKey>,
    ) -> bool {
        creator.key.pid != INIT_PID
            && grandparent.is_none_or(|key| key.pid != INIT_PID)
            && self.tree_scope() == creator.tree_scope()
    }

    /// Returns the container ID and login UID. A process starts a new tree if either differs from
    /// its creator's.
    pub fn tree_scope(&self) -> (Option<Text>, u32) {
        (
            self.container
                .as_ref()
                .map(|container| container.full_id.clone()),
            self.login_user.id,
        )
    }

    /// Summarizes this process and the processes that started it, nearest first. `lineage` holds
    /// its current ancestors.
    pub fn summarize(&self, lineage: &[Arc<Self>]) -> Vec<ProcessSummary> {
        let mut summaries = Vec::with_capacity(1 + SUMMARY_ANCESTORS_MAX);
        for process in std::iter::once(self).chain(lineage.iter().map(AsRef::as_ref)) {
            summaries.push(process.into());
            summaries.extend_from_slice(&process.exited_ancestors);
            // Stop at an orphan, because its current ancestors merely adopted it.
            if !process.exited_ancestors.is_empty() || summaries.len() > SUMMARY_ANCESTORS_MAX {
                break;
            }
        }
        summaries.truncate(1 + SUMMARY_ANCESTORS_MAX);
        summaries
    }
}

/// How a process came to be in its container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerEntry {
    /// The process is the runtime, and hasn't executed the container's command yet.
    Runtime,
    /// The process is this command or one of its descendants.
    Command(Arc<RuntimeCommand>),
}

/// A command that the runtime started in a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuntimeCommand {
    pub process: ProcessKey,
    pub started_at: Timestamp,
    /// The process's exec count while it runs this command.
    pub exec_count: u32,
    /// Whether this is the container's first command.
    pub is_init: bool,
    pub has_tty: bool,
    /// Includes `argv[0]`. `None` unless the exec was captured in full.
    pub arguments: Option<Box<[Text]>>,
    /// Whether `argv[0]` is a `#!` script in one of the default `PATH` directories.
    pub is_script_in_path: bool,
    /// A hash of the arguments. Set only if the command was seen to start the way that a probe
    /// does, without a terminal or any input.
    pub unattended_hash: Option<Text>,
}

/// The parts of a pod spec that explain why the runtime starts commands in one container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerSpec {
    /// The commands of the exec probes and lifecycle hooks.
    pub probes: Vec<Vec<Text>>,
    pub is_ephemeral: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locates_a_containers_files_by_their_mount() {
        let mounts = [
            ("/", "/host"),
            ("/etc/cron.d", "/jobs"),
            ("/var/lib/kubelet/pods/own/volumes/cache", "/host/cache"),
            ("/var/lib/docker/volumes/db/_data", "/db"),
            ("tmpfs", "/dev"),
        ];
        let mounts = mounts.map(|(source, destination)| Mount {
            source: source.into(),
            destination: destination.into(),
            ..Mount::default()
        });
        let container = Container {
            full_id: "0123".into(),
            pod_uid: Some("own".into()),
            mounts: Some(mounts.into()),
            ..Container::default()
        };
        let process = Process {
            container: Some(Arc::new(container)),
            ..Process::default()
        };

        for (path, expected) in [
            ("/host", Some("/")),
            ("/host/etc/shadow", Some("/etc/shadow")),
            ("/jobs/x", Some("/etc/cron.d/x")),
            ("/proc/1/root/etc/shadow", Some("/etc/shadow")),
            ("/hostile/x", None),
            ("/host/cache/x", None),
            ("/db/x", None),
            ("/dev/x", None),
            ("/etc/shadow", None),
        ] {
            assert_eq!(process.node_path(path).as_deref(), expected, "{path}");
        }
    }
}
