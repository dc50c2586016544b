//! The system calls by which the responder forks a collector. This is its only unsafe code.

use std::fs;
use std::io;
use std::os::fd::RawFd;

use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::{ForkResult, fork};

/// Lets the kernel reap all children of this process.
pub(super) fn reap_children() -> io::Result<()> {
    // SAFETY: ignoring a signal installs no handler.
    unsafe { signal(Signal::SIGCHLD, SigHandler::SigIgn) }?;
    Ok(())
}

/// Runs `work` in a child that has only the descriptors in `kept`, and that the kernel ends after
/// `seconds`. The argument of `work` says whether these limits are in force.
///
/// The calling process must have one thread, and `work` must use no other descriptor that it has inherited.
pub(super) fn run_in_child(
    kept: &[RawFd],
    seconds: u32,
    work: impl FnOnce(io::Result<()>),
) -> io::Result<()> {
    // SAFETY: the responder has one thread, so the child inherits no lock that is held.
    if let ForkResult::Parent { .. } = unsafe { fork() }? {
        return Ok(());
    }

    end_after(seconds);
    work(close_all_but(kept));

    // SAFETY: `_exit` runs no destructor, which would close descriptors a second time.
    unsafe { libc::_exit(0) }
}

fn close_all_but(kept: &[RawFd]) -> io::Result<()> {
    let names = fs::read_dir("/proc/self/fd")?
        .flatten()
        .map(|entry| entry.file_name());
    let open = Vec::from_iter(names.filter_map(|name| name.to_str()?.parse::<RawFd>().ok()));
    for descriptor in open.into_iter().filter(|it| !kept.contains(it)) {
        // SAFETY: the owners of these descriptors are neither used nor dropped in this process.
        unsafe { libc::close(descriptor) };
    }
    Ok(())
}

/// Lets the kernel send SIGALRM, which ends the process.
fn end_after(seconds: u32) {
    let limit = libc::itimerval {
        it_interval: libc::timeval {
            tv_sec: 0,
            tv_usec: 0,
        },
        it_value: libc::timeval {
            tv_sec: seconds.into(),
            tv_usec: 0,
        },
    };
    // SAFETY: `limit` is a complete value, and the old one is not asked for.
    unsafe {
        libc::syscall(
            libc::SYS_setitimer,
            libc::ITIMER_REAL,
            &raw const limit,
            0_usize,
        )
    };
}
