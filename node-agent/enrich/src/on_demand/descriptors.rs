//! Reads a process's file descriptors from its `/proc/PID` directory.

use std::collections::HashMap;
use std::fs;
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use tiercel_alert::Text;
use tiercel_detection::event::FdKind;

use super::sockets;
use crate::parameters::anonymous_kind;
use crate::sockets::Listener;

/// Maximum number of file descriptors to inspect. Matches Falco.
const DESCRIPTORS_MAX: usize = 4096;

/// The descriptors to search for an SSH server's connection. The server opens few files before
/// accepting the connection, so the socket has a low number.
const LOW_DESCRIPTORS: std::ops::Range<u32> = 0..16;

/// Maximum number of socket names to look up per process. Each requires a socket table scan.
const NAMED_SOCKETS_MAX: usize = 8;

/// Returns the number of open file descriptors.
pub(super) fn count(directory: &Path) -> Option<u64> {
    Some(fs::read_dir(directory.join("fd")).ok()?.count() as u64)
}

/// Returns the distinct types of the open file descriptors, in order of first appearance.
pub(super) fn kinds(directory: &Path) -> Option<Vec<FdKind>> {
    let entries = fs::read_dir(directory.join("fd")).ok()?;
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let mut numbers: Vec<u32> = numbers.take(DESCRIPTORS_MAX).collect();
    numbers.sort_unstable();

    let mut kinds = Vec::new();
    for number in numbers {
        let Some(target) = read_target(directory, number) else {
            continue;
        };
        let kind = classify(directory, number, &target);
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    Some(kinds)
}

/// Returns a file descriptor's type and name.
pub(super) fn describe(directory: &Path, number: u32) -> Option<(FdKind, Text)> {
    let target = read_target(directory, number)?;
    let kind = classify(directory, number, &target);
    let name = match socket_inode(&target) {
        Some(inode) => sockets::name(directory, kind, inode),
        None => target,
    };
    Some((kind, name.into()))
}

/// Returns the remote address of the first IP socket; `None` if that socket is not connected.
pub(super) fn remote_address(directory: &Path) -> Option<IpAddr> {
    for number in LOW_DESCRIPTORS {
        let Some(target) = read_target(directory, number) else {
            continue;
        };
        let kind = classify(directory, number, &target);
        if matches!(kind, FdKind::Ipv4 | FdKind::Ipv6) {
            return sockets::remote_address(directory, kind, socket_inode(&target)?);
        }
    }
    None
}

/// Returns the names of the first few distinct IP sockets.
pub(super) fn ip_sockets(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory.join("fd")).into_iter().flatten();
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());

    let mut inodes = Vec::new();
    let mut names = Vec::new();
    for number in numbers.take(DESCRIPTORS_MAX) {
        let target = read_target(directory, number).unwrap_or_default();
        let Some(inode) = socket_inode(&target).map(str::to_owned) else {
            continue;
        };
        let kind = classify(directory, number, &target);
        if !matches!(kind, FdKind::Ipv4 | FdKind::Ipv6) || inodes.contains(&inode) {
            continue;
        }

        names.push(sockets::name(directory, kind, &inode));
        inodes.push(inode);
        if inodes.len() >= NAMED_SOCKETS_MAX {
            break;
        }
    }

    // A socket that is neither bound nor connected has no name.
    names.retain(|name| !name.is_empty());
    names
}

/// Returns the most exposed kind of socket that the process is listening on.
pub(super) fn listener(directory: &Path) -> Option<Listener> {
    let entries = fs::read_dir(directory.join("fd")).ok()?;
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());

    let mut tables = HashMap::new();
    let listeners = numbers.take(DESCRIPTORS_MAX).filter_map(|number| {
        let target = read_target(directory, number)?;
        let inode: u64 = socket_inode(&target)?.parse().ok()?;
        let kind = classify(directory, number, &target);
        let table = tables
            .entry(kind.name())
            .or_insert_with(|| sockets::listeners(directory, kind));
        table.as_ref()?.get(&inode).copied()
    });
    listeners.max()
}

fn socket_inode(target: &str) -> Option<&str> {
    target.strip_prefix("socket:[")?.strip_suffix(']')
}

/// Reads a file descriptor's target, stripping the kernel's ` (deleted)` suffix.
fn read_target(directory: &Path, number: u32) -> Option<String> {
    let target = fs::read_link(directory.join("fd").join(number.to_string())).ok()?;
    let target = String::from_utf8_lossy(target.as_os_str().as_bytes()).into_owned();
    Some(
        target
            .strip_suffix(" (deleted)")
            .map(str::to_owned)
            .unwrap_or(target),
    )
}

fn classify(directory: &Path, number: u32, target: &str) -> FdKind {
    match target {
        _ if target.starts_with("socket:[") => {
            sockets::kind(&directory.join("fd").join(number.to_string()))
        }
        _ if target.starts_with("pipe:[") => FdKind::Pipe,
        _ if target.starts_with("/memfd:") => FdKind::Memfd,
        _ if target.starts_with('/') => file_kind(directory, number),
        _ => anonymous_kind(target.strip_prefix("anon_inode:").unwrap_or(target))
            .unwrap_or(FdKind::Unknown),
    }
}

/// Detects directories by their open flags, as Falco does. Accessing the file itself could block on
/// a network filesystem.
fn file_kind(directory: &Path, number: u32) -> FdKind {
    let flags = open_flags(directory, number);
    if flags.is_some_and(|flags| flags & nix::libc::O_DIRECTORY != 0) {
        FdKind::Directory
    } else {
        FdKind::File
    }
}

fn open_flags(directory: &Path, number: u32) -> Option<i32> {
    let info = fs::read_to_string(directory.join("fdinfo").join(number.to_string())).ok()?;
    let octal = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
    i32::from_str_radix(octal.trim(), 8).ok()
}
