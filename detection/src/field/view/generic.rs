//! Extracts the `evt.*` fields.

use super::super::catalog::other_fields;
use super::super::{Argument, FieldId, FieldRef, FieldType, Value};
use super::event_view::EventView;
use super::{descriptor, errno, render};
use crate::event::path::{is_normalized, normalize};
use crate::event::{EventKind, FdKind, Parameter, ParameterValue, SyscallInterface, Trust, kinds};
use crate::output_context::time;

/// Read access, in Falco's encoding of open flags.
pub(crate) const READ: u64 = 1;
/// Write access.
pub(crate) const WRITE: u64 = 1 << 1;
/// `O_CREAT`: create the file if it doesn't exist.
pub(crate) const CREATE: u64 = 1 << 2;
/// `O_TRUNC`: empty the file, whatever the access mode.
pub(crate) const TRUNCATE: u64 = 0x100;
/// `O_TMPFILE`: create an unnamed file.
pub(crate) const TEMPORARY: u64 = 0x2000;
/// The syscall created the file.
pub(crate) const CREATED: u64 = 0x4000;
/// The execute permission bits for owner, group and others.
pub(crate) const MODE_EXECUTE: u64 = 0o111;

/// Returns an `evt.*` field's value, or `None` if the event doesn't have it.
pub(super) fn value<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    let event = view.event;

    let schema = view.schema();
    let failed = event.result.is_some_and(|result| result < 0);

    Some(match field.id {
        FieldId::EvtNum => Value::Unsigned(event.number),
        FieldId::EvtTime | FieldId::EvtOutputtime => {
            Value::owned(time::time_of_day(event.time, &view.context.time_zone))
        }
        FieldId::EvtTimeS => Value::owned(time::time_of_day_seconds(
            event.time,
            &view.context.time_zone,
        )),
        FieldId::EvtTimeIso8601 => Value::owned(time::iso8601(event.time)),
        FieldId::EvtDatetime => Value::owned(time::datetime(event.time, &view.context.time_zone)),
        FieldId::EvtDatetimeS => {
            Value::owned(time::datetime_seconds(event.time, &view.context.time_zone))
        }
        FieldId::EvtRawtime => Value::Unsigned(event.time.0),
        FieldId::EvtRawtimeS => Value::Unsigned(event.time.0 / time::NANOSECONDS_PER_SECOND),
        FieldId::EvtRawtimeNs => Value::Unsigned(event.time.0 % time::NANOSECONDS_PER_SECOND),
        FieldId::EvtSource => Value::text("syscall"),
        FieldId::EvtIsAsync => Value::Bool(async_event_name(view).is_some()),
        FieldId::EvtAsynctype => Value::text(async_event_name(view)?),
        FieldId::EvtReltime | FieldId::EvtReltimeNs | FieldId::EvtReltimeS => {
            Value::Unsigned(to_field_unit(since_first_ns(view), field.id))
        }
        FieldId::EvtDeltatime | FieldId::EvtDeltatimeNs | FieldId::EvtDeltatimeS => {
            // Only outputs use this arm; conditions call `since_previous`. When reading a capture
            // file, Falco always prints 0 because it has already recorded this event as the
            // previous one.
            let printed_ns = if view.capture_details().is_some() {
                0
            } else {
                since_previous_ns(view)
            };
            Value::Unsigned(to_field_unit(printed_ns, field.id))
        }
        // The hostname is unknown for Falco captures.
        FieldId::EvtHostname if event.capture_details.is_some() => Value::text(""),
        FieldId::EvtIsIncomplete => Value::Bool(view.event.context.is_incomplete),
        FieldId::EvtIsTracingFork => Value::Bool(view.event.context.is_tracing_fork),
        FieldId::Static => Value::text(view.context.static_field(field.argument.key()?)?),
        FieldId::EvtHostname => Value::text(&view.context.hostname),
        FieldId::K8sClusterName => Value::text(view.context.cluster()?),
        // As in Falco: `<` for syscalls, which are recorded on exit, and `>` for other events.
        FieldId::EvtDir => Value::text(if schema.is_syscall { "<" } else { ">" }),
        FieldId::EvtType => Value::text(event.kind.name()),
        FieldId::EvtTypeIs => Value::Unsigned(u64::from(is_kind(event.kind, &field.argument))),
        FieldId::SyscallType if schema.is_syscall => Value::text(event.kind.name()),
        FieldId::EvtCategory => Value::text(category(view)),
        FieldId::EvtCpu => Value::Signed(event.cpu.into()),
        // Falco uses a generic event for syscalls that have no event type of their own. Its only
        // parameters are syscall numbers, which aren't printed.
        FieldId::EvtArgs | FieldId::EvtInfo if schema.is_generic() => Value::text(""),
        FieldId::EvtArgs | FieldId::EvtInfo => Value::owned(render::format_all(&event.parameters)),
        FieldId::EvtArg => parameter_text(view, &field.argument)?,
        FieldId::EvtRawarg => cast_to(
            render::native(&parameter(view, &field.argument)?.value)?,
            field.value_type(),
        ),
        FieldId::EvtAbspath => absolute_path(view, &field.argument)?,
        FieldId::EvtBuffer => Value::Bytes(data(view)?.into()),
        FieldId::EvtBuflen => Value::Unsigned(bytes_transferred(view)?),
        FieldId::EvtRes => result_text(event.result?),
        FieldId::EvtRawres => Value::Signed(event.result?),
        FieldId::EvtFailed => Value::Bool(event.result? < 0),
        FieldId::EvtIsIo => Value::Bool(schema.reads || schema.writes),
        FieldId::EvtIsIoRead => Value::Bool(schema.reads),
        FieldId::EvtIsIoWrite => Value::Bool(schema.writes),
        FieldId::EvtIoDir if schema.reads => Value::text("read"),
        FieldId::EvtIoDir if schema.writes => Value::text("write"),
        FieldId::EvtIsWait => Value::Bool(schema.waits),
        FieldId::EvtIsSyslog => Value::Bool(
            schema.writes && descriptor::name(view).is_some_and(|name| name.contains("/dev/log")),
        ),
        // The `evt.count` fields are 1 for matching events and 0 otherwise.
        FieldId::EvtCount | FieldId::EvtCountExit => Value::Unsigned(1),
        FieldId::EvtCountError => Value::Unsigned(u64::from(failed)),
        FieldId::EvtCountErrorFile => {
            Value::Unsigned(u64::from(failed && schema.category == "file"))
        }
        FieldId::EvtCountErrorNet => Value::Unsigned(u64::from(failed && schema.category == "net")),
        FieldId::EvtCountErrorMemory => {
            Value::Unsigned(u64::from(failed && schema.category == "memory"))
        }
        FieldId::EvtCountErrorOther => Value::Unsigned(u64::from(
            failed && !matches!(schema.category, "file" | "net" | "memory"),
        )),
        FieldId::EvtIsOpenRead => {
            Value::Bool(open_flags(view).is_some_and(|flags| flags & READ != 0))
        }
        FieldId::EvtIsOpenWrite => {
            Value::Bool(open_flags(view).is_some_and(|flags| flags & WRITE != 0))
        }
        FieldId::EvtIsOpenTruncate => {
            Value::Bool(open_flags(view).is_some_and(|flags| flags & TRUNCATE != 0))
        }
        FieldId::EvtIsOpenExec => Value::Bool(creates_executable(view)),
        FieldId::EvtIsOpenCreate => {
            Value::Bool(open_flags(view).is_some_and(|flags| creates_file(flags, failed)))
        }
        FieldId::EvtVia => Value::text(match event.via {
            SyscallInterface::Syscall => "syscall",
            SyscallInterface::IoUring => "io_uring",
            SyscallInterface::Compat => "compat",
        }),
        FieldId::EvtTrust => Value::text(match event.trust {
            Trust::Kernel => "kernel",
            Trust::User => "user",
        }),
        // Correlation steps, audit events and conditions provide these themselves.
        FieldId::AlertPriority
        | FieldId::AlertRule
        | FieldId::AlertTags
        | FieldId::EvtPlugininfo
        | FieldId::EvtPluginname
        | FieldId::EvtAround => return None,
        // Falco uses these only internally.
        FieldId::EvtBuflenFile
        | FieldId::EvtBuflenFileIn
        | FieldId::EvtBuflenFileOut
        | FieldId::EvtBuflenIn
        | FieldId::EvtBuflenNet
        | FieldId::EvtBuflenNetIn
        | FieldId::EvtBuflenNetOut
        | FieldId::EvtBuflenOut => return None,
        FieldId::EvtIoDir | FieldId::SyscallType => return None,
        other_fields!(Event) => return None,
    })
}

/// Returns an async event's name (`evt.asynctype`), or `None` for any other event.
fn async_event_name(view: EventView<'_>) -> Option<&str> {
    if let Some(details) = view.capture_details() {
        return details.async_type.as_deref();
    }
    let ParameterValue::Text(name) = &find_parameter(view, "name")?.value else {
        return None;
    };
    (view.event.kind == kinds::ASYNCEVENT).then_some(name)
}

/// Casts a number to the signedness that the rule was compiled for, since a parameter's type can
/// vary by event type.
fn cast_to(value: Value<'_>, kind: Option<FieldType>) -> Value<'_> {
    match (kind, value) {
        (Some(FieldType::Signed), Value::Unsigned(number)) => Value::Signed(number.cast_signed()),
        (Some(FieldType::Unsigned), Value::Signed(number)) => {
            Value::Unsigned(number.cast_unsigned())
        }
        (_, value) => value,
    }
}

/// Returns the category. For reads and writes it depends on the descriptor.
fn category(view: EventView<'_>) -> &'static str {
    let category = view.schema().category;
    if !category.starts_with("IO-") {
        return category;
    }
    match view.event.fd.as_ref().and_then(|fd| fd.kind) {
        Some(FdKind::File | FdKind::Directory) => "file",
        Some(FdKind::Ipv4 | FdKind::Ipv6) => "net",
        Some(FdKind::Pipe | FdKind::Unix | FdKind::Event | FdKind::Signal | FdKind::Inotify) => {
            "ipc"
        }
        _ => "unknown",
    }
}

/// Returns the time since the previous event, in the field's unit.
pub(super) fn since_previous(view: EventView<'_>, id: FieldId) -> u64 {
    to_field_unit(since_previous_ns(view), id)
}

fn since_first_ns(view: EventView<'_>) -> u64 {
    match view.capture_details() {
        Some(details) => details.since_first_ns,
        None => view
            .event
            .time
            .0
            .saturating_sub(view.event.context.first_event_time.0),
    }
}

fn since_previous_ns(view: EventView<'_>) -> u64 {
    match view.capture_details() {
        Some(details) => details.since_previous_ns,
        None => view
            .event
            .time
            .0
            .saturating_sub(view.event.context.previous_event_time.0),
    }
}

/// Returns the time between the event and the timestamp in `argument`, rounded up to whole
/// milliseconds.
pub(super) fn distance_ms<'a>(view: EventView<'_>, argument: &Argument) -> Option<Value<'a>> {
    const NANOSECONDS_PER_MS: u64 = 1_000_000;
    let Argument::Key(text) = argument else {
        return None;
    };
    let time_ns: u64 = text.parse().ok()?;
    Some(Value::Unsigned(
        view.event
            .time
            .0
            .abs_diff(time_ns)
            .div_ceil(NANOSECONDS_PER_MS),
    ))
}

/// Converts a duration to the field's unit: whole seconds for `*.s`, subsecond nanoseconds for
/// `*.ns`, and total nanoseconds otherwise.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields are in nanoseconds"
)]
fn to_field_unit(ns: u64, id: FieldId) -> u64 {
    match id {
        FieldId::EvtReltimeS | FieldId::EvtDeltatimeS => ns / time::NANOSECONDS_PER_SECOND,
        FieldId::EvtReltimeNs | FieldId::EvtDeltatimeNs => ns % time::NANOSECONDS_PER_SECOND,
        _ => ns,
    }
}

fn is_kind(kind: EventKind, argument: &Argument) -> bool {
    matches!(argument, Argument::Key(name) if **name == *kind.name())
}

fn parameter<'a>(view: EventView<'a>, argument: &Argument) -> Option<&'a Parameter> {
    let found = match argument {
        Argument::Index(index) => view.event.parameters.get(usize::try_from(*index).ok()?),
        Argument::Key(name) => find_parameter(view, name),
        Argument::None | Argument::Pattern(_) => None,
    };
    found.filter(|parameter| !matches!(parameter.value, ParameterValue::Missing))
}

#[inline]
pub(super) fn find_parameter<'a>(view: EventView<'a>, name: &str) -> Option<&'a Parameter> {
    view.event
        .parameters
        .iter()
        .find(|parameter| parameter.name == name)
}

/// Formats the parameter that `argument` selects. If the parameter is the descriptor's path and the
/// view uses an alias for that path, returns the alias instead.
fn parameter_text<'a>(view: EventView<'a>, argument: &Argument) -> Option<Value<'a>> {
    let value = &parameter(view, argument)?.value;
    match view.fd_alias {
        Some(alias) if is_fd_path(view, value) => Some(Value::text(alias)),
        _ => Some(render::to_value(value)),
    }
}

/// Tests a parameter's formatted value without allocating.
pub(super) fn test_parameter(
    view: EventView<'_>,
    argument: &Argument,
    mut test: impl FnMut(&Value<'_>) -> bool,
) -> bool {
    let Some(Parameter { value, .. }) = parameter(view, argument) else {
        return false;
    };
    match view.fd_alias {
        Some(alias) if is_fd_path(view, value) => test(&Value::text(alias)),
        _ => test(&render::to_value_in(value, &mut render::Scratch::default())),
    }
}

/// Returns whether a parameter holds the path of the event's descriptor.
pub(super) fn is_fd_path(view: EventView<'_>, value: &ParameterValue) -> bool {
    let ParameterValue::Path { given, resolved } = value else {
        return false;
    };
    let path = normalized(resolved.as_ref().unwrap_or(given));
    let fd = view.event.fd.as_ref();
    fd.is_some_and(|fd| Value::text(&fd.name) == path)
}

/// Returns the absolute path argument of an `*at` syscall.
fn absolute_path<'a>(view: EventView<'a>, argument: &Argument) -> Option<Value<'a>> {
    if !matches!(
        view.event.kind,
        kinds::OPENAT
            | kinds::OPENAT2
            | kinds::RENAMEAT
            | kinds::RENAMEAT2
            | kinds::SYMLINKAT
            | kinds::LINKAT
            | kinds::UNLINKAT
            | kinds::MKDIRAT
    ) {
        return None;
    }

    // `evt.abspath.dst` selects the second path. `evt.abspath.src` and plain `evt.abspath` (an
    // empty key) select the first.
    let wants_first_path = matches!(argument, Argument::Key(key) if &**key != "dst");
    let mut arguments = view.event.parameters.iter().filter_map(|parameter| {
        let ParameterValue::Path { given, resolved } = &parameter.value else {
            return None;
        };
        Some(resolved.as_ref().unwrap_or(given))
    });
    let path_index = usize::from(!wants_first_path);
    arguments.nth(path_index).map(|path| normalized(path))
}

/// Returns the number of bytes read or written, or `None` unless the event is a successful I/O
/// syscall on a known descriptor.
fn bytes_transferred(view: EventView<'_>) -> Option<u64> {
    let is_fd_known = view.event.fd.as_ref().is_some_and(|fd| fd.kind.is_some());
    let is_io = is_fd_known && view.schema().category.starts_with("IO-");
    view.event
        .result
        .filter(|_| is_io)
        .and_then(|result| u64::try_from(result).ok())
}

fn data(view: EventView<'_>) -> Option<&[u8]> {
    let ParameterValue::Bytes(bytes) = &find_parameter(view, "data")?.value else {
        return None;
    };
    Some(bytes)
}

/// Formats a return value for `evt.res`: `SUCCESS` or the errno name.
pub(crate) fn result_text<'a>(result: i64) -> Value<'a> {
    if result >= 0 {
        return Value::text("SUCCESS");
    }
    errno::name(result.saturating_neg())
        .map_or_else(|| Value::owned(result.to_string()), Value::text)
}

/// Returns the open flags, or `None` if the event isn't an open.
#[inline]
pub(super) fn open_flags(view: EventView<'_>) -> Option<u64> {
    let is_open = matches!(
        view.event.kind,
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::OPEN_BY_HANDLE_AT
    );
    if !is_open {
        return None;
    }
    bit_mask(find_parameter(view, "flags")?)
}

fn creates_executable(view: EventView<'_>) -> bool {
    match view.event.kind {
        kinds::CREAT => has_executable_mode(view),
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 => {
            open_flags(view).is_some_and(|flags| flags & (CREATE | TEMPORARY) != 0)
                && has_executable_mode(view)
        }
        _ => false,
    }
}

fn has_executable_mode(view: EventView<'_>) -> bool {
    let mode = find_parameter(view, "mode").and_then(bit_mask);
    mode.is_some_and(|mode| mode & MODE_EXECUTE != 0)
}

fn creates_file(flags: u64, failed: bool) -> bool {
    flags & CREATED != 0 || (flags & TEMPORARY != 0 && !failed)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other values are not bit masks"
)]
fn bit_mask(parameter: &Parameter) -> Option<u64> {
    match &parameter.value {
        ParameterValue::Unsigned(bits)
        | ParameterValue::Octal(bits)
        | ParameterValue::Hex(bits) => Some(*bits),
        ParameterValue::Flags(bits, _) | ParameterValue::Enum(bits, _) => Some(*bits),
        ParameterValue::Mode(mode) => Some((*mode).into()),
        _ => None,
    }
}

/// Normalizes an absolute path. A relative one, such as a symlink's target, is left unchanged.
pub(super) fn normalized(given: &str) -> Value<'_> {
    if given.starts_with('/') && !is_normalized(given) {
        Value::owned(normalize(given))
    } else {
        Value::text(given)
    }
}
