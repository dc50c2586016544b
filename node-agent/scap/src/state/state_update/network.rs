//! State updates for socket syscalls.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tiercel_detection::event::{Endpoint, FdKind, L4Protocol, Role};

use super::super::address::{self, Address, Tuple, format_endpoints};
use super::super::call::Call;
use super::super::descriptor::{Descriptor, Endpoints};
use super::add_fd;
use crate::file::CapturedEvent;
use crate::state::CaptureState;

/// Returned by a non-blocking `connect` that is still in progress.
const EINPROGRESS: i64 = -115;

/// Masks off the flags in a socket type.
const TYPE_MASK: i64 = 0xff;
const TYPE_STREAM: i64 = 1;
const TYPE_DATAGRAM: i64 = 2;
const TYPE_RAW: i64 = 3;

const DOMAIN_UNIX: i64 = 1;
const DOMAIN_IPV4: i64 = 2;
const DOMAIN_IPV6: i64 = 10;
const DOMAIN_NETLINK: i64 = 16;

const PROTOCOL_DEFAULT: i64 = 0;
const PROTOCOL_ICMP: i64 = 1;
const PROTOCOL_TCP: i64 = 6;
const PROTOCOL_UDP: i64 = 17;
const PROTOCOL_RAW: i64 = 255;

pub(super) fn handle_socket(state: &mut CaptureState, call: Call<'_>) {
    let Some(fd) = call.result().filter(|fd| *fd >= 0) else {
        return;
    };
    let kind = match call.number("domain") {
        Some(DOMAIN_UNIX) => FdKind::Unix,
        Some(DOMAIN_IPV4) => FdKind::Ipv4,
        Some(DOMAIN_IPV6) => FdKind::Ipv6,
        Some(DOMAIN_NETLINK) => FdKind::Netlink,
        _ => FdKind::Unknown,
    };

    let mut socket = Descriptor::new(kind);
    if socket.is_ip() {
        socket.l4 = protocol(
            call.number("type").unwrap_or(0),
            call.number("proto").unwrap_or(0),
        );
    }
    add_fd(state, call, fd, socket);
}

/// Derives the transport protocol from the arguments to `socket`. As in Falco, flags in the socket
/// type are masked off only for the default protocol.
fn protocol(socket_type: i64, protocol: i64) -> L4Protocol {
    match (protocol, socket_type) {
        (PROTOCOL_TCP | PROTOCOL_UDP | PROTOCOL_ICMP, TYPE_RAW) | (PROTOCOL_RAW, _) => {
            L4Protocol::Raw
        }
        (PROTOCOL_TCP, _) => L4Protocol::Tcp,
        (PROTOCOL_UDP, _) => L4Protocol::Udp,
        (PROTOCOL_ICMP, _) => L4Protocol::Icmp,
        (PROTOCOL_DEFAULT, socket_type) if socket_type & TYPE_MASK == TYPE_STREAM => {
            L4Protocol::Tcp
        }
        (PROTOCOL_DEFAULT, socket_type) if socket_type & TYPE_MASK == TYPE_DATAGRAM => {
            L4Protocol::Udp
        }
        _ => L4Protocol::Unknown,
    }
}

pub(super) fn handle_socketpair(state: &mut CaptureState, call: Call<'_>) {
    // If both file descriptors have the same number, the capture didn't record their real values.
    if !call.succeeded() || call.number("fd1") == call.number("fd2") {
        return;
    }
    for end in ["fd1", "fd2"] {
        add_fd(
            state,
            call,
            call.number(end).unwrap_or(-1),
            Descriptor::new(FdKind::Unix),
        );
    }
}

fn event_socket<'a>(state: &'a mut CaptureState, call: Call<'_>) -> Option<&'a mut Descriptor> {
    let fd = state.threads.get(call.event.tid)?.transient.last_fd;
    state.threads.descriptors_mut(call.event.tid)?.get_mut(fd)
}

pub(super) fn handle_bind(state: &mut CaptureState, call: Call<'_>) {
    if !call.succeeded() {
        return;
    }
    let Some(address) = call.bytes("addr").and_then(address::address) else {
        return;
    };
    let Some(socket) = event_socket(state, call) else {
        return;
    };

    socket.name = address.to_string().into();
    if let Address::Ip(endpoint) = address
        && endpoint.port > 0
    {
        socket.kind = family(endpoint);
        socket.endpoints = Endpoints::Bound(endpoint);
        socket.role = Role::Server;
    }
}

fn family(endpoint: Endpoint) -> FdKind {
    if endpoint.address.is_ipv4() {
        FdKind::Ipv4
    } else {
        FdKind::Ipv6
    }
}

/// Marks a socket as connected and sets its endpoints, if the call succeeded or is in progress.
pub(super) fn handle_connect(
    state: &mut CaptureState,
    call: Call<'_>,
    enter_event: Option<&CapturedEvent>,
) {
    let result = call.result().unwrap_or(-1);
    if result < 0 && result != EINPROGRESS {
        return;
    }
    let Some(socket) = event_socket(state, call) else {
        return;
    };

    socket.connected = true;

    match call.bytes("tuple").and_then(address::tuple) {
        Some(Tuple::Ip {
            source,
            destination,
            v6,
        }) => {
            let changed = !has_endpoints(socket, v6, source, destination);
            set_family(socket, v6);
            if changed {
                // The client comes first in a pair, and the peer of a UDP server is the client.
                let is_udp_server =
                    socket.role == Role::Server && socket.reported_l4() == L4Protocol::Udp;
                socket.endpoints = if is_udp_server {
                    Endpoints::Pair(destination, source)
                } else {
                    Endpoints::Pair(source, destination)
                };
            }
            update_name(socket);
        }
        Some(unix @ Tuple::Unix { .. }) if socket.kind == FdKind::Unix => {
            socket.name = unix.to_string().into()
        }
        Some(Tuple::Unix { .. }) => return,
        None => return set_requested_peer(socket, enter_event),
    }

    if socket.role == Role::Unknown {
        socket.role = Role::Client;
    }
}

/// Sets the peer to the address in the `connect` enter event. This is the fallback for exit events
/// without a connection tuple.
fn set_requested_peer(socket: &mut Descriptor, enter_event: Option<&CapturedEvent>) {
    let address = enter_event.and_then(|enter| address::address(enter.values.get(1)?));
    if let Some(Address::Ip(destination)) = address {
        let unknown = Endpoint {
            address: unspecified_address(destination),
            port: 0,
        };
        let source = if let Endpoints::Pair(source, _) = socket.endpoints {
            source
        } else {
            unknown
        };
        set_family(socket, destination.address.is_ipv6());
        socket.endpoints = Endpoints::Pair(source, destination);
    }
}

fn unspecified_address(peer: Endpoint) -> IpAddr {
    if peer.address.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    }
}

fn set_family(socket: &mut Descriptor, v6: bool) {
    socket.kind = if v6 { FdKind::Ipv6 } else { FdKind::Ipv4 };
}

/// Returns whether a socket already has these endpoints, in either order.
fn has_endpoints(socket: &Descriptor, v6: bool, a: Endpoint, b: Endpoint) -> bool {
    let same_family = (socket.kind == FdKind::Ipv6) == v6;
    same_family
        && (socket.endpoints == Endpoints::Pair(a, b) || socket.endpoints == Endpoints::Pair(b, a))
}

fn update_name(socket: &mut Descriptor) {
    if let Endpoints::Pair(first, second) = socket.endpoints {
        socket.name = format_endpoints(first, second).into();
    }
}

pub(super) fn handle_accept(state: &mut CaptureState, call: Call<'_>) {
    let Some(fd) = call.result().filter(|fd| *fd >= 0) else {
        return;
    };
    let Some(tuple) = call.bytes("tuple").and_then(address::tuple) else {
        return;
    };

    let mut socket = Descriptor::named(FdKind::Unix, tuple.to_string().into());
    socket.role = Role::Server;
    socket.connected = true;
    if let Tuple::Ip {
        source,
        destination,
        v6,
    } = tuple
    {
        set_family(&mut socket, v6);
        socket.l4 = L4Protocol::Tcp;
        socket.endpoints = Endpoints::Pair(source, destination);
    }
    add_fd(state, call, fd, socket);
}

/// Direction of a data transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    In,
    Out,
}

/// Updates a socket after a data transfer. Unless the socket uses TCP, the transfer may have
/// changed its peer.
pub(super) fn handle_transfer(state: &mut CaptureState, call: Call<'_>, direction: Direction) {
    if !call.succeeded() {
        return;
    }
    let tuple = call.bytes("tuple").and_then(address::tuple);

    // An unknown descriptor may be a socket that was created before the capture began.
    if event_socket(state, call).is_none() {
        infer_socket(state, call, direction, tuple.as_ref());
    }

    let Some(socket) = event_socket(state, call) else {
        return;
    };

    // A transfer marks an IP socket as connected, unless the socket is only bound to an address.
    if socket.is_ip() && !matches!(socket.endpoints, Endpoints::Bound(_)) {
        socket.connected = true;
    }

    // The peer of a TCP socket does not change.
    if !socket.name.is_empty() && socket.reported_l4() == L4Protocol::Tcp {
        return;
    }
    match tuple {
        Some(Tuple::Ip {
            source,
            destination,
            v6,
        }) if socket.is_ip() => {
            // Update a copy, because `socket` borrows from `state` and `set_peer` needs `state`
            // too.
            let mut updated = socket.clone();
            let has_new_peer = set_endpoints(&mut updated, source, destination, v6);
            if has_new_peer {
                set_peer(state, call, direction, updated);
            } else {
                *socket = updated;
            }
        }
        Some(unix @ Tuple::Unix { .. }) => {
            socket.kind = FdKind::Unix;
            socket.name = unix.to_string().into();
        }
        _ => {}
    }
}

/// Starts tracking a socket that predates the capture if the event sends to an IP address. The
/// socket is assumed to be UDP.
fn infer_socket(
    state: &mut CaptureState,
    call: Call<'_>,
    direction: Direction,
    tuple: Option<&Tuple>,
) {
    let is_send =
        direction == Direction::Out && matches!(call.row.name, "send" | "sendto" | "sendmsg");
    if let Some(Tuple::Ip { v6, .. }) = tuple.filter(|_| is_send) {
        let mut socket = Descriptor::new(if *v6 { FdKind::Ipv6 } else { FdKind::Ipv4 });
        socket.l4 = L4Protocol::Udp;
        add_fd(state, call, call.number("fd").unwrap_or(-1), socket);
    }
}

/// Copies a message's endpoints to the socket. Returns whether the peer changed.
fn set_endpoints(
    socket: &mut Descriptor,
    source: Endpoint,
    destination: Endpoint,
    v6: bool,
) -> bool {
    if has_endpoints(socket, v6, source, destination) {
        return false;
    }
    if let (Endpoints::Bound(_), IpAddr::V6(peer)) = (socket.endpoints, destination.address) {
        // Mimic a Falco quirk: a bound socket's port is stored at the offset where other sockets
        // store the peer address, so the first two bytes of the address overwrite the port.
        let [low, high, ..] = peer.octets();
        socket.endpoints = Endpoints::Bound(Endpoint {
            port: u16::from_le_bytes([low, high]),
            ..source
        });
        socket.l4 = L4Protocol::Unknown;
        socket.name = format_endpoints(source, destination).into();
        return false;
    }
    set_family(socket, v6);
    socket.endpoints = Endpoints::Pair(source, destination);
    true
}

/// Sets a non-TCP socket's peer and role after it sends or receives a message.
///
/// `updated` is a copy of the socket with the message's endpoints. It replaces the stored socket.
fn set_peer(
    state: &mut CaptureState,
    call: Call<'_>,
    direction: Direction,
    mut updated: Descriptor,
) {
    if updated.l4 == L4Protocol::Unknown {
        updated.l4 = L4Protocol::Udp;
    }
    let Endpoints::Pair(source, destination) = updated.endpoints else {
        return;
    };

    let (source, destination) = state.interfaces.fill_unspecified(source, destination);

    if updated.role == Role::Unknown {
        updated.role = infer_role(state, call.event.tid, source, direction);
    }
    // The client comes first in a pair, so swap the endpoints if the message came from the server.
    updated.endpoints = match (direction, updated.role) {
        (Direction::In, Role::Client) | (Direction::Out, Role::Server) => {
            Endpoints::Pair(destination, source)
        }
        _ => Endpoints::Pair(source, destination),
    };
    update_name(&mut updated);
    if let Some(socket) = event_socket(state, call) {
        *socket = updated;
    }
}

/// Guesses a socket's role from its first message: servers receive first, and clients send first.
///
/// For IPv6, this mimics Falco, which reinterprets bytes 8 to 11 of the source address as two ports
/// and compares them with the ports of the thread's IPv4 sockets.
fn infer_role(state: &CaptureState, tid: i64, source: Endpoint, direction: Direction) -> Role {
    let by_direction = if direction == Direction::In {
        Role::Server
    } else {
        Role::Client
    };
    let IpAddr::V6(address) = source.address else {
        return by_direction;
    };

    let octets = address.octets();
    let [assumed_client_port, assumed_server_port] =
        [8, 10].map(|at| u16::from_le_bytes([octets[at], octets[at + 1]]));

    let mut is_server = false;
    let mut is_client = false;
    let table = state.threads.descriptors(tid);
    let descriptors = table.iter().flat_map(|table| table.iter());
    for socket in descriptors.filter(|descriptor| descriptor.kind == FdKind::Ipv4) {
        // A socket without endpoints is treated as using port 0 at both ends.
        let (client_port, server_port) = match socket.endpoints {
            Endpoints::None => (Some(0), 0),
            Endpoints::Bound(local) => (None, local.port),
            Endpoints::Pair(source, destination) => (Some(source.port), destination.port),
        };
        is_server |= server_port == assumed_server_port;
        is_client |= client_port == Some(assumed_client_port);
    }

    match (is_server, is_client) {
        (true, true) => by_direction,
        (true, false) => Role::Server,
        (false, _) => Role::Client,
    }
}
