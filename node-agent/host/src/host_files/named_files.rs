//! Resolves the files named in rules to inodes, so that they can be recognized under other paths.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::mounts::Mounts;
use super::{host_path, resolve_on_host};

/// The maximum number of paths to look up. Resolving this many takes about 15ms. Falco's official
/// rules reference about 150 paths.
pub const NAMED_PATHS_MAX: usize = 1_024;

/// A file that a rule references by path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedFile {
    pub path: Text,
    /// The filesystem's device number, in `stat` encoding.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
}

/// A request for [`named_files`].
#[derive(Debug, Serialize, Deserialize)]
pub struct NamedFilesQuery {
    pub paths: Vec<Text>,
    /// Whether to return a second entry with the `stat` device number when it differs from the one
    /// that the BPF programs report, as on a btrfs subvolume.
    pub include_subvolumes: bool,
    /// Excludes files created after this time, if their filesystem records creation times.
    pub created_before: Option<SystemTime>,
}

/// Returns the files that currently exist at the paths, with the device numbers that the BPF
/// programs report. Can block on an unresponsive filesystem.
pub(crate) fn named_files(query: NamedFilesQuery) -> Vec<NamedFile> {
    let mounts = Mounts::read();
    let mut files = Vec::new();

    for path in &query.paths {
        let Some((file, stat_device)) = named_file(path, query.created_before, &mounts) else {
            continue;
        };
        let subvolume_file =
            (query.include_subvolumes && stat_device != file.device).then(|| NamedFile {
                device: stat_device,
                ..file.clone()
            });
        files.push(file);
        files.extend(subvolume_file);
    }
    files
}

/// Returns the file and the device that `stat` reports.
///
/// Accepts only regular files outside `/proc`, because paths such as `/dev/stdout` and
/// `/proc/self/...` refer to different files in each process.
fn named_file(
    path: &Text,
    created_before: Option<SystemTime>,
    mounts: &Mounts,
) -> Option<(NamedFile, u64)> {
    let canonical =
        resolve_on_host(Path::new(&**path)).filter(|canonical| !canonical.starts_with("/proc"))?;
    let metadata = fs::metadata(host_path(&canonical))
        .ok()
        .filter(fs::Metadata::is_file)?;

    // Ignore creation times in the future, which just mean that the clock was set back.
    if let Some(until) = created_before
        && let Ok(created) = metadata.created()
        && until < created
        && created.elapsed().is_ok()
    {
        return None;
    }

    let file = NamedFile {
        path: path.clone(),
        device: mounts.bpf_device(&canonical, metadata.dev()),
        inode: metadata.ino(),
    };
    Some((file, metadata.dev()))
}
