//! Appends lines completely or not at all.

use std::fs::{File, OpenOptions};
use std::io;
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_state::{ArchiveAlert, Notification};

use crate::message::document;
use crate::{Archive, DeliveryError, Notifier, Receiver, RejectedAlert};

/// Only the owner may read the file, because alerts contain user names, paths and command lines.
const FILE_MODE: u32 = 0o600;

/// Time limit of a write. The write itself cannot be cancelled and may still succeed later.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends lines to one file. It is opened for each write, so that a renamed file is created again.
#[derive(Debug)]
pub(crate) struct LineFile {
    path: Arc<Path>,
    /// This lock allows one writer at a time. A failed write truncates the file, which must not
    /// remove the lines of another writer.
    turn: Arc<Mutex<()>>,
}

impl LineFile {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path: path.into(),
            turn: Arc::default(),
        }
    }

    async fn append(&self, lines: String) -> Result<(), DeliveryError> {
        let path = Arc::clone(&self.path);
        let turn = Arc::clone(&self.turn);
        let write = tokio::task::spawn_blocking(move || {
            let _turn = turn.lock();
            append(&path, &lines)
        });

        // The three layers of the result are the time limit, the blocking task, and the write.
        let (may_have_arrived, error) = match tokio::time::timeout(WRITE_TIMEOUT, write).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(WriteError::NotStarted(error)))) => (false, error.into()),
            Ok(Ok(Err(WriteError::Started(error)))) => (true, error.into()),
            Ok(Err(error)) => (true, anyhow::Error::new(error)),
            Err(error) => (true, anyhow::Error::new(error)),
        };
        let context = format!("failed to append to {}", self.path.display());
        Err(DeliveryError::retryable(
            may_have_arrived,
            error.context(context),
        ))
    }
}

impl Receiver for LineFile {
    fn target(&self) -> String {
        self.path.display().to_string()
    }

    fn timeout(&self) -> Duration {
        WRITE_TIMEOUT
    }
}

impl Notifier for LineFile {
    fn deliver<'a>(
        &'a self,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<Option<Text>, DeliveryError>> {
        let line = document::render(notification) + "\n";
        Box::pin(async { self.append(line).await.map(|()| None) })
    }
}

impl Archive for LineFile {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        let lines = alerts.iter().map(|alert| alert.to_json() + "\n").collect();
        Box::pin(async { self.append(lines).await.map(|()| Vec::new()) })
    }
}

/// Why lines may not be in the file.
#[derive(Debug)]
enum WriteError {
    /// Nothing was written.
    NotStarted(io::Error),
    /// Readers may have seen some of the lines.
    Started(io::Error),
}

/// Returns the directory that contains a file.
pub(super) fn directory_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn open(path: &Path) -> io::Result<File> {
    let is_new = !path.exists();
    let file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(FILE_MODE)
        .open(path)?;
    if is_new {
        // Sync the directory too. Without that, a power cut could lose the new file, although its
        // content is on the disk.
        File::open(directory_of(path))?.sync_all()?;
    }
    Ok(file)
}

fn append(path: &Path, lines: &str) -> Result<(), WriteError> {
    let mut file = open(path).map_err(WriteError::NotStarted)?;
    let metadata = file.metadata().map_err(WriteError::NotStarted)?;
    if !metadata.is_file() {
        // Pipes and devices can neither be truncated nor synced.
        return file
            .write_all(lines.as_bytes())
            .map_err(WriteError::Started);
    }

    let length = metadata.len();
    // The new lines must not continue an incomplete last line.
    let is_torn = ends_within_a_line(&file, length).map_err(WriteError::NotStarted)?;
    let start = if is_torn { "\n" } else { "" };

    let written = file
        .write_all(format!("{start}{lines}").as_bytes())
        .and_then(|()| file.sync_data());
    if written.is_err() {
        // The lines that were written are removed, because the retry writes all of them again.
        file.set_len(length).map_err(WriteError::Started)?;
    }
    written.map_err(WriteError::Started)
}

/// Whether the last line is incomplete, as after a power cut.
fn ends_within_a_line(file: &File, length: u64) -> io::Result<bool> {
    let Some(last) = length.checked_sub(1) else {
        return Ok(false);
    };
    let mut byte = [0];
    file.read_exact_at(&mut byte, last)?;
    Ok(byte != *b"\n")
}
