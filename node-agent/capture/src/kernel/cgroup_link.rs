//! Attaches programs to cgroups.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};

use aya::programs::ProgramFd;
use aya_obj::generated::{bpf_attach_type, bpf_cmd};
use nix::errno::Errno;

/// Attaches a program beside those that the cgroup has.
///
/// This function makes the system call itself, because aya creates a link only if the version
/// number of the kernel is high enough. On a kernel with backports, such as that of RHEL 8, aya
/// would replace the programs of others, and our program would outlive the agent.
pub(super) fn create_link(
    program: &ProgramFd,
    cgroup: &File,
    attach_type: bpf_attach_type,
) -> io::Result<OwnedFd> {
    // These are the first members of `link_create` in `union bpf_attr`.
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
    // SAFETY: the call has returned a new descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}
