//! Device numbers of mounted file systems.

use std::path::{Path, PathBuf};

use procfs::process::Process;

use super::{host_proc, is_in_pod};

/// Mount points with the device numbers of their file systems.
///
/// For btrfs and overlayfs, `stat` reports another device number than the BPF programs do. The
/// mount table has the same number as the BPF programs.
#[derive(Debug, Default)]
pub(super) struct Mounts(Vec<(PathBuf, u64)>);

impl Mounts {
    /// Reads the mount table of the host; the result is empty if it cannot be read.
    pub(super) fn read() -> Self {
        let process = if is_in_pod() {
            Process::new_with_root(host_proc().join("1"))
        } else {
            Process::myself()
        };
        let mounts = process
            .and_then(|process| process.mountinfo())
            .map(|infos| infos.0)
            .unwrap_or_default();

        let devices = mounts
            .into_iter()
            .filter_map(|mount| Some((mount.mount_point, device(&mount.majmin)?)));
        Self(devices.collect())
    }

    /// Returns the device number that the BPF programs report for a file. `reported` is the number
    /// that `stat` reports.
    pub(super) fn device_of(&self, canonical: &Path, reported: u64) -> u64 {
        if self.0.iter().any(|(_, device)| *device == reported) {
            return reported;
        }

        let containing = self
            .0
            .iter()
            .filter(|(point, _)| canonical.starts_with(point));
        // A later mount on the same mount point covers the earlier one; `max_by_key` returns the
        // last maximum.
        containing
            .max_by_key(|(point, _)| point.components().count())
            .map_or(reported, |(_, device)| *device)
    }
}

/// Parses a device number such as `8:1` and encodes it as by `stat`.
fn device(text: &str) -> Option<u64> {
    let (major, minor) = text.split_once(':')?;
    Some(libc::makedev(major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innermost_mount_determines_the_device() {
        let mounts = Mounts(vec![
            ("/".into(), 1),
            ("/home".into(), 2),
            ("/home/a".into(), 3),
            ("/home/a".into(), 4),
        ]);
        assert_eq!(mounts.device_of(Path::new("/etc/shadow"), 1), 1);
        assert_eq!(mounts.device_of(Path::new("/home/a/b"), 99), 4);
        assert_eq!(mounts.device_of(Path::new("/homes/b"), 99), 1);
        assert_eq!(Mounts::default().device_of(Path::new("/x"), 7), 7);
    }

    #[test]
    fn devices_are_encoded_as_by_stat() {
        assert_eq!(device("8:1"), Some(0x801));
        assert_eq!(device("x"), None);
        assert!(!Mounts::read().0.is_empty());
    }
}
