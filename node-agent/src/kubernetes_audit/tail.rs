//! Tails an audit log across rotations.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_detection::event::AuditEvent;
use tracing::{info, warn};

use super::metrics::count_invalid;
use super::parse::parse_log_entry;
use super::split::Splitter;
use super::webhook::AuditSink;

/// Delay before the next read if the last one returned no events.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum batch size. The file itself acts as the queue for any backlog.
const BATCH_EVENTS_MAX: usize = 256;

/// Streams events from a log file to `sink` until the runtime stops. The file doesn't have to exist
/// yet.
pub fn tail(path: PathBuf, read_from_start: bool, sink: AuditSink) {
    actix_rt::spawn(async move {
        let at_end = !read_from_start;
        let mut tail = Tail::new(path, at_end);
        loop {
            // Reads block, so move the reader to the blocking pool and take it back afterward.
            let read_task = tokio::task::spawn_blocking(move || {
                let events = tail.read();
                (tail, events)
            });
            // The task can only fail during runtime shutdown.
            let Ok((returned_tail, result)) = read_task.await else {
                return;
            };
            tail = returned_tail;

            match result {
                Ok(events) if events.is_empty() => tokio::time::sleep(POLL_INTERVAL).await,
                Ok(events) => {
                    let count = events.len();
                    if sink(events).await.is_err() {
                        warn!(
                            events = count,
                            "dropped audit events: the detection stage has stopped"
                        );
                        return;
                    }
                }
                Err(error) => {
                    warn!(%error, path = %tail.path.display(), "failed to read audit log, retrying");
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    });
}

/// An incremental log file reader.
#[derive(Debug)]
pub(super) struct Tail {
    path: PathBuf,
    file: Option<BufReader<File>>,
    inode: u64,
    position: u64,
    /// The partial line read so far.
    line: Vec<u8>,
    splitter: Splitter,
}

impl Tail {
    /// Opens the log file, if it exists. With `at_end`, reading starts at the end of the file, so
    /// that a restarted agent does not evaluate old events again.
    pub(super) fn new(path: PathBuf, at_end: bool) -> Self {
        let mut tail = Self {
            path,
            file: None,
            inode: 0,
            position: 0,
            line: Vec::new(),
            splitter: Splitter::default(),
        };
        if let Err(error) = tail.open(at_end) {
            info!(%error, path = %tail.path.display(), "audit log is not readable yet, waiting for it");
        }
        tail
    }

    /// Returns the events written since the last call, up to a full batch.
    pub(super) fn read(&mut self) -> io::Result<Vec<AuditEvent>> {
        let mut events = Vec::new();
        if self.file.is_none() {
            let at_end = false;
            match self.open(at_end) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(events),
                result => result?,
            }
        }

        while events.len() < BATCH_EVENTS_MAX {
            let Some(file) = &mut self.file else {
                return Ok(events);
            };
            let count = file.read_until(b'\n', &mut self.line)?;
            self.position += count as u64;
            if !self.line.ends_with(b"\n") {
                // We hit EOF, possibly mid-line. Close a rotated file only once it is fully read;
                // the next call opens its replacement.
                if count == 0 && self.is_rotated_or_truncated() {
                    self.file = None;
                }
                return Ok(events);
            }

            let line = std::mem::take(&mut self.line);
            if let Some(text) = self.splitter.push(&line) {
                count_invalid(parse_log_entry(&text, &mut events));
            }
        }
        Ok(events)
    }

    fn open(&mut self, at_end: bool) -> io::Result<()> {
        let mut file = tiercel_disk::open(&self.path)?;
        self.position = if at_end {
            file.seek(SeekFrom::End(0))?
        } else {
            0
        };
        self.inode = file.metadata()?.ino();
        self.file = Some(BufReader::new(file));
        self.line.clear();
        self.splitter = Splitter::default();
        Ok(())
    }

    fn is_rotated_or_truncated(&self) -> bool {
        std::fs::metadata(Path::new(&self.path))
            .is_ok_and(|metadata| metadata.ino() != self.inode || metadata.len() < self.position)
    }
}
