//! Host, users, groups and network interfaces in a `.scap` file.

use std::net::{IpAddr, Ipv4Addr};

use super::ScapError;
use super::cursor::Cursor;

/// Size of the host name field.
const HOST_NAME_BYTES: usize = 128;

/// The size of the smallest entry of a list. Fewer bytes at the end of a list are padding.
pub(super) const ENTRY_BYTES_MIN: usize = 4;

/// The host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineEntry {
    /// Number of CPUs.
    pub processors: u32,
    /// Size of the memory in bytes.
    pub memory_bytes: u64,
    /// Host name.
    pub hostname: String,
    /// Boot time, nanoseconds since the Unix epoch; 0 in older files.
    pub booted_at_ns: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEntry {
    pub uid: u32,
    /// ID of the primary group.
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

/// An address of a network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub address: IpAddr,
    /// Netmask of an IPv4 address.
    pub netmask: Ipv4Addr,
}

/// Reads the host block.
pub(super) fn machine(mut cursor: Cursor<'_>) -> Result<MachineEntry, ScapError> {
    let processors = cursor.u32()?;
    let memory_bytes = cursor.u64()?;
    // The highest process ID is not needed.
    cursor.u64()?;
    let name = cursor.take(HOST_NAME_BYTES)?;
    let end = name
        .iter()
        .position(|byte| *byte == 0)
        .unwrap_or(name.len());
    let hostname = String::from_utf8_lossy(&name[..end]).into_owned();
    // Old files end here or have other fields; only the boot time is used.
    let booted_at_ns = if cursor.left() >= 8 { cursor.u64()? } else { 0 };
    Ok(MachineEntry {
        processors,
        memory_bytes,
        hostname,
        booted_at_ns,
    })
}

/// Reads a block of users and groups. `sized` says whether each entry starts with its length, as in
/// newer files.
pub(super) fn accounts(
    mut cursor: Cursor<'_>,
    sized: bool,
    users: &mut Vec<UserEntry>,
    groups: &mut Vec<GroupEntry>,
) -> Result<(), ScapError> {
    while cursor.left() >= ENTRY_BYTES_MIN {
        let mut entry = if sized {
            sized_entry(&mut cursor)?
        } else {
            cursor.clone()
        };

        // The first byte is 0 for a user, and 1 for a group.
        match entry.u8()? {
            0 => users.push(UserEntry {
                uid: entry.u32()?,
                gid: entry.u32()?,
                name: entry.text()?,
                home: entry.text()?,
                shell: entry.text()?,
            }),
            1 => groups.push(GroupEntry {
                gid: entry.u32()?,
                name: entry.text()?,
            }),
            _ => return Err(entry.malformed("invalid type of a user or group")),
        }
        // An entry without a length ends where its fields end.
        if !sized {
            cursor = entry;
        }
    }
    Ok(())
}

/// Reads an entry with a length prefix, which includes its own four bytes.
pub(super) fn sized_entry<'a>(cursor: &mut Cursor<'a>) -> Result<Cursor<'a>, ScapError> {
    let length = cursor.u32()?;
    match length.checked_sub(4) {
        Some(length) => cursor.part(length as usize),
        None => Err(cursor.malformed("invalid entry length")),
    }
}

/// Reads an interface list block.
pub(super) fn interfaces(mut cursor: Cursor<'_>, sized: bool) -> Result<Vec<Interface>, ScapError> {
    let mut found = Vec::new();
    while cursor.left() >= ENTRY_BYTES_MIN {
        let mut entry = if sized {
            let length = cursor.u32()?;
            cursor.part(length as usize)?
        } else {
            cursor.clone()
        };
        found.push(interface(&mut entry)?);
        if !sized {
            cursor = entry;
        }
    }
    Ok(found)
}

/// Reads one network interface of the captured host.
fn interface(entry: &mut Cursor<'_>) -> Result<Interface, ScapError> {
    let kind = entry.u16()?;
    let name_length = entry.u16()?;

    // The types 1 and 2 are IPv4 and IPv6 with a link speed; 3 and 4 are the same without it.
    let (address, netmask) = match kind {
        1 | 3 => {
            let address = entry.ipv4()?;
            let mask = entry.u32()?.to_le_bytes();
            // Skips the broadcast address.
            entry.take(4)?;
            (address, Ipv4Addr::from(mask))
        }
        2 | 4 => {
            let address = entry.ipv6()?;
            // Skips the netmask, which is always empty, and the broadcast address.
            entry.take(32)?;
            (address, Ipv4Addr::UNSPECIFIED)
        }
        _ => return Err(entry.malformed("invalid type of a network interface")),
    };

    // Skips the link speed.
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
