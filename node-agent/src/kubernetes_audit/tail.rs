//! Tails an audit log across rotations and restarts.

use std::fs::{self, File};
use std::io::{self, BufReader, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiercel_disk::{Durability, create_private_directory, write_atomically};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::health::report_loss;
use super::intake::Intake;
use super::split::{DOCUMENT_BYTES_MAX, Splitter};
use crate::config::KubernetesAuditConfig;

/// Delay before the next read at the end of the file.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Limits how much is evaluated again after a crash. The file itself is the queue for any backlog.
const DOCUMENTS_PER_COMMIT_MAX: usize = 1024;

const POSITION_FILE: &str = "audit-position.json";

/// Enough to include an event's ID or timestamps.
const CHECKSUM_BYTES: u64 = 1024;

/// An incremental log file reader.
pub(super) struct Tail {
    path: PathBuf,
    log: Option<OpenLog>,
    intake: Intake,
    state_directory: Option<PathBuf>,
    saved: Option<Position>,
    is_save_failing: bool,
}

/// The start of the first document that hasn't been evaluated. The default is the start of a file
/// that doesn't exist yet.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    inode: u64,
    offset: u64,
    /// Covers the bytes before `offset`, because inodes are reused and files are truncated.
    checksum: u32,
}

#[derive(Serialize, Deserialize)]
struct SavedPosition {
    path: PathBuf,
    position: Position,
}

struct OpenLog {
    splitter: Splitter<BufReader<File>>,
    start_offset: u64,
    position: Position,
    has_backlog: bool,
    /// The inode of the file that has taken this one's name.
    replacement: Option<u64>,
}

impl Tail {
    /// Opens the log at the saved position. The file doesn't have to exist yet.
    pub(super) fn new(path: PathBuf, config: &KubernetesAuditConfig, intake: Intake) -> Self {
        let state_directory = config.state_directory.clone();
        let saved = state_directory
            .as_ref()
            .and_then(|directory| load_position(directory, &path));
        let log = match saved {
            Some(position) => OpenLog::resume(&path, position),
            None if config.read_from_start => None,
            None => OpenLog::open(&path, SeekFrom::End(0))
                .inspect_err(|error| {
                    info!(%error, path = %path.display(), "audit log is not readable yet, waiting for it");
                })
                .ok(),
        };

        let mut tail = Self {
            path,
            log,
            intake,
            state_directory,
            saved,
            is_save_failing: false,
        };
        if saved.is_none() {
            tail.save_position(
                tail.log
                    .as_ref()
                    .map(|log| log.position)
                    .unwrap_or_default(),
            );
        }
        tail
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            // Reads block, so move the reader to the blocking pool and take it back afterward. The
            // task can only fail during runtime shutdown.
            let task = tokio::task::spawn_blocking(move || (self.read(), self));
            let Ok((result, tail)) = task.await else {
                return;
            };
            self = tail;

            let has_more = result.unwrap_or_else(|error| {
                warn!(%error, path = %self.path.display(), "failed to read audit log, retrying");
                false
            });
            if !has_more {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Evaluates new events, and saves the position once their alerts are stored. Returns whether
    /// there may be more to read.
    pub(super) fn read(&mut self) -> io::Result<bool> {
        let log = match &mut self.log {
            Some(log) => log,
            None => match OpenLog::open(&self.path, SeekFrom::Start(0)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
                result => self.log.insert(result?),
            },
        };
        if log.is_truncated()? {
            if log.has_backlog {
                report_loss("the audit log was truncated before all of its events were read");
            }
            self.log = None;
            return Ok(true);
        }

        // The writer may keep using a rotated file until it writes to the replacement.
        let is_replaced = log.check_replacement(&self.path);
        log.splitter.is_growing = !is_replaced;

        let mut count = 0;
        while count < DOCUMENTS_PER_COMMIT_MAX
            && let Some(document) = log.splitter.next_document()?
        {
            self.intake.add_document(&document);
            count += 1;
        }

        let has_more = count == DOCUMENTS_PER_COMMIT_MAX;
        log.has_backlog = has_more;
        let position = log.update_position();
        if self.intake.commit().is_ok() {
            self.save_position(position?);
        }

        if is_replaced && !has_more {
            self.log = None;
        }
        Ok(has_more || is_replaced)
    }

    fn save_position(&mut self, position: Position) {
        let Some(directory) = &self.state_directory else {
            return;
        };
        if self.saved.replace(position) == Some(position) {
            return;
        }

        let saved = SavedPosition {
            path: self.path.clone(),
            position,
        };
        let result = create_private_directory(directory).and_then(|()| {
            let json = serde_json::to_vec(&saved)?;
            write_atomically(&directory.join(POSITION_FILE), &json, Durability::Cached)
        });
        if let Err(error) = &result
            && !self.is_save_failing
        {
            warn!(%error, directory = %directory.display(), "failed to save the audit log position: a restart will skip or repeat events");
        }
        self.is_save_failing = result.is_err();
    }
}

fn load_position(directory: &Path, log: &Path) -> Option<Position> {
    let json = tiercel_disk::read(&directory.join(POSITION_FILE)).ok()?;
    match serde_json::from_slice::<SavedPosition>(&json) {
        Ok(saved) => (saved.path == log).then_some(saved.position),
        Err(error) => {
            warn!(%error, "the audit log position is corrupt, reading from the start");
            Some(Position::default())
        }
    }
}

impl Position {
    fn at(file: &File, offset: u64) -> io::Result<Self> {
        let length = offset.min(CHECKSUM_BYTES);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, offset - length)?;
        Ok(Self {
            inode: file.metadata()?.ino(),
            offset,
            checksum: crc32fast::hash(&bytes),
        })
    }
}

impl OpenLog {
    fn open(path: &Path, from: SeekFrom) -> io::Result<Self> {
        let mut file = tiercel_disk::open(path)?;
        let start_offset = file.seek(from)?;
        Ok(Self {
            start_offset,
            has_backlog: false,
            replacement: None,
            position: Position::at(&file, start_offset)?,
            splitter: Splitter::new(BufReader::new(file), DOCUMENT_BYTES_MAX),
        })
    }

    /// Reopens the file that was being read, which may have been renamed within its directory.
    fn resume(path: &Path, position: Position) -> Option<Self> {
        let siblings = fs::read_dir(path.with_file_name("."))
            .into_iter()
            .flatten()
            .flatten();
        let log = std::iter::once(path.to_owned())
            .chain(siblings.map(|entry| entry.path()))
            .filter(|path| fs::metadata(path).is_ok_and(|file| file.ino() == position.inode))
            .filter_map(|path| Self::open(&path, SeekFrom::Start(position.offset)).ok())
            .find(|log| log.position == position);

        if log.is_none() && position != Position::default() {
            report_loss(
                "the audit log was removed or truncated while the agent was stopped, so events may \
                 have been missed; check the rotated logs with `tiercel-agent replay`",
            );
        }
        log
    }

    /// Returns whether the writer has moved on to a new file at `path`.
    fn check_replacement(&mut self, path: &Path) -> bool {
        let file = fs::metadata(path).ok();
        let Some(new) = file.filter(|file| file.ino() != self.position.inode) else {
            return false;
        };
        if self
            .replacement
            .replace(new.ino())
            .is_some_and(|skipped| skipped != new.ino())
        {
            report_loss(
                "the audit log rotated faster than it was read; check the rotated logs with \
                 `tiercel-agent replay`",
            );
        }
        new.len() > 0
    }

    fn is_truncated(&self) -> io::Result<bool> {
        let mut file = self.splitter.reader.get_ref();
        Ok(file.metadata()?.len() < file.stream_position()?
            || Position::at(file, self.position.offset)? != self.position)
    }

    fn update_position(&mut self) -> io::Result<Position> {
        let offset = self.start_offset + self.splitter.bytes_returned;
        if offset != self.position.offset {
            self.position = Position::at(self.splitter.reader.get_ref(), offset)?;
        }
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use tiercel_golden::Output;

    use super::*;

    #[test]
    fn reads_golden_audit_position() {
        let saved = SavedPosition {
            path: "/var/log/audit.log".into(),
            position: Position {
                inode: 1,
                offset: 2,
                checksum: 3,
            },
        };
        let write = |directory: &Path| {
            let json = serde_json::to_vec(&saved).unwrap();
            fs::write(directory.join(POSITION_FILE), json).unwrap();
        };

        tiercel_golden::check(
            "audit-position",
            Output::Deterministic,
            write,
            |directory| {
                assert_eq!(load_position(directory, &saved.path), Some(saved.position));
            },
        );
    }
}
