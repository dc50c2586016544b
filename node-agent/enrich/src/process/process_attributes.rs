//! Populates a `Process` from `/proc`, a task identity or an exec event.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{Exec, KernelEvent, TaskIdentity};
use tiercel_agent_host::host_files::{
    MOUNT_NAMESPACE, NET_NAMESPACE, PID_NAMESPACE, USER_NAMESPACE,
};
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::path::with_trailing_slash;
use tiercel_detection::event::{Capabilities, Container, Process, ProcessKey, User};
use tiercel_ebpf::abi;

use super::ticks_to_boot_ns;
use crate::accounts::{AccountScope, Accounts};
use crate::host::ScannedProcess;
use crate::origin;

/// A process's user, group and login user.
#[derive(Debug, Clone)]
pub(crate) struct AccountNames {
    user: Arc<User>,
    group: Arc<User>,
    login_user: Arc<User>,
}

impl AccountNames {
    /// Looks up all three accounts by ID.
    pub(crate) fn look_up(
        accounts: &Accounts,
        scope: &AccountScope,
        [user, group, login_user]: [u32; 3],
    ) -> Self {
        Self {
            user: accounts.user(scope, user),
            group: accounts.group(scope, group),
            login_user: accounts.user(scope, login_user),
        }
    }

    /// Stores the accounts in `process`.
    pub(crate) fn apply(self, process: &mut Process) {
        origin::set_login_user(process, self.login_user);
        process.user = self.user;
        process.group = self.group;
    }
}

/// Creates a placeholder process from just an event header.
pub(crate) fn unknown(kernel_event: &KernelEvent, boot_offset_ns: u64) -> Process {
    let key = ProcessKey {
        pid: kernel_event.pid,
        started_boot_ns: kernel_event.started_boot_ns,
    };
    let mut process = Process {
        key,
        ..Process::unknown(kernel_event.pid)
    };
    process.pid = i64::from(kernel_event.pid);
    process.started_at = timestamp(kernel_event.started_boot_ns, boot_offset_ns);
    process
}

/// Creates a process with only its key, PID and start time set.
pub(crate) fn from_key(key: ProcessKey, boot_offset_ns: u64) -> Process {
    Process {
        key,
        pid: i64::from(key.pid),
        started_at: timestamp(key.started_boot_ns, boot_offset_ns),
        ..Process::default()
    }
}

/// Creates a process from attributes read from `/proc`.
pub(crate) fn from_scan(
    scan: &ScannedProcess,
    names: AccountNames,
    container: Option<Arc<Container>>,
    boot_offset_ns: u64,
) -> Process {
    let key = ProcessKey {
        pid: scan.pid,
        started_boot_ns: ticks_to_boot_ns(scan.start_ticks),
    };
    let mut process = from_key(key, boot_offset_ns);
    process.parent_pid = i64::from(scan.parent_pid);
    process.virtual_pid = i64::from(scan.virtual_pid);
    process.session_id = i64::from(scan.session_id);
    process.group_id = i64::from(scan.group_id);
    process.virtual_group_id = i64::from(scan.virtual_group_id);
    process.tty = scan.tty;

    process.exe_path = scan.exe_path.clone();
    process.cwd = with_trailing_slash(&scan.cwd).into();
    process.environment = Arc::from(scan.environment.as_slice());
    process.capabilities = capabilities(scan.capabilities);
    process.exe_inode = scan.exe_inode;
    process.exe_changed_at = Timestamp(scan.exe_changed_ns);
    process.exe_modified_at = Timestamp(scan.exe_modified_ns);
    process.exe_writable = scan.exe_writable;
    process.exe_upper_layer = scan.exe_flags & abi::FILE_UPPER_LAYER != 0;
    process.exe_lower_layer = scan.exe_flags & abi::FILE_LOWER_LAYER != 0;
    process.exe_deleted = scan.exe_flags & abi::FILE_DELETED != 0;
    process.exe_from_memfd = scan.exe_path.starts_with("/memfd:");

    process.pid_namespace_started_at =
        timestamp_or_zero(scan.pid_namespace_started_boot_ns, boot_offset_ns);
    process.pid_namespace = scan.namespaces[PID_NAMESPACE];
    process.mount_namespace = scan.namespaces[MOUNT_NAMESPACE];
    process.net_namespace = scan.namespaces[NET_NAMESPACE];
    process.user_namespace = scan.namespaces[USER_NAMESPACE];
    process.cgroup = scan.cgroup.clone();
    process.container = container;

    names.apply(&mut process);
    apply_arguments(&mut process, &scan.arguments);
    set_name(&mut process, &scan.name);

    // `/proc` doesn't expose the path that was passed to exec.
    let executed_path = "";
    process.script = process.find_script(executed_path);
    process
}

/// Copies a task's attributes, except for users, groups and the command name.
pub(crate) fn apply_task(process: &mut Process, task: &TaskIdentity, boot_offset_ns: u64) {
    process.pid = i64::from(process.key.pid);
    process.parent_pid = i64::from(task.parent_pid);
    process.virtual_pid = i64::from(task.virtual_pid);
    process.session_id = i64::from(task.session_id);
    process.group_id = i64::from(task.process_group_id);
    process.virtual_group_id = i64::from(task.virtual_process_group_id);
    process.tty = task.tty;
    process.capabilities = capabilities(task.capabilities);
    process.started_at = timestamp(process.key.started_boot_ns, boot_offset_ns);
    process.pid_namespace_started_at =
        timestamp_or_zero(task.pid_namespace_started_boot_ns, boot_offset_ns);
    process.pid_namespace = task.namespaces[PID_NAMESPACE];
    process.mount_namespace = task.namespaces[MOUNT_NAMESPACE];
    process.net_namespace = task.namespaces[NET_NAMESPACE];
    process.user_namespace = task.namespaces[USER_NAMESPACE];
    process.cgroup = task.cgroup.clone();
}

/// Copies the new program's attributes from an exec event.
pub(crate) fn apply_exec(process: &mut Process, exec: &Exec) {
    process.exe_path = exec
        .exe_path
        .strip_suffix(" (deleted)")
        .map_or_else(|| exec.exe_path.clone(), Text::from);
    // Avoid an allocation when the environment isn't captured.
    if !(process.environment.is_empty() && exec.environment.is_empty()) {
        process.environment = Arc::from(exec.environment.as_slice());
    }
    process.cwd = with_trailing_slash(&exec.cwd).into();

    process.exe_inode = exec.exe_inode;
    process.exe_device = exec.exe_device;
    process.exe_generation = exec.exe_generation;
    process.exe_changed_at = Timestamp(exec.exe_changed_ns);
    process.exe_modified_at = Timestamp(exec.exe_modified_ns);
    process.exe_writable = exec.exe_writable;
    process.exe_upper_layer = exec.exe_upper_layer;
    process.exe_lower_layer = exec.exe_lower_layer;
    process.exe_from_memfd = exec.exe_from_memfd;
    process.exe_deleted = exec.exe_links == 0;

    apply_arguments(process, &exec.arguments);
    set_name(process, &exec.task.name);
    process.script = process.find_script(&exec.filename);
    process.exec_count = process.exec_count.saturating_add(1);
}

/// Sets the command name, unless `name` is empty, and rebuilds the command line from it.
pub(crate) fn set_name(process: &mut Process, name: &Text) {
    if !name.is_empty() {
        process.name = name.clone();
    }
    process.command_line = match &*process.arguments_text {
        "" => process.name.clone(),
        arguments => format!("{} {arguments}", process.name).into(),
    };
}

/// Returns the thread ID in the process's own PID namespace, or -1 if unknown.
pub(crate) fn virtual_thread_id(process: &Process, kernel_event: &KernelEvent) -> i64 {
    let is_main_thread = kernel_event.tid == kernel_event.pid;
    let in_host_pid_namespace = process.virtual_pid == i64::from(kernel_event.pid);
    if is_main_thread {
        process.virtual_pid
    } else if in_host_pid_namespace {
        i64::from(kernel_event.tid)
    } else {
        -1
    }
}

fn apply_arguments(process: &mut Process, arguments: &[Text]) {
    process.exe = arguments.first().cloned().unwrap_or_else(|| "".into());
    let rest = arguments.get(1..).unwrap_or_default();
    process.arguments = Arc::from(rest);
    process.arguments_text = rest.join(" ").into();
}

fn capabilities([permitted, effective, inheritable]: [u64; 3]) -> Capabilities {
    Capabilities {
        permitted,
        effective,
        inheritable,
    }
}

fn timestamp(boot_ns: u64, boot_offset_ns: u64) -> Timestamp {
    Timestamp(boot_offset_ns.saturating_add(boot_ns))
}

pub(crate) fn timestamp_or_zero(boot_ns: u64, boot_offset_ns: u64) -> Timestamp {
    if boot_ns == 0 {
        Timestamp::default()
    } else {
        timestamp(boot_ns, boot_offset_ns)
    }
}
