//! Recognizes the files that rules refer to, regardless of the path used to open them.
//!
//! Hard links, bind mounts and `/proc/self/root/...` all lead to the same device and inode as the
//! path in the rule. The map from device and inode to path is rebuilt periodically, because files
//! can be replaced. Filesystems also reuse inode numbers, so a match under an unexpected path is
//! verified first.
//!
//! Btrfs subvolumes and overlayfs layers (both called volumes here) have independent inode numbers,
//! but the BPF programs report the same device for all of a filesystem's volumes. Only `stat` can
//! distinguish them.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use tiercel_agent_capture::kernel_event::FileObject;
use tiercel_agent_host::host_files::{NAMED_PATHS_MAX, NamedFile};
use tiercel_agent_host::metrics::gauge;
use tiercel_alert::Text;

use super::host::Host;

/// How often the inode map is rebuilt.
const REBUILD_INTERVAL_NS: u64 = 10_000_000_000;

/// Minimum interval between rebuilds triggered by unknown hard links. A rebuild costs one `stat`
/// per path.
const REBUILD_INTERVAL_MIN_NS: u64 = 1_000_000_000;

/// Maximum number of verified paths per file. Additional paths are accepted without verification.
const VERIFIED_PATHS_MAX: usize = 16;

/// The file type bits in a mode, and their value for a regular file.
const S_IFMT: u32 = 0o170_000;
const S_IFREG: u32 = 0o100_000;

/// Maps inodes to the paths that rules use for them.
#[derive(Debug, Default)]
pub(super) struct FileIdentities {
    paths: Vec<Text>,
    /// Keyed by device and inode number.
    files: FxHashMap<(u64, u64), KnownFile>,
    rebuilt_ns: Option<u64>,
}

/// The known paths to a file.
#[derive(Debug, Default)]
struct KnownFile {
    rule_paths: SmallVec<[Text; 1]>,
    /// Other paths that were verified to refer to the same file.
    verified_paths: SmallVec<[Text; 1]>,
    /// The device number that `stat` reports for the file. Only set if the filesystem has volumes,
    /// because files in different volumes can have the same key in the inode map.
    volume_device: Option<u64>,
}

impl KnownFile {
    /// Returns whether `file` is in a different volume despite having the same device and inode
    /// number. `look_up` resolves `file` by path.
    fn is_in_other_volume(
        &self,
        file: &FileObject,
        look_up: impl FnOnce() -> Option<NamedFile>,
    ) -> bool {
        let Some(volume) = self.volume_device else {
            return false;
        };

        // If the basename matches, assume it's the same file. It may have been opened through a
        // bind mount of its directory that no longer exists.
        let has_same_name = |name: &Text| name.rsplit('/').next() == file.path.rsplit('/').next();
        if self.rule_paths.iter().any(has_same_name) {
            return false;
        }

        match look_up().filter(|found| found.inode == file.inode) {
            Some(found) => found.device != volume,
            // The path no longer leads to this inode. Assume it's the same file if it has multiple
            // links.
            None => file.links < 2,
        }
    }
}

impl FileIdentities {
    /// Sets the paths that rules refer to. The map is rebuilt on the next event.
    pub(super) fn set_paths(&mut self, paths: impl IntoIterator<Item = Text>) {
        let mut paths = paths.into_iter();
        self.paths = paths.by_ref().take(NAMED_PATHS_MAX).collect();
        let omitted = paths.count();

        let description =
            "Rule paths that exceed the tracking limit and are not recognized under other names.";
        gauge("tiercel_agent_paths_untracked", description).set(omitted as f64);
        if omitted > 0 {
            tracing::warn!(
                omitted,
                limit = NAMED_PATHS_MAX,
                "too many paths in rules; omitted files will only be matched by their literal path"
            );
        }

        self.rebuilt_ns = None;
    }

    pub(super) fn rebuild_if_stale(&mut self, now_ns: u64, host: &mut dyn Host) {
        if self.is_older_than(REBUILD_INTERVAL_NS, now_ns) {
            self.rebuild(now_ns, host);
        }
    }

    /// Returns the rule paths that refer to this file. Files are matched by inode, so links and
    /// mounts can't hide them. `pids` supplies processes through which `file.path` can be resolved.
    pub(super) fn matching_paths(
        &mut self,
        file: &FileObject,
        pids: impl FnOnce() -> Vec<u32>,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> &[Text] {
        // Only match regular files and files of unknown type (0), because a directory or pipe can
        // reuse a replaced file's inode number.
        if !matches!(file.mode & S_IFMT, S_IFREG | 0) {
            return &[];
        }

        // For an overlayfs file, fall back to the device and inode of the underlying file.
        let own_key = (file.device, file.inode);
        let key = match file.underlying_file {
            Some(in_layer) if !self.files.contains_key(&own_key) => in_layer,
            _ => own_key,
        };

        // Rebuild the map if this could be a new hard link to a tracked file, or if the inode
        // number was reused.
        let may_be_link = file.links > 1 && !self.files.contains_key(&key);
        if (may_be_link && self.is_older_than(REBUILD_INTERVAL_MIN_NS, now_ns))
            || self.is_inode_reused(key, file, now_ns, host)
        {
            self.rebuild(now_ns, host);
            // If there's still a mismatch, the event's file was deleted and a tracked file has
            // since reused its inode number.
            if self.is_inode_reused(key, file, now_ns, host) {
                return &[];
            }
        }

        // A file in another volume can have the same key.
        let look_up = || host.resolve(&pids(), &file.path, Some(now_ns));
        let known = self
            .files
            .get(&key)
            .filter(|known| !known.is_in_other_volume(file, look_up));
        known.map_or(&[], |known| known.rule_paths.as_slice())
    }

    /// Returns whether the entry for `key` is stale because `file` reused a tracked file's inode
    /// number. Always returns `false` for a file with multiple hard links, because an attacker
    /// could otherwise use a link to hide the access.
    fn is_inode_reused(
        &mut self,
        key: (u64, u64),
        file: &FileObject,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> bool {
        let Some(known) = self.files.get_mut(&key) else {
            return false;
        };

        let is_expected =
            known.rule_paths.contains(&file.path) || known.verified_paths.contains(&file.path);
        if is_expected || file.links > 1 || known.verified_paths.len() >= VERIFIED_PATHS_MAX {
            return false;
        }

        // The path is unexpected, so check that the rule paths still lead to this inode.
        let timeouts_before = host.timeouts();
        let is_same = host
            .named_files(&known.rule_paths, Some(now_ns))
            .iter()
            .any(|named| (named.device, named.inode) == key);
        if is_same {
            known.verified_paths.push(file.path.clone());
        }

        // A timed-out lookup is inconclusive.
        !is_same && host.timeouts() == timeouts_before
    }

    fn is_older_than(&self, age_ns: u64, now_ns: u64) -> bool {
        self.rebuilt_ns
            .is_none_or(|at_ns| now_ns.saturating_sub(at_ns) >= age_ns)
    }

    /// Rebuilds the inode map. Keeps the old map if the lookup times out.
    fn rebuild(&mut self, now_ns: u64, host: &mut dyn Host) {
        self.rebuilt_ns = Some(now_ns);
        let timeouts_before = host.timeouts();
        let files = if self.paths.is_empty() {
            Vec::new()
        } else {
            let created_until_ns = None;
            host.named_files(&self.paths, created_until_ns)
        };

        if host.timeouts() > timeouts_before {
            return;
        }

        self.files.clear();
        let mut files = files.into_iter().peekable();
        while let Some(file) = files.next() {
            let known = self.files.entry((file.device, file.inode)).or_default();
            // A file in a volume is followed by a second entry with the volume's device. See
            // `Host::named_files`.
            known.volume_device = files
                .peek()
                .filter(|next| next.path == file.path && next.device != file.device)
                .map(|next| next.device);
            known.rule_paths.push(file.path);
        }
    }
}
