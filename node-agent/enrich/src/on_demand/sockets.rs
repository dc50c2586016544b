//! Type and name of sockets.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use procfs::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs::{FromBufReadSI as _, current_system_info};
use tiercel_detection::event::FdKind;

/// Limit for reading a socket table, about 28,000 connections. Sockets beyond the limit have no
/// name.
const TABLE_BYTES_MAX: u64 = 4 << 20;

/// Maximum length of a protocol name.
const PROTOCOL_BYTES_MAX: usize = 32;

/// Column with the inode number in the tables of IP sockets and of Unix sockets.
const IP_INODE_COLUMN: usize = 9;
const UNIX_INODE_COLUMN: usize = 6;

/// State of a listening socket in the tables.
const LISTENING: &str = "0A";

/// Returns the type of a socket by its protocol name, without reading a socket table.
pub(super) fn kind(descriptor: &Path) -> FdKind {
    let mut name = [0; PROTOCOL_BYTES_MAX];
    let Ok(length) = rustix::fs::getxattr(descriptor, "system.sockprotoname", &mut name) else {
        return FdKind::Unknown;
    };
    let name = String::from_utf8_lossy(&name[..length]);
    match name.trim_end_matches('\0') {
        "NETLINK" => FdKind::Netlink,
        unix if unix.starts_with("UNIX") => FdKind::Unix,
        ip if ip.ends_with("v6") => FdKind::Ipv6,
        ip if ["TCP", "UDP", "UDP-Lite", "RAW", "PING", "MPTCP", "SCTP"].contains(&ip) => {
            FdKind::Ipv4
        }
        _ => FdKind::Unknown,
    }
}

/// Returns the name of a socket: client and server of a connection, the listening address, or the
/// path of a Unix socket. Empty if it is unknown.
pub(super) fn name(directory: &Path, kind: FdKind, inode: &str) -> String {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other sockets have no names"
    )]
    let tables: &[&str] = match kind {
        FdKind::Ipv4 => &["tcp", "udp"],
        // IPv4 connections of an IPv6 socket are in the IPv6 table.
        FdKind::Ipv6 => &["tcp6", "udp6"],
        FdKind::Unix => return unix_name(directory, inode).unwrap_or_default(),
        _ => return String::new(),
    };
    tables
        .iter()
        .find_map(|table| ip_name(&directory.join("net").join(table), inode))
        .unwrap_or_default()
}

/// Returns the remote address of an established TCP connection.
pub(super) fn remote_address(directory: &Path, kind: FdKind, inode: &str) -> Option<IpAddr> {
    let table = if kind == FdKind::Ipv6 { "tcp6" } else { "tcp" };
    let (entry, _) = ip_entry(&directory.join("net").join(table), inode)?;
    (entry.state == TcpState::Established).then(|| entry.remote_address.ip())
}

/// Finds the socket with this inode number in a table such as `/proc/PID/net/tcp`. Also returns the
/// ports on which sockets of that table listen.
fn ip_entry(table: &Path, inode: &str) -> Option<(TcpNetEntry, Vec<u16>)> {
    let mut lines = lines(table)?;
    let header = lines.next()?;

    // One pass finds the line of the socket and all listening ports. The table has each address as
    // `IP:PORT` in hexadecimal.
    let mut found = None;
    let mut listening_ports = Vec::new();
    for line in lines {
        let columns: Vec<&str> = line.split_whitespace().take(IP_INODE_COLUMN + 1).collect();
        let [_, local, _, state, ..] = columns[..] else {
            continue;
        };
        if state == LISTENING
            && let Some((_, port)) = local.rsplit_once(':')
        {
            listening_ports.extend(u16::from_str_radix(port, 16).ok());
        }
        if columns.get(IP_INODE_COLUMN) == Some(&inode) {
            found = Some(line);
        }
    }

    // Only the line of this socket is parsed completely, as a table of its own.
    let text = format!("{header}\n{}\n", found?);
    let entries = TcpNetEntries::from_buf_read(text.as_bytes(), current_system_info()).ok()?;
    Some((entries.0.into_iter().next()?, listening_ports))
}

/// Returns the name of the socket with this inode number in a table of IP sockets.
fn ip_name(table: &Path, inode: &str) -> Option<String> {
    let (entry, listening_ports) = ip_entry(table, inode)?;

    let local = address_text(entry.local_address);
    if entry.state == TcpState::Listen || entry.remote_address.port() == 0 {
        return Some(local);
    }

    // The name of a connection begins with the client. The remote end is the client if a socket
    // listens on the local port.
    let remote = address_text(entry.remote_address);
    if listening_ports.contains(&entry.local_address.port()) {
        Some(format!("{remote}->{local}"))
    } else {
        Some(format!("{local}->{remote}"))
    }
}

fn address_text(address: SocketAddr) -> String {
    format!("{}:{}", address.ip().to_canonical(), address.port())
}

fn unix_name(directory: &Path, inode: &str) -> Option<String> {
    let line = lines(&directory.join("net").join("unix"))?
        .find(|line| line.split_whitespace().nth(UNIX_INODE_COLUMN) == Some(inode))?;
    let path = line.split_whitespace().nth(UNIX_INODE_COLUMN + 1);
    Some(path.unwrap_or_default().to_owned())
}

fn lines(table: &Path) -> Option<impl Iterator<Item = String> + use<>> {
    let file = File::open(table).ok()?;
    let reader = BufReader::new(file.take(TABLE_BYTES_MAX));
    Some(reader.lines().map_while(Result::ok))
}
