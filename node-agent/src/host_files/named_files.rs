//! Finds the files that the paths in rules refer to, so that they are recognised under other names.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::mounts::Mounts;
use super::{host_path, resolve_on_host};

/// Paths that are looked up. A lookup of this many takes about 15 ms. The official rules contain about 150 paths.
pub(crate) const NAMED_PATHS_MAX: usize = 1_024;

/// A file whose path is in a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedFile {
    pub path: Text,
    /// The device of its file system, encoded as in `stat`.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
}

/// Returns the files that currently exist at the paths, with the devices that records contain. With `with_volumes`, a file for
/// which `stat` reports another device is followed by a copy with that one. Files that were created after `until` are left
/// out, if their file system knows that. It can block.
pub(crate) fn named_files(
    (paths, with_volumes, until): (Vec<Text>, bool, Option<SystemTime>),
) -> Vec<NamedFile> {
    let mounts = Mounts::read();
    let mut files = Vec::new();
    for (file, device) in paths
        .iter()
        .filter_map(|path| named_file(path, until, &mounts))
    {
        let in_volume = (with_volumes && device != file.device).then(|| NamedFile {
            device,
            ..file.clone()
        });
        files.push(file);
        files.extend(in_volume);
    }
    files
}

/// Returns the file and the device that `stat` reports.
///
/// Accepts only regular files. Other paths, such as `/dev/stdout` or `/proc/self/...`, refer to different files in each
/// process.
fn named_file(path: &Text, until: Option<SystemTime>, mounts: &Mounts) -> Option<(NamedFile, u64)> {
    let canonical =
        resolve_on_host(Path::new(&**path)).filter(|canonical| !canonical.starts_with("/proc"))?;
    let metadata = fs::metadata(host_path(&canonical))
        .ok()
        .filter(fs::Metadata::is_file)?;
    // A time in the future says only that the clock was set back.
    if until
        .zip(metadata.created().ok())
        .is_some_and(|(until, created)| until < created && created.elapsed().is_ok())
    {
        return None;
    }
    let device = mounts.device_of(&canonical, metadata.dev());
    Some((
        NamedFile {
            path: path.clone(),
            device,
            inode: metadata.ino(),
        },
        metadata.dev(),
    ))
}
