//! Events as decoded from the records of the BPF programs: the interface between `capture` and
//! `enrich`.
//!
//! A kernel event contains only the data of its record. `enrich` adds user names, ancestors,
//! containers and Falco's parameters. Text is UTF-8; invalid bytes are replaced.

use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize};
pub use tiercel_alert::Text;

/// Ring buffer of a record. Each class has its own, so that frequent events cannot displace
/// important ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Class {
    /// exec, fork, exit, credentials, modules, bpf, ptrace, mounts, namespaces.
    Critical,
    /// Network, unlink, rename, link, chmod, mkdir ...
    Normal,
    /// open and other frequent events.
    Bulk,
}

/// Kernel interface through which the event was caused. Capture files store the position of the
/// variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// The native system call table, or no system call at all.
    Syscall,
    /// The system call table for 32-bit or x32 programs.
    Compat,
    /// io_uring; the task is the one that submitted the request or that owns the ring.
    IoUring,
}

/// An event of a BPF program.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KernelEvent {
    /// Nanoseconds since boot (CLOCK_BOOTTIME).
    pub boot_ns: u64,
    /// CPU on which the event was captured.
    pub cpu: u16,
    pub class: Class,
    /// Position among the events of this CPU and class, starting at 1; a gap means dropped events.
    /// Events of DNS are numbered apart from the others.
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
    /// The kernel interface through which the task caused the event.
    pub entry: Entry,
    /// Data of the event type.
    pub data: KernelEventData,
}

/// Data of a kernel event, one variant for each record type.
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
    /// System calls on sockets.
    Network(Network),
    /// System calls with one or two paths: unlink, rename, link, symlink, chmod, chown, mkdir,
    /// rmdir, mknod, mount, umount, chdir, chroot ...
    Path(PathCall),
    /// dup, dup2, dup3, fcntl(F_DUPFD).
    Dup(Dup),
    /// System calls with numeric arguments and at most one short text: ptrace, setuid ..., setns,
    /// unshare, kill, bpf, memfd_create, init_module, finit_module, userfaultfd, prctl, setsid ...
    Scalar(Scalar),
    /// A path was changed in user memory during a system call; follows the event of that system
    /// call.
    PathChange(PathChange),
    /// A cgroup was created or removed.
    Cgroup(CgroupChange),
    /// A packet was sent to port 53, or received from it.
    Dns(Dns),
}

/// Credentials and identity of a task.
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
    pub group_id: u32,
    /// Process group ID in the task's own PID namespace.
    pub virtual_group_id: u32,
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
    /// Start time of the init process of the task's PID namespace, nanoseconds since boot; 0 if
    /// unknown.
    pub pid_namespace_started_boot_ns: u64,
    /// Path of the task's cgroup in cgroup v2. If that is only the root, the path of its cgroup in
    /// a v1 controller.
    #[serde(deserialize_with = "text")]
    pub cgroup: Text,
    /// Command name (`comm`).
    #[serde(deserialize_with = "text")]
    pub name: Text,
}

/// A program was executed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Exec {
    /// Number of the system call: execve (59), or execveat (322) if it failed. A successful exec
    /// always has 59.
    pub syscall: u32,
    /// 0, or the negative errno of a failed call; in that case only `filename`, `task` and the
    /// credentials are set.
    pub result: i64,
    /// The task after the exec.
    pub task: TaskIdentity,
    /// The path as passed to the system call (`bprm->filename`).
    pub filename: Text,
    /// Path of the executable as resolved by the kernel.
    pub exe_path: Text,
    /// Arguments, up to 4096 bytes in total.
    pub arguments: Vec<Text>,
    /// Environment variables as `KEY=value`, up to 4096 bytes in total; empty unless requested.
    pub environment: Vec<Text>,
    pub cwd: Text,
    /// Device of the executable's file system, encoded as by `stat`.
    pub exe_device: u64,
    /// Inode number of the executable.
    pub exe_inode: u64,
    /// Number of hard links to the executable; 0 if it has been deleted.
    pub exe_links: u32,
    /// Change time of the inode, nanoseconds since the Unix epoch.
    pub exe_changed_ns: u64,
    /// Modification time of the inode, nanoseconds since the Unix epoch.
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
    /// Arguments or environment were longer than the limit.
    pub truncated: bool,
    /// The descriptors of the new program.
    #[serde(deserialize_with = "or_default")]
    pub descriptors: Option<Box<OpenDescriptors>>,
    /// The open descriptors from 3 to 63 that the new program has inherited.
    #[serde(deserialize_with = "or_default")]
    pub inherited: Vec<InheritedDescriptor>,
    /// Generation of the inode. It distinguishes the executable from deleted files that had the
    /// same inode number.
    #[serde(deserialize_with = "or_default")]
    pub exe_generation: u32,
}

/// The type of a descriptor above the standard streams.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InheritedDescriptor {
    pub number: u16,
    /// File type and permission bits (`i_mode`) of the descriptor's file.
    pub mode: u16,
    /// Address family of a socket, otherwise 0.
    pub family: u16,
    /// Start of the name of a file outside a directory tree.
    pub name: Text,
}

/// The descriptors of a process, read from kernel objects.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct OpenDescriptors {
    /// The standard streams that are files.
    pub files: [Option<FileObject>; 3],
    /// The standard streams that are sockets.
    pub sockets: [Option<SocketObject>; 3],
    /// Number of open descriptors.
    pub count: u32,
}

/// A process or thread was created. `pid` and `tid` of the event identify the creator.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Fork {
    /// Number of the system call: clone (56), fork (57), vfork (58), clone3 (435); 0 if unknown.
    pub syscall: u32,
    pub child: TaskIdentity,
    /// Host process ID (tgid) of the new task.
    pub child_pid: u32,
    /// Host thread ID of the new task; equal to `child_pid` for a process.
    pub child_tid: u32,
    /// Start time of the child's thread group leader, nanoseconds since boot.
    pub child_started_boot_ns: u64,
}

/// A thread exited.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Exit {
    /// Exit code, encoded as by wait(2).
    pub code: i32,
    /// This was the last thread, so the whole process has exited.
    pub last_thread: bool,
    /// Host process ID of the process that adopts the children; 0 if unknown.
    pub reaper_pid: u32,
}

/// A file, read from kernel objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileObject {
    /// Path through the mounts, relative to the root of the task's mount namespace. Files outside a
    /// directory tree have a name without a slash: `pipe:[7]`, `socket:[7]`, `ns:[7]`,
    /// `memfd:name`, `anon_inode:[eventfd]`.
    #[serde(deserialize_with = "text")]
    pub path: Text,
    /// The file has been deleted.
    pub deleted: bool,
    /// The path has more components than the BPF program reads; the first ones are missing.
    pub truncated: bool,
    /// Device of the file system, encoded as by `stat`.
    pub device: u64,
    /// Inode number.
    pub inode: u64,
    /// Number of hard links.
    pub links: u32,
    /// `i_mode`: type and permission bits.
    pub mode: u32,
    /// Magic number of the file system (`statfs.f_type`).
    pub filesystem_magic: u32,
    /// The file is in the upper layer of an overlay.
    pub upper_layer: bool,
    /// The file is in a lower layer of an overlay.
    pub lower_layer: bool,
    /// Device and inode number of the file in the layer that the overlay shows.
    pub in_layer: Option<(u64, u64)>,
}

/// open, openat, openat2, creat or open_by_handle_at.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Open {
    /// Number of the system call (x86-64).
    pub syscall: u32,
    /// The new file descriptor, or a negative errno.
    pub result: i64,
    /// File descriptor of the directory; -100 for the current directory.
    pub directory_fd: i32,
    /// Path of the directory to which a relative `given` refers; empty if `given` is absolute.
    #[serde(deserialize_with = "text")]
    pub directory: Text,
    /// The path as passed by the program, read from user memory.
    #[serde(deserialize_with = "text")]
    pub given: Text,
    /// Kernel flags (`O_*`).
    pub flags: u32,
    /// `mode` argument.
    pub mode: u32,
    /// `resolve` flags of `openat2`.
    pub resolve: u32,
    /// The call created the file, according to the kernel.
    pub created: bool,
    /// The opened file; `None` if the call failed.
    pub file: Option<FileObject>,
    /// The file's own path in the root file system of the process, if the file was opened through a
    /// hard link, a bind mount or an overlay.
    #[serde(deserialize_with = "or_default")]
    pub origin: Option<Text>,
    /// Another thread may have replaced the file descriptor before `file` was read.
    #[serde(deserialize_with = "or_default")]
    pub uncertain: bool,
    /// Generation of the inode. It distinguishes the file from deleted files that had the same
    /// inode number.
    #[serde(deserialize_with = "or_default")]
    pub generation: u32,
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

/// Results of `connect` on a TCP socket after which the kernel continues to connect: `EINTR` and
/// `ERESTARTSYS` after a signal, `ECANCELED` for a cancelled io_uring request.
pub const CONNECT_CONTINUES: [i64; 3] = [-4, -512, -125];

/// A system call on a socket.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Network {
    /// Number of the system call, such as socket, connect, accept, bind, listen, sendto or recvmsg.
    pub syscall: u32,
    pub result: i64,
    /// File descriptor argument; for accept the listening socket, for socket -1.
    pub fd: i32,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// The socket of `fd`, or of the new file descriptor for accept and socket; `None` if it could
    /// not be read.
    pub socket: Option<SocketObject>,
    /// Address argument, read from user memory: passed by the program (connect, bind, sendto,
    /// sendmsg) or returned to it (recvfrom, recvmsg).
    pub given: Option<Address>,
    /// First bytes of the data (sendto, sendmsg, recvfrom, recvmsg), at most 80.
    pub data: Vec<u8>,
}

/// A path argument.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserPath {
    /// File descriptor of the directory; -100 for the current directory.
    pub directory_fd: i32,
    /// Path of the directory to which a relative `given` refers; empty if `given` is absolute.
    #[serde(deserialize_with = "text")]
    pub directory: Text,
    /// The path as passed by the program, read from user memory.
    #[serde(deserialize_with = "text")]
    pub given: Text,
}

/// A system call with one or two paths.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PathCall {
    /// Number of the system call (x86-64).
    pub syscall: u32,
    pub result: i64,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// The first path (old path, target, source).
    pub first: UserPath,
    /// The second path (new path, link path, mount point).
    pub second: Option<UserPath>,
    /// For fchmod, fchown and fchdir the file of the file descriptor argument; for chdir and chroot
    /// the new current or root directory.
    pub file: Option<FileObject>,
    /// For mount: the type of the file system.
    #[serde(deserialize_with = "text")]
    pub text: Text,
}

/// Path arguments that differ between the start and the end of a system call.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PathChange {
    /// Number of the system call (x86-64).
    pub syscall: u32,
    pub result: i64,
    /// The paths at the end of the system call, as in its event; empty for a missing argument.
    pub now: [Text; 2],
    /// The paths at the start of the system call.
    pub then: [Text; 2],
}

/// A cgroup was created or removed. Runtimes create the cgroup of a container before its first
/// process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupChange {
    /// Inode number of the cgroup's directory.
    pub id: u64,
    /// Path of the cgroup, in the same form as [`TaskIdentity::cgroup`].
    #[serde(deserialize_with = "text")]
    pub path: Text,
    /// `true` if the cgroup was created, `false` if it was removed.
    pub created: bool,
}

/// A packet of a DNS client. The task of the event has directed the socket to the server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Dns {
    /// The data of the packet, at most 4096 bytes. It is not parsed yet.
    pub data: Vec<u8>,
    pub server: IpAddr,
    /// Whether the client has received the packet. Otherwise it has sent it.
    pub is_answer: bool,
    pub is_over_tcp: bool,
    /// Inode number of the socket's network namespace.
    pub net_namespace: u32,
}

/// A file descriptor was duplicated.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Dup {
    /// Number of the system call: dup, dup2, dup3, fcntl.
    pub syscall: u32,
    /// The new file descriptor, or a negative errno.
    pub result: i64,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// The file of the new file descriptor, if it is not a socket.
    pub file: Option<FileObject>,
    /// The socket of the new file descriptor, if it is one.
    pub socket: Option<SocketObject>,
    /// The descriptors after the call, if it has replaced a standard stream and the rules read
    /// them.
    #[serde(deserialize_with = "or_default")]
    pub descriptors: Option<Box<OpenDescriptors>>,
}

/// A system call with numeric arguments.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Scalar {
    /// Number of the system call (x86-64).
    pub syscall: u32,
    pub result: i64,
    /// Raw arguments.
    pub arguments: [u64; 6],
    /// A short text: name of memfd_create and prctl(PR_SET_NAME), parameters of finit_module and
    /// init_module.
    #[serde(deserialize_with = "text")]
    pub text: Text,
    /// The file of a file descriptor argument (setns, finit_module).
    pub file: Option<FileObject>,
    /// The task after the call, for system calls that change it (setuid and similar, setns,
    /// unshare, setsid, setpgid, capset, prctl(PR_SET_NAME)).
    pub task: Option<Box<TaskIdentity>>,
}

/// Deserialises a field at the end of an event. Older capture files do not contain the field, so it
/// gets its default value there.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// Reads frequent texts of a capture file with at most one allocation; serde would need two.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
    <&str>::deserialize(deserializer).map(|text| {
        if text.is_empty() {
            Text::default()
        } else {
            text.into()
        }
    })
}
