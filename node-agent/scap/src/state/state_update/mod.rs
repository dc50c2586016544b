//! Applies events to the captured host's state.

mod files;
mod network;
mod process;

use tiercel_detection::event::{FdKind, kinds};

use super::CaptureState;
use super::call::Call;
use super::descriptor::Descriptor;
use crate::file::CapturedEvent;

use network::Direction;

pub(super) use files::absolute_path;

/// Applies `call` to the state. `enter_event` may supply data that is missing from the exit event.
pub(super) fn update(
    state: &mut CaptureState,
    call: Call<'_>,
    enter_event: Option<&CapturedEvent>,
) {
    let Some(kind) = call.event_type.kind else {
        return;
    };
    match kind {
        kinds::CLONE | kinds::CLONE3 | kinds::FORK | kinds::VFORK => {
            process::handle_clone(state, call)
        }
        kinds::EXECVE | kinds::EXECVEAT => process::handle_exec(state, call, enter_event),
        kinds::PROCEXIT => process::handle_exit(state, call),
        kinds::SETUID | kinds::SETRESUID | kinds::SETREUID => process::handle_setuid(state, call),
        kinds::SETGID | kinds::SETRESGID | kinds::SETREGID => process::handle_setgid(state, call),
        kinds::SETSID => process::handle_setsid(state, call),
        kinds::CAPSET => process::handle_capset(state, call),
        kinds::UNSHARE | kinds::SETNS => process::handle_namespace_change(state, call),
        kinds::SWITCH => process::handle_switch(state, call),
        kinds::BRK | kinds::MMAP | kinds::MMAP2 | kinds::MUNMAP => {
            process::handle_memory_change(state, call)
        }
        kinds::SETRLIMIT | kinds::GETRLIMIT | kinds::PRLIMIT => process::handle_rlimit(state, call),
        kinds::PRCTL => process::handle_prctl(state, call),

        kinds::CONTAINER => add_container(state, call),
        kinds::USERADDED | kinds::USERDELETED | kinds::GROUPADDED | kinds::GROUPDELETED => {
            process::handle_account_change(state, call)
        }

        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT | kinds::OPEN_BY_HANDLE_AT => {
            files::handle_open(state, call, enter_event)
        }
        kinds::CHDIR => files::handle_chdir(state, call),
        kinds::FCHDIR => files::handle_fchdir(state, call),
        kinds::GETCWD => files::handle_getcwd(state, call),
        kinds::CLOSE => files::handle_close(state, call),
        kinds::DUP | kinds::DUP2 | kinds::DUP3 => files::handle_dup(state, call),
        kinds::FCNTL => files::handle_fcntl(state, call),
        kinds::PIPE | kinds::PIPE2 => files::handle_pipe(state, call),
        kinds::PIDFD_OPEN => files::handle_pidfd_open(state, call),
        kinds::PIDFD_GETFD => files::handle_pidfd_getfd(state, call),

        kinds::EVENTFD | kinds::EVENTFD2 => add_returned_fd(state, call, FdKind::Event),
        kinds::SIGNALFD | kinds::SIGNALFD4 => add_returned_fd(state, call, FdKind::Signal),
        kinds::TIMERFD_CREATE => add_returned_fd(state, call, FdKind::Timer),
        kinds::INOTIFY_INIT | kinds::INOTIFY_INIT1 => add_returned_fd(state, call, FdKind::Inotify),
        kinds::EPOLL_CREATE | kinds::EPOLL_CREATE1 => {
            add_returned_fd(state, call, FdKind::EventPoll)
        }
        kinds::USERFAULTFD => add_returned_fd(state, call, FdKind::Userfaultfd),
        kinds::IO_URING_SETUP => add_returned_fd(state, call, FdKind::IoUring),
        kinds::BPF => add_returned_fd(state, call, FdKind::Bpf),
        kinds::MEMFD_CREATE => add_returned_fd(state, call, FdKind::Memfd),

        kinds::SOCKET => network::handle_socket(state, call),
        kinds::SOCKETPAIR => network::handle_socketpair(state, call),
        kinds::BIND => network::handle_bind(state, call),
        kinds::CONNECT => network::handle_connect(state, call, enter_event),
        kinds::ACCEPT | kinds::ACCEPT4 => network::handle_accept(state, call),
        kinds::READ
        | kinds::READV
        | kinds::PREAD
        | kinds::PREADV
        | kinds::RECV
        | kinds::RECVFROM
        | kinds::RECVMSG
        | kinds::RECVMMSG => {
            network::handle_transfer(state, call, Direction::In);
        }
        kinds::WRITE
        | kinds::WRITEV
        | kinds::PWRITE
        | kinds::PWRITEV
        | kinds::SEND
        | kinds::SENDTO
        | kinds::SENDMSG
        | kinds::SENDMMSG => {
            network::handle_transfer(state, call, Direction::Out);
        }
        _ => {}
    }
}

fn add_container(state: &mut CaptureState, call: Call<'_>) {
    if let Some(document) = call.bytes("json") {
        state.containers.add(document);
    }
}

/// Adds the file descriptor that the syscall returned, with only a type and an optional name.
fn add_returned_fd(state: &mut CaptureState, call: Call<'_>, kind: FdKind) {
    let name = call.text("name").unwrap_or_default();
    if let Some(fd) = call.result() {
        add_fd(state, call, fd, Descriptor::named(kind, name.into()));
    }
}

/// Adds a file descriptor to the calling thread and makes it the event's file descriptor.
fn add_fd(state: &mut CaptureState, call: Call<'_>, fd: i64, descriptor: Descriptor) {
    if fd < 0 {
        return;
    }
    if let Some(table) = state.threads.descriptors_mut(call.event.tid) {
        table.insert(fd, descriptor);
    }
    if let Some(transient) = state.threads.transient_mut(call.event.tid) {
        transient.last_fd = fd;
    }
}
