//! Follows an audit log that is being written, also across rotation.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_detection::event::AuditEvent;
use tracing::{info, warn};

use super::metrics::count_invalid;
use super::parse::parse_logged;
use super::split::Splitter;
use super::webhook::AuditSink;

/// Delay before the next read if the last one returned no events.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Largest batch. The file itself is the queue for further events.
const BATCH_EVENTS_MAX: usize = 256;

/// Sends the events of a log file to the sink until the runtime stops. The file may be created
/// later.
pub fn tail(path: PathBuf, reads_old_events: bool, sink: AuditSink) {
    actix_rt::spawn(async move {
        let at_end = !reads_old_events;
        let mut tail = Tail::new(path, at_end);
        loop {
            // Reading blocks, so the reader moves to another thread and comes back with the events.
            let reading = tokio::task::spawn_blocking(move || {
                let events = tail.read();
                (tail, events)
            });
            // A blocking task fails only while the runtime shuts down.
            let Ok((returned_tail, result)) = reading.await else {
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

/// Reads a log file from a position onwards.
#[derive(Debug)]
pub(super) struct Tail {
    path: PathBuf,
    file: Option<BufReader<File>>,
    inode: u64,
    position: u64,
    /// The last line while it is incomplete.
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
            info!(%error, path = %tail.path.display(), "audit log does not exist yet, waiting for it");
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
                // The line is incomplete, or the end of the file is reached. A rotated file is
                // closed only at its end; the next call opens the new file.
                if count == 0 && self.is_replaced() {
                    self.file = None;
                }
                return Ok(events);
            }

            // An event can span several lines, so the splitter returns a text only when it is
            // complete. `parse_logged` appends its events, and returns the number of invalid ones.
            let line = std::mem::take(&mut self.line);
            if let Some(text) = self.splitter.push(&line) {
                count_invalid(parse_logged(&text, &mut events));
            }
        }
        Ok(events)
    }

    fn open(&mut self, at_end: bool) -> io::Result<()> {
        let mut file = File::open(&self.path)?;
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

    /// Returns whether the path names another file now, or the file was truncated.
    fn is_replaced(&self) -> bool {
        std::fs::metadata(Path::new(&self.path))
            .is_ok_and(|now| now.ino() != self.inode || now.len() < self.position)
    }
}
