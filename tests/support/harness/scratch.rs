//! Per-test temporary directories.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// A temporary directory, deleted when dropped unless `TIERCEL_TEST_KEEP` is set.
#[derive(Debug)]
pub struct Scratch {
    directory: tempfile::TempDir,
}

impl Scratch {
    /// Creates a directory whose name starts with `tiercel-{name}-`.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn new(name: &str) -> anyhow::Result<Self> {
        // Some tests make hard links to files in /etc, and Debian 13 mounts a tmpfs at /tmp.
        let device = |path| std::fs::metadata(path).map(|metadata| metadata.dev()).ok();
        let parent = if device("/tmp") == device("/etc") {
            "/tmp"
        } else {
            "/var/tmp"
        };

        let mut directory = tempfile::Builder::new()
            .prefix(&format!("tiercel-{name}-"))
            .tempdir_in(parent)
            .context("failed to create a temporary directory")?;
        directory.disable_cleanup(std::env::var_os("TIERCEL_TEST_KEEP").is_some());
        Ok(Self { directory })
    }

    /// Keeps the directory for debugging.
    pub fn keep(&mut self) {
        self.directory.disable_cleanup(true);
    }

    /// Returns the directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a path in the directory.
    pub fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Writes a file in the directory and returns its path.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.join(name);
        std::fs::write(&path, text)
            .with_context(|| format!("failed to write {}", path.display()))?;
        Ok(path)
    }
}
