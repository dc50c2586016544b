//! Updates the state of the captured host according to events.

mod files;
mod network;
mod process;

use tiercel_detection::event::{FdKind, kinds};

use super::CaptureState;
use super::call::Call;
use super::descriptor::Descriptor;
use crate::file::CapturedEvent;

use network::Direction;

pub(super) use files::absolute as absolute_name;

/// Updates the state. `entry` is the enter event, which may contain data that the exit event lacks.
pub(super) fn update(state: &mut CaptureState, call: Call<'_>, entry: Option<&CapturedEvent>) {
    let Some(kind) = call.event_type.kind else {
        return;
    };
    match kind {
        kinds::CLONE | kinds::CLONE3 | kinds::FORK | kinds::VFORK => process::created(state, call),
        kinds::EXECVE | kinds::EXECVEAT => process::executed(state, call, entry),
        kinds::PROCEXIT => process::exited(state, call),
        kinds::SETUID | kinds::SETRESUID | kinds::SETREUID => process::user_changed(state, call),
        kinds::SETGID | kinds::SETRESGID | kinds::SETREGID => process::group_changed(state, call),
        kinds::SETSID => process::session_made(state, call),
        kinds::CAPSET => process::capabilities_changed(state, call),
        kinds::UNSHARE | kinds::SETNS => process::namespace_changed(state, call),
        kinds::SWITCH => process::switched(state, call),
        kinds::BRK | kinds::MMAP | kinds::MMAP2 | kinds::MUNMAP => {
            process::memory_changed(state, call)
        }
        kinds::SETRLIMIT | kinds::GETRLIMIT | kinds::PRLIMIT => {
            process::limit_reported(state, call)
        }
        kinds::CONTAINER => add_container(state, call),
        kinds::USERADDED | kinds::USERDELETED | kinds::GROUPADDED | kinds::GROUPDELETED => {
            process::account_changed(state, call)
        }
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT | kinds::OPEN_BY_HANDLE_AT => {
            files::opened(state, call, entry)
        }
        kinds::CHDIR => files::directory_changed(state, call),
        kinds::FCHDIR => files::directory_changed_by_descriptor(state, call),
        kinds::GETCWD => files::directory_reported(state, call),
        kinds::CLOSE => files::closed(state, call),
        kinds::DUP | kinds::DUP2 | kinds::DUP3 => files::duplicated(state, call),
        kinds::FCNTL => files::controlled(state, call),
        kinds::PIPE | kinds::PIPE2 => files::piped(state, call),
        kinds::EVENTFD | kinds::EVENTFD2 => created(state, call, FdKind::Event),
        kinds::SIGNALFD | kinds::SIGNALFD4 => created(state, call, FdKind::Signal),
        kinds::TIMERFD_CREATE => created(state, call, FdKind::Timer),
        kinds::INOTIFY_INIT | kinds::INOTIFY_INIT1 => created(state, call, FdKind::Inotify),
        kinds::EPOLL_CREATE | kinds::EPOLL_CREATE1 => created(state, call, FdKind::EventPoll),
        kinds::USERFAULTFD => created(state, call, FdKind::Userfaultfd),
        kinds::IO_URING_SETUP => created(state, call, FdKind::IoUring),
        kinds::PIDFD_OPEN => files::process_opened(state, call),
        kinds::PIDFD_GETFD => files::copied_from_process(state, call),
        kinds::PRCTL => process::controlled(state, call),
        kinds::BPF => created(state, call, FdKind::Bpf),
        kinds::MEMFD_CREATE => created(state, call, FdKind::Memfd),
        kinds::SOCKET => network::created(state, call),
        kinds::SOCKETPAIR => network::paired(state, call),
        kinds::BIND => network::bound(state, call),
        kinds::CONNECT => network::connected(state, call, entry),
        kinds::ACCEPT | kinds::ACCEPT4 => network::accepted(state, call),
        kinds::READ
        | kinds::READV
        | kinds::PREAD
        | kinds::PREADV
        | kinds::RECV
        | kinds::RECVFROM
        | kinds::RECVMSG
        | kinds::RECVMMSG => {
            network::transferred(state, call, Direction::In);
        }
        kinds::WRITE
        | kinds::WRITEV
        | kinds::PWRITE
        | kinds::PWRITEV
        | kinds::SEND
        | kinds::SENDTO
        | kinds::SENDMSG
        | kinds::SENDMMSG => {
            network::transferred(state, call, Direction::Out);
        }
        _ => {}
    }
}

fn add_container(state: &mut CaptureState, call: Call<'_>) {
    if let Some(document) = call.bytes("json") {
        state.containers.add(document);
    }
}

/// Adds a new file descriptor of which only the type and possibly a name are known.
fn created(state: &mut CaptureState, call: Call<'_>, kind: FdKind) {
    let name = call.text("name").unwrap_or_default();
    if let Some(fd) = call.result() {
        add(state, call, fd, Descriptor::named(kind, name.into()));
    }
}

/// Adds a file descriptor to the thread, which then is the one that the event refers to.
fn add(state: &mut CaptureState, call: Call<'_>, fd: i64, descriptor: Descriptor) {
    if fd < 0 {
        return;
    }
    if let Some(table) = state.threads.descriptors_mut(call.event.tid) {
        table.insert(fd, descriptor);
    }
    if let Some(activity) = state.threads.activity_mut(call.event.tid) {
        activity.last_fd = fd;
    }
}
