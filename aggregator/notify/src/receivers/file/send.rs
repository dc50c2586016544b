//! All-or-nothing appends to a file.

use std::fs::File;
use std::io;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiercel_alert::Text;
use tiercel_disk::{Access, OUTPUT_FILE_MODE, open_or_create};
use tiercel_state::{ArchiveAlert, Notification};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::message::document;
use crate::{Archive, DeliveryError, Notifier, Receiver, RejectedAlert};

/// How long to wait for a write. A write that times out can't be canceled and may still succeed
/// later.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends lines to a file. The file is reopened for each write, so it is recreated after rotation.
#[derive(Debug)]
pub(crate) struct LineFile {
    path: Arc<Path>,
    /// Serializes writes. A failed write is rolled back by truncating the file, which could
    /// otherwise remove a concurrent writer's lines.
    write_lock: Arc<Mutex<()>>,
}

impl LineFile {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path: path.into(),
            write_lock: Arc::default(),
        }
    }

    async fn append(&self, lines: String) -> Result<(), DeliveryError> {
        let path = Arc::clone(&self.path);
        let deadline = Instant::now() + WRITE_TIMEOUT;

        // Wait here, because a blocking task can't be canceled. With a hung disk, every retry would
        // occupy another thread and eventually append a duplicate.
        let Ok(guard) = timeout_at(deadline, Arc::clone(&self.write_lock).lock_owned()).await
        else {
            let may_have_arrived = false;
            let error = anyhow::anyhow!("an earlier write to {} has not finished", path.display());
            return Err(DeliveryError::retryable(may_have_arrived, error));
        };
        let write = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            append(&path, &lines)
        });

        // The nested results come from the timeout, the blocking task and the write.
        let (may_have_arrived, error) = match timeout_at(deadline, write).await {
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

/// A failed append, classified by whether any data may have been written.
#[derive(Debug)]
enum WriteError {
    /// Nothing was written.
    NotStarted(io::Error),
    /// Readers may have seen some of the lines.
    Started(io::Error),
}

pub(super) fn parent_dir(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn open(path: &Path) -> io::Result<File> {
    let is_new = !path.exists();
    let file = open_or_create(path, Access::ReadAppend, OUTPUT_FILE_MODE)?;
    if is_new {
        // Sync the directory too, or a power failure could lose the new file even though its
        // contents are on disk.
        File::open(parent_dir(path))?.sync_all()?;
    }
    Ok(file)
}

fn append(path: &Path, lines: &str) -> Result<(), WriteError> {
    let mut file = open(path).map_err(WriteError::NotStarted)?;
    let metadata = file.metadata().map_err(WriteError::NotStarted)?;
    if !metadata.is_file() {
        // Pipes and devices can't be truncated or synced.
        return file
            .write_all(lines.as_bytes())
            .map_err(WriteError::Started);
    }

    let length = metadata.len();
    // Terminate a torn last line before appending.
    let is_torn = ends_mid_line(&file, length).map_err(WriteError::NotStarted)?;
    let separator = if is_torn { "\n" } else { "" };

    let result = file
        .write_all(format!("{separator}{lines}").as_bytes())
        .and_then(|()| file.sync_data());
    if result.is_err() {
        // Roll back the partial write, since the retry rewrites every line.
        file.set_len(length).map_err(WriteError::Started)?;
    }
    result.map_err(WriteError::Started)
}

/// Whether the last line is incomplete, which can happen after a power failure.
fn ends_mid_line(file: &File, length: u64) -> io::Result<bool> {
    let Some(last) = length.checked_sub(1) else {
        return Ok(false);
    };
    let mut byte = [0];
    file.read_exact_at(&mut byte, last)?;
    Ok(byte != *b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_do_not_queue_up_behind_a_hung_write() {
        let directory = tempfile::tempdir().unwrap();
        let file = LineFile::new(directory.path().join("alerts.jsonl"));

        let hung_write = file.write_lock.lock().await;
        let error = file.append("retry\n".to_owned()).await.unwrap_err();
        assert!(!error.may_have_arrived());

        drop(hung_write);
        file.append("next\n".to_owned()).await.unwrap();
        assert_eq!(std::fs::read_to_string(&file.path).unwrap(), "next\n");
    }
}
