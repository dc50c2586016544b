//! Lookups that read programs and scripts.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::LazyLock;

use parking_lot::Mutex;
use rustix::fs::ResolveFlags;
use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_host::helper::Lookup;
use tiercel_alert::Text;
use tiercel_detection::event::evaluated_commands;

use super::resolve::{open_in_root, open_root};
use crate::recent::RecentMap;

const SCRIPT_BYTES_MAX: u64 = 64 << 10;

/// Covers an executable's ELF headers and build ID.
const HEAD_BYTES: u64 = 4096;

const PROGRAM_DIRECTORIES: [&str; 5] = ["/usr/bin", "/usr/sbin", "/bin", "/sbin", "/usr/local/bin"];

/// A large installation has about half as many programs in `/usr/bin`.
const LISTING_ENTRIES_MAX: usize = 8192;

/// A directory's device, inode and modification time.
type DirectoryVersion = (u64, u64, i64);

/// The size and name of each regular file in a directory.
type Listing = Vec<(u64, Text)>;

static LISTINGS: LazyLock<Mutex<RecentMap<DirectoryVersion, Listing, 8>>> =
    LazyLock::new(Mutex::default);

pub(crate) const EVALUATED_COMMANDS: Lookup<(Vec<u32>, Credentials, Text), Option<Vec<Text>>> =
    Lookup {
        name: "evaluated_commands",
        run: |(pids, credentials, script)| {
            let root = pids.into_iter().find_map(open_root)?;
            let file = credentials.open(&root, &script).ok()?;

            let mut code = Vec::new();
            file.take(SCRIPT_BYTES_MAX).read_to_end(&mut code).ok()?;
            Some(evaluated_commands(&String::from_utf8_lossy(&code)))
        },
    };

/// Reads with the agent's permissions, or an execute-only copy would go unnoticed. The result is
/// only ever the name of a system program.
pub(crate) const COPIED_PROGRAM: Lookup<(Vec<u32>, Text), Option<Text>> = Lookup {
    name: "copied_program",
    run: |(pids, path)| copied_program(&pids.into_iter().find_map(open_root)?, &path),
};

fn copied_program(root: &OwnedFd, path: &str) -> Option<Text> {
    // An empty file was truncated after it ran, and would match any empty file in `/usr/bin`.
    let (head, size) = read_head(root, path).filter(|(head, _)| !head.is_empty())?;
    let sizes = [size, size_from_elf_header(&head).unwrap_or(size)];

    PROGRAM_DIRECTORIES.iter().find_map(|directory| {
        let mut names = files_with_size(root, directory, sizes)?;
        // BusyBox's applets can be hard links.
        names.sort_by_key(|name| (&**name != "busybox", name.len()));
        names.into_iter().find(|name| {
            let original = format!("{directory}/{name}");
            original != path && read_head(root, &original).is_some_and(|(other, _)| other == head)
        })
    })
}

/// Returns the size without appended data. Linkers put the section headers last.
fn size_from_elf_header(header: &[u8]) -> Option<u64> {
    const SECTION_HEADER_BYTES: u64 = 64;

    let e_shoff = u64::from_le_bytes(*header.get(0x28..)?.first_chunk()?);
    let e_shnum = u16::from_le_bytes(*header.get(0x3c..)?.first_chunk()?);
    e_shoff.checked_add(u64::from(e_shnum) * SECTION_HEADER_BYTES)
}

fn files_with_size(root: &OwnedFd, directory: &str, sizes: [u64; 2]) -> Option<Vec<Text>> {
    let directory = locate(root, directory)?;
    let metadata = directory.metadata().ok()?;
    let version = (metadata.dev(), metadata.ino(), metadata.mtime());

    let mut listings = LISTINGS.lock();
    if listings.get(&version).is_none() {
        let entries = fs::read_dir(descriptor_path(&directory)).ok()?;
        let listing = entries
            .take(LISTING_ENTRIES_MAX)
            .flatten()
            .filter_map(|entry| {
                let size = entry.metadata().ok().filter(fs::Metadata::is_file)?.len();
                Some((size, Text::from(entry.file_name().to_str()?)))
            });
        listings.insert(version, listing.collect());
    }

    let matching = listings
        .get(&version)?
        .iter()
        .filter(|(size, _)| sizes.contains(size));
    Some(matching.map(|(_, name)| name.clone()).collect())
}

/// Also returns the file's size. Files in `/proc`, where reads can have side effects, have none.
fn read_head(root: &OwnedFd, path: &str) -> Option<(Vec<u8>, u64)> {
    let located = locate(root, path)?;
    let size = located.metadata().ok().filter(fs::Metadata::is_file)?.len();
    let mut head = Vec::new();
    let file = File::open(descriptor_path(&located)).ok()?;
    file.take(size.min(HEAD_BYTES))
        .read_to_end(&mut head)
        .ok()?;
    Some((head, size))
}

fn locate(root: &OwnedFd, path: &str) -> Option<File> {
    open_in_root(root, path, ResolveFlags::NO_MAGICLINKS)
        .ok()
        .map(File::from)
}

fn descriptor_path(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_program_is_not_a_copy_of_an_empty_file() {
        let directory = tempfile::tempdir().unwrap();
        let write = |path, text| fs::write(directory.path().join(path), text).unwrap();
        let root = File::open(directory.path()).unwrap().into();
        fs::create_dir(directory.path().join("bin")).unwrap();
        write("bin/curl", "code");
        write("bin/empty", "");

        write("tool", "code");
        assert_eq!(copied_program(&root, "/tool").as_deref(), Some("curl"));
        write("tool", "");
        assert_eq!(copied_program(&root, "/tool"), None);
    }
}
