//! Reads `/etc/passwd` and `/etc/group` on the host and in containers.

use std::fs;
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::{host_path, host_proc, host_root_for};

use crate::accounts::files::{parse_group, parse_passwd};
use crate::host::{Account, AccountTables};
use crate::lookup::LookupBudget;

/// Size limit for the host's account files; anything beyond it is ignored. Sites with more users
/// than this rely on a directory service.
const HOST_ACCOUNT_BYTES_MAX: u64 = 16 << 20;

/// Size limit for a container's account files. It's lower than the host's limit because the
/// container controls these files.
const CONTAINER_ACCOUNT_BYTES_MAX: u64 = 128 << 10;

/// Parsing this many bytes counts as one lookup against the [`LookupBudget`], so that a container
/// can't tie up detection with large account files. The files in a typical image are smaller than
/// this, so they don't use any budget.
const ACCOUNT_BYTES_PER_LOOKUP: usize = 8 << 10;

/// The modification times of `/etc/passwd` and `/etc/group`.
pub(crate) type Version = [Option<SystemTime>; 2];

/// Reads the host's account files if they've changed since the given version.
pub(crate) const HOST_ACCOUNTS: Lookup<Option<Version>, Option<(Version, AccountFiles)>> = Lookup {
    name: "host_accounts",
    run: read_from_host,
};

/// Reads the account files under a process's root directory.
pub(crate) const CONTAINER_ACCOUNTS: Lookup<u32, Option<AccountFiles>> = Lookup {
    name: "container_accounts",
    run: read_from_container,
};

/// Reads the account files under a container's root directory, given as a host path.
pub(crate) const ROOTFS_ACCOUNTS: Lookup<String, Option<AccountFiles>> = Lookup {
    name: "container_root_accounts",
    run: |root| read_from_rootfs(Path::new(&root)),
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AccountFiles {
    passwd: String,
    group: String,
    /// The container's `uid_map` and `gid_map`.
    id_maps: Option<[String; 2]>,
}

impl AccountFiles {
    /// Parses the files, translating IDs to host IDs.
    pub(super) fn parse(&self) -> AccountTables {
        let mut users = parse_passwd(&self.passwd);
        let mut groups = parse_group(&self.group);
        if let Some([user_map, group_map]) = &self.id_maps {
            map_ids(&mut users, user_map);
            map_ids(&mut groups, group_map);
        }
        AccountTables { users, groups }
    }

    /// Parses the files unless their size exceeds the remaining budget.
    pub(super) fn parse_within_budget(
        &self,
        budget: &mut LookupBudget,
        now_ns: u64,
    ) -> Option<AccountTables> {
        let lookups = (self.passwd.len() + self.group.len()) / ACCOUNT_BYTES_PER_LOOKUP;
        (0..lookups)
            .all(|_| budget.try_take(now_ns))
            .then(|| self.parse())
    }

    fn read(root: &Path, bytes_max: u64) -> Option<Self> {
        Self::read_at(&fs::File::open(root).ok()?, bytes_max)
    }

    fn read_at(root: &fs::File, bytes_max: u64) -> Option<Self> {
        Some(Self {
            passwd: read_text(root, "etc/passwd", bytes_max)?,
            group: read_text(root, "etc/group", bytes_max).unwrap_or_default(),
            id_maps: None,
        })
    }
}

/// Translates container IDs to host IDs and drops unmapped accounts. `map` is the contents of
/// `uid_map` or `gid_map`.
fn map_ids(accounts: &mut Vec<Account>, map: &str) {
    let numbers: Vec<u32> = map
        .split_whitespace()
        .filter_map(|number| number.parse().ok())
        .collect();
    let (ranges, _) = numbers.as_chunks();

    accounts.retain_mut(|account| {
        let Some(id) = to_host_id(account.id, ranges) else {
            return false;
        };
        account.id = id;
        true
    });
}

/// Translates a UID or GID to the host's user namespace. Each range is
/// `[first container ID, first host ID, count]`.
fn to_host_id(id: u32, ranges: &[[u32; 3]]) -> Option<u32> {
    ranges.iter().find_map(|[inside, outside, count]| {
        let offset = id.checked_sub(*inside).filter(|offset| offset < count)?;
        outside.checked_add(offset)
    })
}

fn read_from_host(known_version: Option<Version>) -> Option<(Version, AccountFiles)> {
    let version = ["/etc/passwd", "/etc/group"].map(|path| {
        fs::metadata(host_path(Path::new(path)))
            .ok()?
            .modified()
            .ok()
    });
    if known_version == Some(version) {
        return None;
    }

    let root = host_root_for(Path::new("/etc/passwd"));
    let files = AccountFiles::read(root, HOST_ACCOUNT_BYTES_MAX)?;
    Some((version, files))
}

fn read_from_container(pid: u32) -> Option<AccountFiles> {
    let directory = host_proc().join(pid.to_string());

    // A container's first process starts out in the host's root directory. Don't mistake the host's
    // `/etc` for the container's.
    let etc = device_and_inode(&directory.join("root/etc"))?;
    let host_etc = device_and_inode(&host_path(Path::new("/etc")));
    if etc == host_etc.unwrap_or_default() {
        return None;
    }

    let files = AccountFiles::read(&directory.join("root"), CONTAINER_ACCOUNT_BYTES_MAX)?;
    // A kernel without user namespaces has no ID maps.
    let [users, groups] =
        ["uid_map", "gid_map"].map(|name| fs::read_to_string(directory.join(name)).ok());
    let id_maps = users.zip(groups).map(Into::into);

    // The ID maps are also missing if the process just exited. In that case, discard the files,
    // because their IDs can't be translated.
    directory
        .exists()
        .then_some(AccountFiles { id_maps, ..files })
}

fn read_from_rootfs(path: &Path) -> Option<AccountFiles> {
    let etc = path.join("etc");

    // The kernel reported a fully resolved path, so any symlink in it was planted afterward.
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_SYMLINKS);
    let host_root = fs::File::open(host_root_for(&etc)).ok()?;
    let root = fs::File::from(openat2(host_root, path, how).ok()?);

    // A container's root can be the host's root or a bind mount of it.
    if device_and_inode(&host_path(&etc)) == device_and_inode(&host_path(Path::new("/etc"))) {
        return None;
    }

    AccountFiles::read_at(&root, CONTAINER_ACCOUNT_BYTES_MAX)
}

fn device_and_inode(path: &Path) -> Option<(u64, u64)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

pub(super) fn read_text(root: &fs::File, path: &str, bytes_max: u64) -> Option<String> {
    let bytes = read_in_root(root, path, bytes_max)?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Reads a file under `root`, which a container may control. Symlinks are resolved within `root`,
/// only regular files are read, and the size is capped.
fn read_in_root(root: &fs::File, path: &str, bytes_max: u64) -> Option<Vec<u8>> {
    // Check the type first, because merely opening a device such as a watchdog has effects.
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC);
    let file = openat2(root, path, how.resolve(ResolveFlag::RESOLVE_IN_ROOT)).ok()?;
    let file = fs::File::from(file);
    if !file.metadata().ok()?.is_file() {
        return None;
    }

    // Without `O_NONBLOCK`, the container could delay the open by holding a lease on the file.
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let fd_path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let file = fs::File::from(nix::fcntl::open(fd_path.as_str(), flags, Mode::empty()).ok()?);

    let mut bytes = Vec::new();
    file.take(bytes_max).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container_accounts(
        root: &Path,
        budget: &mut LookupBudget,
        now_ns: u64,
    ) -> Option<AccountTables> {
        AccountFiles::read(root, CONTAINER_ACCOUNT_BYTES_MAX)?.parse_within_budget(budget, now_ns)
    }

    #[test]
    fn resolves_symlinks_within_root() {
        let root = tempfile::tempdir().unwrap();
        let etc = root.path().join("etc");
        fs::create_dir(&etc).unwrap();
        fs::create_dir(root.path().join("data")).unwrap();
        fs::write(root.path().join("data/passwd"), "app:x:7:7::/app:/bin/sh\n").unwrap();
        std::os::unix::fs::symlink("/data/passwd", etc.join("passwd")).unwrap();
        std::os::unix::fs::symlink("/etc/hostname", etc.join("group")).unwrap();
        let accounts = container_accounts(root.path(), &mut LookupBudget::default(), 0).unwrap();
        assert_eq!(
            accounts
                .users
                .iter()
                .map(|user| &*user.name)
                .collect::<Vec<_>>(),
            ["app"]
        );
        assert_eq!(accounts.groups, []);
    }

    #[test]
    fn rejects_symlinked_root_and_host_root() {
        let bundle = tempfile::tempdir().unwrap();
        let root = bundle.path().join("rootfs");
        let link = bundle.path().join("link");
        fs::create_dir_all(root.join("etc")).unwrap();
        fs::write(root.join("etc/passwd"), "app:x:7:7::/app:/bin/sh\n").unwrap();
        std::os::unix::fs::symlink(&root, &link).unwrap();

        assert_eq!(
            &*read_from_rootfs(&root).unwrap().parse().users[0].name,
            "app"
        );
        assert!(read_from_rootfs(&link).is_none());
        assert!(read_from_rootfs(Path::new("/")).is_none());
    }

    #[test]
    fn only_large_account_files_are_rate_limited() {
        let (root, mut budget) = (tempfile::tempdir().unwrap(), LookupBudget::default());
        fs::create_dir(root.path().join("etc")).unwrap();
        for (lines, expected) in [(20_000, 6), (100, 50)] {
            fs::write(
                root.path().join("etc/passwd"),
                "a:x:7:7::/:\n".repeat(lines),
            )
            .unwrap();
            assert_eq!(
                (0..50)
                    .filter_map(|_| container_accounts(root.path(), &mut budget, 0))
                    .count(),
                expected
            );
        }
    }

    #[test]
    fn maps_user_namespace_ids_to_host_ids() {
        let passwd = "root:x:0:0::/:\napp:x:1000:0::/:\nunmapped:x:70000:0::/:\n".to_owned();
        let map = "  0  1000  1\n  1  200000  65536\n".to_owned();
        let files = AccountFiles {
            passwd,
            group: String::new(),
            id_maps: Some([map, String::new()]),
        };
        let users = files.parse().users;
        assert_eq!(
            Vec::from_iter(users.iter().map(|user| (&*user.name, user.id))),
            [("root", 1000), ("app", 200_999)]
        );
    }
}
