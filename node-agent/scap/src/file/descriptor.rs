//! File descriptor lists in `.scap` files.

use std::net::IpAddr;

use super::ScapError;
use super::cursor::Cursor;
use super::host::{ENTRY_BYTES_MIN, read_prefixed_entry};

/// A socket's transport (layer 4) protocol.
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
        /// The endpoint recorded as the source.
        source: (IpAddr, u16),
        /// The endpoint recorded as the destination.
        destination: (IpAddr, u16),
        l4: L4,
    },
    /// A listening IP socket.
    Server {
        /// Local address.
        address: (IpAddr, u16),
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
        /// The file's path.
        name: Vec<u8>,
        /// Device number; 0 if it was not recorded.
        device: u32,
    },
    /// Any other object. Only its name is recorded.
    Other { name: Vec<u8> },
}

/// A file descriptor at the start of the capture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescriptorEntry {
    /// File descriptor number.
    pub fd: i64,
    /// Inode number.
    pub inode: u64,
    /// Falco's file descriptor type code.
    pub kind: u8,
    /// The object that the descriptor refers to.
    pub target: DescriptorTarget,
}

/// Reads a thread's ID and file descriptors. In newer files, entries are length-prefixed.
pub(super) fn read_descriptors(
    mut cursor: Cursor<'_>,
    length_prefixed: bool,
) -> Result<(i64, Vec<DescriptorEntry>), ScapError> {
    let tid = cursor.i64()?;
    let mut entries = Vec::new();
    while cursor.remaining() >= ENTRY_BYTES_MIN {
        if length_prefixed {
            let mut entry = read_prefixed_entry(&mut cursor)?;
            entries.push(read_descriptor(&mut entry, true)?);
        } else {
            entries.push(read_descriptor(&mut cursor, false)?);
        }
    }
    Ok((tid, entries))
}

fn read_descriptor(
    entry: &mut Cursor<'_>,
    length_prefixed: bool,
) -> Result<DescriptorEntry, ScapError> {
    let fd = entry.i64()?;
    let inode = entry.u64()?;
    let kind = entry.u8()?;

    // These values come from `scap_fd_type` in Falco's libraries.
    let target = match kind {
        3 => read_connection(entry, Cursor::ipv4)?,
        4 => read_connection(entry, Cursor::ipv6)?,
        5 => read_server(entry, Cursor::ipv4)?,
        6 => read_server(entry, Cursor::ipv6)?,
        8 => DescriptorTarget::Unix {
            source: entry.u64()?,
            destination: entry.u64()?,
            path: entry.read_length_prefixed()?.to_vec(),
        },
        // A file with its open flags. Only newer entries include the device.
        16 => DescriptorTarget::File {
            flags: entry.u32()?,
            name: entry.read_length_prefixed()?.to_vec(),
            device: if length_prefixed && entry.remaining() >= 4 {
                entry.u32()?
            } else {
                0
            },
        },
        // All other known types store only a name.
        1 | 2 | 7 | 9..=15 | 17..=21 => DescriptorTarget::Other {
            name: entry.read_length_prefixed()?.to_vec(),
        },
        // A newer, unknown type. The length prefix lets us skip it.
        _ if length_prefixed => DescriptorTarget::Other { name: Vec::new() },
        _ => return Err(entry.malformed("unknown file descriptor type")),
    };
    Ok(DescriptorEntry {
        fd,
        inode,
        kind,
        target,
    })
}

type AddressReader<'a> = fn(&mut Cursor<'a>) -> Result<IpAddr, ScapError>;

fn read_connection<'a>(
    entry: &mut Cursor<'a>,
    read_address: AddressReader<'a>,
) -> Result<DescriptorTarget, ScapError> {
    let source = read_address(entry)?;
    let destination = read_address(entry)?;
    let source_port = entry.u16()?;
    let destination_port = entry.u16()?;
    Ok(DescriptorTarget::Connection {
        source: (source, source_port),
        destination: (destination, destination_port),
        l4: read_l4(entry)?,
    })
}

fn read_server<'a>(
    entry: &mut Cursor<'a>,
    read_address: AddressReader<'a>,
) -> Result<DescriptorTarget, ScapError> {
    Ok(DescriptorTarget::Server {
        address: (read_address(entry)?, entry.u16()?),
        l4: read_l4(entry)?,
    })
}

fn read_l4(entry: &mut Cursor<'_>) -> Result<L4, ScapError> {
    Ok(match entry.u8()? {
        2 => L4::Tcp,
        3 => L4::Udp,
        4 => L4::Icmp,
        5 => L4::Raw,
        _ => L4::Unknown,
    })
}
