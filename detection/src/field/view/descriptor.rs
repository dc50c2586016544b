//! Reads the fields `fd.*`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::super::{Argument, FieldId, FieldRef, Value};
use super::event_view::EventView;
use super::on_demand;
use crate::event::{Endpoint, EventKind, FdKind, FileDescriptor, L4Protocol, Role, Socket, kinds};

/// The descriptor that stands for the current directory.
const AT_FDCWD: i64 = -100;

/// Returns the value of a field `fd.*`, or `None` if the event does not have it.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields of the class are never set"
)]
pub(super) fn value<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    let id = field.id;

    // Most of these fields have a value even if the event has no descriptor.
    match id {
        FieldId::FdCipName | FieldId::FdSipName | FieldId::FdLipName | FieldId::FdRipName => {
            return on_demand::host_name(view, id);
        }
        FieldId::FdTypes => return types(view, &field.argument),
        FieldId::FdName => return name(view).map(Value::text),
        FieldId::FdDirectory => return directory(view).map(Value::text),
        FieldId::FdTypechar => return type_character(view).map(Value::text),
        FieldId::FdContainername => return in_container(view, name(view)?),
        FieldId::FdContainerdirectory => return in_container(view, directory(view)?),
        FieldId::FdNameraw => return raw_name(view).map(Value::text),
        _ => {}
    }

    // These fields need only the number of the descriptor, which a failed call has too.
    let fd = view.event.fd.as_ref()?;
    let number = number(fd);
    match id {
        FieldId::FdNum => return Some(Value::Signed(number)),
        // `fd.uid` is no user ID. It identifies the descriptor, together with its thread.
        FieldId::FdUid => return Some(Value::owned(format!("{}{number}", view.event.thread_id))),
        _ => {}
    }

    // The other fields need a descriptor whose type is known.
    let kind = fd.kind?;
    Some(match id {
        FieldId::FdType => Value::text(kind.name()),
        FieldId::FdFilename if kind == FdKind::File => Value::text(file_name(name(view)?)),
        FieldId::FdL4proto => Value::text(protocol(fd)),
        FieldId::FdSockfamily => Value::text(family(kind)?),
        FieldId::FdIsServer => Value::Bool(fd.socket.as_ref().is_some_and(is_server)),
        FieldId::FdConnected => {
            Value::Bool(fd.socket.as_ref().is_some_and(|socket| socket.connected))
        }
        FieldId::FdNameChanged => Value::Bool(fd.name_changed),
        FieldId::FdDev => Value::owned(format!("{:X}", fd.device)),
        // These are the macros `major` and `minor` of glibc.
        FieldId::FdDevMajor => {
            Value::Signed(((fd.device >> 8 & 0xfff) | (fd.device >> 32 & !0xfff)).cast_signed())
        }
        FieldId::FdDevMinor => {
            Value::Signed(((fd.device & 0xff) | (fd.device >> 12 & 0xffff_ff00)).cast_signed())
        }
        FieldId::FdIno => Value::Signed(fd.inode.cast_signed()),
        FieldId::FdIsUpperLayer => Value::Bool(fd.upper_layer),
        FieldId::FdIsLowerLayer => Value::Bool(fd.lower_layer),
        // As in Falco, outputs print a placeholder for a network, if the socket has that end.
        // Conditions get the address from the function `network` instead.
        FieldId::FdCnet | FieldId::FdSnet | FieldId::FdLnet | FieldId::FdRnet => {
            value_of_end(fd.socket.as_ref()?, id)?;
            Value::text("<IPNET>")
        }
        _ => return value_of_end(fd.socket.as_ref()?, id),
    })
}

/// Returns the number of the descriptor. As in Falco, it is -1 for every failed call.
pub(super) fn number(fd: &FileDescriptor) -> i64 {
    if fd.number == AT_FDCWD {
        fd.number
    } else {
        fd.number.max(-1)
    }
}

/// Returns the address for comparisons with networks.
pub(super) fn network<'a>(view: EventView<'a>, id: FieldId) -> Option<Value<'a>> {
    let fd = view.event.fd.as_ref().filter(|fd| fd.kind.is_some())?;
    value_of_end(fd.socket.as_ref()?, id)
}

/// Returns `0.0.0.0` or `::` for an IP socket that is neither bound nor connected.
pub(super) fn unspecified_address(view: EventView<'_>) -> Option<IpAddr> {
    let fd = view.event.fd.as_ref()?;
    fd.socket
        .as_ref()
        .filter(|socket| socket.local.is_none() && socket.remote.is_none())?;
    match fd.kind {
        Some(FdKind::Ipv4) => Some(Ipv4Addr::UNSPECIFIED.into()),
        Some(FdKind::Ipv6) => Some(Ipv6Addr::UNSPECIFIED.into()),
        _ => None,
    }
}

/// Returns the address, port or service name of the end of a socket that the field is about.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the caller handles the other fields"
)]
fn value_of_end<'a>(socket: &Socket, id: FieldId) -> Option<Value<'a>> {
    let address = |end: Option<Endpoint>| end.map(|end| Value::Address(end.address));
    let port = |end: Option<Endpoint>| end.map(|end| Value::Unsigned(end.port.into()));
    let service = |end: Option<Endpoint>| end.map(service_name);

    // The letter after `Fd` names the end: client, server, local or remote. The fields for the
    // local and the remote end are missing unless the socket has a peer and a known role.
    let known = |end| socket.if_ends_are_known(end);

    match id {
        FieldId::FdCip | FieldId::FdCnet => address(socket.client()),
        FieldId::FdSip | FieldId::FdSnet => address(socket.server()),
        FieldId::FdLip | FieldId::FdLnet => address(known(socket.local)),
        FieldId::FdRip | FieldId::FdRnet => address(known(socket.remote)),
        FieldId::FdCport => port(socket.client()),
        FieldId::FdSport => port(socket.server()),
        FieldId::FdLport => port(known(socket.local)),
        FieldId::FdRport => port(known(socket.remote)),
        // The `proto` fields are names of services. A socket that is neither bound nor connected
        // has an empty name for the client, provided that its role is known.
        FieldId::FdCproto if socket.local.is_none() && socket.remote.is_none() => {
            (socket.role != Role::Unknown).then(|| Value::text(""))
        }
        // As in Falco, the service names are empty for a socket that only listens.
        FieldId::FdCproto | FieldId::FdSproto if socket.remote.is_none() => {
            socket.server().map(|_| Value::text(""))
        }
        FieldId::FdCproto => service(socket.client()),
        FieldId::FdSproto => service(socket.server()),
        FieldId::FdLproto => service(known(socket.local)),
        FieldId::FdRproto => service(known(socket.remote)),
        _ => None,
    }
}

/// Returns the port number as the name of its service, as Falco does by default.
fn service_name<'a>(end: Endpoint) -> Value<'a> {
    Value::owned(end.port.to_string())
}

fn is_server(socket: &Socket) -> bool {
    socket
        .server_is_local
        .unwrap_or(socket.role == Role::Server)
}

/// Returns the types of all open descriptors without duplicates, or the type of one descriptor.
fn types<'a>(view: EventView<'a>, argument: &Argument) -> Option<Value<'a>> {
    if !view.schema().has_fd {
        return None;
    }
    let Some(details) = view.details() else {
        return on_demand::descriptor_kinds(view, argument);
    };

    let kinds = details.fd_kinds.iter().map(|kind| Value::text(kind.name()));
    match argument {
        Argument::None => {
            Some(Value::List(kinds.collect())).filter(|_| !details.fd_kinds.is_empty())
        }
        Argument::Index(fd) => {
            let (kind, _) = details.standard.get(usize::try_from(*fd).ok()?)?.as_ref()?;
            Some(Value::List(vec![Value::text(kind.name())]))
        }
        Argument::Key(_) | Argument::Pattern(_) => None,
    }
}

/// Returns the name of the descriptor. If the event type normally has a descriptor but this event
/// has none, the name is empty instead of `None`.
#[inline]
pub(super) fn name(view: EventView<'_>) -> Option<&str> {
    match (&view.event.fd, view.alias) {
        (_, Some(alias)) => Some(alias),
        (Some(fd), None) => Some(&fd.name),
        (None, None) => view.schema().has_fd.then_some(""),
    }
}

#[inline]
pub(super) fn raw_name(view: EventView<'_>) -> Option<&str> {
    match &view.event.fd {
        Some(fd) => Some(&fd.raw_name),
        None => view.schema().has_fd.then_some(""),
    }
}

/// Returns the path up to the last slash, or `/`. For a directory returns its own path; `None` if
/// the descriptor is not a file.
#[inline]
pub(super) fn directory(view: EventView<'_>) -> Option<&str> {
    let name = name(view)?;
    match view.event.fd.as_ref().and_then(|fd| fd.kind) {
        Some(FdKind::Directory) => Some(name),
        None | Some(FdKind::File) => Some(match last_slash(name) {
            None | Some(0) => "/",
            Some(last) if last + 1 == name.len() => name,
            Some(last) => &name[..last],
        }),
        Some(_) => None,
    }
}

fn file_name(name: &str) -> &str {
    match last_slash(name) {
        None => "/",
        Some(last) if last + 1 == name.len() => name,
        Some(last) => &name[last + 1..],
    }
}

fn last_slash(name: &str) -> Option<usize> {
    memchr::memrchr(b'/', name.as_bytes())
}

fn in_container<'a>(view: EventView<'_>, text: &str) -> Option<Value<'a>> {
    let container = view
        .event
        .process
        .container
        .as_ref()
        .map_or("", |container| &container.id);
    Some(Value::owned(format!("{container}:{text}")))
}

#[inline]
pub(super) fn type_character(view: EventView<'_>) -> Option<&'static str> {
    match view.event.fd.as_ref().and_then(|fd| fd.kind) {
        Some(kind) => Some(kind.character()),
        None => view
            .schema()
            .has_fd
            .then(|| expected_character(view.event.kind)),
    }
}

/// Returns the character of the descriptor that a failed call should have created. As in Falco,
/// plain `open` is not in this list, and gets the character for "other".
fn expected_character(kind: EventKind) -> &'static str {
    match kind {
        kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT => "f",
        kinds::SOCKET | kinds::ACCEPT | kinds::ACCEPT4 => "4",
        kinds::PIPE | kinds::PIPE2 => "p",
        kinds::EVENTFD | kinds::EVENTFD2 => "e",
        kinds::SIGNALFD | kinds::SIGNALFD4 => "s",
        kinds::EPOLL_CREATE | kinds::EPOLL_CREATE1 => "l",
        kinds::INOTIFY_INIT | kinds::INOTIFY_INIT1 => "i",
        kinds::TIMERFD_CREATE => "t",
        kinds::MEMFD_CREATE => "m",
        _ => "o",
    }
}

fn protocol(fd: &FileDescriptor) -> &'static str {
    fd.socket
        .as_ref()
        .map_or(L4Protocol::Unknown, |socket| socket.protocol)
        .name()
}

fn family(kind: FdKind) -> Option<&'static str> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "only sockets have a family")]
    match kind {
        FdKind::Ipv4 | FdKind::Ipv6 => Some("ip"),
        FdKind::Unix => Some("unix"),
        _ => None,
    }
}
