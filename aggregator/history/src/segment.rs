//! Segments are immutable files of consecutive blocks. Modifying a segment means replacing the
//! file.
//!
//! There is no separate index to get out of sync. Each block's header records its *span*, the range
//! of alerts that it covers. A range that no block covers is a *gap*.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_disk::{AtomicFile, DiskError, Durability, TEMPORARY_EXTENSION};
use tiercel_proto::error::Chain;
use tiercel_state::{ArchiveCursor, UnixMillis};

use crate::block::{self, AlertMetadata, Block, BlockFile, BlockWriter, Location, MAGIC, ROWS_MAX};
use crate::holds::Holds;
use crate::inventory::{Inventory, InventoryCache};
use crate::record::{Row, Span};
use crate::{HistoryError, Retention};

const EXTENSION: &str = "alerts";

/// When a segment is rewritten, a block is merged with its neighbors if it's under this size and
/// holds few alerts.
const SMALL_BLOCK_BYTES: u64 = 64 << 10;

/// A file of contiguous blocks.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) span: Span,
    pub(crate) blocks: Vec<Arc<Block>>,
    pub(crate) bytes: u64,
    inventory: Mutex<InventoryCache>,
    file: Arc<BlockFile>,
    /// Whether the file contained only valid blocks when it was opened.
    is_intact: bool,
}

impl Segment {
    fn new(file: Arc<BlockFile>, blocks: Vec<Arc<Block>>, is_intact: bool) -> Arc<Self> {
        let first_and_last = blocks.first().zip(blocks.last());
        let span = first_and_last.map(|(first, last)| Span {
            after: first.span().after,
            through: last.span().through,
        });
        let bytes = blocks.iter().map(|block| block.length).sum();
        Arc::new(Self {
            span: span.unwrap_or_default(),
            blocks,
            bytes,
            inventory: Mutex::default(),
            file,
            is_intact,
        })
    }

    /// Returns the segment's inventory, reading it from disk if necessary.
    pub(crate) fn inventory(&self, holds: &Arc<Holds>) -> Result<Arc<Inventory>, HistoryError> {
        self.inventory.lock().get(&self.blocks, self.span, holds)
    }
}

/// A directory of non-overlapping segments.
#[derive(Debug)]
pub(crate) struct Segments {
    pub(crate) directory: PathBuf,
    pub(crate) retention: Mutex<Retention>,
    /// Oldest first.
    list: Mutex<Vec<Arc<Segment>>>,
    /// Held while replacing files.
    pub(crate) write_lock: Mutex<()>,
    /// When the last disk operation completed. The writer's queue uses this to detect that the
    /// writer has stalled.
    pub(crate) progress_at: Arc<Mutex<Instant>>,
    /// Holds the directory lock.
    _lock: File,
}

impl Segments {
    /// Opens or creates the directory. Salvages intact blocks from corrupt files and deduplicates
    /// overlapping files, which a crash can leave behind.
    pub(crate) fn open(directory: &Path, retention: Retention) -> Result<Self, HistoryError> {
        let file_error = |error| HistoryError::file(directory, error);
        let lock_file = fs::create_dir_all(directory)
            .and_then(|()| File::open(directory))
            .map_err(file_error)?;
        // Ignore errors other than `WouldBlock`, because some network filesystems can't lock
        // directories.
        if let Err(TryLockError::WouldBlock) = lock_file.try_lock() {
            return Err(HistoryError::file(directory, DiskError::InUse));
        }

        let (list, overlapping) = split_overlapping(scan_directory(directory)?);
        let segments = Self {
            directory: directory.to_owned(),
            retention: Mutex::new(retention),
            list: Mutex::new(list),
            write_lock: Mutex::new(()),
            progress_at: Arc::new(Mutex::new(Instant::now())),
            _lock: lock_file,
        };

        // Copy any unique alerts out of each overlapping file, then delete it.
        for segment in overlapping {
            // A full disk must not prevent startup.
            match segments.insert(&segment.blocks, &[]) {
                Ok(()) => segment.file.is_obsolete.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::error!(path = %segment.file.path.display(), error = %Chain(&error), "failed to merge overlapping segment; ignoring it")
                }
            }
        }
        Ok(segments)
    }

    pub(crate) fn retention(&self) -> Retention {
        *self.retention.lock()
    }

    pub(crate) fn list(&self) -> Vec<Arc<Segment>> {
        self.list.lock().clone()
    }

    /// Returns all blocks that aren't known to be corrupt, oldest first.
    pub(crate) fn blocks(&self) -> Vec<Arc<Block>> {
        self.list
            .lock()
            .iter()
            .flat_map(|segment| &segment.blocks)
            .filter(|block| !block.is_corrupt())
            .cloned()
            .collect()
    }

    /// Copies the alerts from `blocks` into new segments, skipping alerts that are covered by an
    /// existing segment or a `reserved` span.
    pub(crate) fn insert(
        &self,
        blocks: &[Arc<Block>],
        reserved: &[Span],
    ) -> Result<(), HistoryError> {
        let _guard = self.write_lock.lock();
        self.remove_corrupt_blocks()?;

        // This sentinel makes everything after the last segment count as a gap.
        let end = Span::at(Span::ALL.through);
        let covered = self
            .list()
            .into_iter()
            .map(|segment| segment.span)
            .chain(reserved.iter().copied())
            .chain([end]);

        for gap in Span::gaps_between(covered.collect()) {
            let write = |batch: &[Arc<Block>]| {
                let blocks_in_gap = self.rewrite(batch, gap, |_| true)?;
                self.replace(&[], &blocks_in_gap)
            };

            // Write roughly one segment at a time.
            let mut batch = Vec::new();
            let mut bytes = 0;
            for block in blocks.iter().filter(|block| block.span().overlaps(gap)) {
                batch.push(Arc::clone(block));
                bytes += block.length;
                if bytes >= self.retention().segment_bytes() {
                    write(&batch)?;
                    batch.clear();
                    bytes = 0;
                }
            }
            write(&batch)?;
        }
        Ok(())
    }

    /// Rewrites corrupt segments, keeping only their intact blocks. The caller must hold
    /// `write_lock`.
    pub(crate) fn remove_corrupt_blocks(&self) -> Result<(), HistoryError> {
        for segment in self.list() {
            if !segment.is_intact || segment.blocks.iter().any(|block| block.is_corrupt()) {
                self.replace(std::slice::from_ref(&segment), &segment.blocks)?;
            }
        }
        Ok(())
    }

    /// Returns new blocks containing the alerts in `span` that satisfy `keep`, merging small blocks
    /// along the way. Doesn't modify any files.
    pub(crate) fn rewrite(
        &self,
        blocks: &[Arc<Block>],
        span: Span,
        mut keep: impl FnMut(&AlertMetadata) -> bool,
    ) -> Result<Vec<Arc<Block>>, HistoryError> {
        let mut writer = BlockWriter::new(ArchiveCursor::default(), self.retention().block_bytes());
        for block in blocks {
            *self.progress_at.lock() = Instant::now();
            let Some(metadata) = block.read(|reader| reader.metadata_with_incidents())? else {
                continue;
            };

            let (kept, removed): (Vec<_>, Vec<_>) = (0..)
                .zip(&metadata)
                .filter(|(_, alert)| span.contains(alert.cursor))
                .partition(|(_, alert)| keep(alert));
            let rows: Vec<u32> = kept.into_iter().map(|(row, _)| row).collect();

            let overlap = Span {
                after: block.span().after.max(span.after),
                through: block.span().through.min(span.through),
            };

            // Reuse an unchanged block unless it's small enough to merge.
            let is_small = block.length < SMALL_BLOCK_BYTES && rows.len() < ROWS_MAX / 4;
            let is_unchanged = rows.len() == metadata.len() && overlap == block.span();
            if is_unchanged && !is_small {
                writer.jump_to(overlap.through);
                writer.blocks.push(Arc::clone(block));
                continue;
            }

            // Re-encode the remaining alerts. The new block must preserve any preceding gap, and
            // must cover all of `overlap` so that deleted alerts aren't mistaken for a gap.
            let Some(alerts) = block.read(|reader| reader.alerts(&rows))? else {
                continue;
            };

            // A block in a new format proves that the upgrade was finalized.
            writer.raise_format(block.summary.format);

            // Alerts are numbered consecutively, so a mismatch indicates a gap.
            let is_first = writer.span() == Span::default();
            let follows_gap = writer.span().through.number != overlap.after.number;
            if is_first || follows_gap {
                writer.jump_to(overlap.after);
            }
            for (cursor, alert) in alerts {
                writer.push(&Row::from_alert(cursor, alert));
            }
            writer.extend_to(overlap.through);
            writer.mark_removed(block.summary.removed_through);
            writer.mark_removed(removed.last().map(|(_, alert)| alert.cursor));
        }

        writer.finish_block();
        Ok(writer.blocks)
    }

    /// Writes `blocks` to new segments, skipping corrupt blocks, and then removes the `old`
    /// segments. The blocks must be in ascending order, and the caller must hold `write_lock`.
    pub(crate) fn replace(
        &self,
        old: &[Arc<Segment>],
        blocks: &[Arc<Block>],
    ) -> Result<(), HistoryError> {
        let mut intact = Vec::new();
        for block in blocks {
            if let Some(bytes) = block.read(|reader| reader.verify())? {
                intact.push((&**block, bytes));
            }
        }

        // Segments can't contain gaps, so each contiguous run of blocks gets its own file.
        let runs = intact.chunk_by(|(left, _), (right, _)| {
            left.span().through.number == right.span().after.number
        });
        let mut new = Vec::new();
        for run in runs {
            new.push(self.write_segment(run)?);
        }

        // New files start out marked obsolete so that they are cleaned up on error. Now that
        // they're all written, mark the old files obsolete instead. Each old file is deleted when
        // its last reader finishes.
        for segment in &new {
            segment.file.is_obsolete.store(false, Ordering::Relaxed);
        }
        for segment in old {
            segment.file.is_obsolete.store(true, Ordering::Relaxed);
        }

        let mut list = self.list.lock();
        list.retain(|segment| !old.iter().any(|old| Arc::ptr_eq(old, segment)));
        list.extend(new);
        list.sort_by_key(|segment| segment.span);
        Ok(())
    }

    /// Writes contiguous blocks to a new file, initially marked obsolete so that it is deleted if
    /// the caller fails.
    fn write_segment(&self, run: &[(&Block, Bytes)]) -> Result<Arc<Segment>, HistoryError> {
        let (first, _) = run[0];
        let UnixMillis(after) = first.span().after.received_at;
        let name = format!("{after:013}-{}.{EXTENSION}", uuid::Uuid::new_v4().simple());
        let file = Arc::new(BlockFile {
            path: self.directory.join(name),
            is_obsolete: AtomicBool::new(true),
        });
        self.write_file(&file.path, run.iter().map(|(_, bytes)| &**bytes))?;

        let mut blocks = Vec::with_capacity(run.len());
        let mut offset = 0;
        for (block, _) in run {
            let location = Location::File(Arc::clone(&file), offset);
            blocks.push(Arc::new(Block::new(block.summary, block.length, location)));
            offset += block.length;
        }
        Ok(Segment::new(file, blocks, true))
    }

    /// Writes a file atomically and syncs it to disk.
    pub(crate) fn write_file<'a>(
        &self,
        path: &Path,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), HistoryError> {
        let write = || {
            // The directory may have been deleted externally.
            fs::create_dir_all(&self.directory)?;
            let mut file = AtomicFile::create(path, Durability::Synced)?;
            for part in parts {
                file.write_all(part)?;
                *self.progress_at.lock() = Instant::now();
            }
            file.commit()
        };

        write().map_err(|error| HistoryError::file(&self.directory, error))
    }

    /// Clamps future arrival times to `now`, preserving alert order. Returns whether anything
    /// changed.
    pub(crate) fn set_clock_back(&self, now: UnixMillis) -> Result<bool, HistoryError> {
        let clamp = |cursor: ArchiveCursor| ArchiveCursor {
            received_at: cursor.received_at.min(now),
            ..cursor
        };

        let _guard = self.write_lock.lock();
        let mut future_segments = self.list();
        future_segments.retain(|segment| segment.span.through.received_at > now);
        for segment in &future_segments {
            let mut writer =
                BlockWriter::new(clamp(segment.span.after), self.retention().block_bytes());
            for block in &segment.blocks {
                let rows: Vec<u32> =
                    (0..u32::try_from(block.summary.rows).unwrap_or(u32::MAX)).collect();
                let Some(alerts) = block.read(|reader| reader.alerts(&rows))? else {
                    // A corrupt block becomes a gap.
                    writer.jump_to(clamp(block.span().through));
                    continue;
                };
                writer.raise_format(block.summary.format);
                for (cursor, alert) in alerts {
                    writer.push(&Row::from_alert(clamp(cursor), alert));
                }
                writer.extend_to(clamp(block.span().through));
                writer.mark_removed(block.summary.removed_through.map(clamp));
            }

            writer.finish_block();
            self.replace(std::slice::from_ref(segment), &writer.blocks)?;
        }
        Ok(!future_segments.is_empty())
    }

    /// Renames segments that contain alerts newer than `now` so that the history ignores them.
    /// Returns whether any were renamed.
    pub(crate) fn exclude_after(self, now: UnixMillis) -> Result<bool, HistoryError> {
        let future_segments: Vec<_> = self
            .list()
            .into_iter()
            .filter(|segment| segment.span.through.received_at > now)
            .collect();

        for path in future_segments.iter().map(|segment| &segment.file.path) {
            let new_path = path.with_added_extension("later");
            fs::rename(path, &new_path).map_err(|error| HistoryError::file(path, error))?;
            tracing::warn!(path = %new_path.display(), "excluded history segment with future timestamps, which would hide new alerts");
        }
        Ok(!future_segments.is_empty())
    }
}

/// Reads the headers of every segment in the directory and deletes temporary files left by
/// interrupted writes.
fn scan_directory(directory: &Path) -> Result<Vec<Arc<Segment>>, HistoryError> {
    let file_error = |error| HistoryError::file(directory, error);
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(file_error)? {
        let path = entry.map_err(file_error)?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some(EXTENSION) => {
                found.push(scan(&path).map_err(|error| HistoryError::file(&path, error))?)
            }
            // Ignore errors, because the directory may be a read-only backup.
            Some(TEMPORARY_EXTENSION) => drop(fs::remove_file(&path)),
            Some(_) | None => {}
        }
    }
    Ok(found)
}

/// Partitions segments into a non-overlapping list (oldest first) and the segments that overlap it.
fn split_overlapping(mut segments: Vec<Arc<Segment>>) -> (Vec<Arc<Segment>>, Vec<Arc<Segment>>) {
    segments.sort_by_key(|segment| (segment.span.after, std::cmp::Reverse(segment.span.through)));

    let mut list: Vec<Arc<Segment>> = Vec::new();
    let mut overlapping = Vec::new();
    for segment in segments {
        let is_next = list
            .last()
            .is_none_or(|last| last.span.through <= segment.span.after);
        if is_next {
            list.push(segment);
        } else {
            overlapping.push(segment);
        }
    }
    (list, overlapping)
}

/// Reads a file's block headers, skipping corrupt regions.
fn scan(path: &Path) -> io::Result<Arc<Segment>> {
    let file = Arc::new(BlockFile {
        path: path.to_owned(),
        is_obsolete: AtomicBool::new(false),
    });
    let length = fs::metadata(path)?.len();

    let mut blocks = Vec::new();
    let mut offset = 0;
    // The file's contents. They are only read after a corrupt block, to search for the start of the
    // next block.
    let mut content = None;
    while offset < length {
        match Block::open(Location::File(Arc::clone(&file), offset), length - offset) {
            Ok(block) => {
                offset += block.length;
                blocks.push(Arc::new(block));
            }
            Err(error) if block::is_corruption(&error) => {
                tracing::error!(path = %path.display(), offset, %error, "history block is corrupt");
                let content = content.get_or_insert_with(|| fs::read(path).unwrap_or_default());
                let mut starts =
                    memchr::memmem::find_iter(content, &MAGIC).map(|start| start as u64);
                offset = starts.find(|start| *start > offset).unwrap_or(length);
            }
            Err(error) => return Err(error),
        }
    }

    let is_intact = content.is_none() && !blocks.is_empty();
    Ok(Segment::new(file, blocks, is_intact))
}
