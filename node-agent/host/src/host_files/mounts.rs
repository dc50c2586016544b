//! Device numbers of mounted filesystems.

use std::path::{Path, PathBuf};

use procfs::process::Process;

use super::{host_proc, is_in_pod};

/// Mount points and their device numbers.
///
/// On btrfs and overlayfs, `stat` reports a different device number than the BPF programs do. The
/// mount table agrees with the BPF programs.
#[derive(Debug, Default)]
pub(super) struct Mounts(Vec<(PathBuf, u64)>);

impl Mounts {
    /// Reads the host's mount table. Returns an empty table on failure.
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
            .filter_map(|mount| Some((mount.mount_point, parse_device(&mount.majmin)?)));
        Self(devices.collect())
    }

    /// Returns the device number that the BPF programs report for a file.
    pub(super) fn bpf_device(&self, canonical: &Path, stat_device: u64) -> u64 {
        if self.0.iter().any(|(_, device)| *device == stat_device) {
            return stat_device;
        }

        let containing = self
            .0
            .iter()
            .filter(|(point, _)| canonical.starts_with(point));
        // A later mount shadows an earlier one at the same mount point, and `max_by_key` returns
        // the last maximum.
        containing
            .max_by_key(|(point, _)| point.components().count())
            .map_or(stat_device, |(_, device)| *device)
    }
}

/// Parses a device number such as `8:1` into the encoding that `stat` uses.
fn parse_device(text: &str) -> Option<u64> {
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
        assert_eq!(mounts.bpf_device(Path::new("/etc/shadow"), 1), 1);
        assert_eq!(mounts.bpf_device(Path::new("/home/a/b"), 99), 4);
        assert_eq!(mounts.bpf_device(Path::new("/homes/b"), 99), 1);
        assert_eq!(Mounts::default().bpf_device(Path::new("/x"), 7), 7);
    }

    #[test]
    fn device_encoding_matches_stat() {
        assert_eq!(parse_device("8:1"), Some(0x801));
        assert_eq!(parse_device("x"), None);
        assert!(!Mounts::read().0.is_empty());
    }
}
