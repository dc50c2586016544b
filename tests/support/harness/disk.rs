//! Small file system that tests can fill.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

/// File that occupies the free space.
const FILLER: &str = "filler";

/// tmpfs of limited size. Must be mounted in a private mount namespace, as
/// [`Network`](super::Network) creates it. Unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Creates the directory and mounts the file system.
    ///
    /// # Errors
    /// Fails if mounting is not permitted.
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

    /// Occupies all free space.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn fill(&self) -> anyhow::Result<()> {
        let file =
            File::create(self.path.join(FILLER)).context("failed to create the filler file")?;
        let found =
            nix::sys::statvfs::statvfs(&self.path).context("failed to read the free space")?;
        let page =
            i64::try_from(found.fragment_size()).context("failed to convert the block size")?;

        let mut length = 0;
        // Other processes write concurrently, so the free space can shrink. Allocate it in pieces,
        // and halve the piece whenever it does not fit, until less than one block is free.
        let mut piece = i64::try_from(found.blocks_available())
            .context("failed to convert the free space")?
            * page;
        while piece >= page {
            match fallocate(&file, FallocateFlags::empty(), length, piece) {
                Ok(()) => length += piece,
                Err(nix::Error::ENOSPC) => piece /= 2,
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
        // On error, the mount disappears with the namespace of this process.
        umount2(&self.path, MntFlags::MNT_DETACH).ok();
    }
}
