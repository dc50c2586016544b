//! File descriptor lists of a `.scap` file.

use std::net::IpAddr;

use super::ScapError;
use super::cursor::Cursor;
use super::host::{ENTRY_BYTES_MIN, sized_entry};

/// Transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum L4 {
    /// Unknown or none.
    Unknown,
    Tcp,
    Udp,
    Icmp,
    /// Raw IP.
    Raw,
}

/// The object that a file descriptor refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DescriptorTarget {
    /// A connected IP socket.
    Connection {
        /// The endpoint that the file calls source.
        source: (IpAddr, u16),
        /// The other endpoint.
        destination: (IpAddr, u16),
        /// Transport protocol.
        l4: L4,
    },
    /// A listening IP socket.
    Server {
        /// Local address.
        address: (IpAddr, u16),
        /// Transport protocol.
        l4: L4,
    },
    /// A Unix socket.
    Unix {
        /// Kernel address of this socket.
        source: u64,
        /// Kernel address of the peer.
        destination: u64,
        path: Vec<u8>,
    },
    /// A file that was opened by its path.
    File {
        /// Open flags in Falco's encoding.
        flags: u32,
        /// Path.
        name: Vec<u8>,
        /// Device number; 0 if it was not recorded.
        device: u32,
    },
    /// Any other object.
    Named { name: Vec<u8> },
}

/// A file descriptor at the start of the capture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescriptorEntry {
    /// File descriptor number.
    pub fd: i64,
    /// Inode number.
    pub inode: u64,
    /// Falco's number for the type of the file descriptor.
    pub kind: u8,
    /// The object that it refers to.
    pub target: DescriptorTarget,
}

/// Reads a file descriptor list: the ID of the thread and its file descriptors. `sized` says
/// whether each entry starts with its length, as in newer files.
pub(super) fn descriptors(
    mut cursor: Cursor<'_>,
    sized: bool,
) -> Result<(i64, Vec<DescriptorEntry>), ScapError> {
    let tid = cursor.i64()?;
    let mut found = Vec::new();
    while cursor.left() >= ENTRY_BYTES_MIN {
        if sized {
            let mut entry = sized_entry(&mut cursor)?;
            found.push(descriptor(&mut entry, true)?);
        } else {
            found.push(descriptor(&mut cursor, false)?);
        }
    }
    Ok((tid, found))
}

/// Reads one file descriptor of a process. `sized` says whether the entry has a length, as in newer
/// files.
fn descriptor(entry: &mut Cursor<'_>, sized: bool) -> Result<DescriptorEntry, ScapError> {
    let fd = entry.i64()?;
    let inode = entry.u64()?;
    let kind = entry.u8()?;

    // The numbers are those of `scap_fd_type` in Falco's libraries. `counted` reads bytes with a
    // length prefix.
    let target = match kind {
        3 => connection(entry, Cursor::ipv4)?,
        4 => connection(entry, Cursor::ipv6)?,
        5 => server(entry, Cursor::ipv4)?,
        6 => server(entry, Cursor::ipv6)?,
        8 => DescriptorTarget::Unix {
            source: entry.u64()?,
            destination: entry.u64()?,
            path: entry.counted()?.to_vec(),
        },
        // A file with its open flags. Only newer entries also have its device.
        16 => DescriptorTarget::File {
            flags: entry.u32()?,
            name: entry.counted()?.to_vec(),
            device: if sized && entry.left() >= 4 {
                entry.u32()?
            } else {
                0
            },
        },
        // All other known types store only a name.
        1 | 2 | 7 | 9..=15 | 17..=21 => DescriptorTarget::Named {
            name: entry.counted()?.to_vec(),
        },
        // A type that was added later. The entry can be skipped because it has a length.
        _ if sized => DescriptorTarget::Named { name: Vec::new() },
        _ => return Err(entry.malformed("unknown type of a file descriptor")),
    };
    Ok(DescriptorEntry {
        fd,
        inode,
        kind,
        target,
    })
}

type Address<'a> = fn(&mut Cursor<'a>) -> Result<IpAddr, ScapError>;

fn connection<'a>(
    entry: &mut Cursor<'a>,
    address: Address<'a>,
) -> Result<DescriptorTarget, ScapError> {
    let source = address(entry)?;
    let destination = address(entry)?;
    let source_port = entry.u16()?;
    let destination_port = entry.u16()?;
    Ok(DescriptorTarget::Connection {
        source: (source, source_port),
        destination: (destination, destination_port),
        l4: l4(entry)?,
    })
}

fn server<'a>(entry: &mut Cursor<'a>, address: Address<'a>) -> Result<DescriptorTarget, ScapError> {
    Ok(DescriptorTarget::Server {
        address: (address(entry)?, entry.u16()?),
        l4: l4(entry)?,
    })
}

fn l4(entry: &mut Cursor<'_>) -> Result<L4, ScapError> {
    Ok(match entry.u8()? {
        2 => L4::Tcp,
        3 => L4::Udp,
        4 => L4::Icmp,
        5 => L4::Raw,
        _ => L4::Unknown,
    })
}
