//! Access to the host's files and processes from inside a container.
//!
//! As with Falco's DaemonSet, parts of the host filesystem, including `/proc`, can be mounted under
//! the directory named by the `HOST_ROOT` environment variable. All other host files are reached
//! through init's root directory, `/proc/1/root`.

mod cgroup_roots;
mod mounts;
mod named_files;
mod namespaces;
mod nested;

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use crate::health::{Check, report_problem};
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

pub use cgroup_roots::cgroup_roots;
pub(crate) use named_files::named_files;
pub use named_files::{NAMED_PATHS_MAX, NamedFile, NamedFilesQuery};
pub use namespaces::{
    HOST_USER_NAMESPACE, MOUNT_NAMESPACE, NET_NAMESPACE, PID_NAMESPACE, USER_NAMESPACE,
    host_namespaces, mount_namespace, namespaces,
};
pub use nested::{is_agent_alone, is_nested_namespace_hidden, nested_pid_namespace, parents};

/// If these paths resolve to the same files for the agent and for init, the agent shares the host's
/// filesystem. Comparing mount namespaces wouldn't work, because host services can have private
/// ones too.
const PROBE_PATHS: [&str; 3] = ["/", "/etc/passwd", "/etc/shadow"];

/// The maximum number of trailing symlinks to follow. Matches the kernel's limit.
const SYMLINKS_MAX: usize = 40;

/// Inode number of the kernel's initial PID namespace (`PROC_PID_INIT_INO`).
pub const INITIAL_PID_NAMESPACE: u32 = 0xEFFF_FFFC;

/// The `HOST_ROOT` directory, unless it's missing or is `/`.
static MOUNTED_ROOT: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    fs::canonicalize(std::env::var_os("HOST_ROOT")?)
        .ok()
        .filter(|root| root != Path::new("/"))
});

/// The host's `/proc` if it's mounted under `HOST_ROOT`, otherwise the agent's own.
static PROC: LazyLock<PathBuf> = LazyLock::new(|| {
    let mounted = MOUNTED_ROOT.as_ref().map(|root| root.join("proc"));
    mounted
        .filter(|proc| proc.join("self").exists())
        .unwrap_or_else(|| "/proc".into())
});

/// Directories that contain host files, in order of preference. Empty if the agent runs directly on
/// the host.
static ROOTS: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    let init_root = host_proc().join("1/root");
    let has_different_root = PROBE_PATHS
        .iter()
        .any(|path| differs_under(&init_root, Path::new(path)));

    let mut roots = Vec::from_iter(MOUNTED_ROOT.clone());
    if has_different_root {
        roots.push(init_root);
    }
    roots
});

/// Returns whether `path` exists under `root` and differs from the file that the agent sees at
/// `path`.
fn differs_under(root: &Path, path: &Path) -> bool {
    device_and_inode(&join_root(root, path))
        .is_some_and(|file| Some(file) != device_and_inode(path))
}

fn device_and_inode(path: &Path) -> Option<(u64, u64)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// Returns whether the agent's root filesystem differs from the host's, as it does in a pod.
pub fn is_in_pod() -> bool {
    !ROOTS.is_empty()
}

static HAS_ENTERED_HOST: OnceLock<bool> = OnceLock::new();

/// Chroots this process into the host's root directory.
pub(crate) fn enter_host() {
    let chroot = || std::os::unix::fs::chroot(host_root_for(Path::new("/bin/getent"))).is_ok();
    HAS_ENTERED_HOST
        .get_or_init(|| (!is_in_pod() || chroot()) && std::env::set_current_dir("/").is_ok());
}

pub fn has_entered_host() -> bool {
    HAS_ENTERED_HOST.get() == Some(&true)
}

/// Reports a problem if the agent runs in a container and would mistake its image's files for the
/// host's.
pub fn check_access() {
    const PROBLEM: &str = "the agent cannot access the host's root filesystem, so usernames and rule paths resolve \
         against its own image; run it in the host PID namespace with the SYS_PTRACE capability, \
         or set HOST_ROOT";

    let has_host_root = ROOTS
        .iter()
        .any(|root| resolve_in(root, Path::new("/etc")).is_some())
        || namespaces(1)[PID_NAMESPACE] == INITIAL_PID_NAMESPACE;
    if has_host_root {
        return;
    }

    if ["KUBERNETES_SERVICE_HOST", "HOST_ROOT"]
        .iter()
        .any(|name| std::env::var_os(name).is_some())
    {
        report_problem(Check::HostFiles, Some(PROBLEM.to_owned()));
    } else if ["/.dockerenv", "/run/.containerenv"]
        .iter()
        .any(|marker| Path::new(marker).exists())
    {
        // Only log a warning, because VMs built from container images can have these files too.
        tracing::warn!("if this is a container, {PROBLEM}");
    }
}

/// Returns the host's `/proc`, whose PIDs match the ones that the BPF programs report.
pub fn host_proc() -> &'static Path {
    &PROC
}

/// Returns the agent's host PID.
pub fn own_host_pid() -> u32 {
    let link = fs::read_link(host_proc().join("self")).ok();
    link.and_then(|link| link.to_str()?.parse().ok())
        .unwrap_or_else(std::process::id)
}

/// Returns whether the agent appears to be in the host PID namespace.
pub fn is_in_host_pid_namespace() -> bool {
    own_host_pid() == std::process::id()
}

/// Returns the root directory under which the agent can reach a host path.
pub fn host_root_for(path: &Path) -> &'static Path {
    let root = ROOTS
        .iter()
        .find(|root| resolve_in(root, path).is_some())
        .or(ROOTS.last());
    root.map_or(Path::new("/"), PathBuf::as_path)
}

/// Maps a host path to a path that the agent can open. `path` must not contain symlinks.
pub fn host_path(path: &Path) -> PathBuf {
    join_root(host_root_for(path), path)
}

/// Resolves all symlinks in a host path. Returns `None` if the file doesn't exist.
pub fn resolve_on_host(path: &Path) -> Option<PathBuf> {
    if !is_in_pod() {
        return fs::canonicalize(path).ok();
    }
    ROOTS.iter().find_map(|root| resolve_in(root, path))
}

/// Resolves all symlinks in a path as if `root` were the root directory. Symlinks in `/proc` aren't
/// followed because they differ between processes.
///
/// The file itself is never opened, because other monitors on the same kernel would report even an
/// `O_PATH` open as a read. For example, the host may also run Falco, or this node may be a
/// container on a host with its own agent.
fn resolve_in(root: &Path, path: &Path) -> Option<PathBuf> {
    let mut path = Path::new("/").join(path);

    for _ in 0..SYMLINKS_MAX {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return resolve_directory_in(root, &path);
        };
        let directory = resolve_directory_in(root, parent)?;
        let entry = directory.join(name);

        let location = join_root(root, &entry);
        if !fs::symlink_metadata(&location).ok()?.is_symlink() || entry.starts_with("/proc") {
            return Some(entry);
        }
        path = directory.join(fs::read_link(location).ok()?);
    }
    None
}

/// Has the kernel resolve a directory path, so that symlinks can't escape `root`.
fn resolve_directory_in(root: &Path, path: &Path) -> Option<PathBuf> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT);
    let directory = openat2(File::open(root).ok()?, path, how).ok()?;

    let resolved = fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).ok()?;
    Some(Path::new("/").join(resolved.strip_prefix(root).unwrap_or(&resolved)))
}

fn join_root(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_resolved_within_the_root() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("etc/static")).unwrap();
        fs::write(root.join("etc/static/secret"), "").unwrap();
        for (link, target) in [
            ("etc/relative", "static/secret"),
            ("etc/absolute", "/etc/relative"),
            ("etc/upwards", "../../../etc/static"),
            ("etc/outside", "/etc/passwd"),
            ("etc/loop", "loop"),
        ] {
            symlink(target, root.join(link)).unwrap();
        }

        for (path, expected) in [
            ("/", Some("/")),
            ("/etc/static/..", Some("/etc")),
            ("/etc/static/secret", Some("/etc/static/secret")),
            ("/etc/absolute", Some("/etc/static/secret")),
            ("/etc/upwards/secret", Some("/etc/static/secret")),
            ("/etc/outside", None),
            ("/etc/loop", None),
            ("/etc/static/secret/child", None),
        ] {
            let resolved = resolve_in(&root, Path::new(path));
            assert_eq!(resolved.as_deref(), expected.map(Path::new), "{path}");
        }
    }
}
