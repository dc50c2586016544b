//! A thread on the captured host.

use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{Capabilities, Process, ProcessKey};

use super::call::{split_nul_terminated, text};
use super::containers::{Cgroups, Containers};
use super::descriptor::DescriptorTable;
use crate::file::{CapturedEvent, ProcessEntry};

/// Falco's encoding of the `clone` flags.
pub(super) mod clone {
    pub(in super::super) const FILES: u32 = 1;
    pub(in super::super) const NEWPID: u32 = 1 << 6;
    pub(in super::super) const PARENT: u32 = 1 << 8;
    pub(in super::super) const THREAD: u32 = 1 << 13;
    /// Marks a thread that was added by its own clone event, before the parent's event arrived.
    /// This isn't a real syscall flag. Falco calls it `CLONE_INVERTED`.
    pub(in super::super) const ADDED_BY_OWN_EVENT: u32 = 1 << 16;
    pub(in super::super) const NEWUSER: u32 = 1 << 20;
    pub(in super::super) const VFORK: u32 = 1 << 27;
    /// The child isn't in the host PID namespace.
    pub(in super::super) const CHILD_IN_PIDNS: u32 = 1 << 29;
}

/// The tracked state of a thread. Unknown IDs are -1.
#[derive(Debug)]
pub(super) struct Thread {
    pub(super) tid: i64,
    pub(super) pid: i64,
    pub(super) ptid: i64,
    pub(super) vtid: i64,
    pub(super) flags: u32,
    /// The attributes exposed to rules. The user, login user, group, container, environment and
    /// working directory are filled in when an event is built.
    pub(super) process: Process,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) login_uid: u32,
    pub(super) cwd: String,
    pub(super) cgroups: Cgroups,
    pub(super) descriptors: DescriptorTable,
    /// An exited thread is removed before the next event, except for a main thread, which is kept
    /// until the whole process exits.
    pub(super) has_exited: bool,
    /// The thread that adopts this thread's children, if the exit event reports one.
    pub(super) reaper: Option<i64>,
    /// The value of [`super::threads::Threads::version`] when this thread last changed.
    pub(super) version: u64,
    pub(super) transient: TransientState,
}

/// Frequently changing thread state that isn't part of the [`Process`].
#[derive(Debug, Default)]
pub(super) struct TransientState {
    /// File descriptor of the latest event.
    pub(super) last_fd: i64,
    pub(super) fd_limit: i64,
    pub(super) memory_kib: [u64; 3],
    pub(super) page_faults: [u64; 2],
    pub(super) cache: Cache,
    /// The saved enter event of the syscall in progress.
    pub(super) enter_event: Option<CapturedEvent>,
}

/// A thread's process and the processes related to it.
#[derive(Debug, Clone)]
pub(super) struct Family {
    pub(super) process: Arc<Process>,
    /// The ancestors, parent first.
    pub(super) lineage: Arc<[Arc<Process>]>,
    /// The leaders of the session, of the process group as seen in the thread's PID namespace, and
    /// of the process group as seen on the host.
    pub(super) leaders: [Option<Arc<Process>>; 3],
}

/// A thread's cached process and family, each tagged with the state versions it was built from.
#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) process: Option<([Option<u64>; 3], Arc<Process>)>,
    pub(super) family: Option<([u64; 2], Family)>,
}

impl Thread {
    /// Creates a placeholder for an unknown thread.
    pub(super) fn unknown(tid: i64) -> Self {
        Self::new(tid, Process::unknown(0))
    }

    /// Creates a thread with the given process attributes. Everything else is unknown.
    pub(super) fn new(tid: i64, mut process: Process) -> Self {
        process.key = process_key(tid);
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
            transient: TransientState {
                last_fd: -1,
                ..TransientState::default()
            },
        }
    }

    /// Converts an entry from the capture's initial thread list.
    pub(super) fn from_entry(entry: &ProcessEntry, containers: &mut Containers) -> Self {
        let mut thread = Self::unknown(entry.tid);
        thread.pid = entry.pid;
        thread.ptid = entry.ptid;
        thread.vtid = entry.vtid;
        thread.flags = entry.flags;
        thread.uid = entry.uid;
        thread.gid = entry.gid;
        thread.login_uid = entry.login_uid;
        thread.transient.fd_limit = entry.fd_limit;
        thread.transient.memory_kib = entry.memory_kib.map(u64::from);
        thread.transient.page_faults = entry.page_faults;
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
        process.environment = string_list(&entry.environment);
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

    /// Returns whether the thread's process or parent is unknown.
    pub(super) fn has_unknown_ids(&self) -> bool {
        self.tid < 0 || self.pid < 0 || self.ptid < 0
    }

    /// Returns whether the thread is in a PID namespace other than the host's.
    pub(super) fn is_in_pid_namespace(&self) -> bool {
        self.flags & clone::CHILD_IN_PIDNS != 0 || (self.tid != self.vtid && self.vtid >= 0)
    }

    /// Returns whether the thread is the main thread of its process.
    pub(super) fn is_main(&self) -> bool {
        self.tid == self.pid
    }

    /// Sets `argv[1..]` from NUL-terminated strings.
    pub(super) fn set_arguments(&mut self, bytes: &[u8]) {
        self.process.arguments = string_list(bytes);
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

    /// Sets the executable path, stripping any `(deleted)` suffix.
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

/// Returns a process key based on the PID alone, because `.scap` files don't record start times.
pub(super) fn process_key(pid: i64) -> ProcessKey {
    ProcessKey {
        pid: u32::try_from(pid).unwrap_or(0),
        started_boot_ns: 0,
    }
}

/// Splits a list of NUL-terminated strings.
pub(super) fn string_list(bytes: &[u8]) -> Arc<[Text]> {
    split_nul_terminated(bytes)
        .into_iter()
        .map(Text::from)
        .collect()
}
