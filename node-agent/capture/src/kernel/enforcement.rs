//! BPF LSM programs that deny access to the agent (`enforcement.bpf.c`).

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use aya::programs::Lsm;
use aya::{Btf, BtfError, Ebpf};
use nix::errno::Errno;
use tiercel_agent_host::host_files::{has_host_pids, is_in_pod};

use super::kernel_support;
use super::loader::find;

/// The name of a BPF program, and the LSM hook that it is attached to.
type Program = (&'static str, &'static str);

const PROGRAMS: [Program; 9] = [
    ("deny_signal", "task_kill"),
    ("deny_trace", "ptrace_access_check"),
    ("deny_map", "bpf_map"),
    ("deny_bpf_link", "bpf"),
    ("deny_write", "inode_permission"),
    ("deny_unlink", "inode_unlink"),
    ("deny_rmdir", "inode_rmdir"),
    ("deny_link", "inode_link"),
    ("deny_rename", "inode_rename"),
];

/// The program that implements [`F_PROTECT`]. It is attached only while the agent starts.
const PROTECT_FILE: Program = ("protect_file", "file_fcntl");
/// Tiercel's own command for `fcntl`, which adds a file to the map of protected files.
const F_PROTECT: libc::c_int = 0x7ce1;

/// Enforcement could not be started, so accesses to the agent are not denied.
#[derive(Debug, thiserror::Error)]
pub enum EnforcementError {
    #[error(
        "the agent runs in a container, whose runtime could neither stop it nor update its files"
    )]
    Container,
    #[error("failed to read the BTF of the kernel: {0}")]
    Btf(#[from] BtfError),
    #[error(
        "the kernel rejected the LSM hook {hook}: {reason}; it needs CONFIG_BPF_LSM=y, and Linux 6.4 on arm64"
    )]
    Attach { hook: &'static str, reason: String },
    #[error(
        "BPF LSM is not active; add `bpf` to the kernel parameter `lsm` (see /sys/kernel/security/lsm)"
    )]
    Inactive,
    #[error("failed to protect {0}: {1}")]
    File(PathBuf, io::Error),
}

/// Attaches all programs or none. Returns the protected files, which must stay open while the
/// programs are attached.
pub(super) fn enforce(object: &mut Ebpf, paths: &[PathBuf]) -> Result<Vec<File>, EnforcementError> {
    if is_in_pod() || !has_host_pids() {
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

/// Opens a file or directory and adds it to the map of protected files.
fn protect(path: &Path) -> Result<File, EnforcementError> {
    let failed = |error| EnforcementError::File(path.to_owned(), error);
    let file = File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)
        .map_err(failed)?;

    // SAFETY: the descriptor is open, and the argument is a number.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), F_PROTECT, file.as_raw_fd()) };

    // The BPF program reports success as EALREADY. The kernel itself would not return that error,
    // so it proves that the kernel runs BPF LSM programs.
    match Errno::result(result) {
        Err(Errno::EALREADY) => Ok(file),
        Ok(_) | Err(Errno::EINVAL) => Err(EnforcementError::Inactive),
        Err(error) => Err(failed(error.into())),
    }
}

fn attach(object: &mut Ebpf, (name, hook): Program, btf: &Btf) -> Result<(), EnforcementError> {
    let attached = find::<Lsm>(object, name)
        .and_then(|program| program.load(hook, btf).and_then(|()| program.attach()));
    attached
        .map(drop)
        .map_err(|error| EnforcementError::Attach {
            hook,
            reason: kernel_support::reason(&error),
        })
}

fn unload(object: &mut Ebpf, programs: &[Program]) {
    for (name, _) in programs {
        // Unloading fails for a program that is not loaded, which is harmless.
        drop(find(object, name).and_then(Lsm::unload));
    }
}
