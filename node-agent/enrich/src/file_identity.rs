//! Recognises the files behind paths in rules, whatever path they are opened by.
//!
//! A hard link, a bind mount and `/proc/self/root/...` refer to the same device and inode number as
//! the path in the rule. The map from these numbers to paths is rebuilt every few seconds, because
//! a path can refer to another file later. File systems reuse inode numbers, so a file that is
//! found under an unexpected path is verified first.
//!
//! Subvolumes of btrfs and layers of an overlay, both called volumes here, number their files
//! independently, but the BPF programs report one device for all of them. Only `stat` tells them
//! apart.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use tiercel_agent_capture::kernel_event::FileObject;
use tiercel_agent_host::host_files::{NAMED_PATHS_MAX, NamedFile};
use tiercel_agent_host::metrics::gauge;
use tiercel_alert::Text;

use super::host::Host;

/// Interval at which the map from device and inode numbers to paths is rebuilt.
const REFRESH_NS: u64 = 10_000_000_000;

/// Minimum interval between rebuilds that are caused by unknown hard links; each needs one `stat`
/// per path.
const REFRESH_ON_DEMAND_NS: u64 = 1_000_000_000;

/// Limit of verified paths for each file; further ones are accepted without verification.
const VERIFIED_MAX: usize = 16;

/// `S_IFMT` and `S_IFREG`.
const TYPE_MASK: u32 = 0o170_000;
const REGULAR: u32 = 0o100_000;

/// Files behind the paths in rules.
#[derive(Debug, Default)]
pub(super) struct FileIdentities {
    paths: Vec<Text>,
    /// The files by their device and inode number.
    files: FxHashMap<(u64, u64), KnownFile>,
    refreshed_ns: Option<u64>,
}

/// Paths of a file.
#[derive(Debug, Default)]
struct KnownFile {
    /// Paths in rules.
    names: SmallVec<[Text; 1]>,
    /// Other paths that were verified to refer to the same file.
    verified: SmallVec<[Text; 1]>,
    /// The device of the file's volume, if files of other volumes can have the same numbers.
    volume: Option<u64>,
}

impl KnownFile {
    /// Returns whether `file`, which has the same device and inode number as this known file,
    /// belongs to another volume. `look_up` finds `file` by its path.
    fn is_in_other_volume(
        &self,
        file: &FileObject,
        look_up: impl FnOnce() -> Option<NamedFile>,
    ) -> bool {
        let Some(volume) = self.volume else {
            return false;
        };

        // A file with the same base name counts as the known file, without a lookup. It may have
        // been opened through a bind mount of its directory, which can be gone by now.
        let has_same_name = |name: &Text| name.rsplit('/').next() == file.path.rsplit('/').next();
        if self.names.iter().any(has_same_name) {
            return false;
        }

        match look_up().filter(|found| found.inode == file.inode) {
            Some(found) => found.device != volume,
            // The path is gone. A file with several links is assumed to be the known file.
            None => file.links < 2,
        }
    }
}

impl FileIdentities {
    /// Sets the paths in rules; the map is rebuilt at the next event.
    pub(super) fn set_paths(&mut self, paths: impl IntoIterator<Item = Text>) {
        let mut paths = paths.into_iter();
        self.paths = paths.by_ref().take(NAMED_PATHS_MAX).collect();
        let omitted = paths.count();

        let description =
            "Paths in rules that are not recognised under other names, because there are too many.";
        gauge("tiercel_agent_paths_untracked", description).set(omitted as f64);
        if omitted > 0 {
            tracing::warn!(
                omitted,
                limit = NAMED_PATHS_MAX,
                "rules contain too many paths: files of the omitted ones are recognised only by that path"
            );
        }

        self.refreshed_ns = None;
    }

    /// Rebuilds the map if it is outdated.
    pub(super) fn refresh_if_old(&mut self, now_ns: u64, host: &mut dyn Host) {
        if self.is_older_than(REFRESH_NS, now_ns) {
            self.refresh(now_ns, host);
        }
    }

    /// Returns the paths in rules that refer to this file. `pids` returns processes through which
    /// `file.path` can be looked up. A file is recognised by its inode, so that a link or a mount
    /// cannot hide it.
    pub(super) fn paths_of(
        &mut self,
        file: &FileObject,
        pids: impl FnOnce() -> Vec<u32>,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> &[Text] {
        // Only regular files and files of unknown type (0) are recognised, because a directory or
        // a pipe can reuse the inode number of a replaced file.
        if !matches!(file.mode & TYPE_MASK, REGULAR | 0) {
            return &[];
        }

        // Files are keyed by device and inode number. An overlay file that is not known by its own
        // numbers is searched by those of the underlying file in its layer.
        let own_key = (file.device, file.inode);
        let key = match file.in_layer {
            Some(in_layer) if !self.files.contains_key(&own_key) => in_layer,
            _ => own_key,
        };

        // The map of files is rebuilt if this may be a new hard link to a file in the rules, or if
        // the inode number has been reused.
        let may_be_link = file.links > 1 && !self.files.contains_key(&key);
        if (may_be_link && self.is_older_than(REFRESH_ON_DEMAND_NS, now_ns))
            || self.is_outdated(key, file, now_ns, host)
        {
            self.refresh(now_ns, host);
            // If the entry still does not fit, the file of the event is gone, and a file in the
            // rules has received its inode number since.
            if self.is_outdated(key, file, now_ns, host) {
                return &[];
            }
        }

        // Subvolumes of btrfs and layers of an overlay number their files independently, so a file
        // in another volume can have the same key.
        let look_up = || host.resolve(&pids(), &file.path);
        let known = self
            .files
            .get(&key)
            .filter(|known| !known.is_in_other_volume(file, look_up));
        known.map_or(&[], |known| known.names.as_slice())
    }

    /// Returns whether the entry for `key` (device and inode number) is outdated: `file` has reused
    /// the inode number of a file in the rules. A file with several hard links never counts as a
    /// reuse, because an attacker could use a link to hide the access.
    fn is_outdated(
        &mut self,
        key: (u64, u64),
        file: &FileObject,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> bool {
        let Some(known) = self.files.get_mut(&key) else {
            return false;
        };

        // `names` has the paths in the rules, and `verified` has other paths that were found to
        // lead to the same file. When `verified` is full, further paths are accepted without a
        // check.
        let is_expected = known.names.contains(&file.path) || known.verified.contains(&file.path);
        if is_expected || file.links > 1 || known.verified.len() >= VERIFIED_MAX {
            return false;
        }

        // The file has an unexpected path, so the paths in the rules are looked up again.
        let timeouts_before = host.timeouts();
        let is_same = host
            .named_files(&known.names, Some(now_ns))
            .iter()
            .any(|named| (named.device, named.inode) == key);
        if is_same {
            known.verified.push(file.path.clone());
        }

        // A lookup that has timed out proves nothing.
        !is_same && host.timeouts() == timeouts_before
    }

    fn is_older_than(&self, age_ns: u64, now_ns: u64) -> bool {
        self.refreshed_ns
            .is_none_or(|at_ns| now_ns.saturating_sub(at_ns) >= age_ns)
    }

    /// Rebuilds the map from the paths in rules. Keeps the old map if the lookup times out.
    fn refresh(&mut self, now_ns: u64, host: &mut dyn Host) {
        self.refreshed_ns = Some(now_ns);
        let timeouts = host.timeouts();
        let files = if self.paths.is_empty() {
            Vec::new()
        } else {
            let created_until_ns = None;
            host.named_files(&self.paths, created_until_ns)
        };

        if host.timeouts() > timeouts {
            return;
        }

        self.files.clear();
        let mut files = files.into_iter().peekable();
        while let Some(file) = files.next() {
            let known = self.files.entry((file.device, file.inode)).or_default();
            // For a file in a volume, the next entry has the same path and the device of the
            // volume; see `Host::named_files`.
            known.volume = files
                .peek()
                .filter(|next| next.path == file.path && next.device != file.device)
                .map(|next| next.device);
            known.names.push(file.path);
        }
    }
}
