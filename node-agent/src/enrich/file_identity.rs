//! Recognises the files behind paths in rules, whatever path they are opened by.
//!
//! A hard link, a bind mount and `/proc/self/root/...` refer to the same device and inode number as the path in the
//! rule. The map from these numbers to paths is rebuilt every few seconds, because a path can refer to another file
//! later. File systems reuse inode numbers, so a file that is found under an unexpected path is verified first.
//!
//! The subvolumes of btrfs and the layers of an overlay (here: volumes) number their files independently, but have one
//! device in records. Only `stat` tells them apart.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use tiercel_alert::Text;

use super::host::Host;
use crate::capture::kernel_event::FileObject;
use crate::host_files::{NAMED_PATHS_MAX, NamedFile};
use crate::metrics::gauge;

/// Interval at which the map is rebuilt.
const REFRESH_NS: u64 = 10_000_000_000;

/// Minimum interval between rebuilds that are caused by unknown hard links; each needs one `stat` per path.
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
    /// The device of its volume, if files of other volumes can have the same numbers.
    volume: Option<u64>,
}

impl KnownFile {
    /// Returns whether a file with the numbers of this one belongs to another volume. `look_up` finds it by its path.
    fn is_in_other_volume(
        &self,
        file: &FileObject,
        look_up: impl FnOnce() -> Option<NamedFile>,
    ) -> bool {
        let Some(volume) = self.volume else {
            return false;
        };
        // The mount of a directory can be gone before the lookup, but it keeps the last name.
        if self
            .names
            .iter()
            .any(|name| name.rsplit('/').next() == file.path.rsplit('/').next())
        {
            return false;
        }
        match look_up().filter(|found| found.inode == file.inode) {
            Some(found) => found.device != volume,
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

    /// Returns the paths in rules that refer to this file; for an overlay also by the file in its layer. An unknown
    /// file with several hard links causes a rebuild, at most once per second. `pids` returns processes that see the
    /// file at its path.
    pub(super) fn paths_of(
        &mut self,
        file: &FileObject,
        pids: impl FnOnce() -> Vec<u32>,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> &[Text] {
        // A directory or a pipe can get the number of a replaced file. The type is 0 if it is unknown.
        if !matches!(file.mode & TYPE_MASK, REGULAR | 0) {
            return &[];
        }
        let visible = (file.device, file.inode);
        let key = file
            .in_layer
            .filter(|_| !self.files.contains_key(&visible))
            .unwrap_or(visible);
        let may_be_link = file.links > 1 && !self.files.contains_key(&key);
        if (may_be_link && self.is_older_than(REFRESH_ON_DEMAND_NS, now_ns))
            || self.is_outdated(key, file, now_ns, host)
        {
            self.refresh(now_ns, host);
            // A named file can have got the number since the event.
            if self.is_outdated(key, file, now_ns, host) {
                return &[];
            }
        }
        let look_up = || host.resolve(&pids(), &file.path);
        let known = self
            .files
            .get(&key)
            .filter(|known| !known.is_in_other_volume(file, look_up));
        known.map_or(&[], |known| known.names.as_slice())
    }

    /// Returns whether the inode number belonged to another file at the time of the event. A file with several hard links
    /// is assumed to be the known one, because an attacker could use a link to hide the access.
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
        let is_expected = known.names.contains(&file.path) || known.verified.contains(&file.path);
        if is_expected || file.links > 1 || known.verified.len() >= VERIFIED_MAX {
            return false;
        }
        let timeouts = host.timeouts();
        let is_same = host
            .named_files(&known.names, Some(now_ns))
            .iter()
            .any(|named| (named.device, named.inode) == key);
        if is_same {
            known.verified.push(file.path.clone());
        }
        !is_same && host.timeouts() == timeouts
    }

    fn is_older_than(&self, age_ns: u64, now_ns: u64) -> bool {
        self.refreshed_ns
            .is_none_or(|at_ns| now_ns.saturating_sub(at_ns) >= age_ns)
    }

    fn refresh(&mut self, now_ns: u64, host: &mut dyn Host) {
        self.refreshed_ns = Some(now_ns);
        let timeouts = host.timeouts();
        let files = if self.paths.is_empty() {
            Vec::new()
        } else {
            host.named_files(&self.paths, None)
        };
        if host.timeouts() > timeouts {
            return;
        }
        self.files.clear();
        let mut files = files.into_iter().peekable();
        while let Some(NamedFile {
            path,
            device,
            inode,
        }) = files.next()
        {
            let known = self.files.entry((device, inode)).or_default();
            known.volume = files
                .peek()
                .filter(|next| next.path == path && next.device != device)
                .map(|next| next.device);
            known.names.push(path);
        }
    }
}
