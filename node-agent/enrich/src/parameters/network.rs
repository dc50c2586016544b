//! Events for socket syscalls.

use tiercel_agent_capture::kernel_event::{Address, CONNECT_INTERRUPTED, Network, SocketObject};
use tiercel_alert::Text;
use tiercel_detection::event::flags::{
    FILE_FLAGS, SHUTDOWN_HOW, SOCKET_FAMILIES, ppm_descriptor_flags,
};
use tiercel_detection::event::{
    Endpoint, EventKind, FileDescriptor, L4Protocol, Parameter, Parameters, Role, Trust, kinds,
};

use super::{
    EventPayload, ParameterContext, bytes, choice, empty, errno, flags, hex, int, missing, new_fd,
    no_descriptor, resolved_fd, signed, text_or_null, uint, unknown_descriptor, unsigned,
};
use crate::sockets::{self, AF_UNIX, SOCK_STREAM, SocketState};
use crate::uploads::Amounts;

/// The result of a `connect` that hasn't completed yet (`-EINPROGRESS`). The socket is treated as
/// connected.
const IN_PROGRESS: i64 = -115;

/// The send flag that connects the socket and sends the data in the first packet.
const MSG_FASTOPEN: u32 = 0x2000_0000;

/// Flags in the type argument of socket(2): `SOCK_NONBLOCK` and `SOCK_CLOEXEC`.
const SOCKET_FLAGS: u32 = 0o2_004_000;

/// Builds a socket syscall event.
pub(crate) fn network(
    kind: EventKind,
    call: &Network,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    // If the kernel is still connecting in the background, report `EINPROGRESS`.
    let in_progress = continues_connecting(kind, call).then(|| Network {
        result: IN_PROGRESS,
        ..call.clone()
    });
    let call = in_progress.as_ref().unwrap_or(call);

    let (parameters, fd) = match kind {
        kinds::SOCKET => socket(call, context),
        kinds::CONNECT => connect(call, context),
        kinds::ACCEPT | kinds::ACCEPT4 => accept(kind, call, context),
        kinds::BIND => bind(call, context),
        kinds::LISTEN => listen(call, context),
        kinds::SENDTO | kinds::SENDMSG | kinds::SENDMMSG => send(kind, call, context),
        kinds::RECVFROM | kinds::RECVMSG | kinds::RECVMMSG => receive(kind, call, context),
        _ => other_call(kind, call, context),
    };

    let trust = match &call.socket {
        Some(socket) if !depends_on_user_memory(kind, call, socket) => Trust::Kernel,
        Some(_) | None => Trust::User,
    };
    EventPayload {
        kind,
        result: Some(call.result),
        parameters,
        fd: Some(fd),
        trust,
    }
}

/// Builds an `upload` event. It has no descriptor number, because the socket may be closed.
pub(crate) fn upload(socket: &SocketObject, amounts: Amounts) -> EventPayload {
    let state = SocketState {
        role: Role::Client,
        peer: connected_peer(socket),
        connected: true,
    };
    EventPayload {
        kind: kinds::UPLOAD,
        result: None,
        parameters: vec![
            unsigned("bytes", amounts.bytes),
            unsigned("total", amounts.total),
            unsigned("tree_total", amounts.tree_total),
        ],
        fd: Some(sockets::descriptor(-1, socket, state)),
        trust: Trust::Kernel,
    }
}

/// Returns whether a TCP connection attempt continues after `connect` returns. This happens when a
/// signal interrupts the call or an io_uring request is canceled.
fn continues_connecting(kind: EventKind, call: &Network) -> bool {
    let is_tcp = |socket| sockets::protocol(socket) == L4Protocol::Tcp;
    kind == kinds::CONNECT
        && CONNECT_INTERRUPTED.contains(&call.result)
        && call.socket.as_ref().is_some_and(is_tcp)
}

/// Returns whether the event's address was read from user memory, where another thread could have
/// changed or removed it. The kernel's socket has the address only if it was bound or connected.
fn depends_on_user_memory(kind: EventKind, call: &Network, socket: &SocketObject) -> bool {
    let has_failed = call.result < 0 && call.result != IN_PROGRESS;
    let has_peer = match socket.family {
        AF_UNIX => socket.remote.is_some(),
        _ => connected_peer(socket).is_some(),
    };

    match kind {
        kinds::CONNECT => has_failed || !has_peer,
        kinds::BIND => has_failed,
        kinds::SENDTO
        | kinds::SENDMSG
        | kinds::SENDMMSG
        | kinds::RECVFROM
        | kinds::RECVMSG
        | kinds::RECVMMSG => socket.kind != SOCK_STREAM || !has_peer,
        _ => false,
    }
}

fn connected_peer(socket: &SocketObject) -> Option<Endpoint> {
    sockets::endpoint(socket.remote.as_ref()).filter(|endpoint| endpoint.port != 0)
}

fn socket(call: &Network, context: &mut ParameterContext<'_>) -> (Parameters, FileDescriptor) {
    let fd = match &call.socket {
        Some(socket) if call.result >= 0 => {
            context.sockets.remove(socket);
            sockets::descriptor(call.result, socket, SocketState::default())
        }
        _ => no_descriptor(),
    };

    let [domain, socket_type, protocol, ..] = call.arguments.map(uint);
    let parameters = vec![
        new_fd("fd", call.result, &fd),
        choice("domain", u64::from(domain), SOCKET_FAMILIES),
        unsigned("type", u64::from(socket_type)),
        unsigned("proto", u64::from(protocol)),
        flags(
            "flags",
            ppm_descriptor_flags(socket_type & SOCKET_FLAGS),
            FILE_FLAGS,
        ),
    ];
    (parameters, fd)
}

/// Builds the parameters and descriptor for `connect`. The peer comes from the kernel if the call
/// succeeded, and from the requested address otherwise.
fn connect(call: &Network, context: &mut ParameterContext<'_>) -> (Parameters, FileDescriptor) {
    let (fd, tuple) = match &call.socket {
        Some(socket) => connect_socket(call, socket, context),
        None => (unknown_descriptor(i64::from(call.fd)), None),
    };
    let parameters = vec![
        errno("res", call.result),
        text_or_null("tuple", tuple),
        resolved_fd("fd", i64::from(call.fd), &fd),
        address_or_empty("addr", call.address_argument.as_ref()),
    ];
    (parameters, fd)
}

/// Updates a socket's state after `connect`. Returns its descriptor and the `tuple` parameter
/// value.
fn connect_socket(
    call: &Network,
    socket: &SocketObject,
    context: &mut ParameterContext<'_>,
) -> (FileDescriptor, Option<String>) {
    // A non-blocking connect that is still in progress counts as connected.
    let connected = call.result >= 0 || call.result == IN_PROGRESS;

    let requested = sockets::endpoint(call.address_argument.as_ref());
    let peer = connected_peer(socket).filter(|_| connected).or(requested);
    let state = SocketState {
        role: Role::Client,
        peer,
        connected,
    };

    let mut fd = sockets::descriptor(i64::from(call.fd), socket, state);
    let tuple = match socket.family {
        AF_UNIX => Some(sockets::format_unix_tuple(
            socket,
            call.address_argument.as_ref(),
        )),
        _ => sockets::format_tuple(sockets::endpoint(socket.local.as_ref()), peer),
    };
    if socket.family == AF_UNIX && connected {
        fd.name = tuple.clone().unwrap_or_default().into();
        // The program may have connected through a symlink, so add the server's bound path as an
        // alias.
        let bound: Text = sockets::format_unix_tuple(socket, socket.remote.as_ref()).into();
        if socket.remote.is_some() && bound != fd.name {
            fd.aliases.push(bound);
        }
    }

    if connected {
        // The peer is part of the descriptor's name.
        fd.name_changed = set_state(socket, state, context);
    }
    (fd, tuple)
}

/// Stores a socket's state and returns whether its peer changed.
fn set_state(
    socket: &SocketObject,
    state: SocketState,
    context: &mut ParameterContext<'_>,
) -> bool {
    let peer_changed = context
        .sockets
        .get(socket)
        .is_none_or(|previous| previous.peer != state.peer);
    context.sockets.set(socket, state);
    peer_changed
}

/// Builds the parameters for `accept` and the new connection's descriptor.
fn accept(
    kind: EventKind,
    call: &Network,
    context: &mut ParameterContext<'_>,
) -> (Parameters, FileDescriptor) {
    let (fd, tuple) = match &call.socket {
        Some(socket) if call.result >= 0 => {
            let peer = sockets::endpoint(socket.remote.as_ref());
            let state = SocketState {
                role: Role::Server,
                peer,
                connected: true,
            };
            context.sockets.set(socket, state);
            let fd = FileDescriptor {
                name_changed: true,
                ..sockets::descriptor(call.result, socket, state)
            };
            let tuple = fd.name.to_string();
            (fd, Some(tuple).filter(|tuple| !tuple.is_empty()))
        }
        _ => (no_descriptor(), None),
    };

    let mut parameters: Parameters =
        vec![new_fd("fd", call.result, &fd), text_or_null("tuple", tuple)];
    parameters.extend(["queuepct", "queuelen", "queuemax"].map(missing));
    if kind == kinds::ACCEPT4 {
        parameters.push(hex("flags", u64::from(uint(call.arguments[3]))));
    }
    (parameters, fd)
}

/// Builds the parameters and descriptor for `bind`.
fn bind(call: &Network, context: &mut ParameterContext<'_>) -> (Parameters, FileDescriptor) {
    let number = i64::from(call.fd);

    let local = call
        .socket
        .as_ref()
        .and_then(|socket| socket.local.as_ref());
    let actual = local.filter(|_| call.result >= 0);
    let given = actual.or(call.address_argument.as_ref());

    let fd = match &call.socket {
        Some(socket) if call.result >= 0 => bind_socket(number, socket, given, context),
        Some(socket) => sockets::descriptor(number, socket, SocketState::default()),
        None => unknown_descriptor(number),
    };
    let parameters = vec![
        errno("res", call.result),
        address_or_empty("addr", given),
        resolved_fd("fd", number, &fd),
    ];
    (parameters, fd)
}

/// Updates a socket's state after a successful `bind` and returns its descriptor. A socket bound to
/// a specific port is considered a server.
fn bind_socket(
    number: i64,
    socket: &SocketObject,
    given: Option<&Address>,
    context: &mut ParameterContext<'_>,
) -> FileDescriptor {
    // Port 0 means that the kernel picked the port.
    let is_server = sockets::endpoint(given).is_some_and(|endpoint| endpoint.port != 0);
    let state = SocketState {
        role: if is_server {
            Role::Server
        } else {
            Role::Unknown
        },
        ..SocketState::default()
    };
    context.sockets.set(socket, state);

    let mut fd = sockets::descriptor(number, socket, state);

    // If no port was specified, name the socket after the requested address.
    if !is_server {
        let address = given.and_then(sockets::format_address);
        fd.name = address.unwrap_or_default().into();
    }
    fd.name_changed = !fd.name.is_empty();
    fd
}

fn listen(call: &Network, context: &mut ParameterContext<'_>) -> (Parameters, FileDescriptor) {
    let number = i64::from(call.fd);
    let fd = match &call.socket {
        Some(socket) => {
            let state = SocketState {
                role: Role::Server,
                ..SocketState::default()
            };
            if call.result >= 0 {
                context.sockets.set(socket, state);
            }
            let mut fd = sockets::descriptor(number, socket, state);
            if socket.family == AF_UNIX {
                fd.aliases
                    .push(sockets::format_unix_tuple(socket, None).into());
            }
            fd
        }
        None => unknown_descriptor(number),
    };

    let parameters = vec![
        errno("res", call.result),
        resolved_fd("fd", number, &fd),
        signed("backlog", i64::from(int(call.arguments[1]))),
    ];
    (parameters, fd)
}

/// Builds the parameters and descriptor for `sendto`, `sendmsg` and `sendmmsg`.
fn send(
    kind: EventKind,
    call: &Network,
    context: &mut ParameterContext<'_>,
) -> (Parameters, FileDescriptor) {
    let peer = sockets::endpoint(call.address_argument.as_ref());
    // The flags are the third argument to `sendmsg` and the fourth to the other calls.
    let flags = if kind == kinds::SENDMSG {
        call.arguments[2]
    } else {
        call.arguments[3]
    };

    // With TCP Fast Open, the call also connects the socket.
    let fd = match &call.socket {
        Some(socket)
            if uint(flags) & MSG_FASTOPEN != 0 && sockets::protocol(socket) == L4Protocol::Tcp =>
        {
            fast_open_descriptor(call, socket, peer, context)
        }
        _ => transfer_descriptor(call, peer, context),
    };

    let tuple = peer.and_then(|peer| {
        let local = call
            .socket
            .as_ref()
            .and_then(|socket| sockets::endpoint(socket.local.as_ref()));
        sockets::format_tuple(local, Some(peer))
    });

    let res = errno("res", call.result);
    let data = bytes("data", &call.data);
    let fd_parameter = resolved_fd("fd", i64::from(call.fd), &fd);
    let size = size(kind, call);
    let tuple = text_or_null("tuple", tuple);

    // Falco's parameter order varies by syscall.
    let parameters = match kind {
        kinds::SENDMMSG => vec![res, fd_parameter, size, data, tuple],
        _ => vec![res, data, fd_parameter, size, tuple],
    };
    (parameters, fd)
}

/// Builds the parameters and descriptor for `recvfrom`, `recvmsg` and `recvmmsg`.
fn receive(
    kind: EventKind,
    call: &Network,
    context: &mut ParameterContext<'_>,
) -> (Parameters, FileDescriptor) {
    let fd = transfer_descriptor(
        call,
        sockets::endpoint(call.address_argument.as_ref()),
        context,
    );

    // The tuple is a datagram's source and destination, so it doesn't apply to TCP.
    let tuple = match &fd.socket {
        Some(socket) if socket.protocol != L4Protocol::Tcp && socket.remote.is_some() => {
            sockets::format_tuple(socket.remote, socket.local)
        }
        _ => None,
    };

    let res = errno("res", call.result);
    let data = bytes("data", &call.data);
    let fd_parameter = resolved_fd("fd", i64::from(call.fd), &fd);
    let size = size(kind, call);
    let tuple = text_or_null("tuple", tuple);
    let control = || missing("msgcontrol");

    // Falco's parameter order varies by syscall.
    let parameters = match kind {
        kinds::RECVFROM => vec![res, data, tuple, fd_parameter, size],
        kinds::RECVMSG => vec![res, size, data, tuple, control(), fd_parameter],
        _ => vec![res, fd_parameter, size, data, tuple, control()],
    };
    (parameters, fd)
}

/// Returns the descriptor for a TCP Fast Open send, which also connects the socket.
fn fast_open_descriptor(
    call: &Network,
    socket: &SocketObject,
    peer: Option<Endpoint>,
    context: &mut ParameterContext<'_>,
) -> FileDescriptor {
    if call.result < 0 && call.result != IN_PROGRESS {
        return transfer_descriptor(call, None, context);
    }

    let state = SocketState {
        role: Role::Client,
        peer: connected_peer(socket).or(peer),
        connected: true,
    };
    let name_changed = set_state(socket, state, context);
    FileDescriptor {
        name_changed,
        ..sockets::descriptor(i64::from(call.fd), socket, state)
    }
}

/// Returns the descriptor for a send or receive. For non-TCP sockets, a successful call also
/// records `peer` as the latest peer.
fn transfer_descriptor(
    call: &Network,
    peer: Option<Endpoint>,
    context: &mut ParameterContext<'_>,
) -> FileDescriptor {
    let number = i64::from(call.fd);
    let Some(socket) = &call.socket else {
        return unknown_descriptor(number);
    };

    let previous = context.sockets.get_or_infer(socket);
    let has_new_peer =
        peer.is_some() && sockets::protocol(socket) != L4Protocol::Tcp && call.result >= 0;
    if !has_new_peer {
        return sockets::descriptor(number, socket, previous);
    }

    // Assume that a socket with an unknown role is a client.
    let role = if previous.role == Role::Unknown {
        Role::Client
    } else {
        previous.role
    };
    let state = SocketState {
        role,
        peer,
        connected: previous.connected,
    };
    context.sockets.set(socket, state);
    FileDescriptor {
        name_changed: previous.peer != peer,
        ..sockets::descriptor(number, socket, state)
    }
}

fn other_call(
    kind: EventKind,
    call: &Network,
    context: &mut ParameterContext<'_>,
) -> (Parameters, FileDescriptor) {
    let fd = transfer_descriptor(call, None, context);
    let number = i64::from(call.fd);
    let parameters = match kind {
        kinds::SHUTDOWN => {
            vec![
                errno("res", call.result),
                resolved_fd("fd", number, &fd),
                choice("how", uint(call.arguments[1]).into(), SHUTDOWN_HOW),
            ]
        }
        _ => vec![errno("res", call.result), resolved_fd("fd", number, &fd)],
    };
    (parameters, fd)
}

/// Returns the requested size if the call has a size argument, and the transferred size otherwise.
fn size(kind: EventKind, call: &Network) -> Parameter {
    let size = match kind {
        kinds::SENDTO | kinds::RECVFROM => Some(call.arguments[2]),
        kinds::SENDMSG => u64::try_from(call.result).ok(),
        kinds::RECVMSG => Some(u64::try_from(call.result).unwrap_or(0)),
        // `sendmmsg` and `recvmmsg` return a number of messages.
        _ => None,
    };
    size.map_or_else(|| missing("size"), |size| unsigned("size", size))
}

fn address_or_empty(name: &'static str, address: Option<&Address>) -> Parameter {
    match address.and_then(sockets::format_address) {
        Some(address) => super::text(name, address),
        None => empty(name),
    }
}
