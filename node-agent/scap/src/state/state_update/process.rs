//! State updates for clone, exec, thread exit, process attributes, users and groups.

use std::borrow::Cow;

use tiercel_alert::Timestamp;
use tiercel_detection::event::{Capabilities, Process};

use super::super::call::Call;
use super::super::containers::Containers;
use super::super::path::join;
use super::super::thread::{Thread, TransientState, clone, string_list};
use super::files::{UNKNOWN_DIRECTORY, base_directory, closes_on_exec};
use crate::file::CapturedEvent;
use crate::state::CaptureState;

/// How old a tracked thread must be to count as stale when a new child has the same TID. A thread
/// becomes stale if we miss its exit event.
const STALE_AFTER_NS: u64 = 2_000_000_000;

/// All capabilities, as granted in a new user namespace.
const CAPABILITIES_ALL: u64 = 0x1ff_ffff_ffff;

pub(super) fn handle_clone(state: &mut CaptureState, call: Call<'_>) {
    match call.result() {
        Some(0) => handle_clone_in_child(state, call),
        Some(child) if child > 0 => handle_clone_in_parent(state, call, child),
        _ => {}
    }
}

/// Handles `clone` returning in the parent. Adds the child, unless the child's own event is
/// responsible for adding it.
fn handle_clone_in_parent(state: &mut CaptureState, call: Call<'_>, child: i64) {
    let tid = call.event.tid;
    let flags = call.unsigned_32("flags").unwrap_or(0);
    let was_caller_known = ensure_tracked(state, tid);
    if !was_caller_known {
        set_caller_ids(state, call);
    }
    let Some(caller) = state.threads.get(tid) else {
        return;
    };

    // Leave it to the child's event to add the child in these cases:
    // - In a PID namespace, the return value isn't the child's host TID.
    // - With `CLONE_PARENT`, the caller isn't the child's parent.
    // - `vfork` doesn't return until the child execs or exits.
    let is_namespaced = flags & (clone::CHILD_IN_PIDNS | clone::NEWPID) != 0 || tid != caller.vtid;
    let is_sibling = flags & clone::PARENT != 0;
    let is_vfork = flags & clone::VFORK != 0 || call.row.name == "vfork";
    if is_namespaced || is_sibling || is_vfork {
        return;
    }
    // The child's event may have arrived first and already added the child.
    if state
        .threads
        .get(child)
        .is_some_and(|thread| thread.flags & clone::ADDED_BY_OWN_EVENT != 0)
    {
        return;
    }

    // Any other thread with this TID is stale because we missed its exit.
    state.threads.remove(child);
    let Some(caller) = state.threads.get(tid) else {
        return;
    };

    // A new thread shares the process (`pid`) and the parent (`ptid`) of the caller. There is no
    // PID namespace here, so the virtual IDs equal the real ones.
    let mut new_thread = inherit(caller, was_caller_known, child);
    new_thread.flags = flags;
    if flags & clone::THREAD != 0 {
        new_thread.pid = caller.pid;
        new_thread.ptid = caller.ptid;
    } else {
        new_thread.pid = child;
        new_thread.ptid = caller.tid;
    }
    new_thread.vtid = child;
    new_thread.process.virtual_pid = new_thread.pid;
    add_thread(state, call, new_thread, was_caller_known);

    // The child inherits the caller's name and arguments, so the event's values also apply to a
    // previously unknown caller.
    if !was_caller_known && let Some(caller) = state.threads.get_mut(tid) {
        set_name_and_command_line(caller, call);
    }
}

/// Starts tracking the thread if necessary. Returns whether its process and parent were already
/// known.
fn ensure_tracked(state: &mut CaptureState, tid: i64) -> bool {
    if state.threads.get(tid).is_none() {
        state.threads.insert(Thread::unknown(tid));
    }
    state
        .threads
        .get(tid)
        .is_some_and(|thread| !thread.has_unknown_ids())
}

/// Fills in the process and parent IDs of a previously unknown caller.
fn set_caller_ids(state: &mut CaptureState, call: Call<'_>) {
    let tid = call.event.tid;
    if let Some(caller) = state.threads.get_mut(tid) {
        let virtual_pid = call.number("vpid");
        caller.vtid = call
            .number("vtid")
            .filter(|_| virtual_pid.is_some())
            .unwrap_or(tid);
        caller.process.virtual_pid = virtual_pid.unwrap_or(-1);
    }
    state.threads.move_to(
        tid,
        call.number("pid").unwrap_or(0),
        call.number("ptid").unwrap_or(0),
    );
}

/// Handles `clone` returning in the child. Adds the child, unless the parent's event just did.
fn handle_clone_in_child(state: &mut CaptureState, call: Call<'_>) {
    let tid = call.event.tid;

    // A recent thread with this TID was added by the parent's event. An older thread is stale
    // because we missed its exit. A start time of 0 means that we never saw a clone.
    if let Some(existing) = state.threads.get(tid)
        && existing.process.started_at.0 != 0
    {
        if call
            .event
            .time_ns
            .wrapping_sub(existing.process.started_at.0)
            < STALE_AFTER_NS
        {
            return;
        }
        state.threads.remove(tid);
    }

    let flags = call.unsigned_32("flags").unwrap_or(0);
    let is_thread = flags & clone::THREAD != 0;
    let pid = call.number("pid").unwrap_or(0);
    let ptid = call.number("ptid").unwrap_or(0);
    let virtual_pid = call.number("vpid");
    let vtid = call
        .number("vtid")
        .filter(|_| virtual_pid.is_some())
        .unwrap_or(tid);

    // A thread inherits from its main thread, a process from its parent.
    let source = if is_thread { pid } else { ptid };

    let was_source_known = ensure_tracked(state, source);
    if !was_source_known && is_thread {
        set_main_thread_ids(state, call, pid, ptid, virtual_pid.unwrap_or(-1));
    }
    let Some(parent) = state.threads.get(source) else {
        return;
    };

    let mut new_thread = inherit(parent, was_source_known, tid);
    new_thread.flags = flags | clone::ADDED_BY_OWN_EVENT;
    new_thread.pid = pid;
    new_thread.ptid = ptid;
    new_thread.vtid = vtid;
    new_thread.process.virtual_pid = virtual_pid.unwrap_or(-1);
    add_thread(state, call, new_thread, was_source_known);
}

/// Fills in the IDs, name and command line of a previously unknown main thread.
fn set_main_thread_ids(
    state: &mut CaptureState,
    call: Call<'_>,
    pid: i64,
    ptid: i64,
    virtual_pid: i64,
) {
    if let Some(main) = state.threads.get_mut(pid) {
        main.vtid = virtual_pid;
        main.process.virtual_pid = virtual_pid;
        set_name_and_command_line(main, call);
    }
    state.threads.move_to(pid, pid, ptid);
}

/// Creates a thread that inherits its parent's attributes, if they're known.
fn inherit(parent: &Thread, is_parent_known: bool, tid: i64) -> Thread {
    if !is_parent_known {
        return Thread::unknown(tid);
    }
    Thread {
        login_uid: parent.login_uid,
        ..Thread::new(tid, parent.process.clone())
    }
}

/// Adds a thread or process. A thread shares the main thread's file descriptors and working
/// directory, while a process gets copies of its parent's.
fn add_thread(state: &mut CaptureState, call: Call<'_>, mut thread: Thread, is_parent_known: bool) {
    set_common_attributes(&mut thread, call, &mut state.containers);
    thread.process.started_at = Timestamp(call.event.time_ns);

    let reported = call.unsigned("pidns_init_start_ts");
    let is_namespaced = thread.flags & clone::NEWPID != 0 || thread.is_in_pid_namespace();
    let namespace_start_ns = if is_namespaced {
        reported.map_or(0, |reported| reported.wrapping_add(state.booted_at_ns))
    } else {
        state.booted_at_ns
    };
    thread.process.pid_namespace_started_at = Timestamp(namespace_start_ns);

    if thread.flags & clone::THREAD != 0 {
        thread.flags |= clone::FILES;
    } else if is_parent_known {
        thread.descriptors = state
            .threads
            .descriptors(thread.ptid)
            .cloned()
            .unwrap_or_default();
        state.threads.cwd(thread.ptid).clone_into(&mut thread.cwd);
    }
    state.threads.insert(thread);
}

/// Sets a thread's executable, name and arguments from a clone or exec event.
fn set_name_and_command_line(thread: &mut Thread, call: Call<'_>) {
    if let Some(exe) = call.text("exe") {
        thread.process.exe = exe.into();
    }
    if let Some(name) = call.text("comm").or_else(|| call.text("exe")) {
        thread.set_name(&name);
    }
    thread.set_arguments(call.bytes("args").unwrap_or_default());
}

/// Sets the attributes that clone and exec events have in common: the name, command line, cgroups,
/// file descriptor limit, memory statistics, UID and GID.
fn set_common_attributes(thread: &mut Thread, call: Call<'_>, containers: &mut Containers) {
    set_name_and_command_line(thread, call);
    if let Some(cgroups) = call.bytes("cgroups") {
        thread.cgroups = containers.cgroups(cgroups);
    }
    if let Some(limit) = call.number("fdlimit") {
        thread.transient.fd_limit = limit;
    }
    set_memory_stats(&mut thread.transient, call);
    thread.uid = call.unsigned_32("uid").unwrap_or(thread.uid);
    thread.gid = call.unsigned_32("gid").unwrap_or(thread.gid);
}

/// Sets a thread's memory usage and page fault counts. An event has either all of these values or
/// none.
fn set_memory_stats(transient: &mut TransientState, call: Call<'_>) {
    if call.bytes("vm_swap").is_some() {
        transient.memory_kib =
            ["vm_size", "vm_rss", "vm_swap"].map(|name| call.unsigned(name).unwrap_or(0));
        transient.page_faults =
            ["pgft_maj", "pgft_min"].map(|name| call.unsigned(name).unwrap_or(0));
    }
}

/// Updates a thread's program, attributes and file descriptors after a successful exec. In older
/// files, the executable path comes from the enter event.
pub(super) fn handle_exec(
    state: &mut CaptureState,
    call: Call<'_>,
    enter_event: Option<&CapturedEvent>,
) {
    let tid = call.event.tid;
    if !call.succeeded() || state.threads.get(tid).is_none() {
        return;
    }
    update_ids(state, call);
    let exe_path = call
        .text("trusted_exepath")
        .or_else(|| exe_path_from_enter(state, call, enter_event?).map(Cow::from));

    let Some(thread) = state.threads.get_mut(tid) else {
        return;
    };

    // A thread that calls exec takes over the ID of the main thread, which may already be marked as
    // exited.
    thread.has_exited = false;
    set_common_attributes(thread, call, &mut state.containers);
    if let Some(path) = exe_path {
        thread.set_exe_path(&path);
    }
    thread.login_uid = call.unsigned_32("loginuid").unwrap_or(thread.login_uid);

    // Exec clears the clone flags. Keep `ADDED_BY_OWN_EVENT` so that a late clone event from the
    // parent doesn't add the thread again.
    thread.flags &= clone::ADDED_BY_OWN_EVENT;

    let process = &mut thread.process;
    if let Some(environment) = call.bytes("env") {
        process.environment = string_list(environment);
    }
    process.tty = call.unsigned_32("tty").unwrap_or(process.tty);
    process.virtual_group_id = call.number("vpgid").unwrap_or(process.virtual_group_id);
    process.group_id = call.number("pgid").unwrap_or(-1);
    set_executable(call, process);
    set_capabilities(call, &mut process.capabilities);
    thread
        .descriptors
        .retain(|descriptor| !closes_on_exec(descriptor));

    // Exec terminates all other threads in the process.
    let pid = thread.pid;
    let others = state.threads.in_process(pid);
    let others: Vec<i64> = others
        .filter(|other| !other.is_main() && other.tid != tid)
        .map(|other| other.tid)
        .collect();
    for other in others {
        state.threads.remove(other);
    }
}

/// Fills in a thread's process and parent IDs if they're unknown. Otherwise, only corrects the
/// process ID if it differs from the event's.
fn update_ids(state: &mut CaptureState, call: Call<'_>) {
    let tid = call.event.tid;
    let Some(thread) = state.threads.get_mut(tid) else {
        return;
    };
    let pid = call.number("pid").unwrap_or(0);
    if thread.ptid >= 0 && pid >= 0 {
        let parent = thread.ptid;
        if thread.pid != pid {
            state.threads.move_to(tid, pid, parent);
        }
        return;
    }

    if thread.flags & clone::CHILD_IN_PIDNS == 0 {
        thread.vtid = tid;
        thread.process.virtual_pid = pid;
    }
    state
        .threads
        .move_to(tid, pid, call.number("ptid").unwrap_or(0));
}

/// Returns the executable path from the enter event. Older files don't record the path in the exit
/// event. As in Falco, an unknown path is `<NA>`.
fn exe_path_from_enter(
    state: &CaptureState,
    call: Call<'_>,
    enter_event: &CapturedEvent,
) -> Option<String> {
    const AT_EMPTY_PATH: u32 = 1;
    const UNKNOWN_PATH: &str = "<NA>";
    let enter = Call::new(enter_event)?;
    let parameter = |name: &str| enter.text(name).unwrap_or_default();
    if enter.row.name == "execve" {
        let name = parameter("filename");
        return Some(if name == UNKNOWN_PATH {
            name.into()
        } else {
            join(state.threads.cwd(call.event.tid), &name).into()
        });
    }

    // For `execveat` with `AT_EMPTY_PATH`, `dirfd` refers to the executable itself.
    let name = parameter("pathname");
    let dirfd = enter.number("dirfd").unwrap_or(0);
    let directory = base_directory(state, call, &name, Some(dirfd));
    let path = if directory == UNKNOWN_DIRECTORY {
        UNKNOWN_PATH.to_owned()
    } else if enter.unsigned_32("flags").unwrap_or(0) & AT_EMPTY_PATH != 0 {
        join("", directory).into()
    } else if name == UNKNOWN_PATH {
        name.into()
    } else {
        join(directory, &name).into()
    };
    Some(path)
}

/// Sets the executable's attributes, which older files don't record.
fn set_executable(call: Call<'_>, process: &mut Process) {
    const WRITABLE: u32 = 1;
    const UPPER_LAYER: u32 = 2;
    const FROM_MEMFD: u32 = 4;
    const LOWER_LAYER: u32 = 8;

    if let Some(flags) = call.unsigned_32("flags") {
        process.exe_writable = flags & WRITABLE != 0;
        process.exe_upper_layer = flags & UPPER_LAYER != 0;
        process.exe_from_memfd = flags & FROM_MEMFD != 0;
        process.exe_lower_layer = flags & LOWER_LAYER != 0;
    }
    if let Some(modified) = call.unsigned("exe_ino_mtime") {
        process.exe_inode = call.unsigned("exe_ino").unwrap_or(0);
        process.exe_changed_at = Timestamp(call.unsigned("exe_ino_ctime").unwrap_or(0));
        process.exe_modified_at = Timestamp(modified);
    }
}

fn set_capabilities(call: Call<'_>, capabilities: &mut Capabilities) {
    capabilities.inheritable = call
        .unsigned("cap_inheritable")
        .unwrap_or(capabilities.inheritable);
    capabilities.permitted = call
        .unsigned("cap_permitted")
        .unwrap_or(capabilities.permitted);
    capabilities.effective = call
        .unsigned("cap_effective")
        .unwrap_or(capabilities.effective);
}

/// Defers removing the thread, because rules still need it to evaluate the exit event.
pub(super) fn handle_exit(state: &mut CaptureState, call: Call<'_>) {
    let tid = call.event.tid;
    if let Some(thread) = state.threads.get_mut(tid) {
        thread.has_exited = true;
        thread.reaper = call.number("reaper_tid").filter(|reaper| *reaper > 0);
        state.pending_removal.thread = Some(tid);
    }
}

fn thread_on_success<'a>(state: &'a mut CaptureState, call: Call<'_>) -> Option<&'a mut Thread> {
    state
        .threads
        .get_mut(call.event.tid)
        .filter(|_| call.succeeded())
}

pub(super) fn handle_setuid(state: &mut CaptureState, call: Call<'_>) {
    // As in Falco, a UID of -1 results in an unknown user, even though the syscall leaves the UID
    // unchanged.
    let id = call.unsigned_32("euid").or_else(|| call.unsigned_32("uid"));
    if let (Some(thread), Some(id)) = (thread_on_success(state, call), id) {
        thread.uid = id;
    }
}

pub(super) fn handle_setgid(state: &mut CaptureState, call: Call<'_>) {
    let id = call.unsigned_32("egid").or_else(|| call.unsigned_32("gid"));
    if let (Some(thread), Some(id)) = (thread_on_success(state, call), id) {
        thread.gid = id;
    }
}

pub(super) fn handle_setsid(state: &mut CaptureState, call: Call<'_>) {
    if let (Some(id), Some(thread)) = (call.result(), thread_on_success(state, call)) {
        thread.process.session_id = id;
    }
}

pub(super) fn handle_capset(state: &mut CaptureState, call: Call<'_>) {
    if let Some(thread) = thread_on_success(state, call) {
        set_capabilities(call, &mut thread.process.capabilities);
    }
}

/// Grants all capabilities to a thread that enters a user namespace.
pub(super) fn handle_namespace_change(state: &mut CaptureState, call: Call<'_>) {
    let flags = call
        .unsigned_32("flags")
        .or_else(|| call.unsigned_32("nstype"))
        .unwrap_or(0);
    if let Some(thread) = thread_on_success(state, call).filter(|_| flags & clone::NEWUSER != 0) {
        let all = CAPABILITIES_ALL;
        thread.process.capabilities = Capabilities {
            permitted: all,
            effective: all,
            inheritable: all,
        };
    }
}

pub(super) fn handle_switch(state: &mut CaptureState, call: Call<'_>) {
    if let Some(transient) = state.threads.transient_mut(call.event.tid) {
        set_memory_stats(transient, call);
    }
}

/// Updates the process's memory usage, which is tracked on the main thread regardless of which
/// thread made the syscall.
pub(super) fn handle_memory_change(state: &mut CaptureState, call: Call<'_>) {
    let thread = state.threads.get(call.event.tid);
    let main = thread
        .and_then(|thread| state.threads.main_thread(thread))
        .map_or(call.event.tid, |main| main.tid);
    let Some(transient) = state.threads.transient_mut(main) else {
        return;
    };
    transient.memory_kib[0] = call.unsigned("vm_size").unwrap_or(transient.memory_kib[0]);
    if let Some(swap) = call.unsigned("vm_swap") {
        transient.memory_kib[1] = call.unsigned("vm_rss").unwrap_or(0);
        transient.memory_kib[2] = swap;
    }
}

/// Falco's encoding of `RLIMIT_NOFILE`.
const RLIMIT_NOFILE: i64 = 7;

/// Updates a process's open file limit. `prlimit` can target a process other than the caller.
pub(super) fn handle_rlimit(state: &mut CaptureState, call: Call<'_>) {
    if call.number("resource") != Some(RLIMIT_NOFILE) || !call.succeeded() {
        return;
    }
    let limit = call.number("newcur").or_else(|| call.number("cur"));
    let Some(limit) = limit.filter(|limit| *limit != -1) else {
        return;
    };

    let target = call.number("pid").filter(|pid| *pid != 0);
    let thread = state.threads.get(target.unwrap_or(call.event.tid));
    let Some(main) = thread.and_then(|thread| state.threads.main_thread(thread)) else {
        return;
    };
    if let Some(transient) = state.threads.transient_mut(main.tid) {
        transient.fd_limit = limit;
    }
}

/// Records whether the process is a subreaper when `prctl` sets or gets that attribute.
pub(super) fn handle_prctl(state: &mut CaptureState, call: Call<'_>) {
    const SET_CHILD_SUBREAPER: u32 = 36;
    const GET_CHILD_SUBREAPER: u32 = 37;
    let is_subreaper_option = matches!(
        call.unsigned_32("option"),
        Some(SET_CHILD_SUBREAPER | GET_CHILD_SUBREAPER)
    );
    if !is_subreaper_option || !call.succeeded() {
        return;
    }

    if let Some(thread) = state.threads.get(call.event.tid)
        && !thread.has_unknown_ids()
    {
        let is_subreaper = call.number("arg2_int").unwrap_or(0) != 0;
        state.threads.set_reaper(thread.pid, is_subreaper);
    }
}

pub(super) fn handle_account_change(state: &mut CaptureState, call: Call<'_>) {
    let text = |name: &str| call.text(name).unwrap_or_default();
    let container = text("container_id");
    let uid = call.unsigned_32("uid").unwrap_or(u32::MAX);
    let gid = call.unsigned_32("gid").unwrap_or(u32::MAX);
    match call.row.name {
        "useradded" => state.accounts.add_user(
            &container,
            uid,
            &text("name"),
            &text("home"),
            &text("shell"),
        ),
        "userdeleted" => state.accounts.remove_user(&container, uid),
        "groupadded" => state.accounts.add_group(&container, gid, &text("name")),
        _ => state.accounts.remove_group(&container, gid),
    }
}
