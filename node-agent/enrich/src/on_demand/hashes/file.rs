//! Finds and hashes a file of a process. This runs in a worker, because a file system can hang.

use std::fs::{self, File, Metadata};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use rustix::fs::{Mode, OFlags, ResolveFlags, fstatfs, open, openat2};
use serde::{Deserialize, Serialize};
use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::host_proc;

use crate::on_demand::{Instance, directory_of};

/// Flags that find a file without opening it, so that devices and pipes are not affected.
const FIND: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// The magic numbers of the file systems on which a file cannot change unless its change time does:
/// ext4, XFS, Btrfs, ZFS, F2FS, SquashFS and EROFS. On tmpfs, a write through `mmap` changes no
/// time, and with FUSE a user chooses all attributes.
const KEEPS_CHANGE_TIMES: [u64; 7] = [
    0xef53,
    0x5846_5342,
    0x9123_683e,
    0x2fc1_2fc1,
    0xf2f5_2010,
    0x7371_7368,
    0xe0f5_e1e2,
];

/// The magic numbers of procfs and sysfs. Reading a file there can block or have an effect.
const KERNEL_FILE_SYSTEMS: [u64; 2] = [0x9fa0, 0x6265_6572];

/// A shell keeps its script open at this descriptor or below.
const DESCRIPTORS_SEARCHED: usize = 256;

pub(crate) const SHA256_OF: Lookup<FileRequest, Result<FileHash, Unhashed>> = Lookup {
    name: "sha256",
    run: hash,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FileRequest {
    pub(super) process: Instance,
    /// The processes that see the same files, in case the process itself has exited.
    pub(super) relatives: Vec<u32>,
    pub(super) mount_namespace: u32,
    pub(super) path: String,
    /// What the kernel has said about the executable; `None` for a script.
    pub(super) executable: Option<Executable>,
    pub(super) bytes_max: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Executable {
    pub(super) inode: u64,
    pub(super) changed_ns: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FileHash {
    /// Hexadecimal digits in lower case.
    pub(super) digits: String,
    /// Whether the content cannot change unless the change time of the file does.
    pub(super) keeps_change_time: bool,
}

/// Why a file has no hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Unhashed {
    /// The file was deleted or replaced after the process had exited, or it cannot be read.
    Gone,
    TooLarge,
}

fn hash(request: FileRequest) -> Result<FileHash, Unhashed> {
    let found = match request.executable {
        Some(executable) => find_executable(&request, executable),
        None => find_script(&request),
    };
    let found = found.ok_or(Unhashed::Gone)?;

    let size = found.metadata().map_err(|_| Unhashed::Gone)?.len();
    if size > request.bytes_max {
        return Err(Unhashed::TooLarge);
    }
    let statistics = fstatfs(&found).map_err(|_| Unhashed::Gone)?;
    let magic = u64::try_from(statistics.f_type).unwrap_or_default();
    if KERNEL_FILE_SYSTEMS.contains(&magic) {
        return Err(Unhashed::Gone);
    }

    let digits = digest(&found, size).map_err(|_| Unhashed::Gone)?;
    Ok(FileHash {
        digits,
        keeps_change_time: KEEPS_CHANGE_TIMES.contains(&magic),
    })
}

/// Finds an executable through its process, which also works for a memfd or a deleted file. If the
/// process has exited or runs another program by now, finds the unchanged file by its path.
fn find_executable(request: &FileRequest, executable: Executable) -> Option<File> {
    let has_inode = |metadata: &Metadata| metadata.ino() == executable.inode;
    let running = directory_of(request.process).and_then(|process| find(&process.join("exe")));
    if let Some(file) = running.filter(|file| file.metadata().is_ok_and(|it| has_inode(&it))) {
        return Some(file);
    }

    let is_unchanged = |metadata: Metadata| {
        let changed_ns =
            i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec());
        has_inode(&metadata) && changed_ns == i128::from(executable.changed_ns)
    };
    found_by_others(request).find(|file| file.metadata().is_ok_and(is_unchanged))
}

/// Returns what the path of a request leads to for other processes with the same mounts. The nearest
/// relative is first, because it is the most likely to have the same root. A command of `docker exec`
/// has no relatives in its container, so any process of the container is last.
fn found_by_others(request: &FileRequest) -> impl Iterator<Item = File> {
    let relatives = request.relatives.iter().rev();
    let stranger = std::iter::once_with(|| any_process_in(request.mount_namespace)).flatten();
    relatives
        .map(|pid| host_proc().join(pid.to_string()))
        .chain(stranger)
        .filter_map(|process| find_in_root(&process, &request.path))
}

/// Returns the directory in /proc of a process in this mount namespace.
fn any_process_in(mount_namespace: u32) -> Option<PathBuf> {
    let wanted = PathBuf::from(format!("mnt:[{mount_namespace}]"));
    let mut processes = fs::read_dir(host_proc())
        .ok()?
        .flatten()
        .map(|entry| entry.path());
    processes.find(|process| fs::read_link(process.join("ns/mnt")).is_ok_and(|link| link == wanted))
}

/// Finds a script by its path. A script that has deleted itself is still open in its shell.
fn find_script(request: &FileRequest) -> Option<File> {
    let Some(process) = directory_of(request.process) else {
        return found_by_others(request).next();
    };

    let found = find_in_root(&process, &request.path).or_else(|| {
        let deleted = format!("{} (deleted)", request.path);
        let descriptors = fs::read_dir(process.join("fd")).ok()?.flatten();
        let mut paths = descriptors
            .take(DESCRIPTORS_SEARCHED)
            .map(|entry| entry.path());
        find(
            &paths
                .find(|path| fs::read_link(path).is_ok_and(|link| link == Path::new(&deleted)))?,
        )
    });

    // A zombie is still in /proc, but has no root. The process may also have exited just now.
    if found.is_none() && fs::read_link(process.join("root")).is_err() {
        return found_by_others(request).next();
    }
    found
}

fn find(path: &Path) -> Option<File> {
    regular(open(path, FIND, Mode::empty()).ok()?.into())
}

/// Finds a file as a process sees it, given the directory of that process in /proc.
fn find_in_root(process: &Path, path: &str) -> Option<File> {
    let root = open(process.join("root"), FIND, Mode::empty()).ok()?;
    let within_root = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    regular(
        openat2(root, path, FIND, Mode::empty(), within_root)
            .ok()?
            .into(),
    )
}

fn regular(found: File) -> Option<File> {
    found.metadata().ok()?.is_file().then_some(found)
}

/// Opens and hashes a file of which `found` is an `O_PATH` descriptor. The file may grow meanwhile,
/// so only `size` bytes are read.
fn digest(found: &File, size: u64) -> std::io::Result<String> {
    let mut content = File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?.take(size);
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

    use super::*;

    #[test]
    fn script_of_a_zombie_is_found_through_its_parent() {
        let script = tempfile::NamedTempFile::new().unwrap();
        let mut zombie = Command::new("sh").arg(script.path()).spawn().unwrap();
        let pid = Pid::from_raw(zombie.id().cast_signed());
        waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).unwrap();

        let found = find_script(&FileRequest {
            process: (zombie.id(), 0),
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
