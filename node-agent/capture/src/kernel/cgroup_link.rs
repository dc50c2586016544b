//! Attaches programs to cgroups.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};

use aya::programs::ProgramFd;
use aya_obj::generated::{bpf_attach_type, bpf_cmd};
use nix::errno::Errno;

/// Attaches a program alongside the cgroup's existing programs.
///
/// This makes the syscall directly because aya uses the kernel version to decide whether links are
/// supported. On kernels with backported support, such as RHEL 8's, aya would attach without a
/// link, so our program would replace third-party programs and outlive the agent.
pub(super) fn create_link(
    program: &ProgramFd,
    cgroup: &File,
    attach_type: bpf_attach_type,
) -> io::Result<OwnedFd> {
    // The leading fields of `link_create` in `union bpf_attr`.
    let attributes: [i32; 3] = [
        program.as_fd().as_raw_fd(),
        cgroup.as_raw_fd(),
        attach_type as i32,
    ];

    // SAFETY: the kernel reads the given number of bytes, which is the size of `attributes`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            bpf_cmd::BPF_LINK_CREATE as libc::c_int,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    let link = RawFd::try_from(Errno::result(result)?).map_err(io::Error::other)?;
    // SAFETY: the syscall returned a new file descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}
