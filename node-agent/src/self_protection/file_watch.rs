//! Detects changes of the agent's own files with fanotify.
//!
//! Editors and package managers replace files, so the directories of the files are watched. Each
//! directory has its own fanotify group, so that the name in an event identifies the file.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};

use crate::config::Config;
use crate::rules::with_contents;

/// Size of the read buffer: some hundred events.
pub(super) const READ_BYTES: usize = 16 << 10;

/// Limit of watched directories with Sigma rules. Each needs a fanotify group, and the kernel
/// allows a user 128 groups. SigmaHQ's `rules/linux` needs 15.
const SIGMA_DIRECTORIES_MAX: usize = 48;

/// Size of `struct fanotify_event_metadata`.
const EVENT_BYTES: usize = 24;

/// Offset of the file handle in the information record, after the record's header and the file
/// system ID.
const HANDLE_OFFSET: usize = 4 + 8;

/// Size of the fields `handle_bytes` and `handle_type`, with which `struct file_handle` begins.
const HANDLE_HEADER_BYTES: usize = 8;

/// Which files of a directory belong to the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Directory {
    path: PathBuf,
    /// The names of the files; empty for all files.
    names: BTreeSet<PathBuf>,
    is_spool: bool,
}

/// A directory with its fanotify group.
#[derive(Debug)]
struct WatchedDirectory {
    group: Fanotify,
    directory: Directory,
}

/// A change of a file by another process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) path: PathBuf,
    /// What was done, as a verb for the alert.
    pub(super) verb: &'static str,
    pub(super) pid: u32,
    pub(super) is_spool: bool,
}

/// Watches the executable, the configuration, the rule files and the spool.
#[derive(Debug, Default)]
pub struct FileWatch(Vec<WatchedDirectory>);

impl FileWatch {
    /// Opens the fanotify groups. Must be called while the agent has all privileges: otherwise the
    /// kernel does not report process IDs. Kernels before 5.9 do not report file names, so no file
    /// is watched there.
    pub fn open(config: &Config, config_files: &[PathBuf]) -> Self {
        let mut directories = Vec::new();
        for path in input_paths(config, config_files) {
            add(&mut directories, &path);
        }
        for path in sigma_directories(config) {
            add(&mut directories, &path);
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
                tracing::warn!(%error, "failed to initialise fanotify: changes of the agent's files will not be reported");
                Self::default()
            }
        }
    }

    /// Starts watching. Must be called when all directories exist.
    pub(super) fn start(&self) {
        for watched in &self.0 {
            if let Err(error) = watched.start() {
                let directory = watched.directory.path.display();
                tracing::warn!(%error, %directory, "failed to watch directory: changes of its files will not be reported");
            }
        }
    }

    /// Returns the changes since the last call, without those by the agent itself.
    pub(super) fn changes(&self) -> Vec<Change> {
        self.0.iter().flat_map(WatchedDirectory::changes).collect()
    }

    /// Returns descriptors that are readable when there are changes, except for the spool.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0
            .iter()
            .filter(|watched| !watched.directory.is_spool)
            .map(|watched| watched.group.as_fd())
    }
}

/// Returns the executable, the configuration files, and the files and directories with rules.
fn input_paths(config: &Config, config_files: &[PathBuf]) -> impl Iterator<Item = PathBuf> + use<> {
    let rules = [&config.rules.files[..], &config.rules.sigma_files].concat();
    fs::read_link("/proc/self/exe")
        .into_iter()
        .chain(config_files.to_owned())
        .chain(rules)
}

/// Returns the directories below `rules.sigma.files` that contain rules.
fn sigma_directories(config: &Config) -> Vec<PathBuf> {
    let files = with_contents(&config.rules);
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
            "too many directories with Sigma rules: only a reload reports changes in the last ones"
        );
    }

    directories
        .into_iter()
        .take(SIGMA_DIRECTORIES_MAX)
        .map(Path::to_owned)
        .collect()
}

/// Returns the existing files and directories that `self_protection.enforce` protects. The files of
/// a rule directory are listed as well, because they can be links.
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

    // Devices are not protected: the configuration file can be /dev/null.
    paths
        .filter(|path| path.is_file() || path.is_dir())
        .collect()
}

/// Adds a path to the watched directories. A directory is watched with all its files; a single file
/// is added to the names that are watched in its parent directory. An empty set of names means all
/// files.
fn add(directories: &mut Vec<Directory>, path: &Path) {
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
        // All files are watched already.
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
        while let Ok(length @ 1..) = nix::unistd::read(&self.group, &mut bytes) {
            changes.extend(events(&bytes[..length]).filter_map(|event| self.change(event)));
        }
        changes
    }

    /// Converts an event to a change; `None` if the agent caused the event itself, or if the file
    /// does not belong to the agent.
    fn change(&self, event: Event<'_>) -> Option<Change> {
        // The ID is 0 if the kernel does not reveal the process.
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
            // The event is about the directory itself. A removal always matters, but a change of
            // its attributes only if all its files belong to the agent.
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

/// Returns the verb for the most serious change in `mask`. A mask can have several changes, because
/// the kernel merges the events of a file until they are read.
fn verb(mask: MaskFlags) -> &'static str {
    if mask.intersects(MaskFlags::FAN_DELETE | MaskFlags::FAN_DELETE_SELF) {
        "removed"
    } else if mask.intersects(MaskFlags::FAN_MOVED_TO) {
        "replaced"
    } else if mask.intersects(MaskFlags::FAN_MOVED_FROM | MaskFlags::FAN_MOVE_SELF) {
        "moved away"
    } else if mask.intersects(MaskFlags::FAN_MODIFY) {
        "wrote to"
    } else if mask.intersects(MaskFlags::FAN_CREATE) {
        "created"
    } else {
        "changed the attributes of"
    }
}

/// An event of fanotify.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Event<'a> {
    mask: MaskFlags,
    pub(super) pid: u32,
    name: Option<&'a OsStr>,
}

/// Parses the events in a buffer, as described in fanotify(7).
pub(super) fn events(mut bytes: &[u8]) -> impl Iterator<Item = Event<'_>> {
    std::iter::from_fn(move || {
        let length = number(bytes, 0, 4)?;
        let event = bytes
            .get(..length)
            .filter(|event| event.len() >= EVENT_BYTES)?;
        bytes = &bytes[length..];

        // The offsets are those of `mask`, `pid` and `metadata_len` in `fanotify_event_metadata`.
        let mask = MaskFlags::from_bits_retain(u64::from_ne_bytes(event[8..16].try_into().ok()?));
        let pid = u32::from_ne_bytes(event[20..24].try_into().ok()?);
        let metadata_bytes = number(event, 6, 2)?.min(length);

        Some(Event {
            mask,
            pid,
            name: name(&event[metadata_bytes..]),
        })
    })
}

/// Returns the name in the first information record, after the handle of the directory.
fn name(information: &[u8]) -> Option<&OsStr> {
    let record_bytes = number(information, 2, 2)?;
    let record = information.get(..record_bytes)?;
    let handle_bytes = number(record, HANDLE_OFFSET, 4)?;
    let name = record.get(HANDLE_OFFSET + HANDLE_HEADER_BYTES + handle_bytes..)?;
    name.split(|byte| *byte == 0).next().map(OsStr::from_bytes)
}

/// Reads a number of two or four bytes.
fn number(bytes: &[u8], at: usize, size: usize) -> Option<usize> {
    let bytes = bytes.get(at..at + size)?;
    let value = match size {
        2 => u32::from(u16::from_ne_bytes(bytes.try_into().ok()?)),
        _ => u32::from_ne_bytes(bytes.try_into().ok()?),
    };
    usize::try_from(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an event as the kernel writes it, with a handle of eight bytes.
    fn event(mask: MaskFlags, pid: u32, name: &str) -> Vec<u8> {
        let mut information = vec![2, 0, 0, 0];
        information.extend([7; 8]);
        information.extend(8_u32.to_ne_bytes());
        information.extend(1_u32.to_ne_bytes());
        information.extend([9; 8]);
        information.extend(name.as_bytes());
        information.push(0);
        information.resize(information.len().next_multiple_of(4), 0);
        let length = u16::try_from(information.len()).unwrap();
        information[2..4].copy_from_slice(&length.to_ne_bytes());
        let mut bytes = (u32::try_from(EVENT_BYTES).unwrap() + u32::from(length))
            .to_ne_bytes()
            .to_vec();
        bytes.extend([3, 0]);
        bytes.extend(24_u16.to_ne_bytes());
        bytes.extend(mask.bits().to_ne_bytes());
        bytes.extend((-1_i32).to_ne_bytes());
        bytes.extend(pid.to_ne_bytes());
        bytes.extend(information);
        bytes
    }

    #[test]
    fn complete_events_are_parsed_with_their_names() {
        let mut bytes = event(MaskFlags::FAN_DELETE, 7, "rules.yaml");
        bytes.extend(event(MaskFlags::FAN_MODIFY, 8, "agent.yaml"));
        let complete = bytes.len();
        bytes.extend(event(MaskFlags::FAN_MODIFY, 9, "incomplete"));
        bytes.truncate(complete + 30);
        let found: Vec<_> = events(&bytes)
            .map(|event| (event.pid, verb(event.mask), event.name.unwrap()))
            .collect();
        assert_eq!(
            found,
            [
                (7, "removed", OsStr::new("rules.yaml")),
                (8, "wrote to", OsStr::new("agent.yaml"))
            ]
        );
    }

    #[test]
    fn files_in_the_same_directory_share_a_group() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        let directory = |names: &[&str]| Directory {
            path: root.clone(),
            names: names.iter().map(PathBuf::from).collect(),
            is_spool: false,
        };
        let mut directories = Vec::new();
        add(&mut directories, &root.join("a"));
        add(&mut directories, &root.join("b"));
        assert_eq!(directories, [directory(&["a", "b"])]);
        add(&mut directories, &root);
        add(&mut directories, &root.join("c"));
        assert_eq!(directories, [directory(&[])]);
    }
}
