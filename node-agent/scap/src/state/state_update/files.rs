//! State updates for file, pipe and directory syscalls.

use std::borrow::Cow;

use tiercel_detection::event::FdKind;

use super::super::call::Call;
use super::super::descriptor::{Descriptor, LOWER_LAYER, UPPER_LAYER};
use super::super::path::join;
use super::add_fd;
use crate::file::CapturedEvent;
use crate::state::CaptureState;

/// Falco's encoding of `O_DIRECTORY`.
const OPEN_DIRECTORY: u32 = 0x400;
/// Falco's encoding of `O_CLOEXEC`.
const OPEN_CLOEXEC: u32 = 0x1000;
/// A pidfd's name is this prefix followed by the PID.
const PIDFD_PREFIX: &str = "/proc/";
/// Falco's encoding of the `fcntl` commands that duplicate a file descriptor.
const FCNTL_DUPFD: u32 = 1;
const FCNTL_DUPFD_CLOEXEC: u32 = 26;

/// Falco's placeholder for a path that wasn't recorded.
const NO_PATH: &str = "<NA>";
/// Falco's placeholder for the path of an unknown directory file descriptor.
pub(super) const UNKNOWN_DIRECTORY: &str = "<UNKNOWN>";
/// Open flags that are added when the syscall returns, such as the overlayfs layer. They aren't
/// syscall arguments, so they're missing from the enter event.
const EXIT_ONLY_FLAGS: u32 = !(0x4000 - 1);

pub(super) fn handle_open(
    state: &mut CaptureState,
    call: Call<'_>,
    enter_event: Option<&CapturedEvent>,
) {
    let Some(fd) = call.result().filter(|fd| *fd >= 0) else {
        return;
    };

    let request = OpenRequest::new(call, enter_event);
    let kind = if request.flags & OPEN_DIRECTORY != 0 {
        FdKind::Directory
    } else {
        FdKind::File
    };
    let path = join_path(open_base_directory(state, call, &request), &request.name);

    let mut descriptor = Descriptor::named(kind, path.into());
    let raw_name = tiercel_detection::event::path::collapse_slashes(&request.name);
    descriptor.raw_name = if *raw_name == *descriptor.name {
        descriptor.name.clone()
    } else {
        raw_name.into()
    };
    descriptor.open_flags = request.flags;
    descriptor.device = call.unsigned("dev").unwrap_or(0);
    descriptor.inode = call.unsigned("ino").unwrap_or(0);
    add_fd(state, call, fd, descriptor);
}

/// The arguments to an `open` call. The enter event takes precedence over the exit event, because
/// another thread may have changed the path after the kernel read it.
struct OpenRequest<'a> {
    name: Cow<'a, str>,
    flags: u32,
    dirfd: Option<i64>,
}

impl<'a> OpenRequest<'a> {
    /// Reads the arguments from the enter event, falling back to the exit event if no path was
    /// recorded on entry.
    fn new(call: Call<'a>, enter_event: Option<&'a CapturedEvent>) -> Self {
        let name = call
            .text("name")
            .or_else(|| call.text("path"))
            .unwrap_or_default();

        // `creat` takes no flags. `creat_flags` only identifies the overlayfs layer.
        let flags = match call.row.name {
            "creat" => layer_flags(call.unsigned_32("creat_flags").unwrap_or(0)),
            _ => call.unsigned_32("flags").unwrap_or(0),
        };
        let from_exit = Self {
            name,
            flags,
            dirfd: call.number("dirfd"),
        };

        let enter = enter_event.and_then(Call::new);
        let Some(enter) = enter.filter(|enter| enter.bytes("name").is_some()) else {
            return from_exit;
        };
        match enter.text("name") {
            Some(name) if name != NO_PATH => Self {
                name,
                flags: enter.unsigned_32("flags").unwrap_or(0) | from_exit.flags & EXIT_ONLY_FLAGS,
                dirfd: enter.number("dirfd"),
            },
            _ => from_exit,
        }
    }
}

/// Converts the overlayfs layer in `creat_flags` to open flags.
fn layer_flags(creat_flags: u32) -> u32 {
    const CREAT_UPPER_LAYER: u32 = 1;
    const CREAT_LOWER_LAYER: u32 = 2;
    match creat_flags {
        flags if flags & CREAT_UPPER_LAYER != 0 => UPPER_LAYER,
        flags if flags & CREAT_LOWER_LAYER != 0 => LOWER_LAYER,
        _ => 0,
    }
}

fn open_base_directory<'a>(
    state: &'a CaptureState,
    call: Call<'_>,
    request: &OpenRequest<'_>,
) -> &'a str {
    match call.row.name {
        "openat" | "openat2" => match request.dirfd {
            None => "",
            dirfd => base_directory(state, call, &request.name, dirfd),
        },
        "open_by_handle_at" => "",
        _ => state.threads.cwd(call.event.tid),
    }
}

/// Returns the directory that `path` is relative to.
pub(super) fn base_directory<'a>(
    state: &'a CaptureState,
    call: Call<'_>,
    path: &str,
    dirfd: Option<i64>,
) -> &'a str {
    const AT_FDCWD: i64 = -100;
    let tid = call.event.tid;
    match dirfd {
        _ if path.starts_with('/') => "",
        None | Some(AT_FDCWD) => state.threads.cwd(tid),
        Some(fd) => match state
            .threads
            .descriptors(tid)
            .and_then(|table| table.get(fd))
        {
            Some(directory) => &directory.name,
            None => UNKNOWN_DIRECTORY,
        },
    }
}

/// Makes `path` absolute if its base directory is known.
pub(in super::super) fn absolute_path<'a>(
    state: &CaptureState,
    call: Call<'_>,
    path: &'a str,
    dirfd: Option<i64>,
) -> Cow<'a, str> {
    join_path(base_directory(state, call, path, dirfd), path)
}

fn join_path<'a>(directory: &str, path: &'a str) -> Cow<'a, str> {
    if directory == UNKNOWN_DIRECTORY {
        format!("{directory}/{path}").into()
    } else {
        join(directory, path)
    }
}

pub(super) fn handle_chdir(state: &mut CaptureState, call: Call<'_>) {
    if let Some(path) = call.text("path")
        && call.result() == Some(0)
    {
        change_directory(state, call, &path);
    }
}

pub(super) fn handle_fchdir(state: &mut CaptureState, call: Call<'_>) {
    let Some(fd) = call.number("fd").filter(|_| call.result() == Some(0)) else {
        return;
    };
    let name = state
        .threads
        .descriptors(call.event.tid)
        .and_then(|table| table.get(fd))
        .map(|directory| directory.name.clone());
    if let Some(name) = name {
        change_directory(state, call, &name);
    }
}

pub(super) fn handle_getcwd(state: &mut CaptureState, call: Call<'_>) {
    if let Some(path) = call.text("path").filter(|path| path.starts_with('/'))
        && call.succeeded()
    {
        change_directory(state, call, &path);
    }
}

fn change_directory(state: &mut CaptureState, call: Call<'_>, directory: &str) {
    let owner = state.threads.cwd_owner(call.event.tid);
    if let Some(thread) = owner.and_then(|owner| state.threads.get_mut(owner)) {
        thread.set_cwd(directory);
    }
}

/// Defers removing the file descriptor, because rules still need it to evaluate this event.
pub(super) fn handle_close(state: &mut CaptureState, call: Call<'_>) {
    if let Some(fd) = call.number("fd")
        && call.succeeded()
    {
        state.pending_removal.descriptor = Some((call.event.tid, fd));
    }
}

pub(super) fn handle_dup(state: &mut CaptureState, call: Call<'_>) {
    let flags = call.unsigned_32("flags").unwrap_or(0);
    duplicate(state, call, call.number("oldfd"), flags & OPEN_CLOEXEC);
}

pub(super) fn handle_fcntl(state: &mut CaptureState, call: Call<'_>) {
    match call.unsigned_32("cmd") {
        Some(FCNTL_DUPFD) => duplicate(state, call, call.number("fd"), 0),
        Some(FCNTL_DUPFD_CLOEXEC) => duplicate(state, call, call.number("fd"), OPEN_CLOEXEC),
        _ => {}
    }
}

fn duplicate(state: &mut CaptureState, call: Call<'_>, old_fd: Option<i64>, close_on_exec: u32) {
    let (Some(new_fd), Some(old_fd)) = (call.result().filter(|fd| *fd >= 0), old_fd) else {
        return;
    };
    let original = state
        .threads
        .descriptors(call.event.tid)
        .and_then(|table| table.get(old_fd))
        .cloned();
    if let Some(mut descriptor) = original {
        descriptor.open_flags = descriptor.open_flags & !OPEN_CLOEXEC | close_on_exec;
        add_fd(state, call, new_fd, descriptor);
    }
}

/// Tracks a pidfd so that `pidfd_getfd` can find the target process.
pub(super) fn handle_pidfd_open(state: &mut CaptureState, call: Call<'_>) {
    let (Some(fd), Some(pid)) = (call.result(), call.number("pid")) else {
        return;
    };
    let mut descriptor = Descriptor::named(FdKind::Pidfd, format!("{PIDFD_PREFIX}{pid}").into());
    descriptor.open_flags = call.unsigned_32("flags").unwrap_or(0);
    add_fd(state, call, fd, descriptor);
}

/// Duplicates another process's file descriptor.
pub(super) fn handle_pidfd_getfd(state: &mut CaptureState, call: Call<'_>) {
    let lookup = |tid: i64, fd: Option<i64>| state.threads.descriptors(tid)?.get(fd?);
    let pidfd = lookup(call.event.tid, call.number("pid_fd"))
        .filter(|descriptor| descriptor.kind == FdKind::Pidfd);
    let owner = pidfd.and_then(|pidfd| pidfd.name.strip_prefix(PIDFD_PREFIX)?.parse().ok());
    let source = owner
        .and_then(|owner| lookup(owner, call.number("target_fd")))
        .cloned();
    if let (Some(fd), Some(descriptor)) = (call.result(), source) {
        add_fd(state, call, fd, descriptor);
    }
}

pub(super) fn handle_pipe(state: &mut CaptureState, call: Call<'_>) {
    if !call.succeeded() {
        return;
    }
    for end in ["fd1", "fd2"] {
        let mut pipe = Descriptor::new(FdKind::Pipe);
        pipe.inode = call.unsigned("ino").unwrap_or(0);
        pipe.open_flags = call.unsigned_32("flags").unwrap_or(0);
        add_fd(state, call, call.number(end).unwrap_or(-1), pipe);
    }
}

pub(super) fn closes_on_exec(descriptor: &Descriptor) -> bool {
    descriptor.open_flags & OPEN_CLOEXEC != 0
}
