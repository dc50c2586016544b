//! Forks the child processes that collect evidence. This is the responder's only unsafe code.

use std::fs;
use std::io;
use std::os::fd::RawFd;

use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::{ForkResult, fork};

/// Makes the kernel reap this process's children automatically.
pub(super) fn enable_auto_reaping() -> io::Result<()> {
    // SAFETY: Ignoring a signal doesn't install a handler.
    unsafe { signal(Signal::SIGCHLD, SigHandler::SigIgn) }?;
    Ok(())
}

/// Runs `work` in a child process that has only `keep_fds` open and is killed after
/// `timeout_seconds`. `work` receives the result of closing the other file descriptors.
///
/// The caller must be single-threaded, and `work` must not use any other inherited file descriptor.
pub(super) fn run_in_child(
    keep_fds: &[RawFd],
    timeout_seconds: u32,
    work: impl FnOnce(io::Result<()>),
) -> io::Result<()> {
    // SAFETY: The responder is single-threaded, so the child can't inherit a held lock.
    if let ForkResult::Parent { .. } = unsafe { fork() }? {
        return Ok(());
    }

    terminate_after(timeout_seconds);
    work(close_all_but(keep_fds));

    // SAFETY: `_exit` skips destructors, which would double-close file descriptors.
    unsafe { libc::_exit(0) }
}

fn close_all_but(keep_fds: &[RawFd]) -> io::Result<()> {
    let names = fs::read_dir("/proc/self/fd")?
        .flatten()
        .map(|entry| entry.file_name());
    let open_fds = Vec::from_iter(names.filter_map(|name| name.to_str()?.parse::<RawFd>().ok()));
    for descriptor in open_fds.into_iter().filter(|fd| !keep_fds.contains(fd)) {
        // SAFETY: The owners of these file descriptors are never used or dropped in this process.
        unsafe { libc::close(descriptor) };
    }
    Ok(())
}

/// Schedules a SIGALRM, which terminates the process.
fn terminate_after(seconds: u32) {
    let timer = libc::itimerval {
        it_interval: libc::timeval {
            tv_sec: 0,
            tv_usec: 0,
        },
        it_value: libc::timeval {
            tv_sec: seconds.into(),
            tv_usec: 0,
        },
    };
    // SAFETY: `timer` is fully initialized, and the old-value pointer may be null.
    unsafe {
        libc::syscall(
            libc::SYS_setitimer,
            libc::ITIMER_REAL,
            &raw const timer,
            0_usize,
        )
    };
}
