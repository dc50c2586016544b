//! Extracts the `fd.*` fields.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::super::catalog::other_fields;
use super::super::{Argument, FieldId, FieldRef, Value};
use super::event_view::EventView;
use super::on_demand;
use crate::event::{Endpoint, EventKind, FdKind, FileDescriptor, L4Protocol, Role, Socket, kinds};

/// The special descriptor that refers to the current directory.
const AT_FDCWD: i64 = -100;

/// Returns an `fd.*` field's value, or `None` if the event doesn't have it.
pub(super) fn value<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    let id = field.id;

    // The descriptor's number is set even if the syscall failed, but most fields need its type.
    let fd = view.event.fd.as_ref();
    let kind = || fd?.kind;
    let typed = || fd.filter(|fd| fd.kind.is_some());

    Some(match id {
        FieldId::FdCipName | FieldId::FdSipName | FieldId::FdLipName | FieldId::FdRipName => {
            on_demand::hostname(view, id)?
        }
        FieldId::FdTypes => types(view, &field.argument)?,
        FieldId::FdName => Value::text(name(view)?),
        FieldId::FdDirectory => Value::text(directory(view)?),
        FieldId::FdTypechar => Value::text(type_char(view)?),
        FieldId::FdContainername => with_container_prefix(view, name(view)?)?,
        FieldId::FdContainerdirectory => with_container_prefix(view, directory(view)?)?,
        FieldId::FdNameraw => Value::text(raw_name(view)?),
        FieldId::FdNum => Value::Signed(number(fd?)),
        // `fd.uid` is a unique ID for the descriptor, not a user ID.
        FieldId::FdUid => Value::owned(format!("{}{}", view.event.thread_id, number(fd?))),
        FieldId::FdType => Value::text(kind()?.name()),
        FieldId::FdFilename if kind()? == FdKind::File => Value::text(file_name(name(view)?)),
        FieldId::FdL4proto => Value::text(protocol(typed()?)),
        FieldId::FdSockfamily => Value::text(family(kind()?)?),
        FieldId::FdIsServer => Value::Bool(typed()?.socket.as_ref().is_some_and(is_server)),
        FieldId::FdConnected => Value::Bool(
            typed()?
                .socket
                .as_ref()
                .is_some_and(|socket| socket.connected),
        ),
        FieldId::FdNameChanged => Value::Bool(typed()?.name_changed),
        FieldId::FdDev => Value::owned(format!("{:X}", typed()?.device)),
        // Equivalent to glibc's `major` and `minor` macros.
        FieldId::FdDevMajor => {
            let device = typed()?.device;
            Value::Signed(((device >> 8 & 0xfff) | (device >> 32 & !0xfff)).cast_signed())
        }
        FieldId::FdDevMinor => {
            let device = typed()?.device;
            Value::Signed(((device & 0xff) | (device >> 12 & 0xffff_ff00)).cast_signed())
        }
        FieldId::FdIno => Value::Signed(typed()?.inode.cast_signed()),
        FieldId::FdIsUpperLayer => Value::Bool(typed()?.upper_layer),
        FieldId::FdIsLowerLayer => Value::Bool(typed()?.lower_layer),
        // As in Falco, outputs print a placeholder if the endpoint exists. Conditions call
        // `endpoint_address` instead.
        FieldId::FdCnet | FieldId::FdSnet | FieldId::FdLnet | FieldId::FdRnet => {
            endpoint_value(typed()?.socket.as_ref()?, id)?;
            Value::text("<IPNET>")
        }
        FieldId::FdCip
        | FieldId::FdSip
        | FieldId::FdLip
        | FieldId::FdRip
        | FieldId::FdCport
        | FieldId::FdSport
        | FieldId::FdLport
        | FieldId::FdRport
        | FieldId::FdCproto
        | FieldId::FdSproto
        | FieldId::FdLproto
        | FieldId::FdRproto => endpoint_value(typed()?.socket.as_ref()?, id)?,
        FieldId::FdFilename => return None,
        // These have one value per endpoint, so only conditions can use them.
        FieldId::FdIp | FieldId::FdNet | FieldId::FdPort | FieldId::FdProto => return None,
        other_fields!(Descriptor) => return None,
    })
}

/// Returns the descriptor number. As in Falco, negative numbers (error codes) become -1, except for
/// `AT_FDCWD`.
pub(super) fn number(fd: &FileDescriptor) -> i64 {
    if fd.number == AT_FDCWD {
        fd.number
    } else {
        fd.number.max(-1)
    }
}

/// Returns the address that a field such as `fd.cnet` matches against a network.
pub(super) fn endpoint_address<'a>(view: EventView<'a>, id: FieldId) -> Option<Value<'a>> {
    let fd = view.event.fd.as_ref().filter(|fd| fd.kind.is_some())?;
    endpoint_value(fd.socket.as_ref()?, id)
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

/// Returns the address, port or service name of the endpoint that the field refers to.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the caller handles the other fields"
)]
fn endpoint_value<'a>(socket: &Socket, id: FieldId) -> Option<Value<'a>> {
    let address = |end: Option<Endpoint>| end.map(|end| Value::Address(end.address));
    let port = |end: Option<Endpoint>| end.map(|end| Value::Unsigned(end.port.into()));
    let service = |end: Option<Endpoint>| end.map(service_name);

    let if_known = |end| socket.if_endpoints_known(end);

    match id {
        FieldId::FdCip | FieldId::FdCnet => address(socket.client()),
        FieldId::FdSip | FieldId::FdSnet => address(socket.server()),
        FieldId::FdLip | FieldId::FdLnet => address(if_known(socket.local)),
        FieldId::FdRip | FieldId::FdRnet => address(if_known(socket.remote)),
        FieldId::FdCport => port(socket.client()),
        FieldId::FdSport => port(socket.server()),
        FieldId::FdLport => port(if_known(socket.local)),
        FieldId::FdRport => port(if_known(socket.remote)),
        // The `fd.*proto` fields are service names. `fd.cproto` is empty if the socket is neither
        // bound nor connected, but its role (client or server) is known.
        FieldId::FdCproto if socket.local.is_none() && socket.remote.is_none() => {
            (socket.role != Role::Unknown).then(|| Value::text(""))
        }
        // As in Falco, service names are empty for listening sockets.
        FieldId::FdCproto | FieldId::FdSproto if socket.remote.is_none() => {
            socket.server().map(|_| Value::text(""))
        }
        FieldId::FdCproto => service(socket.client()),
        FieldId::FdSproto => service(socket.server()),
        FieldId::FdLproto => service(if_known(socket.local)),
        FieldId::FdRproto => service(if_known(socket.remote)),
        _ => None,
    }
}

/// Uses the port number as the service name, as Falco does by default.
fn service_name<'a>(endpoint: Endpoint) -> Value<'a> {
    Value::owned(endpoint.port.to_string())
}

fn is_server(socket: &Socket) -> bool {
    socket
        .server_is_local
        .unwrap_or(socket.role == Role::Server)
}

/// Returns the distinct types of the process's open descriptors, or the type of the descriptor that
/// `argument` selects.
fn types<'a>(view: EventView<'a>, argument: &Argument) -> Option<Value<'a>> {
    if !view.schema().has_fd {
        return None;
    }
    let Some(details) = view.capture_details() else {
        return on_demand::descriptor_kinds(view, argument);
    };

    let kinds = details.fd_kinds.iter().map(|kind| Value::text(kind.name()));
    match argument {
        Argument::None => (!details.fd_kinds.is_empty()).then(|| Value::List(kinds.collect())),
        Argument::Index(fd) => {
            let (kind, _) = details.stdio.get(usize::try_from(*fd).ok()?)?.as_ref()?;
            Some(Value::List(vec![Value::text(kind.name())]))
        }
        Argument::Key(_) | Argument::Pattern(_) => None,
    }
}

/// Returns the descriptor's name. If the event type normally has a descriptor but this event
/// doesn't, returns an empty string rather than `None`.
#[inline]
pub(super) fn name(view: EventView<'_>) -> Option<&str> {
    match (&view.event.fd, view.fd_alias) {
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

/// Returns a file's parent directory (defaulting to `/`) or a directory's own path. Returns `None`
/// for other descriptor types.
#[inline]
pub(super) fn directory(view: EventView<'_>) -> Option<&str> {
    let name = name(view)?;
    match view.event.fd.as_ref().and_then(|fd| fd.kind) {
        Some(FdKind::Directory) => Some(name),
        None | Some(FdKind::File) => Some(match last_slash(name) {
            None | Some(0) => "/",
            Some(last) if last + 1 == name.len() => name,
            Some(last) => name.get(..last)?,
        }),
        Some(_) => None,
    }
}

fn file_name(name: &str) -> &str {
    match last_slash(name) {
        None => "/",
        Some(last) if last + 1 == name.len() => name,
        Some(last) => name.get(last + 1..).unwrap_or(name),
    }
}

fn last_slash(name: &str) -> Option<usize> {
    memchr::memrchr(b'/', name.as_bytes())
}

fn with_container_prefix<'a>(view: EventView<'_>, text: &str) -> Option<Value<'a>> {
    let container_id = view
        .event
        .process
        .container
        .as_ref()
        .map_or("", |container| &container.id);
    Some(Value::owned(format!("{container_id}:{text}")))
}

#[inline]
pub(super) fn type_char(view: EventView<'_>) -> Option<&'static str> {
    match view.event.fd.as_ref().and_then(|fd| fd.kind) {
        Some(kind) => Some(kind.type_char()),
        None => view
            .schema()
            .has_fd
            .then(|| expected_type_char(view.event.kind)),
    }
}

/// Returns the `fd.typechar` value of the descriptor that a failed syscall would have created. As
/// in Falco, plain `open` yields `o` (other) rather than `f`.
fn expected_type_char(kind: EventKind) -> &'static str {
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
