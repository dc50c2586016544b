//! Attaches programs to cgroups and perf events.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};

use aya::programs::{ProgramError, ProgramFd};
use aya_obj::generated::{bpf_attach_type, bpf_cmd};
use nix::errno::Errno;

/// A program could not be attached to a cgroup.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    #[error(
        "another tool has attached an exclusive BPF program to the cgroup or one of its ancestors; \
         find it with `bpftool cgroup tree`, and upgrade or reconfigure that tool"
    )]
    ExclusiveProgram,
    #[error(transparent)]
    Program(#[from] ProgramError),
}

/// Attaches a program alongside the cgroup's existing programs.
///
/// This makes the syscall directly because aya uses the kernel version to decide whether links are
/// supported. On kernels with backported support, such as RHEL 8's, aya would attach without a
/// link, so our program would replace third-party programs and outlive the agent.
pub(super) fn attach_to_cgroup(
    program: &ProgramFd,
    cgroup: &File,
    attach_type: bpf_attach_type,
) -> Result<OwnedFd, AttachError> {
    create_link(program, cgroup.as_fd(), attach_type).map_err(|errno| {
        // Loading the program took the same capabilities, so this isn't a lack of privileges.
        if errno == Errno::EPERM {
            AttachError::ExclusiveProgram
        } else {
            ProgramError::from(io::Error::from(errno)).into()
        }
    })
}

pub(super) fn attach_to_perf_event(program: &ProgramFd, event: &OwnedFd) -> io::Result<OwnedFd> {
    Ok(create_link(
        program,
        event.as_fd(),
        bpf_attach_type::BPF_PERF_EVENT,
    )?)
}

fn create_link(
    program: &ProgramFd,
    target: BorrowedFd<'_>,
    attach_type: bpf_attach_type,
) -> Result<OwnedFd, Errno> {
    // The leading fields of `link_create` in `union bpf_attr`.
    let attributes: [i32; 3] = [
        program.as_fd().as_raw_fd(),
        target.as_raw_fd(),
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
    let link = RawFd::try_from(Errno::result(result)?).expect("file descriptors fit in an int");
    // SAFETY: the syscall returned a new file descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}
