//! Machine information, users, groups and network interfaces in `.scap` files.

use std::net::{IpAddr, Ipv4Addr};

use super::ScapError;
use super::cursor::Cursor;

/// The size of the hostname field.
const HOSTNAME_BYTES: usize = 128;

/// The minimum size of a list entry. Anything shorter at the end of a list is padding.
pub(super) const ENTRY_BYTES_MIN: usize = 4;

/// Information about the captured host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineInfo {
    /// Number of CPUs.
    pub cpu_count: u32,
    /// Total memory in bytes.
    pub memory_bytes: u64,
    /// Hostname.
    pub hostname: String,
    /// Boot time in nanoseconds since the Unix epoch, or 0 in older files.
    pub booted_at_ns: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEntry {
    pub uid: u32,
    /// Primary group ID.
    pub gid: u32,
    pub name: String,
    pub home: String,
    /// Login shell.
    pub shell: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEntry {
    pub gid: u32,
    pub name: String,
}

/// A network interface address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub address: IpAddr,
    /// The netmask. Only set for IPv4.
    pub netmask: Ipv4Addr,
}

/// Reads the machine info block.
pub(super) fn read_machine(mut cursor: Cursor<'_>) -> Result<MachineInfo, ScapError> {
    let cpu_count = cursor.u32()?;
    let memory_bytes = cursor.u64()?;
    // Skip the maximum PID.
    cursor.u64()?;
    let name = cursor.take(HOSTNAME_BYTES)?;
    let end = name
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(name.len());
    let hostname = String::from_utf8_lossy(&name[..end]).into_owned();
    // Older files end here or have different fields. We only need the boot time.
    let booted_at_ns = if cursor.remaining() >= 8 {
        cursor.u64()?
    } else {
        0
    };
    Ok(MachineInfo {
        cpu_count,
        memory_bytes,
        hostname,
        booted_at_ns,
    })
}

/// Reads a block of users and groups. In newer files, entries are length-prefixed.
pub(super) fn read_accounts(
    mut cursor: Cursor<'_>,
    length_prefixed: bool,
    users: &mut Vec<UserEntry>,
    groups: &mut Vec<GroupEntry>,
) -> Result<(), ScapError> {
    while cursor.remaining() >= ENTRY_BYTES_MIN {
        let mut entry = if length_prefixed {
            read_prefixed_entry(&mut cursor)?
        } else {
            cursor.clone()
        };

        // The first byte is 0 for a user, and 1 for a group.
        match entry.u8()? {
            0 => users.push(UserEntry {
                uid: entry.u32()?,
                gid: entry.u32()?,
                name: entry.string()?,
                home: entry.string()?,
                shell: entry.string()?,
            }),
            1 => groups.push(GroupEntry {
                gid: entry.u32()?,
                name: entry.string()?,
            }),
            _ => return Err(entry.malformed("invalid user or group entry type")),
        }
        // Without a length prefix, the next entry starts right after the last field.
        if !length_prefixed {
            cursor = entry;
        }
    }
    Ok(())
}

/// Reads a length-prefixed entry. The length includes the four-byte prefix.
pub(super) fn read_prefixed_entry<'a>(cursor: &mut Cursor<'a>) -> Result<Cursor<'a>, ScapError> {
    let length = cursor.u32()?;
    match length.checked_sub(4) {
        Some(length) => cursor.subcursor(length as usize),
        None => Err(cursor.malformed("invalid entry length")),
    }
}

/// Reads an interface list block.
pub(super) fn read_interfaces(
    mut cursor: Cursor<'_>,
    length_prefixed: bool,
) -> Result<Vec<Interface>, ScapError> {
    let mut entries = Vec::new();
    while cursor.remaining() >= ENTRY_BYTES_MIN {
        let mut entry = if length_prefixed {
            let length = cursor.u32()?;
            cursor.subcursor(length as usize)?
        } else {
            cursor.clone()
        };
        entries.push(read_interface(&mut entry)?);
        if !length_prefixed {
            cursor = entry;
        }
    }
    Ok(entries)
}

fn read_interface(entry: &mut Cursor<'_>) -> Result<Interface, ScapError> {
    let kind = entry.u16()?;
    let name_length = entry.u16()?;

    // Types 1 and 2 are IPv4 and IPv6 with a link speed. Types 3 and 4 omit the link speed.
    let (address, netmask) = match kind {
        1 | 3 => {
            let address = entry.ipv4()?;
            let mask = entry.u32()?.to_le_bytes();
            // Skip the broadcast address.
            entry.take(4)?;
            (address, Ipv4Addr::from(mask))
        }
        2 | 4 => {
            let address = entry.ipv6()?;
            // Skip the netmask, which is always empty, and the broadcast address.
            entry.take(32)?;
            (address, Ipv4Addr::UNSPECIFIED)
        }
        _ => return Err(entry.malformed("invalid network interface type")),
    };

    // Skip the link speed.
    if kind < 3 {
        entry.take(8)?;
    }
    let name = String::from_utf8_lossy(entry.take(usize::from(name_length))?).into_owned();
    Ok(Interface {
        name,
        address,
        netmask,
    })
}
