//! Attaches the BPF LSM programs that block other processes from tampering with the agent
//! (`enforcement.bpf.c`).

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use aya::programs::Lsm;
use aya::{Btf, BtfError, Ebpf};
use nix::errno::Errno;
use tiercel_agent_host::host_files::{is_in_host_pid_namespace, is_in_pod};

use super::kernel_support;
use super::loader::find_program;

/// A BPF program name and its LSM hook.
type Program = (&'static str, &'static str);

const PROGRAMS: [Program; 9] = [
    ("deny_signal", "task_kill"),
    ("deny_ptrace", "ptrace_access_check"),
    ("deny_map", "bpf_map"),
    ("deny_bpf_link", "bpf"),
    ("deny_write", "inode_permission"),
    ("deny_unlink", "inode_unlink"),
    ("deny_rmdir", "inode_rmdir"),
    ("deny_link", "inode_link"),
    ("deny_rename", "inode_rename"),
];

/// The program that implements [`F_PROTECT`]. It is attached only during startup.
const PROTECT_FILE: Program = ("protect_file", "file_fcntl");
/// A custom `fcntl` command that adds a file to the protected files map.
const F_PROTECT: libc::c_int = 0x7ce1;
/// A custom `bpf` command that `deny_bpf_link` fails with `EALREADY`.
const BPF_TEST_ENFORCEMENT: libc::c_int = 0x7ce1;

/// Enforcement failed to start, so access to the agent is not blocked.
#[derive(Debug, thiserror::Error)]
pub enum EnforcementError {
    #[error(
        "the agent is running in a container, and the container runtime would be unable to stop \
         it or update its files"
    )]
    Container,
    #[error("failed to read kernel BTF: {0}")]
    Btf(#[from] BtfError),
    #[error(
        "the kernel rejected the {hook} LSM hook: {reason}; this requires CONFIG_BPF_LSM=y and, \
         on arm64, Linux 6.4 or later"
    )]
    Attach { hook: &'static str, reason: String },
    #[error(
        "BPF LSM is not active; add `bpf` to the `lsm` kernel parameter (see \
         /sys/kernel/security/lsm)"
    )]
    Inactive,
    #[error("failed to protect {0}: {1}")]
    File(PathBuf, io::Error),
}

/// Protects `paths` and attaches either all of the programs or none. Returns the protected files,
/// which must stay open while the programs are attached.
pub(super) fn enforce(object: &mut Ebpf, paths: &[PathBuf]) -> Result<Vec<File>, EnforcementError> {
    if is_in_pod() || !is_in_host_pid_namespace() {
        return Err(EnforcementError::Container);
    }
    let btf = Btf::from_sys_fs()?;

    attach(object, PROTECT_FILE, &btf)?;
    let files: Result<Vec<File>, _> = paths.iter().map(|path| protect(path)).collect();
    unload(object, &[PROTECT_FILE]);
    let files = files?;

    for program in PROGRAMS {
        if let Err(error) = attach(object, program, &btf) {
            unload(object, &PROGRAMS);
            return Err(error);
        }
    }
    Ok(files)
}

/// Returns whether the kernel runs the programs. They stay attached but do nothing if, for example,
/// `kernel.ftrace_enabled` is turned off.
pub(super) fn is_active() -> bool {
    // SAFETY: the kernel reads no attributes, because their size is 0.
    let result = unsafe { libc::syscall(libc::SYS_bpf, BPF_TEST_ENFORCEMENT, 0, 0) };
    Errno::result(result) == Err(Errno::EALREADY)
}

/// Opens a file or directory and adds it to the protected files map.
fn protect(path: &Path) -> Result<File, EnforcementError> {
    let file_error = |error| EnforcementError::File(path.to_owned(), error);
    let file = File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)
        .map_err(file_error)?;

    // SAFETY: the file descriptor is open, and the argument is a plain integer.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), F_PROTECT, file.as_raw_fd()) };

    // The BPF program signals success with `EALREADY`. The kernel itself would not return that
    // error, so it proves that BPF LSM is active.
    match Errno::result(result) {
        Err(Errno::EALREADY) => Ok(file),
        Ok(_) | Err(Errno::EINVAL) => Err(EnforcementError::Inactive),
        Err(error) => Err(file_error(error.into())),
    }
}

fn attach(object: &mut Ebpf, (name, hook): Program, btf: &Btf) -> Result<(), EnforcementError> {
    let result = find_program::<Lsm>(object, name)
        .and_then(|program| program.load(hook, btf).and_then(|()| program.attach()));
    result.map(drop).map_err(|error| EnforcementError::Attach {
        hook,
        reason: kernel_support::summarize_error(&error),
    })
}

fn unload(object: &mut Ebpf, programs: &[Program]) {
    for (name, _) in programs {
        // Unloading a program that isn't loaded fails harmlessly.
        drop(find_program(object, name).and_then(Lsm::unload));
    }
}
