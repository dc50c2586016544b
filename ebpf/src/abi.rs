//! Records that the BPF programs write (`src/bpf/records.h`) and maps that they read
//! (`src/bpf/maps.h`).
//!
//! A record is a fixed-size struct followed by a variable-length tail, and a [`Span`] points into
//! the tail. Each record has a priority class (`CLASS_*`), which selects its ring buffer.
//!
//! The C side uses the same names. `tests/layout.rs` checks every size and offset against the
//! compiled object's BTF.

/// A struct's size and field offsets, for checking against the C definition.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Name of the C struct.
    pub c_name: &'static str,
    /// Size in bytes.
    pub size: usize,
    /// Name and byte offset of each field.
    pub fields: &'static [(&'static str, usize)],
}

/// Declares `#[repr(C)]` structs along with their C names and sizes. Fields must be integers,
/// integer arrays or other structs declared this way, so that every bit pattern is valid.
macro_rules! structures {
    ($($(#[$doc:meta])* $name:ident = $c_name:literal, $size:literal bytes {
        $($(#[$field_doc:meta])* $field:ident: $type:ty,)*
    })*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            #[repr(C)]
            pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

            const _: () = assert!(size_of::<$name>() == $size);

            impl $name {
                /// Reads the struct from the start of `bytes`. Returns `None` if the slice is too
                /// short.
                pub fn read(bytes: &[u8]) -> Option<Self> {
                    if bytes.len() < size_of::<Self>() {
                        return None;
                    }
                    // SAFETY: the length was checked above, `read_unaligned` has no alignment
                    // requirement, and every bit pattern is valid for the field types used with
                    // this macro.
                    Some(unsafe { bytes.as_ptr().cast::<Self>().read_unaligned() })
                }
            }
        )*

        /// The layout of every struct shared with the kernel.
        pub const LAYOUTS: &[Layout] = &[$(Layout {
            c_name: $c_name,
            size: size_of::<$name>(),
            fields: &[$((stringify!($field), std::mem::offset_of!($name, $field)),)*],
        },)*];
    };
}

structures! {
    /// A byte range in a record's variable-length tail.
    Span = "span", 4 bytes {
        /// Offset into the tail.
        offset: u16,
        /// Length in the low 15 bits. The high bit is [`SPAN_TRUNCATED`].
        length: u16,
    }

    /// The header of every record.
    RecordHeader = "record_header", 56 bytes {
        /// Nanoseconds since boot.
        boot_ns: u64,
        /// Sequence number per CPU and class, starting at 1.
        sequence: u64,
        /// Start time of the thread group leader.
        started_boot_ns: u64,
        /// Syscall return value.
        result: i64,
        /// Thread group ID.
        pid: u32,
        /// Thread ID.
        tid: u32,
        /// Effective user ID.
        uid: u32,
        /// Effective group ID.
        gid: u32,
        /// One of `RECORD_*`.
        kind: u16,
        /// Native syscall number, or 0 for fork and exit.
        syscall: u16,
        cpu: u16,
        /// One of `CLASS_*`.
        class: u8,
        /// `HEADER_*` bits.
        flags: u8,
    }

    /// The IDs, credentials and namespaces of a task.
    TaskIdentity = "task_identity", 120 bytes {
        /// Start time of the parent's thread group leader.
        parent_started_boot_ns: u64,
        /// Start time of the init process in the task's PID namespace.
        pid_namespace_started_boot_ns: u64,
        /// Permitted capabilities.
        cap_permitted: u64,
        /// Effective capabilities.
        cap_effective: u64,
        /// Inheritable capabilities.
        cap_inheritable: u64,
        /// Thread group ID of the real parent.
        parent_pid: u32,
        /// Thread group ID in the task's own PID namespace.
        virtual_pid: u32,
        /// Thread ID in the task's own PID namespace.
        virtual_tid: u32,
        /// Session ID in the task's own PID namespace.
        session_id: u32,
        group_id: u32,
        /// Process group ID in the task's own PID namespace.
        virtual_group_id: u32,
        /// Controlling terminal, encoded as in stat(2).
        tty: u32,
        /// Audit user ID.
        login_uid: u32,
        /// Effective user ID.
        uid: u32,
        /// Effective group ID.
        gid: u32,
        /// Inode number of the PID namespace.
        pid_namespace: u32,
        /// Inode number of the mount namespace.
        mount_namespace: u32,
        /// Inode number of the network namespace.
        net_namespace: u32,
        /// Inode number of the user namespace.
        user_namespace: u32,
        /// Cgroup path components, leaf first.
        cgroup: Span,
        /// 1 if the other fields are set.
        present: u32,
        /// NUL-terminated command name.
        name: [u8; 16],
    }

    /// A file, as read from the kernel's own structures.
    FileObject = "file_object", 40 bytes {
        /// Device, encoded as in stat(2).
        device: u64,
        /// Inode number.
        inode: u64,
        /// Hard link count.
        links: u32,
        /// File type and permission bits (`i_mode`).
        mode: u32,
        /// Filesystem magic number (`s_magic`).
        filesystem_magic: u32,
        /// `FILE_*` bits.
        flags: u32,
        /// Path components, leaf first.
        path: Span,
        /// The [`FileIdentity`] of the underlying file in its overlayfs layer.
        layer: Span,
    }

    /// Identity of a file on this host.
    FileIdentity = "file_identity", 16 bytes {
        /// Device, encoded as in stat(2).
        device: u64,
        /// Inode number.
        inode: u64,
    }

    /// A path as passed from user space.
    UserPath = "user_path", 16 bytes {
        /// Directory file descriptor.
        directory_fd: i32,
        /// `USER_PATH_*` bits.
        flags: u32,
        /// The raw path argument.
        raw: Span,
        /// Components of the base directory for a relative path, leaf first.
        directory: Span,
    }

    /// A socket, as read from the kernel's own structures.
    SocketObject = "socket_object", 80 bytes {
        /// Inode number.
        inode: u64,
        /// Kernel address of a Unix socket.
        unix_self: u64,
        /// Kernel address of a Unix socket's peer.
        unix_peer: u64,
        /// Address family.
        family: u16,
        /// Socket type (`SOCK_*`).
        kind: u16,
        /// Protocol (`IPPROTO_*`).
        protocol: u16,
        /// TCP state.
        state: u8,
        /// 1 if the other fields are set.
        present: u8,
        /// Local port, host byte order.
        local_port: u16,
        /// Remote port, host byte order.
        remote_port: u16,
        /// Local address of a Unix socket, as a raw `sockaddr_un`.
        unix_local: Span,
        /// Remote address of a Unix socket, as a raw `sockaddr_un`.
        unix_remote: Span,
        padding: u32,
        /// IPv4 in the first four bytes, or IPv6.
        local_address: [u8; 16],
        /// IPv4 in the first four bytes, or IPv6.
        remote_address: [u8; 16],
    }

    /// A process's file descriptors. All zero if they weren't captured.
    Descriptors = "descriptors", 16 bytes {
        /// The standard streams. A span's length indicates whether it holds a [`FileObject`] or a
        /// [`SocketObject`].
        streams: [Span; 3],
        /// Number of open descriptors.
        count: u32,
    }

    /// Type information for a file descriptor other than the standard streams.
    InheritedDescriptor = "inherited_descriptor", 20 bytes {
        number: u16,
        /// File type and permission bits (`i_mode`) of the descriptor's file.
        mode: u16,
        /// Address family of a socket, otherwise 0.
        family: u16,
        /// Name of an anonymous file, such as an eventfd, truncated or NUL-padded to fit.
        name: [u8; 14],
    }

    /// A successful or failed exec.
    ExecRecord = "exec_record", 280 bytes {
        header: RecordHeader,
        /// The task at syscall exit.
        task: TaskIdentity,
        /// The executable.
        exe: FileObject,
        /// The executable's ctime, in nanoseconds since the epoch.
        exe_changed_ns: u64,
        /// The executable's mtime, in nanoseconds since the epoch.
        exe_modified_ns: u64,
        /// The path as passed to the system call.
        filename: Span,
        /// NUL-terminated arguments.
        arguments: Span,
        /// NUL-terminated environment variables.
        environment: Span,
        /// Working directory components, leaf first.
        cwd: Span,
        /// `EXEC_*` bits.
        flags: u32,
        /// An [`InheritedDescriptor`] for each open descriptor from 3 to 63.
        inherited: Span,
        /// The new program's file descriptors.
        descriptors: Descriptors,
        /// `i_generation` of the executable.
        exe_generation: u32,
        /// Empty unless the executable is a hard link or a bind mount.
        exe_original_name: Span,
    }

    /// Creation of a process or thread.
    ForkRecord = "fork_record", 208 bytes {
        /// Describes the calling task.
        header: RecordHeader,
        child: TaskIdentity,
        /// Start time of the child's thread group leader.
        child_started_boot_ns: u64,
        /// Thread group ID of the child.
        child_pid: u32,
        /// Thread ID of the child.
        child_tid: u32,
        /// Nesting depth of the child's PID namespace.
        child_pid_level: u32,
        /// The low 32 `CLONE_*` bits.
        flags: u32,
        /// A [`SocketObject`], if the creator has one thread and one accepted connection.
        connection: Span,
        padding: u32,
    }

    /// A thread exit.
    ExitRecord = "exit_record", 72 bytes {
        header: RecordHeader,
        /// Status as in wait(2).
        code: i32,
        /// The process that adopts the exiting thread's children.
        reaper_pid: u32,
        /// 1 if this was the last live thread in its group.
        last_thread: u32,
        padding: u32,
    }

    /// A syscall in the `open` family.
    OpenRecord = "open_record", 152 bytes {
        header: RecordHeader,
        path: UserPath,
        /// The `O_*` flags.
        flags: u32,
        /// Mode argument.
        mode: u32,
        /// The `RESOLVE_*` flags passed to `openat2`.
        resolve: u32,
        /// 1 if the call created the file.
        created: u32,
        /// The opened file.
        file: FileObject,
        /// Components of an alternate path to the same file, leaf first.
        real_path: Span,
        /// 1 if another thread may have replaced the descriptor before `file` was read.
        uncertain: u32,
        /// `i_generation` of the file.
        generation: u32,
        /// 1 if the file is empty, and only user memory says whether `O_TRUNC` emptied it.
        truncation_unknown: u32,
        /// Inode number of the namespace that the file's mount belongs to. 0 if there is
        /// none, or if the process is in the host's namespaces.
        mount_namespace: u32,
        padding: u32,
    }

    /// A socket call.
    NetworkRecord = "network_record", 200 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        /// File descriptor argument, or -1 if there is none.
        fd: i32,
        /// The raw sockaddr from user memory.
        raw: Span,
        /// The first bytes of the payload.
        data: Span,
        padding: u32,
        socket: SocketObject,
    }

    /// A call with one or two paths.
    PathRecord = "path_record", 192 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        first: UserPath,
        second: UserPath,
        /// The file that the descriptor argument refers to, or the working or root directory after
        /// the call.
        file: FileObject,
        /// String argument.
        text: Span,
        /// Components of the process's root directory, leaf first.
        root: Span,
        /// Nonzero if a rename is known to have replaced a file.
        had_target: u32,
        padding: u32,
    }

    /// A call that duplicates a file descriptor.
    DupRecord = "dup_record", 240 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        /// The file that the new descriptor refers to.
        file: FileObject,
        /// The socket that the new descriptor refers to.
        socket: SocketObject,
        /// The descriptors after the call. See [`PLAN_DESCRIPTORS`].
        descriptors: Descriptors,
    }

    /// A call with numeric arguments.
    ScalarRecord = "scalar_record", 272 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        /// The file that the descriptor argument refers to.
        file: FileObject,
        /// The task at syscall exit.
        task: TaskIdentity,
        /// String argument.
        text: Span,
        padding: u32,
    }

    /// A library that may not be installed software.
    LibraryRecord = "library_record", 72 bytes {
        header: RecordHeader,
        /// Inode change time, nanoseconds since the Unix epoch.
        changed_ns: u64,
        /// [`EXEC_ROOT_OWNED`], [`EXEC_USER_MOUNT`] or 0.
        location: u32,
        /// [`FILE_UPPER_LAYER`], [`FILE_LOWER_LAYER`] or 0.
        layer: u32,
    }

    /// Paths that changed while the call was running.
    PathChangeRecord = "path_change_record", 72 bytes {
        header: RecordHeader,
        /// The paths at syscall exit.
        at_exit: [Span; 2],
        /// The paths at syscall entry.
        at_entry: [Span; 2],
    }

    /// A running process, as listed by the iterator.
    RunningProcess = "running_process", 32 bytes {
        /// Start time of the process's thread group leader.
        started_boot_ns: u64,
        /// Inode number of the executable; 0 if the process has no executable.
        exe_inode: u64,
        /// Thread group ID.
        pid: u32,
        /// Thread group ID of the real parent.
        parent_pid: u32,
        /// `FILE_UPPER_LAYER`, `FILE_LOWER_LAYER` and `FILE_DELETED`.
        exe_flags: u32,
        padding: u32,
    }

    /// Creation or removal of a cgroup directory.
    CgroupRecord = "cgroup_record", 72 bytes {
        /// Describes the task that created or removed the cgroup.
        header: RecordHeader,
        /// Inode number of the directory.
        id: u64,
        /// Cgroup path components, leaf first.
        path: Span,
        /// 1 if created, 0 if removed.
        created: u32,
    }

    /// A DNS message sent or received by a process.
    DnsRecord = "dns_record", 88 bytes {
        /// Describes the task that most recently set the socket's destination to a DNS server.
        header: RecordHeader,
        /// An IPv6 or IPv4-mapped address.
        server: [u8; 16],
        /// The packet payload. Over TCP, it usually starts with a length prefix.
        message: Span,
        /// Inode number of the socket's network namespace.
        net_namespace: u32,
        /// `DNS_*` bits.
        flags: u32,
        padding: u32,
    }

    /// Data sent on an outbound TCP connection.
    UploadRecord = "upload_record", 152 bytes {
        /// Identifies the process that opened the connection, but has no user or group.
        header: RecordHeader,
        socket: SocketObject,
        /// Payload bytes that the peer has acknowledged since the connection's previous record.
        bytes: u64,
        is_open: u32,
        padding: u32,
    }

    /// Describes how to record a syscall. Arguments are identified by position, with
    /// `ARGUMENT_NONE` for any that the call doesn't take.
    CallPlan = "call_plan", 20 bytes {
        /// One of `HANDLER_*`.
        handler: u8,
        /// One of `CLASS_*`.
        class: u8,
        /// One of `FILTER_*`.
        filter: u8,
        /// `PLAN_*` bits.
        flags: u8,
        /// Position of the first path's directory descriptor, or `DIRECTORY_CWD`.
        first_directory: i8,
        first_path: i8,
        /// Position of the second path's directory descriptor, or `DIRECTORY_CWD`.
        second_directory: i8,
        second_path: i8,
        /// Position of the descriptor argument, or `FILE_CWD` or `FILE_ROOT`.
        fd: i8,
        /// Position of a string argument.
        text: i8,
        /// Position of the socket address. The next argument is its length.
        address: i8,
        /// Position of the data buffer. The next argument is its length.
        data: i8,
        /// Position of the `struct msghdr`.
        message: i8,
        /// Position of the `O_*` flags.
        open_flags: i8,
        /// Position of the `open` mode argument.
        open_mode: i8,
        /// Position of the `struct open_how`.
        open_how: i8,
        /// The x86-64 syscall number. Records use it on every architecture.
        number: u16,
        /// One-based index of the call's [`ValueFilter`], or 0 for no filter.
        values: u16,
    }

    /// A row in the syscall table, which is indexed by syscall number.
    CallRow = "call_row", 24 bytes {
        /// The plan for the 64-bit syscall with this number.
        plan: CallPlan,
        /// The row that holds the plan for the 32-bit syscall with this number.
        compat: u16,
        padding: u16,
    }

    /// Per-CPU counters, by class.
    ClassCounters = "class_counters", 96 bytes {
        /// Captured records, including dropped and rate-limited ones.
        captured: [u64; 3],
        /// Records dropped because the ring buffer was full.
        dropped: [u64; 3],
        /// Bulk records that exceeded their cgroup's rate limit.
        rate_limited: u64,
        /// Processes that aren't captured because `scope_tree`, the map of PIDs to capture, was
        /// full.
        untracked: u64,
        /// Calls filtered out because no rule can match them: `[by value, by path]`.
        filtered: [u64; 2],
        /// The number of times a standby program ran a main program that the kernel had skipped.
        /// See `preemption.h`.
        reruns: u64,
        /// Connections whose bytes aren't counted, because too many were open.
        unmeasured_connections: u64,
    }

    /// A bitmask test on an argument, used to narrow down a [`ValueFilter`]'s alternatives.
    BitTest = "bit_test", 8 bytes {
        /// If the argument has any of these bits set, all alternatives remain possible.
        any: u32,
        /// The alternatives that remain possible if the argument has none of the bits in `any`.
        otherwise: u32,
    }

    /// The [`ValueFilter`] alternatives that remain possible for a port range.
    PortRange = "port_range", 8 bytes {
        /// The first port.
        first: u16,
        /// The last port, inclusive.
        last: u16,
        alternatives: u32,
    }

    /// Lookup tables that decide whether any rule can match a syscall.
    ///
    /// The rules for the syscall are reduced to a condition of the form `A or B or ...`. Each
    /// operand of the `or` is called an *alternative* and is represented by one bit. Each table
    /// maps a property of the call, such as its errno, to a mask of the alternatives that can still
    /// match. If the resulting masks have no bit in common, the call isn't recorded.
    ValueFilter = "value_filter", 1076 bytes {
        /// Possible alternatives by errno, with 0 for success. An out-of-range errno allows all
        /// alternatives.
        by_errno: [u32; 160],
        /// Possible alternatives by the value that `choice` selects. The last entry also applies to
        /// all larger values.
        by_choice: [u32; 64],
        /// Bitmask tests on `bits_argument`.
        bits: [BitTest; 4],
        /// Possible alternatives by local and remote port. A range without alternatives is unused.
        ports: [PortRange; 16],
        /// Alternatives that do not depend on a port.
        without_port: u32,
        /// Alternatives that require a container.
        in_containers: u32,
        /// Alternatives that do not depend on a path.
        without_path: u32,
        /// Alternatives that require a transfer to change its socket's peer.
        with_new_peer: u32,
        /// Position of the argument for `by_choice`, or [`CHOICE_RESULT`],
        /// [`CHOICE_MESSAGE_ADDRESS`] or [`ARGUMENT_NONE`].
        choice: i8,
        /// Position of the argument that `bits` tests, or [`ARGUMENT_NONE`].
        bits_argument: i8,
        /// One-based index into the trigram map, or 0 if the filter doesn't depend on paths.
        trigrams: u16,
    }

    /// Maps a path's trigrams (three-byte substrings) to the [`ValueFilter`] alternatives that
    /// remain possible.
    PathTrigrams = "path_trigrams", 32768 bytes {
        /// Masks of alternatives, indexed by trigram hash. Each path pattern is represented by two
        /// trigrams. The low 32 bits mark the alternatives whose first trigram matches, and the
        /// high 32 bits do the same for the second.
        alternatives: [u64; 4096],
    }

    /// A cgroup's drop counters and rate limiter state.
    CgroupAccount = "cgroup_account", 56 bytes {
        /// The time up to which each class's rate limit budget is spent, in nanoseconds since boot.
        used_until_ns: [u64; 3],
        /// Bulk records that were dropped because they exceeded the cgroup's rate limit.
        rate_limited: u64,
        /// Records dropped because the ring buffer was full, by class.
        dropped: [u64; 3],
    }
}

/// Flag in [`Span::length`]: the data was truncated or couldn't be read in full.
pub const SPAN_TRUNCATED: u16 = 0x8000;

/// [`RecordHeader::kind`] of an [`ExecRecord`].
pub const RECORD_EXEC: u16 = 1;
/// [`RecordHeader::kind`] of a [`ForkRecord`].
pub const RECORD_FORK: u16 = 2;
/// [`RecordHeader::kind`] of an [`ExitRecord`].
pub const RECORD_EXIT: u16 = 3;
/// [`RecordHeader::kind`] of an [`OpenRecord`].
pub const RECORD_OPEN: u16 = 4;
/// [`RecordHeader::kind`] of a [`NetworkRecord`].
pub const RECORD_NETWORK: u16 = 5;
/// [`RecordHeader::kind`] of a [`PathRecord`].
pub const RECORD_PATH: u16 = 6;
/// [`RecordHeader::kind`] of a [`DupRecord`].
pub const RECORD_DUP: u16 = 7;
/// [`RecordHeader::kind`] of a [`ScalarRecord`].
pub const RECORD_SCALAR: u16 = 8;
/// [`RecordHeader::kind`] of a [`PathChangeRecord`].
pub const RECORD_PATH_CHANGE: u16 = 9;
/// [`RecordHeader::kind`] of a [`CgroupRecord`].
pub const RECORD_CGROUP: u16 = 10;
/// [`RecordHeader::kind`] of a [`DnsRecord`].
pub const RECORD_DNS: u16 = 11;
/// [`RecordHeader::kind`] of a [`LibraryRecord`].
pub const RECORD_LIBRARY: u16 = 12;
/// [`RecordHeader::kind`] of an [`UploadRecord`].
pub const RECORD_UPLOAD: u16 = 13;

/// [`DnsRecord::flags`]: the message was received rather than sent.
pub const DNS_ANSWER: u32 = 1;
/// [`DnsRecord::flags`]: the message used TCP rather than UDP.
pub const DNS_OVER_TCP: u32 = 2;
/// [`DnsRecord::flags`]: the packet has more messages, which weren't captured.
pub const DNS_MORE_MESSAGES: u32 = 4;

/// The `counters` map index for programs that can run in an interrupt. All others use index 0.
pub const NETWORK_COUNTERS_INDEX: u32 = 1;

/// [`RecordHeader::flags`]: the call used the 32-bit system call table.
pub const HEADER_COMPAT: u8 = 1;
/// [`RecordHeader::flags`]: an io_uring request.
pub const HEADER_IO_URING: u8 = 2;
/// [`RecordHeader::flags`]: the arguments came from user memory, through `socketcall`.
pub const HEADER_SOCKETCALL: u8 = 4;

/// [`FileObject::flags`]: the other fields are set.
pub const FILE_PRESENT: u32 = 1;
/// [`FileObject::flags`]: the file was deleted.
pub const FILE_DELETED: u32 = 2;
/// [`FileObject::flags`]: the file isn't in any directory tree, so its path is a single name with no slash.
pub const FILE_ROOTLESS: u32 = 4;
/// [`FileObject::flags`]: the file is in the upper layer of an overlay.
pub const FILE_UPPER_LAYER: u32 = 8;
/// [`FileObject::flags`]: the file is in a lower layer of an overlay.
pub const FILE_LOWER_LAYER: u32 = 16;

/// [`UserPath::flags`]: the other fields are set.
pub const USER_PATH_PRESENT: u32 = 1;
/// [`UserPath::flags`]: the path is relative and `directory` is set.
pub const USER_PATH_RELATIVE: u32 = 2;
/// [`UserPath::flags`]: the path couldn't be read. Only set in a [`PathRecord`].
pub const USER_PATH_UNREADABLE: u32 = 4;

/// [`ExecRecord::flags`]: the user could write to the executable.
pub const EXEC_WRITABLE: u32 = 1;
/// [`ExecRecord::flags`]: the executable was created by memfd_create.
pub const EXEC_FROM_MEMFD: u32 = 2;
/// [`ExecRecord::flags`]: the exec gained privileges through setuid, setgid or file capabilities.
pub const EXEC_PRIVILEGED: u32 = 4;
/// [`ExecRecord::flags`]: only root can write to the executable and its directories.
pub const EXEC_ROOT_OWNED: u32 = 8;
/// [`ExecRecord::flags`]: an unprivileged user may have mounted the executable.
pub const EXEC_USER_MOUNT: u32 = 16;
/// [`ExecRecord::flags`]: the executable is outside the process's mount namespace.
pub const EXEC_DETACHED: u32 = 32;
/// [`ExecRecord::flags`]: another process controls this one with ptrace.
pub const EXEC_TRACED: u32 = 64;

/// The class for rare records that must not be lost.
pub const CLASS_CRITICAL: u8 = 0;
/// The class for most records.
pub const CLASS_NORMAL: u8 = 1;
/// The class for high-volume records.
pub const CLASS_BULK: u8 = 2;
/// The [`CallPlan::class`] for frequent process records. These records go to the critical ring
/// buffer until they reach their quota, then spill over to the normal ring buffer. This class never
/// appears in a record header.
pub const CLASS_PROCESS: u8 = 3;

/// [`CallPlan::handler`]: the call is not captured.
pub const HANDLER_NONE: u8 = 0;
/// [`CallPlan::handler`]: failed execve and execveat.
pub const HANDLER_FAILED_EXEC: u8 = 1;
/// [`CallPlan::handler`]: writes an [`OpenRecord`].
pub const HANDLER_OPEN: u8 = 2;
/// [`CallPlan::handler`]: writes a [`NetworkRecord`].
pub const HANDLER_NETWORK: u8 = 3;
/// [`CallPlan::handler`]: writes a [`PathRecord`].
pub const HANDLER_PATH: u8 = 4;
/// [`CallPlan::handler`]: writes a [`DupRecord`].
pub const HANDLER_DUP: u8 = 5;
/// [`CallPlan::handler`]: writes a [`ScalarRecord`].
pub const HANDLER_SCALAR: u8 = 6;
/// [`CallPlan::handler`]: writes a [`LibraryRecord`].
pub const HANDLER_LIBRARY: u8 = 7;

/// [`CallPlan::filter`]: every call.
pub const FILTER_NONE: u8 = 0;
/// [`CallPlan::filter`]: fcntl with F_DUPFD or F_DUPFD_CLOEXEC.
pub const FILTER_FCNTL_DUP: u8 = 1;
/// [`CallPlan::filter`]: prctl with PR_SET_NAME or PR_SET_CHILD_SUBREAPER.
pub const FILTER_PRCTL: u8 = 2;

/// [`CallPlan::flags`]: the record includes the task's identity at syscall exit.
pub const PLAN_TASK: u8 = 1;
/// [`CallPlan::flags`]: the call receives data. If it has an address length argument, that
/// argument is a pointer.
pub const PLAN_RECEIVES: u8 = 2;
/// [`CallPlan::flags`]: the socket comes from the returned descriptor.
pub const PLAN_RESULT_SOCKET: u8 = 4;
/// [`CallPlan::flags`]: the message argument is an array of `struct mmsghdr`, and the call returns the message count.
pub const PLAN_MMSG: u8 = 8;
/// [`CallPlan::flags`]: the paths are compared with their values at syscall entry.
pub const PLAN_COMPARE_PATHS: u8 = 16;

/// [`CallPlan::flags`]: the call may move a process from a container into the host's namespaces.
pub const PLAN_JOINS_HOST: u8 = 32;

/// [`CallPlan::flags`]: the call connects its socket argument.
pub const PLAN_CONNECTS: u8 = 64;

/// [`CallPlan::flags`]: a call that replaces a standard stream bypasses filtering, and its record includes the descriptors.
pub const PLAN_DESCRIPTORS: u8 = 128;

/// The call has no such argument.
pub const ARGUMENT_NONE: i8 = -1;
/// [`ValueFilter::choice`]: the call's return value.
pub const CHOICE_RESULT: i8 = 6;
/// [`ValueFilter::choice`]: the user-space pointer to the message's destination address, or 0 if there isn't one.
pub const CHOICE_MESSAGE_ADDRESS: i8 = 7;
/// Relative paths are resolved against the current directory.
pub const DIRECTORY_CWD: i8 = -2;
/// [`CallPlan::fd`]: the current directory after the call.
pub const FILE_CWD: i8 = -2;
/// [`CallPlan::fd`]: the root directory after the call.
pub const FILE_ROOT: i8 = -3;

/// [`CallRow::compat`]: no captured call has this number in the 32-bit table.
pub const COMPAT_NONE: u16 = 0xffff;
/// [`CallRow::compat`]: socketcall, which multiplexes the socket calls.
pub const COMPAT_SOCKETCALL: u16 = 0xfffe;

/// Size of the system call table.
pub const SYSCALLS_MAX: u32 = 576;
/// Size of the value filter map. It's double-buffered: one half is active while the agent writes
/// the other.
pub const VALUE_FILTERS_MAX: u32 = 256;
/// Size of the trigram map. It's double-buffered: one half is active while the agent writes the
/// other.
pub const TRIGRAMS_MAX: u32 = 16;

/// A synthetic open flag for filters to test. It's set unless the call definitely opened a
/// directory.
pub const BIT_NOT_DIRECTORY: u32 = 1 << 4;

/// Size of the socketcall table.
pub const SOCKETCALLS_MAX: u32 = 32;
/// Size of the io_uring operation table.
pub const URING_OPCODES_MAX: u32 = 128;
