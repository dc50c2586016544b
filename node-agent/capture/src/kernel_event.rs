//! Events decoded from BPF records. This is the interface between `capture` and `enrich`.
//!
//! A kernel event contains only the data in its record. `enrich` adds usernames, ancestors,
//! containers and Falco's parameters. Strings are UTF-8, with invalid bytes replaced.

use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize};
pub use tiercel_alert::Text;

/// A record's priority class. Each class has its own ring buffer, so frequent events can't crowd
/// out important ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Class {
    /// exec, fork, exit, credentials, modules, bpf, ptrace, mounts, namespaces.
    Critical,
    /// Network, unlink, rename, link, chmod, mkdir and similar.
    Normal,
    /// open and other frequent events.
    Bulk,
}

/// The kernel interface that an event came through. Capture files store the variant index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryPoint {
    /// The native syscall table, or no syscall at all.
    Syscall,
    /// The syscall table for 32-bit or x32 programs.
    Compat,
    /// io_uring; the task is the one that submitted the request or that owns the ring.
    IoUring,
    /// The 32-bit `socketcall`, whose arguments were read from user memory.
    Socketcall,
}

/// An event emitted by a BPF program.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KernelEvent {
    /// Nanoseconds since boot (CLOCK_BOOTTIME).
    pub boot_ns: u64,
    /// CPU on which the event was captured.
    pub cpu: u16,
    pub class: Class,
    /// Sequence number per CPU and class, starting at 1. A gap indicates dropped events. DNS events
    /// and uploads are numbered separately.
    pub sequence: u64,
    /// Host process ID (tgid) of the task.
    pub pid: u32,
    /// Host thread ID.
    pub tid: u32,
    /// Start time of the thread group leader, nanoseconds since boot.
    pub started_boot_ns: u64,
    /// Effective user ID at the time of the event.
    pub uid: u32,
    /// Effective group ID at the time of the event.
    pub gid: u32,
    /// The kernel interface that the task used.
    pub entry_point: EntryPoint,
    /// The type-specific payload.
    pub data: KernelEventData,
}

/// A kernel event's payload, with one variant per record type.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum KernelEventData {
    /// A program was executed, or execve/execveat failed.
    Exec(Box<Exec>),
    /// A process or thread was created.
    Fork(Fork),
    /// A thread exited.
    Exit(Exit),
    /// open, openat, openat2, creat, open_by_handle_at.
    Open(Open),
    /// Syscalls on sockets.
    Network(Network),
    /// Syscalls with one or two paths, such as unlink, rename, link, symlink, chmod, chown, mkdir,
    /// rmdir, mknod, mount, umount, chdir and chroot.
    Path(PathCall),
    /// dup, dup2, dup3, fcntl(F_DUPFD).
    Dup(Dup),
    /// Syscalls with numeric arguments and at most one short string, such as ptrace, the setuid
    /// family, setns, unshare, kill, bpf, memfd_create, init_module, finit_module, userfaultfd,
    /// prctl and setsid.
    Scalar(Scalar),
    /// A path changed in user memory during a syscall. Follows that syscall's event.
    PathChange(PathChange),
    /// A cgroup was created or removed.
    Cgroup(CgroupChange),
    /// A packet was sent to or received from port 53.
    Dns(Dns),
    /// A library was loaded that may not be installed software.
    Library(CodeFile),
    /// An outbound TCP connection sent data.
    Upload(Upload),
}

/// A task's identity and credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskIdentity {
    /// Host process ID (tgid) of the real parent.
    pub parent_pid: u32,
    /// Start time of the parent's thread group leader, nanoseconds since boot.
    pub parent_started_boot_ns: u64,
    /// Process ID in the task's own PID namespace.
    pub virtual_pid: u32,
    /// Thread ID in the task's own PID namespace.
    pub virtual_tid: u32,
    /// Session ID in the task's own PID namespace.
    pub session_id: u32,
    /// Process group ID on the host.
    pub process_group_id: u32,
    /// Process group ID in the task's own PID namespace.
    pub virtual_process_group_id: u32,
    /// Controlling terminal as a device number; 0 if there is none.
    pub tty: u32,
    /// Audit user ID; `u32::MAX` if it is not set.
    pub login_uid: u32,
    /// Effective user ID.
    pub uid: u32,
    /// Effective group ID.
    pub gid: u32,
    /// Capability sets: permitted, effective, inheritable.
    pub capabilities: [u64; 3],
    /// Inode numbers of the PID, mount, network and user namespaces.
    pub namespaces: [u32; 4],
    /// Start time of init in the task's PID namespace, nanoseconds since boot; 0 if unknown.
    pub pid_namespace_started_boot_ns: u64,
    /// The task's cgroup v2 path. Falls back to a v1 controller's path if the task is in the v2
    /// root.
    #[serde(deserialize_with = "text")]
    pub cgroup: Text,
    /// Command name (`comm`).
    #[serde(deserialize_with = "text")]
    pub name: Text,
}

/// A program was executed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Exec {
    /// Syscall number: execve (59), or execveat (322) for a failed execveat. A successful exec is
    /// always reported as 59.
    pub syscall: u32,
    /// 0 on success, or a negative errno. If the call failed, only `filename`, `task` and the
    /// credentials are set.
    pub result: i64,
    /// The task after the exec.
    pub task: TaskIdentity,
    /// The path as passed to the syscall (`bprm->filename`).
    pub filename: Text,
    /// The executable path, as resolved by the kernel.
    pub exe_path: Text,
    /// Arguments, up to 4096 bytes in total.
    pub arguments: Vec<Text>,
    /// Environment variables as `KEY=value`, up to 4096 bytes in total; empty unless requested.
    pub environment: Vec<Text>,
    pub cwd: Text,
    /// The executable's device number, encoded as in `stat`.
    pub exe_device: u64,
    /// Inode number of the executable.
    pub exe_inode: u64,
    /// Number of hard links to the executable; 0 if it has been deleted.
    pub exe_links: u32,
    /// Inode change time, nanoseconds since the Unix epoch.
    pub exe_changed_ns: u64,
    /// Inode modification time, nanoseconds since the Unix epoch.
    pub exe_modified_ns: u64,
    /// The user has write permission for the executable.
    pub exe_writable: bool,
    /// The executable is in the upper layer of an overlay.
    pub exe_upper_layer: bool,
    /// The executable is in a lower layer of an overlay.
    pub exe_lower_layer: bool,
    /// The executable is a memfd.
    pub exe_from_memfd: bool,
    /// The executable grants privileges: setuid, setgid or file capabilities.
    pub exe_privileged: bool,
    /// The arguments or environment exceeded the size limit.
    pub truncated: bool,
    /// The new program's file descriptors.
    #[serde(deserialize_with = "or_default")]
    pub descriptors: Option<Box<OpenDescriptors>>,
    /// Inherited file descriptors in the range 3 to 63.
    #[serde(deserialize_with = "or_default")]
    pub inherited_descriptors: Vec<InheritedDescriptor>,
    /// Inode generation, which distinguishes the executable from deleted files with the same inode
    /// number.
    #[serde(deserialize_with = "or_default")]
    pub exe_generation: u32,
    #[serde(deserialize_with = "or_default")]
    pub exe_location: ExeLocation,
    /// The executable's original filename if it's a hard link or a bind mount; otherwise empty.
    #[serde(deserialize_with = "or_default")]
    pub exe_original_name: Text,
    /// Another process controls this one with ptrace.
    #[serde(deserialize_with = "or_default")]
    pub is_traced: bool,
}

/// The attributes that determine whether an executable or library is installed software.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct CodeFile {
    /// For a library, only the file's own permissions count, not its directories'.
    pub location: ExeLocation,
    /// The file is in the upper layer of an overlay.
    pub upper_layer: bool,
    /// The file is in a lower layer of an overlay.
    pub lower_layer: bool,
    /// Inode change time, nanoseconds since the Unix epoch.
    pub changed_ns: u64,
}

/// Where an executable is, which determines who could have put it there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExeLocation {
    /// Only root can write to the file and its directories.
    RootOwned,
    /// On a mount that an unprivileged user may have made, with FUSE or in a user namespace.
    UserMount,
    /// Outside the process's mount namespace, like a memfd.
    Detached,
    /// Anywhere else.
    #[default]
    Other,
}

/// Type information for a file descriptor other than the standard streams.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InheritedDescriptor {
    pub number: u16,
    /// File type and permission bits (`i_mode`) of the descriptor's file.
    pub mode: u16,
    /// Address family of a socket, otherwise 0.
    pub family: u16,
    /// The first bytes of the name, for files outside any directory tree.
    pub name: Text,
}

/// A process's file descriptors, read from kernel objects.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct OpenDescriptors {
    /// The standard streams that are files.
    pub files: [Option<FileObject>; 3],
    /// The standard streams that are sockets.
    pub sockets: [Option<SocketObject>; 3],
    /// Number of open descriptors.
    pub count: u32,
}

/// A process or thread was created. The event's `pid` and `tid` identify the creator.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Fork {
    /// Syscall number: clone (56), fork (57), vfork (58) or clone3 (435); 0 if unknown.
    pub syscall: u32,
    pub child: TaskIdentity,
    /// Host process ID (tgid) of the new task.
    pub child_pid: u32,
    /// Host thread ID of the new task; equal to `child_pid` for a process.
    pub child_tid: u32,
    /// Start time of the child's thread group leader, nanoseconds since boot.
    pub child_started_boot_ns: u64,
    /// The `CLONE_*` flags that the kernel acted on; `None` in older capture files.
    #[serde(deserialize_with = "or_default")]
    pub flags: Option<u32>,
    /// Nesting depth of the child's PID namespace; 0 for the initial namespace.
    #[serde(deserialize_with = "or_default")]
    pub child_pid_level: u32,
    /// The connection that the creator was handling, if it has one thread and exactly one accepted
    /// connection.
    #[serde(deserialize_with = "or_default")]
    pub connection: Option<Box<SocketObject>>,
}

/// A thread exited.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Exit {
    /// Exit status, encoded as in wait(2).
    pub status: i32,
    /// This was the last thread, so the whole process has exited.
    pub last_thread: bool,
    /// Host PID of the process that adopts the children; 0 if unknown.
    pub reaper_pid: u32,
}

/// A file, read from kernel objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileObject {
    /// The path across mount points, relative to the root of the task's mount namespace. Files
    /// outside any directory tree have a name without a slash: `pipe:[7]`, `socket:[7]`, `ns:[7]`,
    /// `memfd:name`, `anon_inode:[eventfd]`.
    #[serde(deserialize_with = "text")]
    pub path: Text,
    /// The file has been deleted.
    pub deleted: bool,
    /// The path is deeper than the BPF program reads, so its leading components are missing.
    pub truncated: bool,
    /// Device number, encoded as in `stat`.
    pub device: u64,
    /// Inode number.
    pub inode: u64,
    /// Number of hard links.
    pub links: u32,
    /// `i_mode`: type and permission bits.
    pub mode: u32,
    /// Filesystem magic number (`statfs.f_type`).
    pub filesystem_magic: u32,
    /// The file is in the upper layer of an overlay.
    pub upper_layer: bool,
    /// The file is in a lower layer of an overlay.
    pub lower_layer: bool,
    /// On overlayfs, the device and inode number of the underlying file.
    pub underlying_file: Option<(u64, u64)>,
}

/// open, openat, openat2, creat or open_by_handle_at.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Open {
    /// Syscall number (x86-64).
    pub syscall: u32,
    /// The new file descriptor, or a negative errno.
    pub result: i64,
    /// The directory file descriptor, or -100 (`AT_FDCWD`) for the current directory.
    pub directory_fd: i32,
    /// The directory that `raw_path` is relative to; empty if `raw_path` is absolute or the
    /// directory descriptor was invalid.
    #[serde(deserialize_with = "text")]
    pub directory: Text,
    /// The path as passed by the program, read from user memory.
    #[serde(deserialize_with = "text")]
    pub raw_path: Text,
    /// Kernel flags (`O_*`).
    pub flags: u32,
    /// `mode` argument.
    pub mode: u32,
    /// The `resolve` flags passed to `openat2`.
    pub resolve_flags: u32,
    /// The call created the file, according to the kernel.
    pub created: bool,
    /// The opened file; `None` if the call failed.
    pub file: Option<FileObject>,
    /// The file's real path in the process's root filesystem, if it was opened through a hard link,
    /// bind mount or overlay.
    #[serde(deserialize_with = "or_default")]
    pub real_path: Option<Text>,
    /// Another thread may have replaced the file descriptor before `file` was read.
    #[serde(deserialize_with = "or_default")]
    pub file_uncertain: bool,
    /// Distinguishes the file from deleted files that had the same inode number.
    #[serde(deserialize_with = "or_default")]
    pub inode_generation: u32,
    /// The search for `real_path` reached a limit.
    #[serde(deserialize_with = "or_default")]
    pub real_path_unknown: bool,
    /// The file is empty, and only user memory says whether `O_TRUNC` emptied it.
    #[serde(deserialize_with = "or_default")]
    pub truncation_unknown: bool,
    /// Inode number of the namespace that the file's mount belongs to; 0 if unknown.
    #[serde(deserialize_with = "or_default")]
    pub mount_namespace: u32,
}

/// A socket address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Address {
    /// IPv4 or IPv6; IPv4-mapped addresses are converted to IPv4.
    Ip(IpAddr, u16),
    /// Path of a Unix socket; `@name` for an abstract one, empty for an unnamed one.
    Unix(Text),
    /// An address family that is not decoded.
    Other(u16),
}

/// A socket, read from kernel objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SocketObject {
    /// Address family.
    pub family: u16,
    /// Socket type (`SOCK_*`) without flags.
    pub kind: u16,
    /// Protocol (`IPPROTO_*`).
    pub protocol: u16,
    /// TCP state; 0 for other protocols.
    pub state: u8,
    pub local: Option<Address>,
    pub remote: Option<Address>,
    /// Inode number of the socket.
    pub inode: u64,
    /// For Unix sockets: kernel addresses of this socket and its peer, as in Falco.
    pub unix_pointers: [u64; 2],
}

/// The return values of a `connect` that was interrupted while its TCP connection attempt
/// continues: `EINTR` and `ERESTARTSYS` after a signal, and `ECANCELED` for a canceled io_uring
/// request.
pub const CONNECT_INTERRUPTED: [i64; 3] = [-4, -512, -125];

/// A syscall on a socket.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Network {
    /// Syscall number, such as socket, connect, accept, bind, listen, sendto or recvmsg.
    pub syscall: u32,
    pub result: i64,
    /// The file descriptor argument. This is the listening socket for `accept`, and -1 for
    /// `socket`.
    pub fd: i32,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// The socket behind `fd` or, for `accept` and `socket`, behind the new file descriptor; `None`
    /// if it could not be read.
    pub socket: Option<SocketObject>,
    /// Address argument, read from user memory: passed by the program (connect, bind, sendto,
    /// sendmsg) or returned to it (recvfrom, recvmsg).
    pub address_argument: Option<Address>,
    /// Up to the first 80 bytes of the payload (sendto, sendmsg, recvfrom, recvmsg).
    pub data: Vec<u8>,
    /// The call is a send whose address argument couldn't be read.
    #[serde(deserialize_with = "or_default")]
    pub destination_unreadable: bool,
}

/// A path argument.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserPath {
    /// The directory file descriptor, or -100 (`AT_FDCWD`) for the current directory.
    pub directory_fd: i32,
    /// The directory that `raw` is relative to; empty if `raw` is absolute or the directory's path
    /// was truncated.
    #[serde(deserialize_with = "text")]
    pub directory: Text,
    /// The path as passed by the program, read from user memory.
    #[serde(deserialize_with = "text")]
    pub raw: Text,
}

/// A syscall with one or two paths.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PathCall {
    /// Syscall number (x86-64).
    pub syscall: u32,
    pub result: i64,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// The first path (old path, target, source).
    pub first: UserPath,
    /// The second path (new path, link path, mount point).
    pub second: Option<UserPath>,
    /// For fchmod, fchown and fchdir, the file behind the file descriptor argument. For chdir and
    /// chroot, the new working or root directory.
    pub file: Option<FileObject>,
    /// A string argument: the filesystem type for mount, or the attribute name for the xattr
    /// syscalls.
    #[serde(deserialize_with = "text")]
    pub text: Text,
    /// A path argument couldn't be read.
    #[serde(deserialize_with = "or_default")]
    pub path_unreadable: bool,
    /// The process's root directory, if it isn't the root of the mount namespace.
    #[serde(deserialize_with = "or_default")]
    pub root: Option<Text>,
    /// The call is a rename that replaced a file. This is known only if the file was recently opened.
    #[serde(deserialize_with = "or_default")]
    pub had_target: bool,
}

/// Path arguments that changed between syscall entry and exit.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PathChange {
    /// Syscall number (x86-64).
    pub syscall: u32,
    pub result: i64,
    /// The paths on exit, as reported in the syscall's event; empty for a missing argument.
    pub at_exit: [Text; 2],
    /// The paths on entry.
    pub at_entry: [Text; 2],
}

/// A cgroup was created or removed. Runtimes create a container's cgroup before its first process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupChange {
    /// Inode number of the cgroup's directory.
    pub id: u64,
    /// The cgroup path, in the same form as [`TaskIdentity::cgroup`].
    #[serde(deserialize_with = "text")]
    pub path: Text,
    /// `true` if the cgroup was created, `false` if it was removed.
    pub created: bool,
}

/// A DNS client packet. The event's task is the one that set the socket's destination.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Dns {
    /// The unparsed payload, up to 4096 bytes.
    pub data: Vec<u8>,
    pub server: IpAddr,
    /// `true` if the client received the packet, `false` if it sent it.
    pub is_answer: bool,
    pub is_over_tcp: bool,
    /// Inode number of the socket's network namespace.
    pub net_namespace: u32,
    /// The packet has more messages, which weren't captured.
    #[serde(deserialize_with = "or_default")]
    pub has_more_messages: bool,
}

/// Data sent on an outbound TCP connection. The event's process is the one that opened it, and may
/// have exited. The event's `uid` and `gid` aren't set.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Upload {
    /// Has no inode number, and may have lost its local port if the connection has ended.
    pub socket: SocketObject,
    /// Payload bytes that the peer has acknowledged since the connection's previous event.
    pub bytes: u64,
    pub is_open: bool,
}

/// A file descriptor was duplicated.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Dup {
    /// Syscall number: dup, dup2, dup3 or fcntl.
    pub syscall: u32,
    /// The new file descriptor, or a negative errno.
    pub result: i64,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// The file behind the new file descriptor, unless it is a socket.
    pub file: Option<FileObject>,
    /// The socket behind the new file descriptor, if any.
    pub socket: Option<SocketObject>,
    /// The process's file descriptors after the call. Set only if the call replaced a standard
    /// stream and a rule uses the standard streams.
    #[serde(deserialize_with = "or_default")]
    pub descriptors: Option<Box<OpenDescriptors>>,
}

/// A syscall with numeric arguments.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Scalar {
    /// Syscall number (x86-64).
    pub syscall: u32,
    pub result: i64,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// A short string argument, such as the name for memfd_create and prctl(PR_SET_NAME), or the
    /// module parameters for finit_module and init_module.
    #[serde(deserialize_with = "text")]
    pub text: Text,
    /// The file behind a file descriptor argument (setns, finit_module).
    pub file: Option<FileObject>,
    /// The task after the call, for syscalls that change it (setuid and similar, setns, unshare,
    /// setsid, setpgid, capset, prctl(PR_SET_NAME)).
    pub task: Option<Box<TaskIdentity>>,
}

/// Deserializes a trailing field, falling back to its default for older capture files that don't
/// have it.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// Deserializes a string with at most one allocation instead of serde's two. Used for fields of
/// high-volume events.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
    <&str>::deserialize(deserializer).map(|text| {
        if text.is_empty() {
            Text::default()
        } else {
            text.into()
        }
    })
}
