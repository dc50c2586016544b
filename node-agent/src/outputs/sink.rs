//! Stdout and files: outputs that lines are appended to.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::SyncSender;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::geteuid;
use tracing::info;

use super::worker::{Failure, LineWriter};

/// Writable by the owner, readable by the group: alerts contain command lines, which may contain
/// secrets.
const FILE_MODE: u32 = 0o640;

/// Writes lines without a buffer.
pub(super) struct Lines<W> {
    writer: W,
    /// Whether a full disk has taken only a part of the last line.
    is_torn: bool,
}

impl Lines<File> {
    pub(super) fn stdout() -> io::Result<Self> {
        Ok(Self {
            writer: io::stdout().as_fd().try_clone_to_owned()?.into(),
            is_torn: false,
        })
    }
}

impl<W: Write + Send + 'static> LineWriter for Lines<W> {
    const IS_LOCAL: bool = true;

    async fn deliver(&mut self, line: &str) -> Result<(), Failure> {
        // After a torn line, a line break keeps this line apart from the fragment.
        let text = format!("{}{line}\n", if self.is_torn { "\n" } else { "" });
        let written = self.writer.write(text.as_bytes())?;
        self.is_torn = true;
        self.writer.write_all(&text.as_bytes()[written..])?;
        self.is_torn = false;
        Ok(())
    }
}

/// The file that a path refers to now. It is opened again after it was moved, replaced or removed.
pub(super) struct LogFile {
    path: PathBuf,
    open: Option<OpenFile>,
    /// Receives the path if the file was removed with alerts in it.
    removals: SyncSender<PathBuf>,
}

struct OpenFile {
    lines: Lines<File>,
    /// The device and the inode.
    identity: [u64; 2],
    /// The path that the kernel reported when the file was opened.
    resolved: PathBuf,
}

impl LogFile {
    pub(super) fn new(path: &Path, removals: SyncSender<PathBuf>) -> Self {
        Self {
            path: path.to_owned(),
            open: None,
            removals,
        }
    }

    /// Returns the open file, after opening it again if the path refers to another file now.
    fn current(&mut self) -> io::Result<&mut Lines<File>> {
        let at_path = fs::metadata(&self.path).ok().as_ref().map(identity);
        if let Some(old) = self.open.take_if(|open| Some(open.identity) != at_path) {
            info!(path = %self.path.display(), "output file was moved or removed, opening it again");
            if old.was_removed() {
                // A full channel is ignored: it already holds a removal that has yet to be
                // reported.
                _ = self.removals.try_send(self.path.clone());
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
        // Without `O_NONBLOCK`, opening a named pipe would block until it has a reader. The flag is
        // cleared below, because writes may block.
        let flags = libc::O_NONBLOCK | link_flags(path)?;
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(FILE_MODE)
            .custom_flags(flags)
            .open(path)?;
        fcntl(&file, FcntlArg::F_SETFL(OFlag::O_APPEND))?;

        let identity = identity(&file.metadata()?);
        Ok(Self {
            identity,
            resolved: resolved(&file),
            lines: Lines {
                writer: file,
                is_torn: false,
            },
        })
    }

    /// Returns whether the file was removed under its own name. Log rotation renames it first.
    fn was_removed(&self) -> bool {
        let file = &self.lines.writer;
        let is_lost = file
            .metadata()
            .is_ok_and(|file| file.nlink() == 0 && file.len() > 0);
        is_lost && resolved(file) == Path::new(&format!("{} (deleted)", self.resolved.display()))
    }
}

/// Returns the flags that keep `open` from following a symbolic link, unless the link belongs to
/// root or to the agent's user. Without this check, anyone who can write to the directory could
/// redirect the alerts, which contain text that they control, into any file.
fn link_flags(path: &Path) -> io::Result<i32> {
    let link = fs::symlink_metadata(path)
        .ok()
        .filter(fs::Metadata::is_symlink);
    match link.map(|link| link.uid()) {
        None => Ok(libc::O_NOFOLLOW),
        Some(owner) if owner == 0 || owner == geteuid().as_raw() => Ok(0),
        Some(owner) => Err(io::Error::other(format!(
            "it is a symbolic link of user {owner}; remove the link"
        ))),
    }
}

fn identity(file: &fs::Metadata) -> [u64; 2] {
    [file.dev(), file.ino()]
}

fn resolved(file: &File) -> PathBuf {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk with some free bytes.
    struct Disk {
        content: Vec<u8>,
        free: usize,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = bytes.len().min(self.free);
            self.free -= taken;
            if taken == 0 {
                Err(io::ErrorKind::StorageFull.into())
            } else {
                self.content.write(&bytes[..taken])
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn link_of_another_user_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("alerts.log");
        std::os::unix::fs::symlink("target", &link).unwrap();
        assert!(OpenFile::new(&link).is_ok());
        if std::os::unix::fs::lchown(&link, Some(4_711), None).is_err() {
            return tiercel_skip::skip("needs root");
        }
        assert!(OpenFile::new(&link).is_err_and(|error| error.to_string().contains("user 4711")));
    }

    #[tokio::test]
    async fn line_that_a_full_disk_rejected_is_complete_after_the_retry() {
        for (free, expected) in [(0, "line\n"), (2, "li\nline\n")] {
            let mut lines = Lines {
                writer: Disk {
                    content: Vec::new(),
                    free,
                },
                is_torn: false,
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
