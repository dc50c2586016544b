//! Segments: files of consecutive blocks that never change. There is no index that could disagree with them: the history
//! is what the headers of the blocks say, and each span between two blocks is a gap.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use tiercel_disk::{DiskError, PacedFile};
use tiercel_proto::error::Chain;
use tiercel_state::{ArchiveCursor, UnixMillis};

use crate::block::{self, Block, BlockFile, BlockWriter, Entry, Location, MAGIC, ROWS_MAX};
use crate::record::{Row, Span};
use crate::shares::Usage;
use crate::{HistoryError, Retention, lock};

const EXTENSION: &str = "alerts";

/// Extension of a file that is being written.
const PARTIAL: &str = "partial";

/// Up to format 5, the history was a database with this name, beside the directory of segments.
const OLD_DATABASE: &str = "history.redb";

/// Blocks of less size and with few alerts are merged when their segment is rewritten.
const SMALL_BLOCK_BYTES: u64 = 64 << 10;

#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) span: Span,
    pub(crate) blocks: Vec<Arc<Block>>,
    pub(crate) bytes: u64,
    /// Read when the history is full for the first time.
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
    /// When the disk has last completed something.
    pub(crate) progress_at: Arc<Mutex<Instant>>,
    /// The locked directory.
    _lock: File,
}

impl Segments {
    /// Opens or creates the directory. Keeps what is intact of damaged files, and each alert once if files overlap, as
    /// after a crash.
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
        let mut found = Vec::new();
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some(EXTENSION) => {
                    found.push(scan(&path).map_err(|error| HistoryError::file(&path, error))?)
                }
                // A backup may be read-only.
                Some(PARTIAL) => drop(fs::remove_file(&path)),
                Some(_) | None => {}
            }
        }
        found.sort_by_key(|segment| (segment.span.after, std::cmp::Reverse(segment.span.through)));
        let (mut list, mut others) = (Vec::<Arc<Segment>>::new(), Vec::new());
        for segment in found {
            let is_next = list
                .last()
                .is_none_or(|last| last.span.through <= segment.span.after);
            if is_next {
                list.push(segment)
            } else {
                others.push(segment)
            }
        }
        let (list, progress_at) = (Mutex::new(list), Arc::new(Mutex::new(Instant::now())));
        let segments = Self {
            directory: directory.to_owned(),
            retention,
            list,
            changing: Mutex::new(()),
            progress_at,
            _lock: locked,
        };
        for segment in others {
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
        lock(&self.list).clone()
    }

    /// Returns the blocks that are not known to be damaged, oldest first.
    pub(crate) fn blocks(&self) -> Vec<Arc<Block>> {
        lock(&self.list)
            .iter()
            .flat_map(|it| &it.blocks)
            .filter(|block| !block.is_damaged())
            .cloned()
            .collect()
    }

    /// Adds those alerts of the blocks that lie neither in a segment nor in one of the `reserved` spans.
    pub(crate) fn insert(
        &self,
        blocks: &[Arc<Block>],
        reserved: &[Span],
    ) -> Result<(), HistoryError> {
        let _changing = lock(&self.changing);
        self.remove_damaged_blocks()?;
        let end = Span::at(Span::ALL.through);
        let known = self
            .list()
            .into_iter()
            .map(|segment| segment.span)
            .chain(reserved.iter().copied())
            .chain([end]);
        for hole in Span::between(known.collect()) {
            let (mut new, mut bytes) = (Vec::new(), 0);
            for block in blocks.iter().filter(|block| block.span().overlaps(hole)) {
                new.push(Arc::clone(block));
                bytes += block.length;
                if bytes >= self.retention.segment_bytes() {
                    self.replace(
                        &[],
                        &self.rewrite(&std::mem::take(&mut new), hole, |_| true)?,
                    )?;
                    bytes = 0;
                }
            }
            self.replace(&[], &self.rewrite(&new, hole, |_| true)?)?;
        }
        Ok(())
    }

    /// Call it with `changing` locked.
    pub(crate) fn remove_damaged_blocks(&self) -> Result<(), HistoryError> {
        let mut damaged = self
            .list()
            .into_iter()
            .filter(|it| !it.is_intact || it.blocks.iter().any(|it| it.is_damaged()));
        damaged
            .try_for_each(|segment| self.replace(std::slice::from_ref(&segment), &segment.blocks))
    }

    /// Returns blocks with those alerts of the span that are kept.
    pub(crate) fn rewrite(
        &self,
        blocks: &[Arc<Block>],
        span: Span,
        mut is_kept: impl FnMut(&Entry) -> bool,
    ) -> Result<Vec<Arc<Block>>, HistoryError> {
        let mut writer = BlockWriter::new(ArchiveCursor::default(), self.retention.block_bytes());
        for block in blocks {
            *lock(&self.progress_at) = Instant::now();
            let Some(entries) = block.read(|reader| reader.entries())? else {
                continue;
            };
            let kept = (0..)
                .zip(&entries)
                .filter(|(_, entry)| span.contains(entry.cursor) && is_kept(entry));
            let rows: Vec<u32> = kept.map(|(row, _)| row).collect();
            let part = Span {
                after: block.span().after.max(span.after),
                through: block.span().through.min(span.through),
            };
            let is_small = block.length < SMALL_BLOCK_BYTES && rows.len() < ROWS_MAX / 4;
            if rows.len() == entries.len() && part == block.span() && !is_small {
                writer.jump_to(part.through);
                writer.blocks.push(Arc::clone(block));
                continue;
            }
            let Some(alerts) = block.read(|reader| reader.alerts(&rows))? else {
                continue;
            };
            if writer.span() == Span::default() || writer.span().through.number != part.after.number
            {
                writer.jump_to(part.after);
            }
            alerts
                .into_iter()
                .for_each(|(cursor, alert)| drop(writer.push(&Row::of_alert(cursor, alert))));
            writer.extend_to(part.through);
        }
        writer.finish_block();
        Ok(writer.blocks)
    }

    /// Writes the blocks that are intact, which are in ascending order, and then removes the old segments. Call it with
    /// `changing` locked.
    pub(crate) fn replace(
        &self,
        old: &[Arc<Segment>],
        blocks: &[Arc<Block>],
    ) -> Result<(), HistoryError> {
        let mut intact = Vec::new();
        for block in blocks {
            intact.extend(
                block
                    .read(|reader| reader.verify())?
                    .map(|bytes| (block, bytes)),
            );
        }
        let mut new = Vec::new();
        for run in intact.chunk_by(|(left, _), (right, _)| {
            left.span().through.number == right.span().after.number
        }) {
            let UnixMillis(after) = run[0].0.span().after.received_at;
            let path = self.directory.join(format!(
                "{after:013}-{}.{EXTENSION}",
                uuid::Uuid::new_v4().simple()
            ));
            // Until all files are written, an error deletes them.
            let file = Arc::new(BlockFile {
                path,
                is_obsolete: AtomicBool::new(true),
            });
            self.write_file(&file.path, run.iter().map(|(_, bytes)| &**bytes))?;
            let mut end = 0;
            let blocks = run.iter().map(|(block, _)| {
                end += block.length;
                Arc::new(Block::at(
                    block.summary,
                    block.length,
                    Location::File(Arc::clone(&file), end - block.length),
                ))
            });
            new.push(Segment::new(Arc::clone(&file), blocks.collect(), true));
        }
        new.iter()
            .for_each(|segment| segment.file.is_obsolete.store(false, Ordering::Relaxed));
        old.iter()
            .for_each(|segment| segment.file.is_obsolete.store(true, Ordering::Relaxed));
        let mut list = lock(&self.list);
        list.retain(|segment| !old.iter().any(|old| Arc::ptr_eq(old, segment)));
        list.extend(new);
        list.sort_by_key(|segment| segment.span);
        Ok(())
    }

    /// The file is complete and on disk when it gets its name.
    pub(crate) fn write_file<'a>(
        &self,
        path: &Path,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), HistoryError> {
        let partial = path.with_extension(PARTIAL);
        let write = || {
            // Somebody may have deleted it.
            fs::create_dir_all(&self.directory)?;
            let mut file = PacedFile::create(&partial)?;
            for part in parts {
                file.write_all(part)?;
                *lock(&self.progress_at) = Instant::now();
            }
            file.sync_all()?;
            fs::rename(&partial, path)?;
            File::open(&self.directory)?.sync_all()
        };
        write().map_err(|error| {
            // Only frees disk space. The first error is the one to report.
            drop(fs::remove_file(&partial));
            HistoryError::file(&self.directory, error)
        })
    }

    /// Renames the segments with alerts of a later time, so that the history ignores them. Returns whether there were any.
    pub(crate) fn set_aside_after(self, now: UnixMillis) -> Result<bool, HistoryError> {
        let later: Vec<_> = self
            .list()
            .into_iter()
            .filter(|it| it.span.through.received_at > now)
            .collect();
        for path in later.iter().map(|segment| &segment.file.path) {
            let aside = path.with_added_extension("later");
            fs::rename(path, &aside).map_err(|error| HistoryError::file(path, error))?;
            tracing::warn!(path = %aside.display(), "history has alerts from the future, which would hide new ones; set them aside");
        }
        Ok(!later.is_empty())
    }
}

/// Reads the headers in a file.
fn scan(path: &Path) -> io::Result<Arc<Segment>> {
    let file = Arc::new(BlockFile {
        path: path.to_owned(),
        is_obsolete: AtomicBool::new(false),
    });
    let length = fs::metadata(path)?.len();
    let (mut blocks, mut offset, mut content) = (Vec::new(), 0, None);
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
