//! Persists data from the cluster so that it still applies after a restart, even if the cluster is
//! unreachable.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tiercel_agent_host::health::{Check, CheckId, report_problem};
use tiercel_disk::{Durability, write_atomically};
use tracing::warn;

/// A file whose write errors aren't fatal. After a failed write, the `saved/NAME` health check
/// is degraded until a later write or [`Self::retry`] succeeds.
#[derive(Debug)]
pub(crate) struct SavedFile {
    path: PathBuf,
    check: CheckId,
    unsaved: Option<UnsavedContent>,
}

#[derive(Debug)]
struct UnsavedContent {
    /// `None` if the file must be removed.
    bytes: Option<Vec<u8>>,
}

impl SavedFile {
    pub(crate) fn new(directory: &Path, name: &str) -> Self {
        Self {
            path: directory.join(name),
            check: Check::Saved.of(name),
            unsaved: None,
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file, or removes it if `bytes` is `None`.
    pub(crate) fn save(&mut self, bytes: Option<Vec<u8>>) {
        let problem = write_or_remove(&self.path, bytes.as_deref())
            .err()
            .map(|error| {
                let path = self.path.display();
                format!(
                    "failed to save {path}, so the last change will be lost on restart: {error}"
                )
            });

        let has_failed_before = self.unsaved.is_some();
        if let Some(problem) = problem.as_ref().filter(|_| !has_failed_before) {
            warn!("{problem}");
        }
        self.unsaved = problem.is_some().then_some(UnsavedContent { bytes });
        report_problem(self.check.clone(), problem);
    }

    /// Retries the last [`Self::save`] if it failed.
    pub(super) fn retry(&mut self) {
        if let Some(unsaved) = &mut self.unsaved {
            let bytes = unsaved.bytes.take();
            self.save(bytes);
        }
    }
}

/// Replaces a file, or removes it if `bytes` is `None`. Removing a missing file is not an error.
pub(super) fn write_or_remove(path: &Path, bytes: Option<&[u8]>) -> io::Result<()> {
    match bytes {
        Some(bytes) => write_atomically(path, bytes, Durability::Synced),
        None => match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        },
    }
}

#[cfg(test)]
mod tests {
    use tiercel_agent_host::health::components;
    use tiercel_health::State;

    use super::*;

    #[test]
    fn failed_write_degrades_health_until_retry_succeeds() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("missing");
        let mut file = SavedFile::new(&directory, "example");
        let state = || {
            let mut all = components().checks().into_iter();
            all.find(|check| check.id == Check::Saved.of("example"))
                .map(|check| check.state)
        };

        file.save(Some(b"first".to_vec()));
        file.save(Some(b"second".to_vec()));
        file.retry();
        assert_eq!(state(), Some(State::Degraded));

        fs::create_dir(&directory).unwrap();
        file.retry();
        assert_eq!(state(), Some(State::Ok));
        assert_eq!(fs::read(file.path()).unwrap(), b"second");
    }
}
