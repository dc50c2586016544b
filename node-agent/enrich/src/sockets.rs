//! Tracks socket state and builds the `fd.*` fields for socket events.
//!
//! Kernel events include a socket's addresses, but omit two things: which side initiated the
//! connection, and the previous peer of an unconnected UDP socket. This module tracks both by
//! socket inode.

use std::collections::VecDeque;
use std::net::IpAddr;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use tiercel_agent_capture::kernel_event::{Address, Network, SocketObject};
use tiercel_alert::Text;
use tiercel_detection::event::{
    Endpoint, FdKind, FileDescriptor, L4Protocol, Role, Socket, kind_for_syscall, kinds,
};

/// Maximum number of tracked sockets; the oldest is evicted first.
const SOCKETS_MAX: usize = 65_536;

/// The start of Linux's default ephemeral port range (`net.ipv4.ip_local_port_range`).
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// Address families from `socket.h`.
pub(super) const AF_UNIX: u16 = 1;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;
const AF_NETLINK: u16 = 16;

/// Socket types from `socket.h`.
pub(super) const SOCK_STREAM: u16 = 1;
const SOCK_DGRAM: u16 = 2;
const SOCK_RAW: u16 = 3;

/// Socket state accumulated from earlier syscalls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SocketState {
    pub(super) role: Role,
    /// The latest peer.
    pub(super) peer: Option<Endpoint>,
    /// Whether the socket was connected or accepted.
    pub(super) connected: bool,
}

/// Socket state, keyed by inode number.
#[derive(Debug, Default)]
pub(super) struct SocketTable {
    states: FxHashMap<u64, SocketState>,
    insertion_order: VecDeque<u64>,
}

impl SocketTable {
    pub(super) fn get(&self, socket: &SocketObject) -> Option<SocketState> {
        self.states.get(&socket.inode).copied()
    }

    /// Returns a socket's state, inferring it from the addresses if the socket isn't tracked.
    pub(super) fn get_or_infer(&self, socket: &SocketObject) -> SocketState {
        self.get(socket).unwrap_or_else(|| infer(socket))
    }

    pub(super) fn set(&mut self, socket: &SocketObject, state: SocketState) {
        if socket.inode == 0 {
            return;
        }
        if self.states.insert(socket.inode, state).is_none() {
            self.insertion_order.push_back(socket.inode);
        }
        if self.insertion_order.len() > SOCKETS_MAX
            && let Some(oldest) = self.insertion_order.pop_front()
        {
            self.states.remove(&oldest);
        }
    }

    /// Clears stale state when a socket's inode number is reused.
    pub(super) fn remove(&mut self, socket: &SocketObject) {
        self.states.remove(&socket.inode);
    }
}

/// Returns the file descriptor type. As in Falco, an IPv6 socket with an IPv4 peer is treated as
/// IPv4.
pub(super) fn kind(socket: &SocketObject, peer: Option<Endpoint>) -> FdKind {
    match socket.family {
        AF_UNIX => FdKind::Unix,
        AF_NETLINK => FdKind::Netlink,
        AF_INET => FdKind::Ipv4,
        AF_INET6 => {
            let end = peer.or_else(|| endpoint(socket.local.as_ref()));
            match end.map(|end| end.address) {
                Some(IpAddr::V4(address)) if !address.is_unspecified() => FdKind::Ipv4,
                Some(IpAddr::V4(_) | IpAddr::V6(_)) | None => FdKind::Ipv6,
            }
        }
        _ => FdKind::Unknown,
    }
}

/// Returns a socket's transport protocol.
pub(super) fn protocol(socket: &SocketObject) -> L4Protocol {
    const ICMP: u16 = 1;
    const TCP: u16 = 6;
    const UDP: u16 = 17;
    const ICMPV6: u16 = 58;
    const MPTCP: u16 = 262;

    if !matches!(socket.family, AF_INET | AF_INET6) {
        return L4Protocol::Unknown;
    }
    match (socket.kind, socket.protocol) {
        (SOCK_RAW, _) => L4Protocol::Raw,
        (_, ICMP | ICMPV6) => L4Protocol::Icmp,
        (_, TCP | MPTCP) | (SOCK_STREAM, 0) => L4Protocol::Tcp,
        (_, UDP) | (SOCK_DGRAM, 0) => L4Protocol::Udp,
        _ => L4Protocol::Unknown,
    }
}

/// Extracts the IP address and port from a socket address.
pub(super) fn endpoint(address: Option<&Address>) -> Option<Endpoint> {
    match address? {
        Address::Ip(address, port) => Some(Endpoint {
            address: address.to_canonical(),
            port: *port,
        }),
        Address::Unix(_) | Address::Other(_) => None,
    }
}

/// Formats an address as in `evt.arg.addr`.
pub(super) fn format_address(address: &Address) -> Option<String> {
    match address {
        Address::Ip(..) => endpoint(Some(address)).map(|end| end.to_string()),
        Address::Unix(path) => Some(path.to_string()),
        Address::Other(_) => None,
    }
}

/// Formats a connection as `source->destination`.
pub(super) fn format_tuple(from: Option<Endpoint>, to: Option<Endpoint>) -> Option<String> {
    let to = to?;
    let from = from.unwrap_or(Endpoint {
        address: unspecified_like(to.address),
        port: 0,
    });
    Some(format!("{from}->{to}"))
}

/// Formats a Unix socket as the kernel addresses of both ends, followed by the server's path.
pub(super) fn format_unix_tuple(socket: &SocketObject, given: Option<&Address>) -> String {
    let path = [given, socket.remote.as_ref(), socket.local.as_ref()]
        .into_iter()
        .flatten()
        .find_map(|address| {
            let Address::Unix(path) = address else {
                return None;
            };
            (!path.is_empty()).then(|| path.clone())
        });
    let [own, peer] = socket.unix_pointers;
    format!("{own:x}->{peer:x} {}", path.as_deref().unwrap_or_default())
}

/// Builds the `fd.*` fields for a socket. The transport protocol is omitted unless the socket is
/// known to be a client or a server. Falco does the same, and rules depend on it.
pub(super) fn descriptor(number: i64, socket: &SocketObject, state: SocketState) -> FileDescriptor {
    let local = endpoint(socket.local.as_ref());
    let is_ip = matches!(socket.family, AF_INET | AF_INET6);
    let protocol = if state.role == Role::Unknown {
        L4Protocol::Unknown
    } else {
        protocol(socket)
    };

    FileDescriptor {
        number,
        kind: Some(kind(socket, state.peer)),
        name: name(socket, state, local),
        inode: socket.inode,
        socket: is_ip.then_some(Socket {
            protocol,
            role: state.role,
            local,
            remote: state.peer,
            connected: state.connected,
            remote_name: None,
            server_is_local: None,
        }),
        ..FileDescriptor::default()
    }
}

/// Returns a socket's `fd.name`. Connection names list the client first.
fn name(socket: &SocketObject, state: SocketState, local: Option<Endpoint>) -> Text {
    let text = match socket.family {
        AF_INET | AF_INET6 => match (state.role, state.peer) {
            (Role::Server, Some(peer)) => format_tuple(Some(peer), local),
            (Role::Client | Role::Unknown, Some(peer)) => format_tuple(local, Some(peer)),
            (Role::Server, None) => local.map(|end| end.to_string()),
            (Role::Client | Role::Unknown, None) => None,
        },
        AF_UNIX if state.connected => Some(format_unix_tuple(socket, None)),
        _ => None,
    };
    text.unwrap_or_default().into()
}

/// Infers the state of an untracked socket, such as one opened before capture started. The side
/// with an ephemeral port is assumed to be the client.
fn infer(socket: &SocketObject) -> SocketState {
    let local = endpoint(socket.local.as_ref());
    let peer = endpoint(socket.remote.as_ref()).filter(|end| end.port != 0);
    let is_ephemeral = |end: Endpoint| end.port >= FIRST_EPHEMERAL_PORT;
    let role = match (local.map(is_ephemeral), peer.map(is_ephemeral)) {
        (Some(true), Some(false)) => Role::Client,
        (Some(false), Some(true)) => Role::Server,
        _ => Role::Unknown,
    };

    let [_, unix_peer] = socket.unix_pointers;
    let connected = peer.is_some() || (socket.family == AF_UNIX && unix_peer != 0);
    SocketState {
        role,
        peer,
        connected,
    }
}

fn unspecified_like(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(std::net::Ipv6Addr::UNSPECIFIED),
    }
}

/// The kind of socket that a process accepts connections on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Listener {
    /// A Unix socket or an ephemeral loopback port. Applications behind a web server use these,
    /// but so do build tools, editors and system daemons.
    Local,
    Network,
}

impl Listener {
    pub(crate) fn for_ip(address: IpAddr, port: u16) -> Self {
        if address.to_canonical().is_loopback() && port >= FIRST_EPHEMERAL_PORT {
            Self::Local
        } else {
            Self::Network
        }
    }

    pub(crate) fn from_call(call: &Network) -> Option<Self> {
        if call.result < 0 || kind_for_syscall(call.syscall) != Some(kinds::LISTEN) {
            return None;
        }
        match call.socket.as_ref()?.local {
            Some(Address::Ip(address, port)) => Some(Self::for_ip(address, port)),
            _ => Some(Self::Local),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_socket_is_evicted() {
        let socket = |inode| SocketObject {
            inode,
            ..SocketObject::default()
        };
        let mut table = SocketTable::default();
        for inode in (1..).take(SOCKETS_MAX + 1) {
            table.set(&socket(inode), SocketState::default());
        }
        assert!(table.get(&socket(1)).is_none() && table.get(&socket(2)).is_some());
    }

    #[test]
    fn multipath_tcp_is_tcp() {
        let socket = SocketObject {
            family: AF_INET,
            kind: SOCK_STREAM,
            protocol: 262,
            ..SocketObject::default()
        };
        assert_eq!(protocol(&socket), L4Protocol::Tcp);
    }
}
