//! State changes by creation, exec, changed credentials and exit of threads.

use std::borrow::Cow;

use tiercel_alert::Timestamp;
use tiercel_detection::event::{Capabilities, Process};

use super::super::call::Call;
use super::super::containers::Containers;
use super::super::path::join;
use super::super::thread::{Activity, Thread, clone, texts};
use super::files::{UNKNOWN_DIRECTORY, closes_on_exec, directory};
use crate::file::CapturedEvent;
use crate::state::CaptureState;

/// The age above which a known thread is stale when a new child gets the same ID. Such a thread has
/// exited without an event.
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

/// Handles the return of clone in the parent: adds the child, unless that is left to the child's
/// own event.
fn handle_clone_in_parent(state: &mut CaptureState, call: Call<'_>, child: i64) {
    let tid = call.event.tid;
    let flags = call.word("flags").unwrap_or(0);
    let was_caller_known = is_known_or_add(state, tid);
    if !was_caller_known {
        set_ids_of_caller(state, call);
    }
    let Some(caller) = state.threads.get(tid) else {
        return;
    };

    // In three cases, the child's own event adds the child. In a PID namespace, the return value is
    // not the child's ID on the host. With CLONE_PARENT, the caller is not the child's parent. And
    // vfork returns only after the child has executed a program or exited.
    let is_namespaced = flags & (clone::CHILD_IN_PIDNS | clone::NEWPID) != 0 || tid != caller.vtid;
    let is_sibling = flags & clone::PARENT != 0;
    let is_vfork = flags & clone::VFORK != 0 || call.row.name == "vfork";
    if is_namespaced || is_sibling || is_vfork {
        return;
    }
    // The child's own event may have come first, and has then added it.
    if state
        .threads
        .get(child)
        .is_some_and(|thread| thread.flags & clone::ADDED_BY_OWN_EVENT != 0)
    {
        return;
    }

    // Any other thread with the ID of the child has exited unnoticed, and is replaced.
    state.threads.remove(child);
    let Some(caller) = state.threads.get(tid) else {
        return;
    };

    // A new thread shares the process (`pid`) and the parent (`ptid`) of the caller. There is no
    // PID namespace here, so the virtual IDs equal the real ones.
    let mut new = inherit(caller, was_caller_known, child);
    new.flags = flags;
    if flags & clone::THREAD != 0 {
        new.pid = caller.pid;
        new.ptid = caller.ptid;
    } else {
        new.pid = child;
        new.ptid = caller.tid;
    }
    new.vtid = child;
    new.process.virtual_pid = new.pid;
    add_thread(state, call, new, was_caller_known);

    // The event has the name and the arguments of the caller, which the child has inherited. A
    // caller that was unknown gets them too.
    if !was_caller_known && let Some(caller) = state.threads.get_mut(tid) {
        set_names(caller, call);
    }
}

/// Returns whether a thread is known, and starts to track it if it is not.
fn is_known_or_add(state: &mut CaptureState, tid: i64) -> bool {
    if state.threads.get(tid).is_none() {
        state.threads.insert(Thread::unknown(tid));
    }
    state
        .threads
        .get(tid)
        .is_some_and(|thread| !thread.is_unplaced())
}

/// Sets the process and the parent of a caller that was unknown.
fn set_ids_of_caller(state: &mut CaptureState, call: Call<'_>) {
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

/// Handles the return of clone in the child: adds the child, unless the event of its parent has
/// just done so.
fn handle_clone_in_child(state: &mut CaptureState, call: Call<'_>) {
    let tid = call.event.tid;

    // A thread that was added recently comes from the parent's event. An older thread with this ID
    // has exited unnoticed, and is replaced. A start time of 0 means that no clone was seen.
    if let Some(known) = state.threads.get(tid)
        && known.process.started_at.0 != 0
    {
        if call.event.time_ns.wrapping_sub(known.process.started_at.0) < STALE_AFTER_NS {
            return;
        }
        state.threads.remove(tid);
    }

    // `pid` is the child's process and `ptid` its parent. `vpid` and `vtid` are the child's IDs in
    // its PID namespace. An ID of -1 means unknown.
    let flags = call.word("flags").unwrap_or(0);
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

    let was_source_known = is_known_or_add(state, source);
    if !was_source_known && is_thread {
        set_ids_of_main_thread(state, call, pid, ptid, virtual_pid.unwrap_or(-1));
    }
    let Some(parent) = state.threads.get(source) else {
        return;
    };

    let mut new = inherit(parent, was_source_known, tid);
    new.flags = flags | clone::ADDED_BY_OWN_EVENT;
    new.pid = pid;
    new.ptid = ptid;
    new.vtid = vtid;
    new.process.virtual_pid = virtual_pid.unwrap_or(-1);
    add_thread(state, call, new, was_source_known);
}

/// Sets the parent and the names of the main thread of the process `pid`, which was unknown.
fn set_ids_of_main_thread(
    state: &mut CaptureState,
    call: Call<'_>,
    pid: i64,
    ptid: i64,
    virtual_pid: i64,
) {
    if let Some(main) = state.threads.get_mut(pid) {
        main.vtid = virtual_pid;
        main.process.virtual_pid = virtual_pid;
        set_names(main, call);
    }
    state.threads.move_to(pid, pid, ptid);
}

/// Returns a thread with the inherited attributes of its parent, if that is known.
fn inherit(parent: &Thread, known: bool, tid: i64) -> Thread {
    if !known {
        return Thread::unknown(tid);
    }
    Thread {
        login_uid: parent.login_uid,
        ..Thread::new(tid, parent.process.clone())
    }
}

/// Adds a thread. Threads use the file descriptors and the current directory of their main thread,
/// processes get copies.
fn add_thread(state: &mut CaptureState, call: Call<'_>, mut new: Thread, known: bool) {
    set_program(&mut new, call, &mut state.containers);
    new.process.started_at = Timestamp(call.event.time_ns);

    let reported = call.unsigned("pidns_init_start_ts");
    let inside = new.flags & clone::NEWPID != 0 || new.is_in_pid_namespace();
    let started = if inside {
        reported.map_or(0, |reported| reported.wrapping_add(state.booted_at_ns))
    } else {
        state.booted_at_ns
    };
    new.process.pid_namespace_started_at = Timestamp(started);

    if new.flags & clone::THREAD != 0 {
        new.flags |= clone::FILES;
    } else if known {
        new.descriptors = state
            .threads
            .descriptors(new.ptid)
            .cloned()
            .unwrap_or_default();
        state.threads.cwd(new.ptid).clone_into(&mut new.cwd);
    }
    state.threads.insert(new);
}

/// Sets the executable, the name and the arguments of a thread from the event of a clone or exec.
fn set_names(thread: &mut Thread, call: Call<'_>) {
    if let Some(exe) = call.text("exe") {
        thread.process.exe = exe.into();
    }
    if let Some(name) = call.text("comm").or_else(|| call.text("exe")) {
        thread.set_name(&name);
    }
    thread.set_arguments(call.bytes("args").unwrap_or_default());
}

/// Sets the program, the cgroups, the resources and the IDs of user and group from the event of a
/// clone or exec.
fn set_program(thread: &mut Thread, call: Call<'_>, containers: &mut Containers) {
    set_names(thread, call);
    if let Some(cgroups) = call.bytes("cgroups") {
        thread.cgroups = containers.cgroups(cgroups);
    }
    if let Some(limit) = call.number("fdlimit") {
        thread.activity.fd_limit = limit;
    }
    set_resources(&mut thread.activity, call);
    thread.uid = call.word("uid").unwrap_or(thread.uid);
    thread.gid = call.word("gid").unwrap_or(thread.gid);
}

/// Sets the memory and the page faults of a thread. An event has either all of these values or
/// none.
fn set_resources(activity: &mut Activity, call: Call<'_>) {
    if call.bytes("vm_swap").is_some() {
        activity.memory_kib =
            ["vm_size", "vm_rss", "vm_swap"].map(|name| call.unsigned(name).unwrap_or(0));
        activity.page_faults =
            ["pgft_maj", "pgft_min"].map(|name| call.unsigned(name).unwrap_or(0));
    }
}

/// Updates a thread after a successful exec: its program, its attributes and its file descriptors.
/// `entry` is the enter event, which has the path of the program in older files.
pub(super) fn handle_exec(state: &mut CaptureState, call: Call<'_>, entry: Option<&CapturedEvent>) {
    let tid = call.event.tid;
    if !call.has_succeeded() || state.threads.get(tid).is_none() {
        return;
    }
    set_ids_if_unknown(state, call);
    let exe_path = call
        .text("trusted_exepath")
        .or_else(|| given_path(state, call, entry?).map(Cow::from));

    let Some(thread) = state.threads.get_mut(tid) else {
        return;
    };

    // A thread that calls exec takes over the ID of the main thread, which may already be marked as
    // exited.
    thread.has_exited = false;
    set_program(thread, call, &mut state.containers);
    if let Some(path) = exe_path {
        thread.set_exe_path(&path);
    }
    thread.login_uid = call.word("loginuid").unwrap_or(thread.login_uid);

    // An exec clears all flags of the clone. Only one mark is kept, so that a late clone event of
    // the parent does not add the thread again.
    thread.flags &= clone::ADDED_BY_OWN_EVENT;

    let process = &mut thread.process;
    if let Some(environment) = call.bytes("env") {
        process.environment = texts(environment);
    }
    process.tty = call.word("tty").unwrap_or(process.tty);
    process.virtual_group_id = call.number("vpgid").unwrap_or(process.virtual_group_id);
    process.group_id = call.number("pgid").unwrap_or(-1);
    set_executable(call, process);
    set_capabilities(call, &mut process.capabilities);
    thread
        .descriptors
        .retain(|descriptor| !closes_on_exec(descriptor));

    // An exec ends all other threads of the process.
    let pid = thread.pid;
    let others = state.threads.of_process(pid);
    let others: Vec<i64> = others
        .filter(|other| !other.is_main() && other.tid != tid)
        .map(|other| other.tid)
        .collect();
    for other in others {
        state.threads.remove(other);
    }
}

/// Sets the process and the parent of a thread if they were unknown.
fn set_ids_if_unknown(state: &mut CaptureState, call: Call<'_>) {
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

/// Returns the path of the executable from the enter event, the only source in older files. As in
/// Falco, a path that is unknown is `<NA>`.
fn given_path(state: &CaptureState, call: Call<'_>, entry: &CapturedEvent) -> Option<String> {
    const AT_EMPTY_PATH: u32 = 1;
    const UNKNOWN_PATH: &str = "<NA>";
    let entry = Call::new(entry)?;
    let parameter = |name: &str| entry.text(name).unwrap_or_default();
    if entry.row.name == "execve" {
        let name = parameter("filename");
        return Some(if name == UNKNOWN_PATH {
            name.into()
        } else {
            join(state.threads.cwd(call.event.tid), &name).into()
        });
    }

    // The call is execveat. With `AT_EMPTY_PATH`, its file descriptor is the executable itself.
    let name = parameter("pathname");
    let dirfd = entry.number("dirfd").unwrap_or(0);
    let directory = directory(state, call, &name, Some(dirfd));
    let path = if directory == UNKNOWN_DIRECTORY {
        UNKNOWN_PATH.to_owned()
    } else if entry.word("flags").unwrap_or(0) & AT_EMPTY_PATH != 0 {
        join("", directory).into()
    } else if name == UNKNOWN_PATH {
        name.into()
    } else {
        join(directory, &name).into()
    };
    Some(path)
}

/// Sets the attributes of the executable, which are missing in older files.
fn set_executable(call: Call<'_>, process: &mut Process) {
    const WRITABLE: u32 = 1;
    const UPPER_LAYER: u32 = 2;
    const FROM_MEMFD: u32 = 4;
    const LOWER_LAYER: u32 = 8;

    if let Some(flags) = call.word("flags") {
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

fn set_capabilities(call: Call<'_>, known: &mut Capabilities) {
    known.inheritable = call
        .unsigned("cap_inheritable")
        .unwrap_or(known.inheritable);
    known.permitted = call.unsigned("cap_permitted").unwrap_or(known.permitted);
    known.effective = call.unsigned("cap_effective").unwrap_or(known.effective);
}

/// Marks the thread for removal before the next event, because rules need it for its exit event.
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
        .filter(|_| call.has_succeeded())
}

pub(super) fn handle_setuid(state: &mut CaptureState, call: Call<'_>) {
    // As in Falco, an ID of -1 results in an unknown user, although the system call leaves it
    // unchanged.
    let id = call.word("euid").or_else(|| call.word("uid"));
    if let (Some(thread), Some(id)) = (thread_on_success(state, call), id) {
        thread.uid = id;
    }
}

pub(super) fn handle_setgid(state: &mut CaptureState, call: Call<'_>) {
    let id = call.word("egid").or_else(|| call.word("gid"));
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
        .word("flags")
        .or_else(|| call.word("nstype"))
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
    if let Some(activity) = state.threads.activity_mut(call.event.tid) {
        set_resources(activity, call);
    }
}

/// Updates the memory of the process. It is stored in the main thread, whichever thread has
/// allocated it.
pub(super) fn handle_memory_change(state: &mut CaptureState, call: Call<'_>) {
    let thread = state.threads.get(call.event.tid);
    let main = thread
        .and_then(|thread| state.threads.main_of(thread))
        .map_or(call.event.tid, |main| main.tid);
    let Some(activity) = state.threads.activity_mut(main) else {
        return;
    };
    activity.memory_kib[0] = call.unsigned("vm_size").unwrap_or(activity.memory_kib[0]);
    if let Some(swap) = call.unsigned("vm_swap") {
        activity.memory_kib[1] = call.unsigned("vm_rss").unwrap_or(0);
        activity.memory_kib[2] = swap;
    }
}

/// Falco's number of the limit of open files.
const RLIMIT_NOFILE: i64 = 7;

/// Updates the limit of open files of a process. With `prlimit`, that may be another process than
/// the caller.
pub(super) fn handle_rlimit(state: &mut CaptureState, call: Call<'_>) {
    if call.number("resource") != Some(RLIMIT_NOFILE) || !call.has_succeeded() {
        return;
    }
    let limit = call.number("newcur").or_else(|| call.number("cur"));
    let Some(limit) = limit.filter(|limit| *limit != -1) else {
        return;
    };

    let target = call.number("pid").filter(|pid| *pid != 0);
    let thread = state.threads.get(target.unwrap_or(call.event.tid));
    let Some(main) = thread.and_then(|thread| state.threads.main_of(thread)) else {
        return;
    };
    if let Some(activity) = state.threads.activity_mut(main.tid) {
        activity.fd_limit = limit;
    }
}

/// Updates whether the process is the parent of orphaned descendants, which prctl sets or returns.
pub(super) fn handle_prctl(state: &mut CaptureState, call: Call<'_>) {
    const SET_CHILD_SUBREAPER: u32 = 36;
    const GET_CHILD_SUBREAPER: u32 = 37;
    let is_subreaper = matches!(
        call.word("option"),
        Some(SET_CHILD_SUBREAPER | GET_CHILD_SUBREAPER)
    );
    if !is_subreaper || !call.has_succeeded() {
        return;
    }

    if let Some(thread) = state.threads.get(call.event.tid)
        && !thread.is_unplaced()
    {
        let is_reaper = call.number("arg2_int").unwrap_or(0) != 0;
        state.threads.set_reaper(thread.pid, is_reaper);
    }
}

pub(super) fn handle_account_change(state: &mut CaptureState, call: Call<'_>) {
    let text = |name: &str| call.text(name).unwrap_or_default();
    let container = text("container_id");
    let user = call.word("uid").unwrap_or(u32::MAX);
    let group = call.word("gid").unwrap_or(u32::MAX);
    match call.row.name {
        "useradded" => state.accounts.add_user(
            &container,
            user,
            &text("name"),
            &text("home"),
            &text("shell"),
        ),
        "userdeleted" => state.accounts.remove_user(&container, user),
        "groupadded" => state.accounts.add_group(&container, group, &text("name")),
        _ => state.accounts.remove_group(&container, group),
    }
}
