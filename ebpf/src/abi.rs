//! Records that the BPF programs write (`src/bpf/records.h`) and maps that they read
//! (`src/bpf/maps.h`).
//!
//! A record is a fixed part followed by a tail of bytes; a [`Span`] refers to a part of the tail.
//! The C side uses the same names; `tests/layout.rs` compares every size and offset with the BTF of
//! the compiled object.

/// Size and fields of a structure, for the comparison with the C side.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Name of the C structure.
    pub c_name: &'static str,
    /// Size in bytes.
    pub size: usize,
    /// (name, offset in bytes) of each field.
    pub fields: &'static [(&'static str, usize)],
}

/// Declares `#[repr(C)]` structures with their C name and size. Fields are integers, arrays of
/// integers or such structures, so that every sequence of bytes is a valid value.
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
                /// Reads the structure from the start of `bytes`; returns `None` if they are too
                /// short.
                pub fn read(bytes: &[u8]) -> Option<Self> {
                    if bytes.len() < size_of::<Self>() {
                        return None;
                    }
                    // SAFETY: the length was checked just above, any alignment is allowed by
                    // `read_unaligned`, and the macro admits only fields for which every bit
                    // pattern is valid.
                    Some(unsafe { bytes.as_ptr().cast::<Self>().read_unaligned() })
                }
            }
        )*

        /// The layout of every structure that is shared with the kernel.
        pub const LAYOUTS: &[Layout] = &[$(Layout {
            c_name: $c_name,
            size: size_of::<$name>(),
            fields: &[$((stringify!($field), std::mem::offset_of!($name, $field)),)*],
        },)*];
    };
}

structures! {
    /// A range of bytes in the tail, which is the variable part of a record.
    Span = "span", 4 bytes {
        /// Start in the tail.
        offset: u16,
        /// Length in the lower 15 bits; the highest bit is [`SPAN_CUT`].
        length: u16,
    }

    /// The header of every record.
    RecordHeader = "record_header", 56 bytes {
        /// Nanoseconds since boot.
        boot_ns: u64,
        /// Sequence number of the record within its CPU and class, from 1.
        sequence: u64,
        /// Start of the thread group leader.
        started_boot_ns: u64,
        /// Result of the call.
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
        /// Number of the call in the native table; 0 for fork and exit.
        syscall: u16,
        cpu: u16,
        /// One of `CLASS_*`.
        class: u8,
        /// `HEADER_*` bits.
        flags: u8,
    }

    /// The IDs, credentials and namespaces of a task.
    TaskIdentity = "task_identity", 120 bytes {
        /// Start of the parent's thread group leader.
        parent_started_boot_ns: u64,
        /// Start time of the init process of the task's PID namespace.
        pid_namespace_started_boot_ns: u64,
        /// Permitted capabilities.
        cap_permitted: u64,
        /// Effective capabilities.
        cap_effective: u64,
        /// Inheritable capabilities.
        cap_inheritable: u64,
        /// Thread group of the real parent.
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
        /// Cgroup path as names from the leaf to the root.
        cgroup: Span,
        /// 1 if the other fields are set.
        present: u32,
        /// Command name, terminated by a zero byte.
        name: [u8; 16],
    }

    /// A file, as read from the kernel's own structures.
    FileObject = "file_object", 40 bytes {
        /// Device, encoded as in stat(2).
        device: u64,
        /// Inode number.
        inode: u64,
        /// Hard links.
        links: u32,
        /// File type and permission bits (`i_mode`).
        mode: u32,
        /// Magic number of the file system (`s_magic`).
        filesystem_magic: u32,
        /// `FILE_*` bits.
        flags: u32,
        /// Path as names from the leaf to the root.
        path: Span,
        /// A [`FileIdentity`] of the file in the overlay's layer.
        layer: Span,
    }

    /// Identity of a file on this host.
    FileIdentity = "file_identity", 16 bytes {
        /// Device, encoded as in stat(2).
        device: u64,
        /// Inode number.
        inode: u64,
    }

    /// A path as the program passed it.
    GivenPath = "given_path", 16 bytes {
        /// Directory descriptor.
        directory_fd: i32,
        /// `GIVEN_*` bits.
        flags: u32,
        /// The text of the path argument.
        given: Span,
        /// The directory of a relative path, as names from the leaf to the root.
        directory: Span,
    }

    /// A socket, as read from the kernel's own structures.
    SocketObject = "socket_object", 80 bytes {
        /// Inode number.
        inode: u64,
        /// Kernel address of a Unix socket.
        unix_self: u64,
        /// Kernel address of the peer of a Unix socket.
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
        /// Local address of a Unix socket, as the bytes of a `sockaddr_un`.
        unix_local: Span,
        /// Remote address of a Unix socket, as the bytes of a `sockaddr_un`.
        unix_remote: Span,
        padding: u32,
        /// IPv4 in the first four bytes, or IPv6.
        local_address: [u8; 16],
        /// IPv4 in the first four bytes, or IPv6.
        remote_address: [u8; 16],
    }

    /// The descriptors of a process; all zero if they were not captured.
    Descriptors = "descriptors", 16 bytes {
        /// The standard streams. The length of a span shows whether it holds a [`FileObject`] or a
        /// [`SocketObject`].
        streams: [Span; 3],
        /// Number of open descriptors.
        count: u32,
    }

    /// The type of a descriptor above the standard streams.
    InheritedDescriptor = "inherited_descriptor", 20 bytes {
        number: u16,
        /// File type and permission bits (`i_mode`) of the descriptor's file.
        mode: u16,
        /// Address family of a socket, otherwise 0.
        family: u16,
        /// The start of the name of an anonymous file, such as an eventfd, padded with zero bytes.
        name: [u8; 14],
    }

    /// A successful or failed execution of a program.
    ExecRecord = "exec_record", 280 bytes {
        header: RecordHeader,
        /// The task at the end of the call.
        task: TaskIdentity,
        /// The executable.
        exe: FileObject,
        /// Change time of the executable's inode, nanoseconds since the epoch.
        exe_changed_ns: u64,
        /// Modification time of the executable's inode, nanoseconds since the epoch.
        exe_modified_ns: u64,
        /// The path as passed to the system call.
        filename: Span,
        /// Arguments, each terminated by a zero byte.
        arguments: Span,
        /// Environment, each entry terminated by a zero byte.
        environment: Span,
        /// Current directory as names from the leaf to the root.
        cwd: Span,
        /// `EXEC_*` bits.
        flags: u32,
        /// An [`InheritedDescriptor`] for each open descriptor from 3 to 63.
        inherited: Span,
        /// The descriptors of the new program.
        descriptors: Descriptors,
        /// `i_generation` of the executable.
        exe_generation: u32,
        padding: u32,
    }

    /// Creation of a process or thread.
    ForkRecord = "fork_record", 192 bytes {
        /// Header of the creator.
        header: RecordHeader,
        child: TaskIdentity,
        /// Start time of the child's thread group leader.
        child_started_boot_ns: u64,
        /// Thread group ID of the child.
        child_pid: u32,
        /// Thread ID of the child.
        child_tid: u32,
    }

    /// Exit of a thread.
    ExitRecord = "exit_record", 72 bytes {
        header: RecordHeader,
        /// Status as in wait(2).
        code: i32,
        /// The process that adopts the children of the exiting thread.
        reaper_pid: u32,
        /// 1 if no thread of the group is alive.
        last_thread: u32,
        padding: u32,
    }

    /// A call of the open family.
    OpenRecord = "open_record", 144 bytes {
        header: RecordHeader,
        path: GivenPath,
        /// The `O_*` flags of the call.
        flags: u32,
        /// Mode argument.
        mode: u32,
        /// The `RESOLVE_*` flags of `openat2`.
        resolve: u32,
        /// 1 if the call created the file.
        created: u32,
        /// The opened file.
        file: FileObject,
        /// Another path of the file, as names from the leaf to the root.
        origin: Span,
        /// 1 if another thread may have replaced the descriptor before `file` was read.
        uncertain: u32,
        /// `i_generation` of the file.
        generation: u32,
        padding: u32,
    }

    /// A socket call.
    NetworkRecord = "network_record", 200 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        /// Descriptor argument, -1 if there is none.
        fd: i32,
        /// Bytes of the sockaddr in user memory.
        given: Span,
        /// First bytes of the data.
        data: Span,
        padding: u32,
        socket: SocketObject,
    }

    /// A call with one or two paths.
    PathRecord = "path_record", 184 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        first: GivenPath,
        second: GivenPath,
        /// File of a descriptor argument, or the current or root directory after the call.
        file: FileObject,
        /// Text argument.
        text: Span,
        padding: u32,
    }

    /// Duplication of a descriptor.
    DupRecord = "dup_record", 240 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        /// The file of the new descriptor.
        file: FileObject,
        /// The socket of the new descriptor.
        socket: SocketObject,
        /// The descriptors after the call, see [`PLAN_DESCRIPTORS`].
        descriptors: Descriptors,
    }

    /// A call with numeric arguments.
    ScalarRecord = "scalar_record", 272 bytes {
        header: RecordHeader,
        arguments: [u64; 6],
        /// File of a descriptor argument.
        file: FileObject,
        /// The task at the end of the call.
        task: TaskIdentity,
        /// Text argument.
        text: Span,
        padding: u32,
    }

    /// Paths that changed while the call was running.
    PathChangeRecord = "path_change_record", 72 bytes {
        header: RecordHeader,
        /// The paths at the end of the call.
        now: [Span; 2],
        /// The paths at the start of the call.
        then: [Span; 2],
    }

    /// A running process, as listed by the iterator.
    RunningProcess = "running_process", 32 bytes {
        /// Start time of the process's thread group leader.
        started_boot_ns: u64,
        /// Inode number of the executable; 0 if the process has no executable.
        exe_inode: u64,
        /// Thread group.
        pid: u32,
        /// Thread group of the real parent.
        parent_pid: u32,
        /// `FILE_UPPER_LAYER` or `FILE_LOWER_LAYER` if the executable is on an overlay.
        exe_layer: u32,
        padding: u32,
    }

    /// Creation or removal of a cgroup directory.
    CgroupRecord = "cgroup_record", 72 bytes {
        /// Header of the task that created or removed the cgroup.
        header: RecordHeader,
        /// Inode number of the directory.
        id: u64,
        /// Path of the cgroup, as names from the leaf to the root.
        path: Span,
        /// 1 if created, 0 if removed.
        made: u32,
    }

    /// A DNS message that a process has sent or received.
    DnsRecord = "dns_record", 88 bytes {
        /// Header of the task that has directed the socket to the server.
        header: RecordHeader,
        /// An IPv6 address, or an IPv4 address that is mapped to one.
        server: [u8; 16],
        /// The data of the packet. Over TCP it usually begins with the length of the message.
        message: Span,
        /// Inode number of the socket's network namespace.
        net_namespace: u32,
        /// `DNS_*` bits.
        flags: u32,
        padding: u32,
    }

    /// How a system call is recorded: the positions of its arguments, `ARGUMENT_NONE` for missing
    /// ones.
    CallPlan = "call_plan", 20 bytes {
        /// One of `HANDLER_*`.
        handler: u8,
        /// One of `CLASS_*`.
        class: u8,
        /// One of `FILTER_*`.
        filter: u8,
        /// `PLAN_*` bits.
        flags: u8,
        /// Directory descriptor of the first path, or `DIRECTORY_CURRENT`.
        first_directory: i8,
        first_path: i8,
        /// Directory descriptor of the second path, or `DIRECTORY_CURRENT`.
        second_directory: i8,
        second_path: i8,
        /// Position of the descriptor argument, or `FILE_CWD` or `FILE_ROOT`.
        fd: i8,
        /// Position of a text argument.
        text: i8,
        /// Position of the socket address. The next argument is the length of the address.
        address: i8,
        /// Position of the data buffer. The next argument is the length of the data.
        data: i8,
        /// Position of the `struct msghdr`.
        message: i8,
        /// Position of the `O_*` flags.
        open_flags: i8,
        /// Position of the mode argument of an open.
        open_mode: i8,
        /// Position of the `struct open_how`.
        open_how: i8,
        /// Native number of the call.
        number: u16,
        /// Index of the call's [`ValueFilter`] plus 1; 0 if the call has no filter.
        values: u16,
    }

    /// A row of the system call table.
    CallRow = "call_row", 24 bytes {
        /// The plan of the 64-bit call whose number is the index of this row.
        plan: CallPlan,
        /// The index of the row that has the plan for a 32-bit call. The number of that 32-bit call
        /// is the index of this row.
        compat: u16,
        padding: u16,
    }

    /// Counters of one CPU, by class.
    ClassCounters = "class_counters", 88 bytes {
        /// Captured records, including dropped and rate-limited ones.
        captured: [u64; 3],
        /// Records dropped because the ring was full.
        dropped: [u64; 3],
        /// Bulk records above the rate limit of their cgroup.
        rate_limited: u64,
        /// Processes that did not fit into the scope map.
        untracked: u64,
        /// Calls that were filtered because no rule can match them: first the count of calls
        /// excluded by their values, then the count of calls excluded by their paths.
        filtered: [u64; 2],
        /// Runs of a main program that the kernel has skipped, and a standby has made up for.
        reruns: u64,
    }

    /// A test of the bits of an argument, as part of a [`ValueFilter`].
    BitTest = "bit_test", 8 bytes {
        /// If the argument has any of these bits, the test excludes no alternative.
        any: u32,
        /// The alternatives that remain possible if the argument has none of the bits in `any`.
        otherwise: u32,
    }

    /// The alternatives of a [`ValueFilter`] that remain possible for a range of ports.
    PortRange = "port_range", 8 bytes {
        /// The first port.
        first: u16,
        /// The last port, inclusive.
        last: u16,
        alternatives: u32,
    }

    /// Lookup tables that decide whether any rule can match a system call.
    ///
    /// The conditions of the rules are reduced to a few alternatives, which are bits in a mask. For
    /// each value of the call, a table has the mask of the alternatives that remain possible. If no
    /// bit is in all of these masks, the call is not recorded.
    ValueFilter = "value_filter", 1072 bytes {
        /// Possible alternatives by error number, 0 for success. Error numbers beyond the table
        /// allow all alternatives.
        by_errno: [u32; 160],
        /// Possible alternatives by the value that `choice` selects. The last row applies to all
        /// larger values.
        by_choice: [u32; 64],
        /// Tests of the bits of an argument.
        bits: [BitTest; 4],
        /// Possible alternatives by local and remote port. A range without alternatives is unused.
        ports: [PortRange; 16],
        /// Alternatives that do not depend on a port.
        without_port: u32,
        /// Alternatives that require a container.
        in_containers: u32,
        /// Alternatives that do not depend on a path.
        without_path: u32,
        /// Position of the argument for `by_choice`, or [`CHOICE_RESULT`],
        /// [`CHOICE_MESSAGE_ADDRESS`] or [`ARGUMENT_NONE`].
        choice: i8,
        /// Position of the argument with the bits, or [`ARGUMENT_NONE`].
        bits_argument: i8,
        /// Index in the map of trigrams plus 1; 0 if the filter does not depend on paths.
        trigrams: u16,
    }

    /// The alternatives of a [`ValueFilter`] that are possible for a path, by the trigrams (three
    /// consecutive bytes) that the path contains.
    PathTrigrams = "path_trigrams", 32768 bytes {
        /// Masks of alternatives, indexed by the hash of a trigram. Each path pattern is
        /// represented by two trigrams. The low 32 bits are the alternatives that have this trigram
        /// as their first one, and the high 32 bits those that have it as their second one.
        alternatives: [u64; 4096],
    }

    /// Drops and rate limit of a cgroup.
    CgroupAccount = "cgroup_account", 40 bytes {
        /// Time until which the cgroup has used up its rate limit, nanoseconds since boot.
        used_until_ns: u64,
        /// Bulk records that were dropped because they exceeded the cgroup's rate limit.
        rate_limited: u64,
        /// Records dropped because the ring was full, by class.
        dropped: [u64; 3],
    }
}

/// Flag in [`Span::length`]: the text was cut or could not be read completely.
pub const SPAN_CUT: u16 = 0x8000;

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

/// [`DnsRecord::flags`]: the process has received the message. Otherwise it has sent it.
pub const DNS_ANSWER: u32 = 1;
/// [`DnsRecord::flags`]: the message was sent over TCP, and not over UDP.
pub const DNS_OVER_TCP: u32 = 2;

/// The entry of the map `counters` for the programs of DNS. All other programs have the entry 0.
pub const COUNTERS_OF_DNS: u32 = 1;

/// [`RecordHeader::flags`]: the call used the 32-bit system call table.
pub const HEADER_COMPAT: u8 = 1;
/// [`RecordHeader::flags`]: a request of io_uring.
pub const HEADER_IO_URING: u8 = 2;

/// [`FileObject::flags`]: the other fields are set.
pub const FILE_PRESENT: u32 = 1;
/// [`FileObject::flags`]: the file was deleted.
pub const FILE_DELETED: u32 = 2;
/// [`FileObject::flags`]: the file belongs to no directory tree; the path is a single name without a slash.
pub const FILE_ROOTLESS: u32 = 4;
/// [`FileObject::flags`]: the file is in the upper layer of an overlay.
pub const FILE_UPPER_LAYER: u32 = 8;
/// [`FileObject::flags`]: the file is in a lower layer of an overlay.
pub const FILE_LOWER_LAYER: u32 = 16;

/// [`GivenPath::flags`]: the other fields are set.
pub const GIVEN_PRESENT: u32 = 1;
/// [`GivenPath::flags`]: the path is relative, `directory` is set.
pub const GIVEN_RELATIVE: u32 = 2;

/// [`ExecRecord::flags`]: the user could write to the executable.
pub const EXEC_WRITABLE: u32 = 1;
/// [`ExecRecord::flags`]: the executable was created by memfd_create.
pub const EXEC_FROM_MEMFD: u32 = 2;
/// [`ExecRecord::flags`]: the executable granted privileges: setuid, setgid or capabilities.
pub const EXEC_PRIVILEGED: u32 = 4;

/// Class of rare records that must not be lost.
pub const CLASS_CRITICAL: u8 = 0;
/// Class of most records.
pub const CLASS_NORMAL: u8 = 1;
/// Class of high-volume records.
pub const CLASS_BULK: u8 = 2;
/// [`CallPlan::class`] of frequent records about processes. They go to the critical ring buffer
/// until they have filled their share of it, and then to the normal one. The header of a record
/// never has this class.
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

/// [`CallPlan::filter`]: every call.
pub const FILTER_NONE: u8 = 0;
/// [`CallPlan::filter`]: fcntl with F_DUPFD or F_DUPFD_CLOEXEC.
pub const FILTER_FCNTL_DUP: u8 = 1;
/// [`CallPlan::filter`]: prctl with PR_SET_NAME or PR_SET_CHILD_SUBREAPER.
pub const FILTER_PRCTL: u8 = 2;

/// [`CallPlan::flags`]: the record contains the task after the call.
pub const PLAN_TASK: u8 = 1;
/// [`CallPlan::flags`]: the call returns the length of the data; the length of the address is behind a pointer.
pub const PLAN_RECEIVES: u8 = 2;
/// [`CallPlan::flags`]: the socket is that of the returned descriptor.
pub const PLAN_RESULT_SOCKET: u8 = 4;
/// [`CallPlan::flags`]: the message argument is a list of `struct mmsghdr`; the call returns the number of messages.
pub const PLAN_MANY: u8 = 8;
/// [`CallPlan::flags`]: the paths are compared with those at the start of the call.
pub const PLAN_COMPARED: u8 = 16;

/// [`CallPlan::flags`]: the call may move a process from a container into the namespaces of the host.
pub const PLAN_JOINS_HOST: u8 = 32;

/// [`CallPlan::flags`]: the call connects the socket of its descriptor.
pub const PLAN_CONNECTS: u8 = 64;

/// [`CallPlan::flags`]: if the call replaces a standard stream, it is not filtered, and its record contains the
/// descriptors.
pub const PLAN_DESCRIPTORS: u8 = 128;

/// The call has no such argument.
pub const ARGUMENT_NONE: i8 = -1;
/// [`ValueFilter::choice`]: the result of the call.
pub const CHOICE_RESULT: i8 = 6;
/// [`ValueFilter::choice`]: the user address of the message's destination, 0 if it has none.
pub const CHOICE_MESSAGE_ADDRESS: i8 = 7;
/// Relative paths start at the current directory.
pub const DIRECTORY_CURRENT: i8 = -2;
/// [`CallPlan::fd`]: the current directory after the call.
pub const FILE_CWD: i8 = -2;
/// [`CallPlan::fd`]: the root directory after the call.
pub const FILE_ROOT: i8 = -3;

/// [`CallRow::compat`]: no captured call has this number in the 32-bit table.
pub const COMPAT_NONE: u16 = 0xffff;
/// [`CallRow::compat`]: socketcall, which multiplexes the socket calls.
pub const COMPAT_SOCKETCALL: u16 = 0xfffe;

/// Size of the system call table.
pub const CALLS_MAX: u32 = 576;
/// Size of the map of value filters: one half is in use while the agent writes the other half.
pub const VALUE_FILTERS_MAX: u32 = 256;
/// Size of the map of trigrams: one half is in use while the agent writes the other half.
pub const TRIGRAMS_MAX: u32 = 16;

/// A pseudo flag of opens for the filter to test. It is set unless the call certainly opened a
/// directory.
pub const BIT_NO_DIRECTORY: u32 = 1 << 4;

/// Size of the table for socketcall.
pub const SOCKETCALLS_MAX: u32 = 32;
/// Size of the table of io_uring operations.
pub const RING_OPERATIONS_MAX: u32 = 128;
