//! Event kinds: the values of `evt.type`.
//!
//! There is a kind for every event in Falco's schema 4.5, every x86-64 syscall, and our own events.
//! Using any other name in a rule is an error. Using a known kind that the agent doesn't capture
//! only causes a warning.

/// An event kind, represented as an index into a sorted table of names.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventKind(u16);

impl EventKind {
    /// Number of kinds.
    pub const COUNT: usize = NAMES.len();

    pub fn from_name(name: &str) -> Option<Self> {
        NAMES
            .binary_search(&name)
            .ok()
            .map(|index| Self(u16::try_from(index).expect("kind index should fit in a u16")))
    }

    /// Returns Falco's name for the event.
    pub fn name(self) -> &'static str {
        NAMES[usize::from(self.0)]
    }

    /// Returns the index, which is less than [`EventKind::COUNT`].
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// Equivalent to `NAMES[index] == name`, but usable in const contexts.
    pub(super) const fn name_matches(index: usize, name: &str) -> bool {
        let left = NAMES[index].as_bytes();
        let right = name.as_bytes();
        if left.len() != right.len() {
            return false;
        }
        let mut i = 0;
        while i < left.len() {
            if left[i] != right[i] {
                return false;
            }
            i += 1;
        }
        true
    }

    /// Returns all kinds, sorted by name.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..u16::try_from(NAMES.len()).expect("kind count should fit in a u16")).map(Self)
    }
}

impl std::fmt::Debug for EventKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Defines the names and one constant per kind.
macro_rules! kinds {
    ($($constant:ident $name:literal,)*) => {
        const NAMES: &[&str] = &[$($name),*];

        /// One constant per kind.
        pub mod kinds {
            use super::EventKind;

            #[expect(non_camel_case_types, clippy::upper_case_acronyms, reason = "variants are named after the constants")]
            enum Index {
                $($constant,)*
            }

            $(pub const $constant: EventKind = EventKind(Index::$constant as u16);)*
        }
    };
}

// Sorted by name.
kinds! {
    SYSCTL "_sysctl", ACCEPT "accept", ACCEPT4 "accept4", ACCESS "access", ACCT "acct", ADD_KEY "add_key",
    ADJTIMEX "adjtimex", AFS_SYSCALL "afs_syscall", ALARM "alarm", ARCH_PRCTL "arch_prctl", ASYNCEVENT "asyncevent",
    BIND "bind", BPF "bpf", BRK "brk", CACHESTAT "cachestat", CAPGET "capget", CAPSET "capset", CHDIR "chdir",
    CHMOD "chmod", CHOWN "chown", CHROOT "chroot", CLOCK_ADJTIME "clock_adjtime", CLOCK_GETRES "clock_getres",
    CLOCK_GETTIME "clock_gettime", CLOCK_NANOSLEEP "clock_nanosleep", CLOCK_SETTIME "clock_settime", CLONE "clone",
    CLONE3 "clone3", CLOSE "close", CLOSE_RANGE "close_range", CONNECT "connect", CONTAINER "container",
    COPY_FILE_RANGE "copy_file_range", CPU_HOTPLUG "cpu_hotplug", CREAT "creat", CREATE_MODULE "create_module",
    DELETE_MODULE "delete_module", DNS "dns", DNS_QUERY "dns_query", DROP "drop", DUP "dup", DUP2 "dup2", DUP3 "dup3",
    EPOLL_CREATE "epoll_create",
    EPOLL_CREATE1 "epoll_create1", EPOLL_CTL "epoll_ctl", EPOLL_CTL_OLD "epoll_ctl_old", EPOLL_PWAIT "epoll_pwait",
    EPOLL_PWAIT2 "epoll_pwait2", EPOLL_WAIT "epoll_wait", EPOLL_WAIT_OLD "epoll_wait_old", EVENTFD "eventfd",
    EVENTFD2 "eventfd2", EXECVE "execve", EXECVEAT "execveat", EXIT "exit", EXIT_GROUP "exit_group",
    FACCESSAT "faccessat", FACCESSAT2 "faccessat2", FADVISE64 "fadvise64", FALLOCATE "fallocate",
    FANOTIFY_INIT "fanotify_init", FANOTIFY_MARK "fanotify_mark", FCHDIR "fchdir", FCHMOD "fchmod", FCHMODAT "fchmodat",
    FCHMODAT2 "fchmodat2", FCHOWN "fchown", FCHOWNAT "fchownat", FCNTL "fcntl", FCNTL64 "fcntl64",
    FDATASYNC "fdatasync", FGETXATTR "fgetxattr", FINIT_MODULE "finit_module", FLISTXATTR "flistxattr", FLOCK "flock",
    FORK "fork", FREMOVEXATTR "fremovexattr", FSCONFIG "fsconfig", FSETXATTR "fsetxattr", FSMOUNT "fsmount",
    FSOPEN "fsopen", FSPICK "fspick", FSTAT "fstat", FSTAT64 "fstat64", FSTATFS "fstatfs", FSYNC "fsync",
    FTRUNCATE "ftruncate", FUTEX "futex", FUTEX_REQUEUE "futex_requeue", FUTEX_WAIT "futex_wait",
    FUTEX_WAITV "futex_waitv", FUTEX_WAKE "futex_wake", FUTIMESAT "futimesat", GET_KERNEL_SYMS "get_kernel_syms",
    GET_MEMPOLICY "get_mempolicy", GET_ROBUST_LIST "get_robust_list", GET_THREAD_AREA "get_thread_area",
    GETCPU "getcpu", GETCWD "getcwd", GETDENTS "getdents", GETDENTS64 "getdents64", GETEGID "getegid",
    GETEUID "geteuid", GETGID "getgid", GETGROUPS "getgroups", GETITIMER "getitimer", GETPEERNAME "getpeername",
    GETPGID "getpgid", GETPGRP "getpgrp", GETPID "getpid", GETPMSG "getpmsg", GETPPID "getppid",
    GETPRIORITY "getpriority", GETRANDOM "getrandom", GETRESGID "getresgid", GETRESUID "getresuid",
    GETRLIMIT "getrlimit", GETRUSAGE "getrusage", GETSID "getsid", GETSOCKNAME "getsockname", GETSOCKOPT "getsockopt",
    GETTID "gettid", GETTIMEOFDAY "gettimeofday", GETUID "getuid", GETXATTR "getxattr", GETXATTRAT "getxattrat",
    GROUPADDED "groupadded", GROUPDELETED "groupdeleted", INFRA "infra", INIT_MODULE "init_module",
    INOTIFY_ADD_WATCH "inotify_add_watch", INOTIFY_INIT "inotify_init", INOTIFY_INIT1 "inotify_init1",
    INOTIFY_RM_WATCH "inotify_rm_watch", IO_CANCEL "io_cancel", IO_DESTROY "io_destroy", IO_GETEVENTS "io_getevents",
    IO_PGETEVENTS "io_pgetevents", IO_SETUP "io_setup", IO_SUBMIT "io_submit", IO_URING_ENTER "io_uring_enter",
    IO_URING_REGISTER "io_uring_register", IO_URING_SETUP "io_uring_setup", IOCTL "ioctl", IOPERM "ioperm", IOPL "iopl",
    IOPRIO_GET "ioprio_get", IOPRIO_SET "ioprio_set", KCMP "kcmp", KEXEC_FILE_LOAD "kexec_file_load",
    KEXEC_LOAD "kexec_load", KEYCTL "keyctl", KILL "kill", LANDLOCK_ADD_RULE "landlock_add_rule",
    LANDLOCK_CREATE_RULESET "landlock_create_ruleset", LANDLOCK_RESTRICT_SELF "landlock_restrict_self", LCHOWN "lchown",
    LGETXATTR "lgetxattr", LINK "link", LINKAT "linkat", LISTEN "listen", LISTMOUNT "listmount", LISTXATTR "listxattr",
    LISTXATTRAT "listxattrat", LLISTXATTR "llistxattr", LLSEEK "llseek", LOOKUP_DCOOKIE "lookup_dcookie",
    LREMOVEXATTR "lremovexattr", LSEEK "lseek", LSETXATTR "lsetxattr", LSM_GET_SELF_ATTR "lsm_get_self_attr",
    LSM_LIST_MODULES "lsm_list_modules", LSM_SET_SELF_ATTR "lsm_set_self_attr", LSTAT "lstat", LSTAT64 "lstat64",
    MADVISE "madvise", MAP_SHADOW_STACK "map_shadow_stack", MBIND "mbind", MEMBARRIER "membarrier",
    MEMFD_CREATE "memfd_create", MEMFD_SECRET "memfd_secret", MIGRATE_PAGES "migrate_pages", MINCORE "mincore",
    MKDIR "mkdir", MKDIRAT "mkdirat", MKNOD "mknod", MKNODAT "mknodat", MLOCK "mlock", MLOCK2 "mlock2",
    MLOCKALL "mlockall", MMAP "mmap", MMAP2 "mmap2", MODIFY_LDT "modify_ldt", MOUNT "mount",
    MOUNT_SETATTR "mount_setattr", MOVE_MOUNT "move_mount", MOVE_PAGES "move_pages", MPROTECT "mprotect",
    MQ_GETSETATTR "mq_getsetattr", MQ_NOTIFY "mq_notify", MQ_OPEN "mq_open", MQ_TIMEDRECEIVE "mq_timedreceive",
    MQ_TIMEDSEND "mq_timedsend", MQ_UNLINK "mq_unlink", MREMAP "mremap", MSEAL "mseal", MSGCTL "msgctl",
    MSGGET "msgget", MSGRCV "msgrcv", MSGSND "msgsnd", MSYNC "msync", MUNLOCK "munlock", MUNLOCKALL "munlockall",
    MUNMAP "munmap", NAME_TO_HANDLE_AT "name_to_handle_at", NANOSLEEP "nanosleep", NEWFSTATAT "newfstatat",
    NFSSERVCTL "nfsservctl", NOTIFICATION "notification", OPEN "open", OPEN_BY_HANDLE_AT "open_by_handle_at",
    OPEN_TREE "open_tree", OPEN_TREE_ATTR "open_tree_attr", OPENAT "openat", OPENAT2 "openat2", PAGE_FAULT "page_fault",
    PAUSE "pause", PERF_EVENT_OPEN "perf_event_open", PERSONALITY "personality", PIDFD_GETFD "pidfd_getfd",
    PIDFD_OPEN "pidfd_open", PIDFD_SEND_SIGNAL "pidfd_send_signal", PIPE "pipe", PIPE2 "pipe2", PIVOT_ROOT "pivot_root",
    PKEY_ALLOC "pkey_alloc", PKEY_FREE "pkey_free", PKEY_MPROTECT "pkey_mprotect", PLUGINEVENT "pluginevent",
    POLL "poll", PPOLL "ppoll", PRCTL "prctl", PREAD "pread", PREAD64 "pread64", PREADV "preadv", PREADV2 "preadv2",
    PRLIMIT "prlimit", PRLIMIT64 "prlimit64", PROCESS_MADVISE "process_madvise", PROCESS_MRELEASE "process_mrelease",
    PROCESS_VM_READV "process_vm_readv", PROCESS_VM_WRITEV "process_vm_writev", PROCEXIT "procexit",
    PROCINFO "procinfo", PSELECT6 "pselect6", PTRACE "ptrace", PUTPMSG "putpmsg", PWRITE "pwrite", PWRITE64 "pwrite64",
    PWRITEV "pwritev", PWRITEV2 "pwritev2", QUERY_MODULE "query_module", QUOTACTL "quotactl", QUOTACTL_FD "quotactl_fd",
    READ "read", READAHEAD "readahead", READLINK "readlink", READLINKAT "readlinkat", READV "readv", REBOOT "reboot",
    RECV "recv", RECVFROM "recvfrom", RECVMMSG "recvmmsg", RECVMSG "recvmsg", REMAP_FILE_PAGES "remap_file_pages",
    REMOVEXATTR "removexattr", REMOVEXATTRAT "removexattrat", RENAME "rename", RENAMEAT "renameat",
    RENAMEAT2 "renameat2", REQUEST_KEY "request_key", RESTART_SYSCALL "restart_syscall", RMDIR "rmdir", RSEQ "rseq",
    RT_SIGACTION "rt_sigaction", RT_SIGPENDING "rt_sigpending", RT_SIGPROCMASK "rt_sigprocmask",
    RT_SIGQUEUEINFO "rt_sigqueueinfo", RT_SIGRETURN "rt_sigreturn", RT_SIGSUSPEND "rt_sigsuspend",
    RT_SIGTIMEDWAIT "rt_sigtimedwait", RT_TGSIGQUEUEINFO "rt_tgsigqueueinfo", SCAPEVENT "scapevent",
    SCHED_GET_PRIORITY_MAX "sched_get_priority_max", SCHED_GET_PRIORITY_MIN "sched_get_priority_min",
    SCHED_GETAFFINITY "sched_getaffinity", SCHED_GETATTR "sched_getattr", SCHED_GETPARAM "sched_getparam",
    SCHED_GETSCHEDULER "sched_getscheduler", SCHED_RR_GET_INTERVAL "sched_rr_get_interval",
    SCHED_SETAFFINITY "sched_setaffinity", SCHED_SETATTR "sched_setattr", SCHED_SETPARAM "sched_setparam",
    SCHED_SETSCHEDULER "sched_setscheduler", SCHED_YIELD "sched_yield", SECCOMP "seccomp", SECURITY "security",
    SELECT "select", SEMCTL "semctl", SEMGET "semget", SEMOP "semop", SEMTIMEDOP "semtimedop", SEND "send",
    SENDFILE "sendfile", SENDFILE64 "sendfile64", SENDMMSG "sendmmsg", SENDMSG "sendmsg", SENDTO "sendto",
    SET_MEMPOLICY "set_mempolicy", SET_MEMPOLICY_HOME_NODE "set_mempolicy_home_node", SET_ROBUST_LIST "set_robust_list",
    SET_THREAD_AREA "set_thread_area", SET_TID_ADDRESS "set_tid_address", SETDOMAINNAME "setdomainname",
    SETFSGID "setfsgid", SETFSUID "setfsuid", SETGID "setgid", SETGID32 "setgid32", SETGROUPS "setgroups",
    SETHOSTNAME "sethostname", SETITIMER "setitimer", SETNS "setns", SETPGID "setpgid", SETPRIORITY "setpriority",
    SETREGID "setregid", SETREGID32 "setregid32", SETRESGID "setresgid", SETRESGID32 "setresgid32",
    SETRESUID "setresuid", SETRESUID32 "setresuid32", SETREUID "setreuid", SETREUID32 "setreuid32",
    SETRLIMIT "setrlimit", SETSID "setsid", SETSOCKOPT "setsockopt", SETTIMEOFDAY "settimeofday", SETUID "setuid",
    SETUID32 "setuid32", SETXATTR "setxattr", SETXATTRAT "setxattrat", SHMAT "shmat", SHMCTL "shmctl", SHMDT "shmdt",
    SHMGET "shmget", SHUTDOWN "shutdown", SIGALTSTACK "sigaltstack", SIGNALDELIVER "signaldeliver", SIGNALFD "signalfd",
    SIGNALFD4 "signalfd4", SOCKET "socket", SOCKETPAIR "socketpair", SPLICE "splice", STAT "stat", STAT64 "stat64",
    STATFS "statfs", STATMOUNT "statmount", STATX "statx", SWAPOFF "swapoff", SWAPON "swapon", SWITCH "switch",
    SYMLINK "symlink", SYMLINKAT "symlinkat", SYNC "sync", SYNC_FILE_RANGE "sync_file_range", SYNCFS "syncfs",
    SYSCALL "syscall", SYSFS "sysfs", SYSINFO "sysinfo", SYSLOG "syslog", TASK "task",
    TASK_FILE_ANON_INODE "task_file_anon_inode", TASK_FILE_DIRECTORY "task_file_directory",
    TASK_FILE_MEMFD "task_file_memfd", TASK_FILE_PIPE "task_file_pipe", TASK_FILE_REGULAR "task_file_regular",
    TASK_FILE_SOCKET_INET "task_file_socket_inet", TASK_FILE_SOCKET_INET6 "task_file_socket_inet6",
    TASK_FILE_SOCKET_NETLINK "task_file_socket_netlink", TASK_FILE_SOCKET_UNIX "task_file_socket_unix", TEE "tee",
    TGKILL "tgkill", TIME "time", TIMER_CREATE "timer_create", TIMER_DELETE "timer_delete",
    TIMER_GETOVERRUN "timer_getoverrun", TIMER_GETTIME "timer_gettime", TIMER_SETTIME "timer_settime",
    TIMERFD_CREATE "timerfd_create", TIMERFD_GETTIME "timerfd_gettime", TIMERFD_SETTIME "timerfd_settime",
    TIMES "times", TKILL "tkill", TRUNCATE "truncate", TUXCALL "tuxcall", UMASK "umask", UMOUNT "umount",
    UMOUNT2 "umount2", UNAME "uname", UNLINK "unlink", UNLINKAT "unlinkat", UNSHARE "unshare", UPLOAD "upload",
    USELIB "uselib", USERADDED "useradded", USERDELETED "userdeleted", USERFAULTFD "userfaultfd", USTAT "ustat",
    UTIME "utime", UTIMENSAT "utimensat", UTIMES "utimes", VFORK "vfork", VHANGUP "vhangup", VMSPLICE "vmsplice",
    VSERVER "vserver", WAIT4 "wait4", WAITID "waitid", WRITE "write", WRITEV "writev",
}

const WORDS: usize = EventKind::COUNT.div_ceil(64);

/// A set of event kinds as a bitmap.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct KindSet([u64; WORDS]);

impl KindSet {
    pub const EMPTY: Self = Self([0; WORDS]);

    pub fn all() -> Self {
        EventKind::all().collect()
    }

    pub fn insert(&mut self, kind: EventKind) {
        self.0[kind.index() / 64] |= 1 << (kind.index() % 64);
    }

    pub fn contains(&self, kind: EventKind) -> bool {
        self.0[kind.index() / 64] & (1 << (kind.index() % 64)) != 0
    }

    /// Returns the number of kinds.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::EMPTY
    }

    /// Returns the kinds that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        self.zip(other, |left, right| left | right)
    }

    /// Returns the kinds that are in both sets.
    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        self.zip(other, |left, right| left & right)
    }

    /// Returns the kinds that are not in the set.
    #[must_use]
    pub fn complement(self) -> Self {
        Self::all().zip(self, |all, bits| all & !bits)
    }

    /// Returns the kinds, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = EventKind> + '_ {
        EventKind::all().filter(|kind| self.contains(*kind))
    }

    fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self(std::array::from_fn(|word| {
            combine(self.0[word], other.0[word])
        }))
    }
}

impl FromIterator<EventKind> for KindSet {
    fn from_iter<I: IntoIterator<Item = EventKind>>(kinds: I) -> Self {
        let mut set = Self::EMPTY;
        kinds.into_iter().for_each(|kind| set.insert(kind));
        set
    }
}

impl std::fmt::Debug for KindSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_match_constants() {
        assert!(NAMES.windows(2).all(|pair| pair[0] < pair[1]));
        assert_eq!(kinds::OPENAT.name(), "openat");
        assert_eq!(EventKind::from_name("execve"), Some(kinds::EXECVE));
        assert_eq!(EventKind::from_name("no_such_call"), None);
    }
}
