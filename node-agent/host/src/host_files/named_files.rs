//! Finds the files that the paths in rules refer to, so that they are recognised under other names.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::mounts::Mounts;
use super::{host_path, resolve_on_host};

/// Limit of paths that are looked up. A lookup of this many takes about 15 ms. The official rules
/// contain about 150 paths.
pub const NAMED_PATHS_MAX: usize = 1_024;

/// A file whose path is in a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedFile {
    pub path: Text,
    /// The device of the file's file system, encoded as in `stat`.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
}

/// A request for [`named_files`].
#[derive(Debug, Serialize, Deserialize)]
pub struct NamedFilesQuery {
    pub paths: Vec<Text>,
    /// If `stat` reports another device for a file than the BPF programs do, as for a subvolume of
    /// btrfs, the file is returned a second time with the device of `stat`.
    pub with_volumes: bool,
    /// Files that were created after this time are left out, if their file system stores the time
    /// of creation.
    pub until: Option<SystemTime>,
}

/// Returns the files that currently exist at the paths, with the device numbers that the BPF
/// programs report. This function can block on a file system that does not respond.
pub(crate) fn named_files(query: NamedFilesQuery) -> Vec<NamedFile> {
    let mounts = Mounts::read();
    let mut files = Vec::new();

    for path in &query.paths {
        let Some((file, stat_device)) = named_file(path, query.until, &mounts) else {
            continue;
        };
        let in_volume = (query.with_volumes && stat_device != file.device).then(|| NamedFile {
            device: stat_device,
            ..file.clone()
        });
        files.push(file);
        files.extend(in_volume);
    }
    files
}

/// Returns the file and the device that `stat` reports.
///
/// Accepts only regular files. Other paths, such as `/dev/stdout` or `/proc/self/...`, refer to
/// different files in each process.
fn named_file(path: &Text, until: Option<SystemTime>, mounts: &Mounts) -> Option<(NamedFile, u64)> {
    let canonical =
        resolve_on_host(Path::new(&**path)).filter(|canonical| !canonical.starts_with("/proc"))?;
    let metadata = fs::metadata(host_path(&canonical))
        .ok()
        .filter(fs::Metadata::is_file)?;

    // A creation time in the future shows only that the clock was set back, so it is ignored.
    if let Some(until) = until
        && let Ok(created) = metadata.created()
        && until < created
        && created.elapsed().is_ok()
    {
        return None;
    }

    let file = NamedFile {
        path: path.clone(),
        device: mounts.device_of(&canonical, metadata.dev()),
        inode: metadata.ino(),
    };
    Some((file, metadata.dev()))
}
