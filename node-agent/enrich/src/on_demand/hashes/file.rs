//! Locates and hashes a process's executable or script. This code runs in a worker process because
//! filesystems can hang.

use std::fs::{self, File, Metadata};
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use rustix::fs::{Mode, OFlags, fstatfs, open};
use serde::{Deserialize, Serialize};
use tiercel_agent_host::credentials::{Credentials, reopen_regular_file};
use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::host_proc;

use crate::on_demand::{Instance, proc_directory};

/// `O_PATH` locates a file without really opening it, so it has no side effects on devices or
/// pipes.
const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// Magic numbers for filesystems where a file can't change without updating its ctime: ext4, XFS,
/// Btrfs, ZFS, F2FS, SquashFS and EROFS. tmpfs is excluded because `mmap` writes don't update its
/// timestamps, and FUSE because the user controls every attribute.
const RELIABLE_CTIME_FILESYSTEMS: [u64; 7] = [
    0xef53,
    0x5846_5342,
    0x9123_683e,
    0x2fc1_2fc1,
    0xf2f5_2010,
    0x7371_7368,
    0xe0f5_e1e2,
];

/// How many file descriptors to search for a deleted script. Shells keep their script open within
/// this range.
const SEARCH_FDS_MAX: usize = 256;

pub(crate) const HASH_FILE: Lookup<FileRequest, Result<FileHash, HashError>> = Lookup {
    name: "sha256",
    run: hash,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FileRequest {
    pub(super) process: Instance,
    pub(super) credentials: Credentials,
    /// The PIDs of related processes with the same mounts. If `process` has exited, the file is
    /// opened through one of them.
    pub(super) relatives: Vec<u32>,
    pub(super) mount_namespace: u32,
    pub(super) path: String,
    /// The executable's identity as reported by the kernel; `None` for a script.
    pub(super) executable: Option<ExecutableId>,
    pub(super) bytes_max: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ExecutableId {
    pub(super) inode: u64,
    pub(super) changed_ns: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FileHash {
    /// Lowercase hex.
    pub(super) digest: String,
    /// Whether every change to the contents also updates the file's ctime.
    pub(super) has_reliable_ctime: bool,
}

/// The reason a file couldn't be hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HashError {
    /// The process can't read the file, or the file was deleted or replaced after the process
    /// exited.
    Gone,
    TooLarge,
}

fn hash(request: FileRequest) -> Result<FileHash, HashError> {
    let found = match request.executable {
        Some(executable) => find_executable(&request, executable),
        None => find_script(&request),
    };
    let found = found.ok_or(HashError::Gone)?;

    let size = found.metadata().map_err(|_| HashError::Gone)?.len();
    if size > request.bytes_max {
        return Err(HashError::TooLarge);
    }
    let fs_stats = fstatfs(&found).map_err(|_| HashError::Gone)?;
    let magic = u64::try_from(fs_stats.f_type).unwrap_or_default();

    let hex_digest = hash_contents(&found, size).map_err(|_| HashError::Gone)?;
    Ok(FileHash {
        digest: hex_digest,
        has_reliable_ctime: RELIABLE_CTIME_FILESYSTEMS.contains(&magic),
    })
}

/// Opens an executable through `/proc/PID/exe`, which also works for memfds and deleted files. If
/// the process has since exited or called exec again, falls back to the path, provided that the
/// file is unchanged.
fn find_executable(request: &FileRequest, executable: ExecutableId) -> Option<File> {
    let has_inode = |metadata: &Metadata| metadata.ino() == executable.inode;
    let running = proc_directory(request.process)
        .and_then(|process| reopen_regular_file(&locate(&process.join("exe"))?).ok());
    if let Some(file) = running.filter(|file| file.metadata().is_ok_and(|meta| has_inode(&meta))) {
        return Some(file);
    }

    let is_unchanged = |metadata: Metadata| {
        let changed_ns =
            i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec());
        has_inode(&metadata) && changed_ns == i128::from(executable.changed_ns)
    };
    find_via_other_processes(request).find(|file| file.metadata().is_ok_and(is_unchanged))
}

/// Resolves the path through other processes with the same mounts. Tries the most closely related
/// process first, since it's the most likely to have the same root directory. The last resort is
/// any process in the mount namespace, because a `docker exec` command has no ancestors in its
/// container.
fn find_via_other_processes(request: &FileRequest) -> impl Iterator<Item = File> {
    let relatives = request.relatives.iter().rev();
    let fallback = std::iter::once_with(|| any_process_in(request.mount_namespace)).flatten();
    relatives
        .map(|pid| host_proc().join(pid.to_string()))
        .chain(fallback)
        .filter_map(|process| open_in_root(&process, request))
}

/// Returns the `/proc` directory of any process in the given mount namespace.
fn any_process_in(mount_namespace: u32) -> Option<PathBuf> {
    let target = PathBuf::from(format!("mnt:[{mount_namespace}]"));
    let mut processes = fs::read_dir(host_proc())
        .ok()?
        .flatten()
        .map(|entry| entry.path());
    processes.find(|process| fs::read_link(process.join("ns/mnt")).is_ok_and(|link| link == target))
}

/// Opens a script by path. If the script deleted itself, falls back to the shell's open file
/// descriptor.
fn find_script(request: &FileRequest) -> Option<File> {
    let Some(proc_dir) = proc_directory(request.process) else {
        return find_via_other_processes(request).next();
    };

    let found = open_in_root(&proc_dir, request).or_else(|| {
        let deleted = format!("{} (deleted)", request.path);
        let descriptors = fs::read_dir(proc_dir.join("fd")).ok()?.flatten();
        let mut paths = descriptors.take(SEARCH_FDS_MAX).map(|entry| entry.path());
        let descriptor =
            paths.find(|path| fs::read_link(path).is_ok_and(|link| link == Path::new(&deleted)))?;
        request.credentials.reopen(&locate(&descriptor)?).ok()
    });

    // If the process's root directory is gone, the process is a zombie or just exited, so try the
    // other processes.
    if found.is_none() && fs::read_link(proc_dir.join("root")).is_err() {
        return find_via_other_processes(request).next();
    }
    found
}

fn locate(path: &Path) -> Option<OwnedFd> {
    open(path, PATH_ONLY, Mode::empty()).ok()
}

/// Opens the requested path in a process's root directory, given its `/proc` directory.
fn open_in_root(proc_dir: &Path, request: &FileRequest) -> Option<File> {
    let root = locate(&proc_dir.join("root"))?;
    request.credentials.open(&root, &request.path).ok()
}

/// Reads only `size` bytes, in case the file is growing.
fn hash_contents(file: &File, size: u64) -> std::io::Result<String> {
    let mut content = file.take(size);
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(hex::encode(context.finish())),
            length => context.update(&buffer[..length]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sys::wait::{Id, WaitPidFlag, waitid};
    use nix::unistd::Pid;
    use tiercel_agent_host::host_files::HOST_USER_NAMESPACE;
    use tiercel_detection::event::Process;

    use super::*;

    #[test]
    fn finds_zombie_script_through_parent() {
        let script = tempfile::NamedTempFile::new().unwrap();
        let mut zombie = Command::new("sh").arg(script.path()).spawn().unwrap();
        let pid = Pid::from_raw(zombie.id().cast_signed());
        waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).unwrap();

        // A privileged process's credentials aren't assumed, so this test doesn't need root.
        let mut privileged = Process::unknown(zombie.id());
        privileged.capabilities.effective = u64::MAX;
        privileged.user_namespace = HOST_USER_NAMESPACE;

        let found = find_script(&FileRequest {
            process: (zombie.id(), 0),
            credentials: Credentials::of(&privileged),
            relatives: vec![std::process::id(), zombie.id()],
            mount_namespace: 0,
            path: script.path().display().to_string(),
            executable: None,
            bytes_max: u64::MAX,
        });
        zombie.wait().unwrap();

        let inode = |file: &File| file.metadata().unwrap().ino();
        assert_eq!(found.as_ref().map(inode), Some(inode(script.as_file())));
    }
}
