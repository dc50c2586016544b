//! Opens files in directories that another user may control. Besides that user's symlinks, these
//! functions reject planted hard links and named pipes, and they ignore the umask.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::{Mode, umask};

use crate::lookup::{Location, is_foreign, untrusted};

/// Owner-only access. Our files hold secrets, or alerts with other users' command lines.
pub const PRIVATE_FILE_MODE: u32 = 0o600;

/// For output files, which a log shipper reads through their group or an ACL.
pub const OUTPUT_FILE_MODE: u32 = 0o640;

/// The limit for [`read`]. The largest CA bundles are under 1 MiB.
const READ_BYTES_MAX: u64 = 16 << 20;

/// How [`open_or_create`] opens a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Append,
    ReadAppend,
    ReadWrite,
}

/// Adds `bits` to the umask, for the files that libraries create. Call this before starting
/// threads.
pub fn restrict_umask(bits: u32) {
    let bits = Mode::from_bits_truncate(bits);
    umask(umask(bits) | bits);
}

/// Opens a file for reading.
pub fn open(path: &Path) -> io::Result<File> {
    let location = Location::of_target(path)?;
    open_existing(&location, OFlag::O_RDONLY, |file, _| file.is_file())
}

/// Reads a small file, such as a key or a token.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = open(path)?.take(READ_BYTES_MAX);
    file.read_to_end(&mut bytes)?;

    if file.limit() == 0 {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

/// Like [`read`], for UTF-8 text.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    io::read_to_string(read(path)?.as_slice())
}

/// Opens a file for writing, or creates it with `mode`. An existing file keeps its mode and may
/// belong to another user, such as a log shipper, except in a directory like `/tmp`.
pub fn open_or_create(path: &Path, access: Access, mode: u32) -> io::Result<File> {
    let flags = match access {
        Access::Append => OFlag::O_WRONLY | OFlag::O_APPEND,
        Access::ReadAppend => OFlag::O_RDWR | OFlag::O_APPEND,
        Access::ReadWrite => OFlag::O_RDWR,
    };

    let location = Location::of_target(path)?;
    match create_at(&location, flags, mode) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            open_existing(&location, flags, |_, directory| {
                !has_mode(directory, Mode::S_ISVTX | Mode::S_IWOTH)
            })
        }
        result => result,
    }
}

/// Creates or truncates a file, and sets its mode. Fails if another user owns it.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    let location = Location::of_target(path)?;
    let file = match create_at(&location, OFlag::O_WRONLY, mode) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            open_existing(&location, OFlag::O_WRONLY, |_, _| false)?
        }
        result => return result,
    };

    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(mode))?;
        file.set_len(0)?;
    }
    Ok(file)
}

/// Creates a file with `mode`. Fails if anything exists at `path`, even a symlink.
pub fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    create_at(&Location::of(path)?, OFlag::O_WRONLY, mode)
}

pub(crate) fn create_at(location: &Location, flags: OFlag, mode: u32) -> io::Result<File> {
    let file = location.open(flags | OFlag::O_CREAT | OFlag::O_EXCL, mode)?;
    undo_umask(&file, mode)?;
    Ok(file)
}

/// Restores the bits of `mode` that the umask removed from a new file or directory.
pub(crate) fn undo_umask(file: &File, mode: u32) -> io::Result<()> {
    let actual = file.metadata()?.mode();
    if actual & mode != mode {
        // Some network filesystems have fixed modes.
        drop(file.set_permissions(Permissions::from_mode(actual | mode)));
    }
    Ok(())
}

/// `accepts_foreign` gets the metadata of another user's file and of its directory.
fn open_existing(
    location: &Location,
    flags: OFlag,
    accepts_foreign: fn(&Metadata, &Metadata) -> bool,
) -> io::Result<File> {
    // Without `O_NONBLOCK`, opening a named pipe blocks until its other end is opened.
    let file = location.open(flags | OFlag::O_NONBLOCK | OFlag::O_NOCTTY, 0)?;
    let metadata = file.metadata()?;
    let directory = location.directory.metadata()?;

    if may_be_planted_link(&metadata, &directory) {
        let description = "a hard link in a directory that another user can write to";
        return Err(untrusted(&location.path(), description));
    }

    // Another user's pipe stays nonblocking, unless we inherited it, as with `/dev/stdin`.
    if location.is_proc_link || !is_foreign(&metadata) {
        fcntl(&file, FcntlArg::F_SETFL(flags))?;
    } else if !accepts_foreign(&metadata, &directory) {
        let kind = if metadata.is_file() {
            "file"
        } else {
            "special file"
        };
        let description = format!("a {kind} owned by user {}", metadata.uid());
        return Err(untrusted(&location.path(), &description));
    }
    Ok(file)
}

/// Without `fs.protected_hardlinks`, users can create hard links to files that they can't access.
fn may_be_planted_link(file: &Metadata, directory: &Metadata) -> bool {
    let has_other_owner = is_foreign(directory) && directory.uid() != file.uid();
    file.is_file() && file.nlink() > 1 && (has_other_owner || has_mode(directory, Mode::S_IWOTH))
}

pub(crate) fn has_mode(file: &Metadata, bits: Mode) -> bool {
    Mode::from_bits_truncate(file.mode()).contains(bits)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::{lchown, symlink};

    use nix::unistd::mkfifo;

    use super::*;
    use crate::{Durability, create_private_directory, resolve, write_atomically};

    const OTHER_USER: u32 = 4_711;

    #[test]
    fn follows_secret_volume_symlinks() {
        let volume = tempfile::tempdir().unwrap();
        let path = |name| volume.path().join(name);
        fs::create_dir(path("..2027")).unwrap();
        fs::write(path("..2027/token"), "secret").unwrap();
        symlink("..2027", path("..data")).unwrap();
        symlink("..data/token", path("token")).unwrap();
        symlink("loop", path("loop")).unwrap();

        assert_eq!(read(&path("token")).unwrap(), b"secret");
        assert_eq!(
            resolve(&path("..data/../token")).unwrap(),
            path("token").canonicalize().unwrap()
        );
        assert!(read(&path("loop")).is_err());
    }

    #[test]
    fn reads_inherited_pipe() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"token").unwrap();
        drop(writer);

        let path = format!("/dev/fd/{}", reader.as_raw_fd());
        assert_eq!(read(Path::new(&path)).unwrap(), b"token");
    }

    #[test]
    fn overwritten_file_loses_its_old_mode() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();

        let new = create(file.path(), PRIVATE_FILE_MODE).unwrap();
        let metadata = new.metadata().unwrap();
        assert_eq!((metadata.mode() & 0o777, metadata.len()), (0o600, 0));
    }

    #[test]
    fn rejects_what_another_user_planted() {
        let root = tempfile::tempdir().unwrap();
        let victim = root.path().join("victim");
        let path = |name| root.path().join("home").join(name);
        fs::write(&victim, "untouched").unwrap();
        fs::create_dir(path("")).unwrap();
        fs::write(path("own"), "own").unwrap();
        fs::hard_link(&victim, path("hard")).unwrap();
        mkfifo(&path("pipe"), Mode::S_IRWXU).unwrap();
        symlink(&victim, path("soft")).unwrap();
        symlink("../new", path("dangling")).unwrap();
        symlink("..", path("up")).unwrap();
        symlink("own", path("alias")).unwrap();

        for name in ["", "own", "pipe", "soft", "dangling", "up", "alias"] {
            if lchown(path(name), Some(OTHER_USER), None).is_err() {
                return tiercel_skip::skip("needs root");
            }
        }

        for name in ["hard", "pipe", "soft", "dangling", "up/victim"] {
            let path = path(name);
            assert!(read(&path).is_err(), "{name}");
            assert!(create(&path, PRIVATE_FILE_MODE).is_err(), "{name}");
            assert!(
                open_or_create(&path, Access::Append, OUTPUT_FILE_MODE).is_err(),
                "{name}"
            );
        }
        assert!(write_atomically(&path("up/victim"), b"", Durability::Cached).is_err());
        assert!(create_private_directory(&path("up/new")).is_err());
        assert!(create(&path("own"), PRIVATE_FILE_MODE).is_err());

        assert_eq!(read(&path("alias")).unwrap(), b"own");
        assert_eq!(fs::read(victim).unwrap(), b"untouched");
    }
}
