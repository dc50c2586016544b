//! Fields that are read from the host during rule evaluation if they weren't captured with the
//! event.

use tiercel_alert::Text;

use super::super::catalog::other_fields;
use super::super::{Argument, FieldId, Value};
use super::event_view::EventView;
use crate::event::{Descriptors, Endpoint, Event, FdKind, HashedFile, HostState, Socket, kinds};

/// Extracts an on-demand process field, such as the thread count, memory usage or executable hash.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields are handled elsewhere or never set"
)]
pub(super) fn process_value(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let event = view.event;
    let resources = || host(event)?.resources(event);
    // `memory_kib` is `[virtual, resident, swapped]`.
    let memory = |index: usize| Some(Value::Unsigned(resources()?.memory_kib?[index]));
    let cpu = |select: fn([f64; 2]) -> f64| Some(Value::Float(select(resources()?.cpu_percent)));

    match id {
        FieldId::ProcNthreads => Some(Value::Unsigned(thread_count(event)?)),
        // Despite its name, `proc.nchilds` counts the threads other than the main one.
        FieldId::ProcNchilds => Some(Value::Unsigned(thread_count(event)?.saturating_sub(1))),
        FieldId::ProcFdlimit => Some(Value::Signed(resources()?.fd_limit)),
        FieldId::ProcFdopencount => Some(Value::Unsigned(fd_count(event)?)),
        FieldId::ProcFdusage => Some(Value::Float(percentage(
            fd_count(event)?,
            resources()?.fd_limit,
        ))),
        // The `thread.*` memory fields are 0 for all but the main thread.
        FieldId::ThreadVmsize | FieldId::ThreadVmrss if !is_main_thread(event) => {
            Some(Value::Unsigned(0))
        }
        FieldId::ProcVmsize | FieldId::ThreadVmsize => memory(0),
        FieldId::ProcVmrss | FieldId::ThreadVmrss => memory(1),
        FieldId::ProcVmswap => memory(2),
        FieldId::ThreadPfmajor => Some(Value::Unsigned(resources()?.page_faults[0])),
        FieldId::ThreadPfminor => Some(Value::Unsigned(resources()?.page_faults[1])),
        FieldId::ThreadCpu => cpu(|[user, system]| user + system),
        FieldId::ThreadCpuUser => cpu(|[user, _]| user),
        FieldId::ThreadCpuSystem => cpu(|[_, system]| system),
        FieldId::ProcExeSha256 => sha256(event, HashedFile::Executable),
        FieldId::ProcScriptSha256 => sha256(event, HashedFile::Script),
        FieldId::ProcStdinName => name_value(descriptor(event, 0)?),
        FieldId::ProcStdoutName => name_value(descriptor(event, 1)?),
        FieldId::ProcStderrName => name_value(descriptor(event, 2)?),
        FieldId::ProcStdinType => type_value(descriptor(event, 0)?),
        FieldId::ProcStdoutType => type_value(descriptor(event, 1)?),
        FieldId::ProcStderrType => type_value(descriptor(event, 2)?),
        _ => None,
    }
}

fn sha256<'a>(event: &Event, file: HashedFile) -> Option<Value<'a>> {
    Some(Value::owned(host(event)?.sha256(event, file)?.to_string()))
}

/// Returns the value of `indicator.list` or `indicator.value`.
pub(super) fn indicator<'a>(event: &Event, id: FieldId) -> Option<Value<'a>> {
    let indicator_match = host(event)?.indicator(event)?;
    Some(Value::owned(match id {
        FieldId::IndicatorList => indicator_match.list.to_string(),
        FieldId::IndicatorValue => indicator_match.value,
        other_fields!(Indicator) => return None,
    }))
}

fn host(event: &Event) -> Option<&dyn HostState> {
    event.context.host.as_deref()
}

/// Returns the descriptors that were captured with the event, if it is a successful exec.
fn descriptors_at_exec(event: &Event) -> Option<&Descriptors> {
    let is_exec = event.kind == kinds::EXECVE && event.result == Some(0);
    event.process.descriptors.as_deref().filter(|_| is_exec)
}

fn fd_count(event: &Event) -> Option<u64> {
    match descriptors_at_exec(event) {
        Some(descriptors) => Some(descriptors.count.into()),
        None => host(event)?.fd_count(event),
    }
}

fn thread_count(event: &Event) -> Option<u64> {
    // An exec terminates all other threads.
    if descriptors_at_exec(event).is_some() {
        return Some(1);
    }
    Some(host(event)?.resources(event)?.threads)
}

/// Returns the distinct types of the process's open descriptors, or the type of the descriptor that
/// `argument` selects.
pub(super) fn descriptor_kinds<'a>(view: EventView<'_>, argument: &Argument) -> Option<Value<'a>> {
    let event = view.event;
    let to_value = |kind: FdKind| Value::text(kind.name());
    match argument {
        Argument::None => {
            let kinds = Some(open_kinds(event)).filter(|kinds| !kinds.is_empty())?;
            Some(Value::List(kinds.into_iter().map(to_value).collect()))
        }
        Argument::Index(number) => Some(Value::List(vec![to_value(descriptor_kind(
            event, *number,
        )?)])),
        Argument::Key(_) | Argument::Pattern(_) => None,
    }
}

fn descriptor_kind(event: &Event, number: u32) -> Option<FdKind> {
    if let Some((kind, _)) = descriptor(event, number) {
        return Some(kind);
    }
    inherited_if_exited(event)
        .iter()
        .find(|(fd, _)| u32::from(*fd) == number)
        .map(|(_, kind)| *kind)
}

/// Returns the descriptors inherited at exec time, as a fallback when the current ones can no
/// longer be read from the host.
fn inherited_if_exited(event: &Event) -> &[(u16, FdKind)] {
    let inherited = event
        .process
        .descriptors
        .as_ref()
        .map_or(&[][..], |descriptors| &descriptors.inherited);
    let current_fd_count = || {
        host(event)
            .and_then(|host| host.fd_count(event))
            .unwrap_or(0)
    };
    if inherited.is_empty() || current_fd_count() > 0 {
        &[]
    } else {
        inherited
    }
}

/// Returns the distinct types among the captured standard streams, the currently open descriptors
/// and the event's descriptor. If the open descriptors can't be read, uses the ones inherited at
/// exec time instead.
fn open_kinds(event: &Event) -> Vec<FdKind> {
    let stdio = event
        .process
        .descriptors
        .iter()
        .flat_map(|descriptors| descriptors.stdio.iter().flatten())
        .map(|(kind, _)| *kind);
    let current = host(event)
        .and_then(|host| host.fd_kinds(event))
        .unwrap_or_default();
    let inherited = inherited_if_exited(event).iter().map(|(_, kind)| *kind);
    let event_fd = event.fd.as_ref().and_then(|fd| fd.kind);

    let mut kinds = Vec::new();
    for kind in stdio.chain(current).chain(inherited).chain(event_fd) {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds
}

/// Returns a descriptor's type and name. Checks the event's own descriptor first, then the
/// process's captured standard streams, and finally queries the host.
fn descriptor(event: &Event, number: u32) -> Option<(FdKind, Text)> {
    if let Some(fd) = &event.fd
        && fd.number == i64::from(number)
        && let Some(kind) = fd.kind
    {
        return Some((kind, fd.name.clone()));
    }

    let descriptors = event.process.descriptors.as_ref();
    match descriptors.and_then(|descriptors| descriptors.stdio.get(number as usize)) {
        Some(captured) => captured.clone(),
        None => host(event)?.descriptor(event, number),
    }
}

/// Returns whether any of the endpoint's hostnames satisfies `test`. An address with no hostname is
/// tested as an empty string.
pub(super) fn any_hostname(
    view: EventView<'_>,
    id: FieldId,
    mut test: impl FnMut(&Value<'_>) -> bool,
) -> bool {
    if view.event.fd.as_ref().is_none_or(|fd| fd.kind.is_none()) {
        return false;
    }

    let observed = observed_name(view.event, id);
    let resolved = resolved_names(view.event, id).unwrap_or_default();
    if observed.is_none() && resolved.is_empty() {
        // As in Falco, the field exists for every descriptor, and is empty if there is no hostname.
        return test(&Value::text(""));
    }

    let mut names = observed.into_iter().chain(&*resolved);
    names.any(|name| test(&Value::text(name)))
}

/// Returns the endpoint's first hostname, for use in outputs.
pub(super) fn hostname(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    if let Some(name) = observed_name(view.event, id) {
        return Some(Value::text(name));
    }
    let resolved = resolved_names(view.event, id)?;
    Some(Value::owned(resolved.first()?.to_string()))
}

/// Returns the name seen in a DNS answer, if the field refers to the remote endpoint.
fn observed_name(event: &Event, id: FieldId) -> Option<&Text> {
    let socket = event.fd.as_ref()?.socket.as_ref()?;
    let name = socket.remote_name.as_ref()?;
    (Some(field_endpoint(socket, id)?) == socket.remote).then_some(name)
}

/// Returns the hostnames that appear in rules and that the agent has resolved to the endpoint's
/// address.
fn resolved_names(event: &Event, id: FieldId) -> Option<std::sync::Arc<[Text]>> {
    let socket = event.fd.as_ref()?.socket.as_ref()?;
    host(event)?.hostnames_for(field_endpoint(socket, id)?.address)
}

/// Returns the endpoint that a field refers to, such as the server for `fd.sip.name`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only called for hostname fields"
)]
fn field_endpoint(socket: &Socket, id: FieldId) -> Option<Endpoint> {
    match id {
        FieldId::FdCipName => socket.client(),
        FieldId::FdSipName => socket.server(),
        FieldId::FdLipName => socket.if_endpoints_known(socket.local),
        FieldId::FdRipName => socket.if_endpoints_known(socket.remote),
        _ => None,
    }
}

fn is_main_thread(event: &Event) -> bool {
    event.thread_id == event.process.pid
}

fn name_value<'a>((_, name): (FdKind, Text)) -> Option<Value<'a>> {
    Some(Value::owned(name.to_string()))
}

fn type_value<'a>((kind, _): (FdKind, Text)) -> Option<Value<'a>> {
    Some(Value::text(kind.name()))
}

/// Returns `count` as a percentage of `limit`, or 0 if there is no limit.
pub(super) fn percentage(count: u64, limit: i64) -> f64 {
    #[expect(
        clippy::cast_precision_loss,
        reason = "52 bits of precision are enough for a percentage"
    )]
    if limit > 0 {
        count as f64 * 100.0 / limit as f64
    } else {
        0.0
    }
}
