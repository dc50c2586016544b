//! Segments: files of consecutive blocks. A segment never changes; it is replaced by a new file.
//!
//! There is no index that could disagree with the files. The headers of the blocks say which alerts
//! the history has, and each span between two blocks is a gap.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tiercel_disk::{AtomicFile, DiskError, Durability, TEMPORARY_EXTENSION};
use tiercel_proto::error::Chain;
use tiercel_state::{ArchiveCursor, UnixMillis};

use crate::block::{self, Block, BlockFile, BlockWriter, Entry, Location, MAGIC, ROWS_MAX};
use crate::record::{Row, Span};
use crate::shares::Usage;
use crate::{HistoryError, Retention};

const EXTENSION: &str = "alerts";

/// Up to format 5, the history was a database with this name, beside the directory of segments.
const OLD_DATABASE: &str = "history.redb";

/// A smaller block with few alerts is merged with its neighbours when its segment is rewritten.
const SMALL_BLOCK_BYTES: u64 = 64 << 10;

/// A file of blocks with no gap between them.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) span: Span,
    pub(crate) blocks: Vec<Arc<Block>>,
    pub(crate) bytes: u64,
    /// The size of the alerts of each sender. It is read when the history is full for the first
    /// time.
    pub(crate) usage: OnceLock<Usage>,
    file: Arc<BlockFile>,
    /// Whether the file consisted of nothing but these blocks when it was opened.
    is_intact: bool,
}

impl Segment {
    fn new(file: Arc<BlockFile>, blocks: Vec<Arc<Block>>, is_intact: bool) -> Arc<Self> {
        let ends = blocks.first().zip(blocks.last());
        let span = ends.map(|(first, last)| Span {
            after: first.span().after,
            through: last.span().through,
        });
        let bytes = blocks.iter().map(|block| block.length).sum();
        Arc::new(Self {
            span: span.unwrap_or_default(),
            blocks,
            bytes,
            usage: OnceLock::new(),
            file,
            is_intact,
        })
    }
}

/// A directory of segments, whose spans do not overlap.
#[derive(Debug)]
pub(crate) struct Segments {
    pub(crate) directory: PathBuf,
    pub(crate) retention: Retention,
    /// Oldest first.
    list: Mutex<Vec<Arc<Segment>>>,
    /// Held while files are replaced.
    pub(crate) changing: Mutex<()>,
    /// When an operation on the disk last completed. The queue uses it to detect a stalled writer.
    pub(crate) progress_at: Arc<Mutex<Instant>>,
    /// The locked directory.
    _lock: File,
}

impl Segments {
    /// Opens or creates the directory, and keeps the intact blocks of damaged files. If files
    /// overlap, as after a crash, each alert is kept once.
    pub(crate) fn open(directory: &Path, retention: Retention) -> Result<Self, HistoryError> {
        let old_database = directory.with_file_name(OLD_DATABASE);
        if old_database.exists() {
            return Err(HistoryError::OldFormat {
                path: old_database,
                expected: block::FORMAT,
            });
        }

        let failed = |error| HistoryError::file(directory, error);
        let locked = fs::create_dir_all(directory)
            .and_then(|()| File::open(directory))
            .map_err(failed)?;
        // Some network file systems lock no directories.
        if let Err(TryLockError::WouldBlock) = locked.try_lock() {
            return Err(HistoryError::file(directory, DiskError::InUse));
        }

        let (list, overlapping) = split_overlapping(scan_directory(directory)?);
        let segments = Self {
            directory: directory.to_owned(),
            retention,
            list: Mutex::new(list),
            changing: Mutex::new(()),
            progress_at: Arc::new(Mutex::new(Instant::now())),
            _lock: locked,
        };

        // Alerts that only an overlapping file has are copied, and then that file is deleted.
        for segment in overlapping {
            // A full disk must not prevent the start.
            match segments.insert(&segment.blocks, &[]) {
                Ok(()) => segment.file.is_obsolete.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::error!(path = %segment.file.path.display(), error = %Chain(&error), "ignored a segment")
                }
            }
        }
        Ok(segments)
    }

    pub(crate) fn list(&self) -> Vec<Arc<Segment>> {
        self.list.lock().clone()
    }

    /// Returns the blocks that are not known to be damaged, oldest first.
    pub(crate) fn blocks(&self) -> Vec<Arc<Block>> {
        self.list
            .lock()
            .iter()
            .flat_map(|segment| &segment.blocks)
            .filter(|block| !block.is_damaged())
            .cloned()
            .collect()
    }

    /// Copies the alerts of these blocks into new segments, except alerts that lie in an existing
    /// segment or in one of the `reserved` spans. A span is a range of positions in the history.
    pub(crate) fn insert(
        &self,
        blocks: &[Arc<Block>],
        reserved: &[Span],
    ) -> Result<(), HistoryError> {
        let _changing = self.changing.lock();
        self.remove_damaged_blocks()?;

        // The holes between the known spans are filled. An empty span at the very end makes
        // everything after the last segment a hole too.
        let end = Span::at(Span::ALL.through);
        let known = self
            .list()
            .into_iter()
            .map(|segment| segment.span)
            .chain(reserved.iter().copied())
            .chain([end]);

        for hole in Span::between(known.collect()) {
            // Writes those alerts of `batch` that lie in the hole to a new segment. The empty list
            // tells `replace` that no old segment is removed.
            let write = |batch: &[Arc<Block>]| {
                let inside_hole = self.rewrite(batch, hole, |_| true)?;
                self.replace(&[], &inside_hole)
            };

            // The blocks are written in batches of about the size of one segment.
            let mut batch = Vec::new();
            let mut bytes = 0;
            for block in blocks.iter().filter(|block| block.span().overlaps(hole)) {
                batch.push(Arc::clone(block));
                bytes += block.length;
                if bytes >= self.retention.segment_bytes() {
                    write(&batch)?;
                    batch.clear();
                    bytes = 0;
                }
            }
            write(&batch)?;
        }
        Ok(())
    }

    /// Rewrites damaged segments with only their intact blocks. Call it with `changing` locked.
    pub(crate) fn remove_damaged_blocks(&self) -> Result<(), HistoryError> {
        for segment in self.list() {
            if !segment.is_intact || segment.blocks.iter().any(|block| block.is_damaged()) {
                self.replace(std::slice::from_ref(&segment), &segment.blocks)?;
            }
        }
        Ok(())
    }

    /// Returns blocks that contain only the alerts which are in the span and pass `is_kept`. Small
    /// blocks are merged. No file is changed.
    pub(crate) fn rewrite(
        &self,
        blocks: &[Arc<Block>],
        span: Span,
        mut is_kept: impl FnMut(&Entry) -> bool,
    ) -> Result<Vec<Arc<Block>>, HistoryError> {
        let mut writer = BlockWriter::new(ArchiveCursor::default(), self.retention.block_bytes());
        for block in blocks {
            *self.progress_at.lock() = Instant::now();
            let Some(entries) = block.read(|reader| reader.entries())? else {
                continue;
            };

            let kept = (0..)
                .zip(&entries)
                .filter(|(_, entry)| span.contains(entry.cursor) && is_kept(entry));
            let rows: Vec<u32> = kept.map(|(row, _)| row).collect();

            // The part of the block that lies in `span`. It excludes `after` and includes
            // `through`.
            let part = Span {
                after: block.span().after.max(span.after),
                through: block.span().through.min(span.through),
            };

            // A block that loses nothing is reused as it is, unless it is small.
            let is_small = block.length < SMALL_BLOCK_BYTES && rows.len() < ROWS_MAX / 4;
            let loses_nothing = rows.len() == entries.len() && part == block.span();
            if loses_nothing && !is_small {
                writer.jump_to(part.through);
                writer.blocks.push(Arc::clone(block));
                continue;
            }

            // The alerts of other blocks are encoded again. A gap before them must remain a gap, so
            // `jump_to` begins a new block there. `extend_to` makes the block cover all of `part`,
            // so that removed alerts do not count as a gap.
            let Some(alerts) = block.read(|reader| reader.alerts(&rows))? else {
                continue;
            };

            // The writer still has its default span if it has got no block yet. Accepted alerts are
            // numbered consecutively, so different numbers mean that alerts are missing.
            let is_first = writer.span() == Span::default();
            let follows_gap = writer.span().through.number != part.after.number;
            if is_first || follows_gap {
                writer.jump_to(part.after);
            }
            for (cursor, alert) in alerts {
                writer.push(&Row::of_alert(cursor, alert));
            }
            writer.extend_to(part.through);
        }

        writer.finish_block();
        Ok(writer.blocks)
    }

    /// Writes the intact ones of `blocks` to new segments, and then removes the `old` segments. The
    /// blocks must be in ascending order. Call it with `changing` locked.
    pub(crate) fn replace(
        &self,
        old: &[Arc<Segment>],
        blocks: &[Arc<Block>],
    ) -> Result<(), HistoryError> {
        // `verify` returns the bytes of a block, and `read` returns `None` for a damaged block.
        let mut intact = Vec::new();
        for block in blocks {
            if let Some(bytes) = block.read(|reader| reader.verify())? {
                intact.push((&**block, bytes));
            }
        }

        // A segment has no gap, so each run of consecutive blocks gets its own file. Two blocks are
        // consecutive if the span of the second begins at the alert where the first ends.
        let runs = intact.chunk_by(|(left, _), (right, _)| {
            left.span().through.number == right.span().after.number
        });
        let mut new = Vec::new();
        for run in runs {
            new.push(self.write_segment(run)?);
        }

        // A file that is marked as obsolete is deleted when its last reader has finished. New files
        // begin with that mark, so that an error above leaves none behind. Now that all of them are
        // written, the mark moves to the old files.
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

    /// Writes consecutive blocks, each given with its bytes, to a new file. The file is marked as
    /// obsolete, so that it is deleted again if the caller fails.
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
            blocks.push(Arc::new(Block::at(block.summary, block.length, location)));
            offset += block.length;
        }
        Ok(Segment::new(file, blocks, true))
    }

    /// Writes a file under a temporary name, and renames it when it is complete and on disk.
    pub(crate) fn write_file<'a>(
        &self,
        path: &Path,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), HistoryError> {
        let write = || {
            // Somebody may have deleted the directory.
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

    /// Changes the time of arrival to `now` for each alert that arrived later than `now`, and keeps
    /// the order of the alerts. Returns whether there were such alerts.
    pub(crate) fn set_clock_back(&self, now: UnixMillis) -> Result<bool, HistoryError> {
        let moved = |cursor: ArchiveCursor| ArchiveCursor {
            received_at: cursor.received_at.min(now),
            ..cursor
        };

        let _changing = self.changing.lock();
        let mut later = self.list();
        later.retain(|segment| segment.span.through.received_at > now);
        for segment in &later {
            let mut writer =
                BlockWriter::new(moved(segment.span.after), self.retention.block_bytes());
            for block in &segment.blocks {
                let rows: Vec<u32> =
                    (0..u32::try_from(block.summary.rows).unwrap_or(u32::MAX)).collect();
                let Some(alerts) = block.read(|reader| reader.alerts(&rows))? else {
                    // A damaged block becomes a gap.
                    writer.jump_to(moved(block.span().through));
                    continue;
                };
                for (cursor, alert) in alerts {
                    writer.push(&Row::of_alert(moved(cursor), alert));
                }
                writer.extend_to(moved(block.span().through));
            }

            writer.finish_block();
            self.replace(std::slice::from_ref(segment), &writer.blocks)?;
        }
        Ok(!later.is_empty())
    }

    /// Renames the segments that have alerts from after `now`, so that the history ignores them.
    /// Returns whether there were any.
    pub(crate) fn set_aside_after(self, now: UnixMillis) -> Result<bool, HistoryError> {
        let later: Vec<_> = self
            .list()
            .into_iter()
            .filter(|segment| segment.span.through.received_at > now)
            .collect();

        for path in later.iter().map(|segment| &segment.file.path) {
            let aside = path.with_added_extension("later");
            fs::rename(path, &aside).map_err(|error| HistoryError::file(path, error))?;
            tracing::warn!(path = %aside.display(), "history has alerts from the future, which would hide new ones; set them aside");
        }
        Ok(!later.is_empty())
    }
}

/// Reads the headers of all segments in the directory, and deletes the files of interrupted writes.
fn scan_directory(directory: &Path) -> Result<Vec<Arc<Segment>>, HistoryError> {
    let failed = |error| HistoryError::file(directory, error);
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some(EXTENSION) => {
                found.push(scan(&path).map_err(|error| HistoryError::file(&path, error))?)
            }
            // The error is ignored, because a backup may be read-only.
            Some(TEMPORARY_EXTENSION) => drop(fs::remove_file(&path)),
            Some(_) | None => {}
        }
    }
    Ok(found)
}

/// Splits segments into a list without overlaps, oldest first, and the segments that overlap it.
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

/// Reads the headers of the blocks in a file, and skips damaged parts.
fn scan(path: &Path) -> io::Result<Arc<Segment>> {
    let file = Arc::new(BlockFile {
        path: path.to_owned(),
        is_obsolete: AtomicBool::new(false),
    });
    let length = fs::metadata(path)?.len();

    let mut blocks = Vec::new();
    let mut offset = 0;
    // The whole file is read only if it is damaged, to find where the next block begins.
    let mut content = None;
    while offset < length {
        match Block::open(Location::File(Arc::clone(&file), offset), length - offset) {
            Ok(block) => {
                offset += block.length;
                blocks.push(Arc::new(block));
            }
            Err(error) if block::is_damage(&error) => {
                tracing::error!(path = %path.display(), offset, %error, "a block of the history is damaged");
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
