//! A small filesystem that tests can fill up.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

/// The file that takes up the free space.
const FILLER: &str = "filler";

/// A size-limited tmpfs, unmounted when dropped. Prefer to mount it in a private mount namespace,
/// such as the one that [`Network`](super::Network) creates, so that it can't outlive the test.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Creates the directory and mounts the filesystem.
    ///
    /// # Errors
    /// Fails if mounting is not allowed.
    pub fn mount(path: &Path, bytes: u64) -> anyhow::Result<Self> {
        fs::create_dir_all(path).context("failed to create a mount point")?;
        let options = format!("size={bytes},mode=700");
        mount(
            Some("tmpfs"),
            path,
            Some("tmpfs"),
            MsFlags::empty(),
            Some(options.as_str()),
        )
        .with_context(|| format!("failed to mount a tmpfs at {}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
        })
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Uses up all free space.
    ///
    /// # Errors
    /// Fails if the filler file cannot be created.
    pub fn fill(&self) -> anyhow::Result<()> {
        let file =
            File::create(self.path.join(FILLER)).context("failed to create the filler file")?;
        let stats =
            nix::sys::statvfs::statvfs(&self.path).context("failed to read the free space")?;
        let block_size =
            i64::try_from(stats.fragment_size()).context("failed to convert the block size")?;

        let mut length = 0;
        // Other processes are writing concurrently, so free space can shrink. Allocate in chunks,
        // halving the chunk size whenever it doesn't fit, until less than one block is free.
        let mut chunk_size = i64::try_from(stats.blocks_available())
            .context("failed to convert the free space")?
            * block_size;
        while chunk_size >= block_size {
            match fallocate(&file, FallocateFlags::empty(), length, chunk_size) {
                Ok(()) => length += chunk_size,
                Err(nix::Error::ENOSPC) => chunk_size /= 2,
                Err(error) => {
                    return Err(io::Error::from(error)).context("failed to fill the disk");
                }
            }
        }
        Ok(())
    }

    /// Frees the space occupied by [`SmallDisk::fill`].
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn free(&self) -> anyhow::Result<()> {
        fs::remove_file(self.path.join(FILLER)).context("failed to remove the filler file")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Ignore errors. In a private mount namespace, the mount goes away with the process anyway.
        umount2(&self.path, MntFlags::MNT_DETACH).ok();
    }
}
