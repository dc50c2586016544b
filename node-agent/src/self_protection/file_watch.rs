//! Uses fanotify to detect changes to the agent's own files.
//!
//! Editors and package managers replace files, so we watch the parent directories. Each directory
//! gets its own fanotify group, which makes the file name in an event unambiguous.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};

use crate::config::Config;
use crate::rules::expanded_paths;

/// Read buffer size, enough for a few hundred events.
pub(super) const READ_BYTES: usize = 16 << 10;

/// Maximum number of consecutive reads, so that a fast writer can't stall self-protection.
pub(super) const READS_MAX: usize = 64;

/// Maximum number of watched Sigma directories. Each needs a fanotify group, and the kernel allows
/// 128 per user. SigmaHQ's `rules/linux` needs 15.
const SIGMA_DIRECTORIES_MAX: usize = 48;

/// Size of `struct fanotify_event_metadata`.
const EVENT_METADATA_BYTES: usize = 24;

/// Offset of the file handle in an info record, after the header and the filesystem ID.
const HANDLE_OFFSET: usize = 4 + 8;

/// Size of the `handle_bytes` and `handle_type` fields at the start of `struct file_handle`.
const HANDLE_HEADER_BYTES: usize = 8;

/// A directory and the files to watch in it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Directory {
    path: PathBuf,
    /// File names to watch. Empty means all files.
    names: BTreeSet<PathBuf>,
    is_spool: bool,
}

/// A directory with its fanotify group.
#[derive(Debug)]
struct WatchedDirectory {
    group: Fanotify,
    directory: Directory,
}

/// A file change made by another process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) path: PathBuf,
    /// A verb describing the change, for the alert message.
    pub(super) verb: &'static str,
    pub(super) pid: u32,
    pub(super) is_spool: bool,
}

/// Watches the executable, the configuration, the rule files and the spool.
#[derive(Debug, Default)]
pub struct FileWatch(Vec<WatchedDirectory>);

impl FileWatch {
    /// Opens the fanotify groups. Must be called before dropping privileges, or the kernel won't
    /// report PIDs. Nothing is watched on kernels before 5.9, which don't report file names.
    pub fn open(config: &Config, config_files: &[PathBuf]) -> Self {
        let mut directories = Vec::new();
        for path in input_paths(config, config_files) {
            add_path(&mut directories, &path);
        }
        for path in sigma_directories(config) {
            add_path(&mut directories, &path);
        }
        if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
            directories.retain(|directory| !is_updated_by_kubelet(&directory.path));
        }
        if let Some(uplink) = &config.uplink {
            let path = uplink.spool.directory.clone();
            directories.push(Directory {
                path,
                names: BTreeSet::new(),
                is_spool: true,
            });
        }

        let watched = directories
            .into_iter()
            .map(|directory| open_group().map(|group| WatchedDirectory { group, directory }));
        match watched.collect() {
            Ok(watched) => Self(watched),
            Err(error) => {
                tracing::warn!(%error, "failed to initialize fanotify: changes to the agent's files will not be \
                     reported");
                Self::default()
            }
        }
    }

    /// Starts watching. All directories must exist by now.
    pub(super) fn start(&self) {
        for watched in &self.0 {
            if let Err(error) = watched.start() {
                let directory = watched.directory.path.display();
                tracing::warn!(%error, %directory, "failed to watch directory: changes to its files will not be reported");
            }
        }
    }

    /// Returns the changes since the last call, excluding the agent's own.
    pub(super) fn changes(&self) -> Vec<Change> {
        self.0.iter().flat_map(WatchedDirectory::changes).collect()
    }

    /// Returns the file descriptors to poll for changes, excluding the spool's.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0
            .iter()
            .filter(|watched| !watched.directory.is_spool)
            .map(|watched| watched.group.as_fd())
    }
}

/// Returns the executable, the configuration files, and the rule files and directories.
fn input_paths(config: &Config, config_files: &[PathBuf]) -> impl Iterator<Item = PathBuf> + use<> {
    let rules = [&config.rules.files[..], &config.rules.sigma_files].concat();
    fs::read_link("/proc/self/exe")
        .into_iter()
        .chain(config_files.to_owned())
        .chain(rules)
}

/// Returns whether `directory` is in a ConfigMap or Secret volume, whose files the kubelet replaces
/// on every update.
fn is_updated_by_kubelet(directory: &Path) -> bool {
    directory
        .ancestors()
        .any(|ancestor| ancestor.join("..data").is_symlink())
}

/// Returns the directories under `rules.sigma.files` that contain rules.
fn sigma_directories(config: &Config) -> Vec<PathBuf> {
    let files = expanded_paths(&config.rules);
    let sigma_roots = &config.rules.sigma_files;
    let directories: BTreeSet<_> = files
        .iter()
        .filter(|file| {
            sigma_roots
                .iter()
                .any(|root| file.starts_with(root) && *file != root)
        })
        .filter_map(|file| file.parent())
        .collect();

    if directories.len() > SIGMA_DIRECTORIES_MAX {
        tracing::warn!(
            found = directories.len(),
            limit = SIGMA_DIRECTORIES_MAX,
            "too many Sigma rule directories: changes in those over the limit are only reported \
             on reload"
        );
    }

    directories
        .into_iter()
        .take(SIGMA_DIRECTORIES_MAX)
        .map(Path::to_owned)
        .collect()
}

/// Returns the existing paths that `self_protection.enforce` protects. Files in rule directories
/// are listed individually, because they may be links.
pub fn protected_paths(config: &Config, config_files: &[PathBuf]) -> Vec<PathBuf> {
    let rules = config
        .rules
        .files
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let spool = config
        .uplink
        .as_ref()
        .map(|uplink| uplink.spool.directory.clone());
    let paths = input_paths(config, config_files)
        .chain(rules.filter(|path| path.is_file()))
        .chain(spool);

    // Skip devices, since the configuration file may be /dev/null.
    paths
        .filter(|path| path.is_file() || path.is_dir())
        .collect()
}

/// Adds a path to the watch list. A directory is watched in full, and a file is watched by name
/// through its parent.
fn add_path(directories: &mut Vec<Directory>, path: &Path) {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if path.is_dir() {
        directories.retain(|directory| directory.path != path);
        directories.push(Directory {
            path,
            names: BTreeSet::new(),
            is_spool: false,
        });
        return;
    }

    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return;
    };
    match directories
        .iter_mut()
        .find(|directory| directory.path == parent)
    {
        // The whole directory is already watched.
        Some(directory) if directory.names.is_empty() => {}
        Some(directory) => {
            directory.names.insert(name.into());
        }
        None => {
            let names = BTreeSet::from([name.into()]);
            directories.push(Directory {
                path: parent.to_owned(),
                names,
                is_spool: false,
            });
        }
    }
}

fn open_group() -> nix::Result<Fanotify> {
    let flags = InitFlags::FAN_CLASS_NOTIF | InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK;
    Fanotify::init(
        flags | InitFlags::from_bits_retain(libc::FAN_REPORT_DFID_NAME),
        EventFFlags::O_RDONLY,
    )
}

impl WatchedDirectory {
    fn start(&self) -> nix::Result<()> {
        let mask = MaskFlags::FAN_CREATE
            | MaskFlags::FAN_DELETE
            | MaskFlags::FAN_MOVE
            | MaskFlags::FAN_MODIFY
            | MaskFlags::FAN_ATTRIB
            | MaskFlags::FAN_DELETE_SELF
            | MaskFlags::FAN_MOVE_SELF
            | MaskFlags::FAN_EVENT_ON_CHILD
            | MaskFlags::FAN_ONDIR;
        let flags = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_ONLYDIR;
        self.group
            .mark(flags, mask, AT_FDCWD, Some(&self.directory.path))
    }

    fn changes(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut bytes = [0; READ_BYTES];
        for _ in 0..READS_MAX {
            let Ok(length @ 1..) = nix::unistd::read(&self.group, &mut bytes) else {
                break;
            };
            changes.extend(parse_events(&bytes[..length]).filter_map(|event| self.change(event)));
        }
        changes
    }

    /// Converts an event to a change. Returns `None` for the agent's own events and for unrelated
    /// files.
    fn change(&self, event: Event<'_>) -> Option<Change> {
        // The PID is 0 if the kernel withholds it.
        if event.pid == std::process::id() || event.pid == 0 {
            return None;
        }

        let Directory {
            path,
            names,
            is_spool,
        } = &self.directory;
        let watches_all_files = names.is_empty();
        let (path, is_watched) = match event.name.filter(|name| !name.is_empty() && *name != ".") {
            Some(name) => (
                path.join(name),
                watches_all_files || names.contains(Path::new(name)),
            ),
            // The event is for the directory itself. Removing or moving it always matters, but
            // attribute changes matter only if the whole directory is watched.
            None => {
                let is_gone = event
                    .mask
                    .intersects(MaskFlags::FAN_DELETE_SELF | MaskFlags::FAN_MOVE_SELF);
                (path.clone(), watches_all_files || is_gone)
            }
        };

        is_watched.then(|| Change {
            path,
            verb: verb(event.mask),
            pid: event.pid,
            is_spool: *is_spool,
        })
    }
}

/// Returns the verb for the most serious change in `mask`. Several bits may be set, because the
/// kernel merges unread events for the same file.
fn verb(mask: MaskFlags) -> &'static str {
    if mask.intersects(MaskFlags::FAN_DELETE | MaskFlags::FAN_DELETE_SELF) {
        "removed"
    } else if mask.intersects(MaskFlags::FAN_MOVED_TO) {
        "replaced"
    } else if mask.intersects(MaskFlags::FAN_MOVED_FROM | MaskFlags::FAN_MOVE_SELF) {
        "moved"
    } else if mask.intersects(MaskFlags::FAN_MODIFY) {
        "wrote to"
    } else if mask.intersects(MaskFlags::FAN_CREATE) {
        "created"
    } else {
        "changed the attributes of"
    }
}

/// A fanotify event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Event<'a> {
    mask: MaskFlags,
    pub(super) pid: u32,
    name: Option<&'a OsStr>,
}

/// Parses the events in a buffer, as described in fanotify(7).
pub(super) fn parse_events(mut bytes: &[u8]) -> impl Iterator<Item = Event<'_>> {
    std::iter::from_fn(move || {
        let length = read_uint(bytes, 0, 4)?;
        let event = bytes
            .get(..length)
            .filter(|event| event.len() >= EVENT_METADATA_BYTES)?;
        bytes = &bytes[length..];

        // These are the offsets of `mask`, `pid` and `metadata_len` in `fanotify_event_metadata`.
        let mask = MaskFlags::from_bits_retain(u64::from_ne_bytes(event[8..16].try_into().ok()?));
        let pid = u32::from_ne_bytes(event[20..24].try_into().ok()?);
        let metadata_bytes = read_uint(event, 6, 2)?.min(length);

        Some(Event {
            mask,
            pid,
            name: parse_name(&event[metadata_bytes..]),
        })
    })
}

/// Returns the file name that follows the directory handle in the first info record.
fn parse_name(info: &[u8]) -> Option<&OsStr> {
    let record_bytes = read_uint(info, 2, 2)?;
    let record = info.get(..record_bytes)?;
    let handle_bytes = read_uint(record, HANDLE_OFFSET, 4)?;
    let name = record.get(HANDLE_OFFSET + HANDLE_HEADER_BYTES + handle_bytes..)?;
    name.split(|byte| *byte == 0).next().map(OsStr::from_bytes)
}

/// Reads a native-endian `u16` or `u32`.
fn read_uint(bytes: &[u8], offset: usize, size: usize) -> Option<usize> {
    let bytes = bytes.get(offset..offset + size)?;
    let value = match size {
        2 => u32::from(u16::from_ne_bytes(bytes.try_into().ok()?)),
        _ => u32::from_ne_bytes(bytes.try_into().ok()?),
    };
    usize::try_from(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes an event in the kernel's format, with an eight-byte handle.
    fn event(mask: MaskFlags, pid: u32, name: &str) -> Vec<u8> {
        let mut info = vec![2, 0, 0, 0];
        info.extend([7; 8]);
        info.extend(8_u32.to_ne_bytes());
        info.extend(1_u32.to_ne_bytes());
        info.extend([9; 8]);
        info.extend(name.as_bytes());
        info.push(0);
        info.resize(info.len().next_multiple_of(4), 0);
        let length = u16::try_from(info.len()).unwrap();
        info[2..4].copy_from_slice(&length.to_ne_bytes());
        let mut bytes = (u32::try_from(EVENT_METADATA_BYTES).unwrap() + u32::from(length))
            .to_ne_bytes()
            .to_vec();
        bytes.extend([3, 0]);
        bytes.extend(24_u16.to_ne_bytes());
        bytes.extend(mask.bits().to_ne_bytes());
        bytes.extend((-1_i32).to_ne_bytes());
        bytes.extend(pid.to_ne_bytes());
        bytes.extend(info);
        bytes
    }

    #[test]
    fn complete_events_are_parsed_with_their_names() {
        let mut bytes = event(MaskFlags::FAN_DELETE, 7, "rules.yaml");
        bytes.extend(event(MaskFlags::FAN_MODIFY, 8, "agent.yaml"));
        let complete_len = bytes.len();
        bytes.extend(event(MaskFlags::FAN_MODIFY, 9, "incomplete"));
        bytes.truncate(complete_len + 30);
        let parsed: Vec<_> = parse_events(&bytes)
            .map(|event| (event.pid, verb(event.mask), event.name.unwrap()))
            .collect();
        assert_eq!(
            parsed,
            [
                (7, "removed", OsStr::new("rules.yaml")),
                (8, "wrote to", OsStr::new("agent.yaml"))
            ]
        );
    }

    #[test]
    fn files_in_the_same_directory_share_a_group() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let directory = |names: &[&str]| Directory {
            path: root.clone(),
            names: names.iter().map(PathBuf::from).collect(),
            is_spool: false,
        };
        let mut directories = Vec::new();
        add_path(&mut directories, &root.join("a"));
        add_path(&mut directories, &root.join("b"));
        assert_eq!(directories, [directory(&["a", "b"])]);
        add_path(&mut directories, &root);
        add_path(&mut directories, &root.join("c"));
        assert_eq!(directories, [directory(&[])]);
    }
}
