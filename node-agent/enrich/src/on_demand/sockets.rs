//! Looks up socket types and names in `/proc`.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use procfs::net::{TcpNetEntries, TcpNetEntry, TcpState};
use procfs::{FromBufReadSI as _, current_system_info};
use tiercel_detection::event::FdKind;

use crate::sockets::Listener;

/// How much of a socket table, such as `/proc/PID/net/tcp`, to read. This covers about 28,000
/// connections; sockets past that point are left unnamed.
const TABLE_BYTES_MAX: u64 = 4 << 20;

const PROTOCOL_NAME_BYTES_MAX: usize = 32;

/// The inode column's index in the IP and Unix socket tables.
const IP_INODE_COLUMN: usize = 9;
const UNIX_INODE_COLUMN: usize = 6;

/// `TCP_LISTEN`, as it appears in the socket tables.
const LISTENING: &str = "0A";

/// `__SO_ACCEPTCON`, as it appears in the Unix socket table.
const UNIX_LISTENING: &str = "00010000";

/// The column that holds either of the two.
const LISTENING_COLUMN: usize = 3;

/// Determines a socket's type from its protocol name, without reading a socket table.
pub(super) fn kind(fd_path: &Path) -> FdKind {
    let mut name = [0; PROTOCOL_NAME_BYTES_MAX];
    let Ok(length) = rustix::fs::getxattr(fd_path, "system.sockprotoname", &mut name) else {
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

/// Returns a socket's name: `client->server` for a connection, the address for a listener or the
/// path for a Unix socket. Empty if unknown.
pub(super) fn name(directory: &Path, kind: FdKind, inode: &str) -> String {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other sockets have no names"
    )]
    let tables: &[&str] = match kind {
        FdKind::Ipv4 => &["tcp", "udp"],
        // IPv4 connections on an IPv6 socket appear in the IPv6 table.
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

/// Returns the listening sockets of one type, by inode.
pub(super) fn listeners(directory: &Path, kind: FdKind) -> Option<HashMap<u64, Listener>> {
    let has_state =
        |line: &str, state: &str| line.split_whitespace().nth(LISTENING_COLUMN) == Some(state);
    if kind == FdKind::Unix {
        let inodes = lines(&directory.join("net/unix"))?
            .filter(|line| has_state(line, UNIX_LISTENING))
            .filter_map(|line| {
                line.split_whitespace()
                    .nth(UNIX_INODE_COLUMN)?
                    .parse::<u64>()
                    .ok()
            });
        return Some(inodes.map(|inode| (inode, Listener::Local)).collect());
    }

    // The kernel lists listening sockets first.
    let table = if kind == FdKind::Ipv6 { "tcp6" } else { "tcp" };
    let mut lines = lines(&directory.join("net").join(table))?;
    let mut rows = vec![lines.next()?];
    rows.extend(lines.take_while(|line| has_state(line, LISTENING)));
    let entries =
        TcpNetEntries::from_buf_read(rows.join("\n").as_bytes(), current_system_info()).ok()?;
    let listeners = entries.0.iter().map(|entry| {
        let address = entry.local_address;
        (entry.inode, Listener::for_ip(address.ip(), address.port()))
    });
    Some(listeners.collect())
}

/// Finds a socket by inode in a table such as `/proc/PID/net/tcp`. Also returns the table's
/// listening ports.
fn ip_entry(table: &Path, inode: &str) -> Option<(TcpNetEntry, Vec<u16>)> {
    let mut lines = lines(table)?;
    let header = lines.next()?;

    // Find the socket and collect the listening ports in a single pass. Addresses are hex-encoded
    // `IP:PORT`.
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

    // Fully parse only the matching line, by treating it as a one-row table.
    let text = format!("{header}\n{}\n", found?);
    let entries = TcpNetEntries::from_buf_read(text.as_bytes(), current_system_info()).ok()?;
    Some((entries.0.into_iter().next()?, listening_ports))
}

/// Looks up an IP socket's name by inode.
fn ip_name(table: &Path, inode: &str) -> Option<String> {
    let (entry, listening_ports) = ip_entry(table, inode)?;

    let local = format_address(entry.local_address);
    if entry.state == TcpState::Listen || entry.remote_address.port() == 0 {
        return Some(local);
    }

    // Connection names list the client first. If something is listening on the local port, the
    // remote end is the client.
    let remote = format_address(entry.remote_address);
    if listening_ports.contains(&entry.local_address.port()) {
        Some(format!("{remote}->{local}"))
    } else {
        Some(format!("{local}->{remote}"))
    }
}

fn format_address(address: SocketAddr) -> String {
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
