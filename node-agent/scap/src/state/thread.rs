//! A thread of the captured host.

use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{Capabilities, Process, ProcessKey};

use super::call::{split_zero_terminated, text};
use super::containers::{Cgroups, Containers};
use super::descriptor::DescriptorTable;
use super::family::Cache;
use crate::file::{CapturedEvent, ProcessEntry};

/// Flags of clone in Falco's encoding.
pub(super) mod clone {
    pub(in super::super) const FILES: u32 = 1;
    pub(in super::super) const NEWPID: u32 = 1 << 6;
    pub(in super::super) const PARENT: u32 = 1 << 8;
    pub(in super::super) const THREAD: u32 = 1 << 13;
    /// Marks a thread that was added by its own clone event, before the event of its parent. This
    /// is not a flag of the system call. Falco calls it `CLONE_INVERTED`.
    pub(in super::super) const ADDED_BY_OWN_EVENT: u32 = 1 << 16;
    pub(in super::super) const NEWUSER: u32 = 1 << 20;
    pub(in super::super) const VFORK: u32 = 1 << 27;
    /// The child is in another PID namespace than the host.
    pub(in super::super) const CHILD_IN_PIDNS: u32 = 1 << 29;
}

/// A thread with everything that is known about it. An unknown ID is -1.
#[derive(Debug)]
pub(super) struct Thread {
    pub(super) tid: i64,
    pub(super) pid: i64,
    pub(super) ptid: i64,
    pub(super) vtid: i64,
    pub(super) flags: u32,
    /// Attributes for the rules; users, groups, container, environment and current directory are
    /// set when an event is built.
    pub(super) process: Process,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) login_uid: u32,
    pub(super) cwd: String,
    pub(super) cgroups: Cgroups,
    pub(super) descriptors: DescriptorTable,
    /// The thread has exited. It is removed before the next event, or, if it is a main thread,
    /// after its last thread.
    pub(super) has_exited: bool,
    /// The new parent of the thread's children, if its exit event names one.
    pub(super) reaper: Option<i64>,
    /// The value of [`super::threads::Threads::version`] after the latest change of this thread.
    pub(super) version: u64,
    pub(super) activity: Activity,
}

/// The state of a thread that changes often and is not part of its [`Process`].
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// File descriptor of the latest event.
    pub(super) last_fd: i64,
    pub(super) fd_limit: i64,
    pub(super) memory_kib: [u64; 3],
    pub(super) page_faults: [u64; 2],
    pub(super) cache: Cache,
    /// Stored enter event of the current system call.
    pub(super) entry: Option<CapturedEvent>,
}

impl Thread {
    /// Creates a thread about which nothing is known.
    pub(super) fn unknown(tid: i64) -> Self {
        Self::new(tid, Process::unknown(0))
    }

    /// Creates a thread of which only these attributes are known.
    pub(super) fn new(tid: i64, mut process: Process) -> Self {
        process.key = key(tid);
        Self {
            tid,
            pid: -1,
            ptid: -1,
            vtid: -1,
            flags: 0,
            process,
            uid: u32::MAX,
            gid: u32::MAX,
            login_uid: u32::MAX,
            cwd: String::new(),
            cgroups: Cgroups::default(),
            descriptors: DescriptorTable::default(),
            has_exited: false,
            reaper: None,
            version: 0,
            activity: Activity {
                last_fd: -1,
                ..Activity::default()
            },
        }
    }

    /// Converts a thread in the list at the start of a capture.
    pub(super) fn captured(entry: &ProcessEntry, containers: &mut Containers) -> Self {
        let mut thread = Self::unknown(entry.tid);
        thread.pid = entry.pid;
        thread.ptid = entry.ptid;
        thread.vtid = entry.vtid;
        thread.flags = entry.flags;
        thread.uid = entry.uid;
        thread.gid = entry.gid;
        thread.login_uid = entry.login_uid;
        thread.activity.fd_limit = entry.fd_limit;
        thread.activity.memory_kib = entry.memory_kib.map(u64::from);
        thread.activity.page_faults = entry.page_faults;
        thread.set_cwd(&text(&entry.cwd));
        thread.cgroups = containers.cgroups(&entry.cgroups);

        let process = &mut thread.process;
        process.virtual_pid = entry.vpid;
        process.session_id = entry.sid;
        process.group_id = entry.pgid;
        process.virtual_group_id = entry.vpgid;
        process.tty = entry.tty;
        process.name = text(&entry.comm).into();
        process.exe = text(&entry.exe).into();
        process.environment = texts(&entry.environment);
        let [inheritable, permitted, effective] = entry.capabilities;
        process.capabilities = Capabilities {
            permitted,
            effective,
            inheritable,
        };

        let [inode, changed, modified] = entry.exe_inode;
        process.exe_inode = inode;
        process.exe_changed_at = Timestamp(changed);
        process.exe_modified_at = Timestamp(modified);
        process.exe_writable = entry.exe_writable;
        process.exe_upper_layer = entry.exe_upper_layer;
        process.exe_lower_layer = entry.exe_lower_layer;
        process.exe_from_memfd = entry.exe_from_memfd;
        process.pid_namespace_started_at = Timestamp(entry.pid_namespace_started_ns);

        thread.set_exe_path(&text(&entry.exe_path));
        thread.set_arguments(&entry.arguments);
        thread
    }

    /// Returns whether the process or the parent of the thread is unknown.
    pub(super) fn is_unplaced(&self) -> bool {
        self.tid < 0 || self.pid < 0 || self.ptid < 0
    }

    /// Returns whether the thread is in another PID namespace than the host.
    pub(super) fn is_in_pid_namespace(&self) -> bool {
        self.flags & clone::CHILD_IN_PIDNS != 0 || (self.tid != self.vtid && self.vtid >= 0)
    }

    /// Returns whether the thread is the main thread of its process.
    pub(super) fn is_main(&self) -> bool {
        self.tid == self.pid
    }

    /// Sets the arguments after the first one, given as zero-terminated texts.
    pub(super) fn set_arguments(&mut self, bytes: &[u8]) {
        self.process.arguments = texts(bytes);
        self.process.arguments_text = self.process.arguments.join(" ").into();
        self.update_command_line();
    }

    /// Sets the command name and updates the command line.
    pub(super) fn set_name(&mut self, name: &str) {
        self.process.name = name.into();
        self.update_command_line();
    }

    fn update_command_line(&mut self) {
        let process = &mut self.process;
        process.command_line = match process.arguments_text.len() {
            0 => process.name.clone(),
            _ => format!("{} {}", process.name, process.arguments_text).into(),
        };
    }

    /// Sets the path of the executable without the suffix for deleted files.
    pub(super) fn set_exe_path(&mut self, path: &str) {
        self.process.exe_path = path.strip_suffix(" (deleted)").unwrap_or(path).into();
    }

    /// Changes the current directory; the path may be relative to the previous one.
    pub(super) fn set_cwd(&mut self, directory: &str) {
        let mut cwd = super::path::join(&self.cwd, directory).into_owned();
        if !cwd.ends_with('/') {
            cwd.push('/');
        }
        self.cwd = cwd;
    }

    /// Returns the command name.
    pub(super) fn name(&self) -> &Text {
        &self.process.name
    }
}

/// Returns the key of a process. `.scap` files contain no start times, so it consists only of the
/// ID.
pub(super) fn key(pid: i64) -> ProcessKey {
    ProcessKey {
        pid: u32::try_from(pid).unwrap_or(0),
        started_boot_ns: 0,
    }
}

/// Splits zero-terminated texts.
pub(super) fn texts(bytes: &[u8]) -> Arc<[Text]> {
    split_zero_terminated(bytes)
        .into_iter()
        .map(Text::from)
        .collect()
}
