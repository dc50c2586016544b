//! Path lookup that another user can't redirect.
//!
//! Our binaries often run as root on paths that lead through another user's directory. Paths are
//! therefore resolved one component at a time, through descriptors, and another user's symlink is
//! followed only to something that the same user owns.

use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat, readlinkat};
use nix::sys::stat::Mode;
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};
use nix::unistd::geteuid;

/// The kernel's limit for one lookup.
const SYMLINKS_MAX: u32 = 40;

/// Returns the absolute path without symlinks, except for those in `/proc`. The file doesn't have
/// to exist, but its directory does.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    Ok(Location::of_target(&std::path::absolute(path)?)?.path())
}

/// Returns whether a file is owned by someone other than root and this process's user.
pub(crate) fn is_foreign(file: &Metadata) -> bool {
    file.uid() != 0 && file.uid() != geteuid().as_raw()
}

/// Returns the error for a file that another user may have planted.
pub(crate) fn untrusted(path: &Path, description: &str) -> io::Error {
    let message = format!("{} is {description}; remove it", path.display());
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

/// A name in an open directory. Nothing has to exist under that name.
#[derive(Debug)]
pub(crate) struct Location {
    pub(crate) directory: File,
    directory_path: PathBuf,
    pub(crate) name: OsString,
    /// Whether this is a symlink such as `/proc/self/fd/1`, which only the kernel can follow.
    pub(crate) is_proc_link: bool,
}

impl Location {
    /// Looks up `path` without following a symlink in its last component.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        Self::start(path)?.walk(path, &mut 0)
    }

    /// Looks up the file that `path` leads to.
    pub(crate) fn of_target(path: &Path) -> io::Result<Self> {
        Self::of(path)?.follow(&mut 0)
    }

    pub(crate) fn path(&self) -> PathBuf {
        let mut path = self.directory_path.clone();
        if self.name == ".." {
            path.pop();
        } else if self.name != "." {
            path.push(&self.name);
        }
        path
    }

    pub(crate) fn open(&self, flags: OFlag, mode: u32) -> io::Result<File> {
        let mut flags = flags | OFlag::O_CLOEXEC;
        flags.set(OFlag::O_NOFOLLOW, !self.is_proc_link);
        Ok(openat(
            &self.directory,
            self.name.as_os_str(),
            flags,
            Mode::from_bits_truncate(mode),
        )?
        .into())
    }

    /// Persists the directory's entries, so that they survive a power failure.
    pub(crate) fn sync_directory(&self) -> io::Result<()> {
        let flags = OFlag::O_RDONLY | OFlag::O_CLOEXEC;
        File::from(openat(&self.directory, ".", flags, Mode::empty())?).sync_all()
    }

    fn start(path: &Path) -> io::Result<Self> {
        if path.as_os_str().is_empty() {
            return Err(Errno::ENOENT.into());
        }

        let start = if path.is_absolute() { "/" } else { "." };
        Ok(Self {
            directory: open(start, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?.into(),
            directory_path: start.into(),
            name: ".".into(),
            is_proc_link: false,
        })
    }

    /// Looks up `path` from this location's directory. The first component of an absolute path is
    /// `/`, for which `openat` ignores the directory.
    fn walk(mut self, path: &Path, symlinks: &mut u32) -> io::Result<Self> {
        let mut names = path.iter();
        self.name = names.next().unwrap_or_default().to_owned();

        for name in names {
            let parent = self.follow(symlinks)?;
            self = Self {
                directory: parent.open(OFlag::O_PATH | OFlag::O_DIRECTORY, 0)?,
                directory_path: parent.path(),
                name: name.to_owned(),
                is_proc_link: false,
            };
        }
        Ok(self)
    }

    /// Follows the symlink at this location, if there is one.
    fn follow(mut self, symlinks: &mut u32) -> io::Result<Self> {
        let link = match self.open(OFlag::O_PATH, 0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self),
            result => result?,
        };
        let metadata = link.metadata()?;
        if !metadata.is_symlink() {
            return Ok(self);
        }
        if fstatfs(&link)?.filesystem_type() == PROC_SUPER_MAGIC {
            self.is_proc_link = true;
            return Ok(self);
        }

        *symlinks += 1;
        if *symlinks > SYMLINKS_MAX {
            return Err(Errno::ELOOP.into());
        }

        let link_path = self.path();
        let text = readlinkat(&link, "")?;
        let target = self
            .walk(Path::new(&text), symlinks)
            .and_then(|target| target.follow(symlinks));
        if !is_foreign(&metadata) {
            return target;
        }

        let owner = metadata.uid();
        let target = target.ok().filter(|target| target.is_owned_by(owner));
        target.ok_or_else(|| {
            let description =
                format!("a symlink owned by user {owner}, who doesn't own its target");
            untrusted(&link_path, &description)
        })
    }

    fn is_owned_by(&self, user: u32) -> bool {
        // A process can change where its links in `/proc` lead at any time.
        let metadata = self.open(OFlag::O_PATH, 0).and_then(|file| file.metadata());
        !self.is_proc_link && metadata.is_ok_and(|metadata| metadata.uid() == user)
    }
}
