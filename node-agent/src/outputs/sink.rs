//! The stdout and file outputs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::SyncSender;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use tiercel_disk::{Access, OUTPUT_FILE_MODE, open_or_create};
use tracing::info;

use super::worker::{Failure, LineWriter};

/// An unbuffered line writer.
pub(super) struct Lines<W> {
    writer: W,
    /// Whether the last line was only partially written, as on a full disk.
    has_partial_line: bool,
}

impl Lines<File> {
    pub(super) fn stdout() -> io::Result<Self> {
        Ok(Self {
            writer: io::stdout().as_fd().try_clone_to_owned()?.into(),
            has_partial_line: false,
        })
    }
}

impl<W: Write + Send + 'static> LineWriter for Lines<W> {
    const IS_LOCAL: bool = true;

    async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
        // Terminate any partial line so that it doesn't run into the new line.
        let text = format!("{}{line}\n", if self.has_partial_line { "\n" } else { "" });
        let written = self.writer.write(text.as_bytes())?;
        self.has_partial_line = true;
        self.writer.write_all(&text.as_bytes()[written..])?;
        self.has_partial_line = false;
        Ok(())
    }
}

/// A log file that is reopened when it is moved, replaced or removed.
pub(super) struct LogFile {
    path: PathBuf,
    open: Option<OpenFile>,
    /// Used to report that the file was removed while it still contained alerts.
    removed_files: SyncSender<PathBuf>,
}

struct OpenFile {
    lines: Lines<File>,
    /// Device and inode numbers.
    identity: [u64; 2],
    /// The path that the kernel reported when the file was opened.
    resolved_path: PathBuf,
}

impl LogFile {
    pub(super) fn new(path: &Path, removed_files: SyncSender<PathBuf>) -> Self {
        Self {
            path: path.to_owned(),
            open: None,
            removed_files,
        }
    }

    /// Returns the open file, reopening it first if the path now refers to a different file.
    fn current(&mut self) -> io::Result<&mut Lines<File>> {
        let path_identity = fs::metadata(&self.path).ok().as_ref().map(identity);
        if let Some(old) = self
            .open
            .take_if(|open| Some(open.identity) != path_identity)
        {
            info!(path = %self.path.display(), "output file was moved or removed, reopening");
            if old.was_removed() {
                // A full channel is fine: a removal report is already pending.
                _ = self.removed_files.try_send(self.path.clone());
            }
        }

        let open = match self.open.take() {
            Some(open) => open,
            None => OpenFile::new(&self.path)?,
        };
        Ok(&mut self.open.insert(open).lines)
    }
}

impl LineWriter for LogFile {
    const IS_LOCAL: bool = true;

    fn check(&mut self) -> io::Result<()> {
        self.current().map(drop)
    }

    async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
        self.current()?.deliver(line).await
    }
}

impl OpenFile {
    fn new(path: &Path) -> io::Result<Self> {
        let file = open_or_create(path, Access::Append, OUTPUT_FILE_MODE)?;
        // Writes should block even if this is a log shipper's named pipe.
        fcntl(&file, FcntlArg::F_SETFL(OFlag::O_APPEND))?;

        let identity = identity(&file.metadata()?);
        Ok(Self {
            identity,
            resolved_path: resolve_path(&file),
            lines: Lines {
                writer: file,
                has_partial_line: false,
            },
        })
    }

    /// Returns whether the file was removed while it still contained alerts. Log rotation doesn't
    /// count, because it renames the file before removing it.
    fn was_removed(&self) -> bool {
        let file = &self.lines.writer;
        let has_lost_alerts = file
            .metadata()
            .is_ok_and(|file| file.nlink() == 0 && file.len() > 0);
        has_lost_alerts
            && resolve_path(file)
                == Path::new(&format!("{} (deleted)", self.resolved_path.display()))
    }
}

fn identity(metadata: &fs::Metadata) -> [u64; 2] {
    [metadata.dev(), metadata.ino()]
}

fn resolve_path(file: &File) -> PathBuf {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake disk with limited free space.
    struct Disk {
        content: Vec<u8>,
        free: usize,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let len = bytes.len().min(self.free);
            self.free -= len;
            if len == 0 {
                Err(io::ErrorKind::StorageFull.into())
            } else {
                self.content.write(&bytes[..len])
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn does_not_follow_another_users_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("alerts.log");
        std::os::unix::fs::symlink("target", &link).unwrap();
        assert!(OpenFile::new(&link).is_ok());
        if std::os::unix::fs::lchown(&link, Some(4_711), None).is_err() {
            return tiercel_skip::skip("needs root");
        }
        assert!(OpenFile::new(&link).is_err_and(|error| error.to_string().contains("user 4711")));
    }

    #[tokio::test]
    async fn retry_after_full_disk_writes_complete_line() {
        for (free, expected) in [(0, "line\n"), (2, "li\nline\n")] {
            let mut lines = Lines {
                writer: Disk {
                    content: Vec::new(),
                    free,
                },
                has_partial_line: false,
            };
            assert!(matches!(
                lines.deliver("line").await,
                Err(Failure::Retryable { .. })
            ));
            lines.writer.free = 100;
            lines.deliver("line").await.unwrap();
            assert_eq!(lines.writer.content, expected.as_bytes());
        }
    }
}
