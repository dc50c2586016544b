//! Restricts the running agent to the syscalls that it needs.
//!
//! Without this filter, an exploit could use the agent's capabilities to execute programs, take
//! over other processes (`ptrace`, `process_vm_writev`, `pidfd_getfd`) and escape its mounts
//! (`open_by_handle_at`).

use anyhow::Context as _;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use tracing::{info, warn};

use crate::metrics::gauge;

#[rustfmt::skip]
const ALLOWED: &[i64] = &[
    // Files.
    libc::SYS_read, libc::SYS_write, libc::SYS_readv, libc::SYS_writev, libc::SYS_pread64, libc::SYS_pwrite64,
    libc::SYS_lseek, libc::SYS_openat, libc::SYS_openat2, libc::SYS_close, libc::SYS_close_range, libc::SYS_dup,
    libc::SYS_dup3, libc::SYS_fcntl, libc::SYS_flock, libc::SYS_ioctl, libc::SYS_fstat, libc::SYS_newfstatat,
    libc::SYS_statx, libc::SYS_statfs, libc::SYS_fstatfs, libc::SYS_faccessat, libc::SYS_faccessat2,
    libc::SYS_readlinkat, libc::SYS_getdents64, libc::SYS_getcwd, libc::SYS_mkdirat, libc::SYS_renameat2,
    libc::SYS_linkat, libc::SYS_unlinkat, libc::SYS_fchmod, libc::SYS_fchmodat, libc::SYS_utimensat,
    libc::SYS_ftruncate, libc::SYS_fallocate, libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_copy_file_range,
    libc::SYS_name_to_handle_at, libc::SYS_inotify_init1, libc::SYS_inotify_add_watch, libc::SYS_inotify_rm_watch,
    libc::SYS_fanotify_mark, libc::SYS_getxattr, libc::SYS_renameat, libc::SYS_fadvise64,
    // Sockets.
    libc::SYS_socket, libc::SYS_socketpair, libc::SYS_connect, libc::SYS_bind, libc::SYS_listen, libc::SYS_accept,
    libc::SYS_accept4, libc::SYS_shutdown, libc::SYS_getsockname, libc::SYS_getpeername, libc::SYS_getsockopt,
    libc::SYS_setsockopt, libc::SYS_sendto, libc::SYS_sendmsg, libc::SYS_sendmmsg, libc::SYS_recvfrom,
    libc::SYS_recvmsg, libc::SYS_recvmmsg,
    // Waiting and time.
    libc::SYS_ppoll, libc::SYS_pselect6, libc::SYS_epoll_create1, libc::SYS_epoll_ctl, libc::SYS_epoll_pwait,
    libc::SYS_epoll_pwait2, libc::SYS_eventfd2, libc::SYS_pipe2, libc::SYS_futex, libc::SYS_nanosleep,
    libc::SYS_clock_nanosleep, libc::SYS_clock_gettime, libc::SYS_clock_getres, libc::SYS_gettimeofday,
    libc::SYS_restart_syscall, libc::SYS_wait4, libc::SYS_waitid,
    // Memory.
    libc::SYS_brk, libc::SYS_mmap, libc::SYS_mremap, libc::SYS_munmap, libc::SYS_mprotect, libc::SYS_madvise,
    libc::SYS_membarrier, libc::SYS_mlockall,
    // Threads and signals.
    libc::SYS_clone, libc::SYS_clone3, libc::SYS_set_robust_list, libc::SYS_rseq, libc::SYS_prctl,
    libc::SYS_sched_yield, libc::SYS_sched_getaffinity, libc::SYS_exit, libc::SYS_exit_group, libc::SYS_kill,
    libc::SYS_tgkill, libc::SYS_rt_sigaction, libc::SYS_rt_sigprocmask, libc::SYS_rt_sigreturn, libc::SYS_sigaltstack,
    // Process and host information.
    libc::SYS_getpid, libc::SYS_getppid, libc::SYS_gettid, libc::SYS_getuid, libc::SYS_geteuid, libc::SYS_getgid,
    libc::SYS_getegid, libc::SYS_getrandom, libc::SYS_getrusage, libc::SYS_prlimit64, libc::SYS_sysinfo,
    libc::SYS_uname,
    // Opening a file with a process's credentials. The main process lacks the capabilities for this.
    libc::SYS_setgroups, libc::SYS_setfsgid, libc::SYS_setfsuid, libc::SYS_capget, libc::SYS_capset,
    // A rule change may require different BPF programs.
    libc::SYS_bpf,
];

/// Legacy variants of the syscalls in [`ALLOWED`]. These don't exist on arm64.
#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
const LEGACY: &[i64] = &[
    libc::SYS_open, libc::SYS_dup2, libc::SYS_stat, libc::SYS_lstat, libc::SYS_access, libc::SYS_readlink,
    libc::SYS_mkdir, libc::SYS_rmdir, libc::SYS_rename, libc::SYS_link, libc::SYS_unlink, libc::SYS_chmod,
    libc::SYS_poll, libc::SYS_epoll_wait, libc::SYS_time,
];
#[cfg(not(target_arch = "x86_64"))]
const LEGACY: &[i64] = &[];

/// Syscalls in [`ALLOWED`] that are denied to the responder, the helper process that performs
/// response actions. It needs no network access and only signals processes through pidfds.
#[rustfmt::skip]
const RESPONDER_DENIED: &[i64] = &[
    libc::SYS_socket, libc::SYS_connect, libc::SYS_bind, libc::SYS_listen, libc::SYS_kill,
];

/// Additional syscalls that the responder needs to send signals and to sandbox its evidence
/// collectors.
#[rustfmt::skip]
const RESPONDER_ONLY: &[i64] = &[
    libc::SYS_pidfd_open, libc::SYS_pidfd_send_signal, libc::SYS_setitimer,
];

/// Installs the responder's filter.
pub fn restrict_responder() -> anyhow::Result<()> {
    let filter = responder_filter()?;
    seccompiler::apply_filter_all_threads(&filter).context("failed to install the seccomp filter")
}

fn responder_filter() -> anyhow::Result<BpfProgram> {
    let shared = ALLOWED
        .iter()
        .filter(|call| !RESPONDER_DENIED.contains(call));
    build_filter(shared.chain(RESPONDER_ONLY))
}

/// Installs the filter on all threads. Failure is logged but isn't fatal.
///
/// Installs nothing if `allow_exec` is set, because executed programs would inherit the filter.
pub fn restrict(allow_exec: bool) {
    let active = gauge(
        "tiercel_agent_seccomp_active",
        "Whether the agent's seccomp filter is installed (1) or not (0).",
    );
    active.set(0.0);

    if allow_exec {
        return info!(
            "not installing the seccomp filter because an output runs an external program"
        );
    }

    match build_filter(ALLOWED.iter())
        .and_then(|filter| Ok(seccompiler::apply_filter_all_threads(&filter)?))
    {
        Ok(()) => active.set(1.0),
        Err(error) => warn!(
            error = format!("{error:#}"),
            "failed to install the seccomp filter"
        ),
    }
}

/// Builds the filter. Denied syscalls fail with `ENOSYS`, so that a newer libc falls back to older
/// syscalls.
fn build_filter(calls: impl Iterator<Item = &'static i64>) -> anyhow::Result<BpfProgram> {
    let allowed = calls
        .chain(LEGACY)
        .map(|call| (*call, Vec::new()))
        .collect();
    let default_action = SeccompAction::Errno(libc::ENOSYS.unsigned_abs());
    let filter = SeccompFilter::new(
        allowed,
        default_action,
        SeccompAction::Allow,
        std::env::consts::ARCH.try_into()?,
    )?;
    filter.try_into().context("failed to compile the filter")
}

#[cfg(test)]
mod tests {
    use std::net::{ToSocketAddrs as _, UdpSocket};

    use nix::errno::Errno;
    use nix::sched::{CloneFlags, unshare};
    use nix::unistd::{chroot, execv};

    use super::*;

    #[test]
    fn filter_denies_only_unneeded_syscalls() {
        let sandboxed_thread = std::thread::spawn(|| {
            seccompiler::apply_filter(&build_filter(ALLOWED.iter()).unwrap()).unwrap();
            assert_eq!(execv(c"/no/such/program", &[c"x"]), Err(Errno::ENOSYS));
            assert_eq!(unshare(CloneFlags::empty()), Err(Errno::ENOSYS));
            assert_eq!(chroot("/no/such/directory"), Err(Errno::ENOSYS));
            std::thread::spawn(|| "localhost:1".to_socket_addrs())
                .join()
                .unwrap()
                .unwrap();
        });
        sandboxed_thread.join().unwrap();
    }

    #[test]
    fn responder_cannot_open_sockets_or_run_programs() {
        let sandboxed_thread = std::thread::spawn(|| {
            seccompiler::apply_filter(&responder_filter().unwrap()).unwrap();
            assert_eq!(execv(c"/no/such/program", &[c"x"]), Err(Errno::ENOSYS));
            let error = UdpSocket::bind("127.0.0.1:0").unwrap_err();
            assert_eq!(error.raw_os_error(), Some(libc::ENOSYS));
        });
        sandboxed_thread.join().unwrap();
    }
}
