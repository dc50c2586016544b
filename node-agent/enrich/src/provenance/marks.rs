//! Remembers which files and pipes hold downloaded content.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};

use rustc_hash::FxHashMap;
use tiercel_detection::event::{Downloader, Process, path};

/// Enough for about 50 new marks per second throughout [`RETENTION_NS`].
const MARKS_MAX: usize = 32_768;

const RETENTION_NS: u64 = 600_000_000_000;

/// Identifies a file or pipe by a randomly keyed hash, so that long paths take no extra memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FileKey(u64);

#[derive(Debug)]
struct Mark {
    downloader: Downloader,
    marked_ns: u64,
}

#[derive(Debug, Default)]
pub(super) struct Marks {
    marks: FxHashMap<FileKey, Mark>,
    /// Oldest first. May also contain marks that have been removed or renewed.
    order: VecDeque<(u64, FileKey)>,
    hasher: RandomState,
    now_ns: u64,
    evicted: u64,
}

impl Marks {
    /// Returns the key for a path as `process` sees it, or for a name such as `pipe:[7]`.
    pub(super) fn name_key(&self, process: &Process, name: &str) -> FileKey {
        // Where a path is truncated depends on whether it was resolved from a working directory.
        let name = name
            .rsplit_once('/')
            .filter(|_| path::is_truncated(name))
            .map_or(name, |(_, file_name)| file_name);
        let container = process.container.as_ref().map(|container| &container.id);
        FileKey(self.hasher.hash_one((container, name)))
    }

    pub(super) fn inode_key(&self, device: u64, inode: u64, generation: u32) -> FileKey {
        FileKey(self.hasher.hash_one((device, inode, generation)))
    }

    pub(super) fn get(&self, key: FileKey) -> Option<&Downloader> {
        self.marks.get(&key).map(|mark| &mark.downloader)
    }

    pub(super) fn remove(&mut self, key: FileKey) -> Option<Downloader> {
        self.marks.remove(&key).map(|mark| mark.downloader)
    }

    pub(super) fn insert(&mut self, key: FileKey, downloader: Downloader) {
        if self.order.len() == MARKS_MAX && self.remove_oldest().is_some() {
            self.evicted += 1;
        }
        let marked_ns = self.now_ns;
        self.order.push_back((marked_ns, key));
        self.marks.insert(
            key,
            Mark {
                downloader,
                marked_ns,
            },
        );
    }

    pub(super) fn advance_to(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        while let Some((marked_ns, _)) = self.order.front()
            && now_ns.saturating_sub(*marked_ns) > RETENTION_NS
        {
            self.remove_oldest();
        }
    }

    /// Returns the number of marks that were evicted before they expired.
    pub(super) fn evicted(&self) -> u64 {
        self.evicted
    }

    fn remove_oldest(&mut self) -> Option<Downloader> {
        let (marked_ns, key) = self.order.pop_front()?;
        let is_renewed = self.marks.get(&key)?.marked_ns != marked_ns;
        if is_renewed { None } else { self.remove(key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unexpired_marks_count_as_evicted() {
        let curl = Downloader {
            name: "curl".into(),
            command_line: "curl".into(),
            is_public: true,
        };
        let mut marks = Marks::default();
        for number in 0..=MARKS_MAX as u64 {
            marks.insert(FileKey(number), curl.clone());
        }
        assert_eq!((marks.get(FileKey(0)), marks.evicted()), (None, 1));

        marks.advance_to(RETENTION_NS + 1);
        assert_eq!((marks.marks.len(), marks.evicted()), (0, 1));
    }
}
