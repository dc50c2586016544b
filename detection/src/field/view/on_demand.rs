//! Fields that are read from the host while an event is evaluated, unless they were captured.

use tiercel_alert::Text;

use super::super::{Argument, FieldId, Value};
use super::EventView;
use crate::event::{Endpoint, Event, FdKind, HostState, Resources, Role, kinds};

/// Returns threads, descriptors, memory and CPU time of the process.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields are handled elsewhere or never set"
)]
pub(super) fn process(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let event = view.event;
    let host = view.event.context.host.as_deref();
    let resources = || host?.resources(event);
    let at_exec = event
        .process
        .descriptors
        .as_ref()
        .filter(|_| event.kind == kinds::EXECVE && event.result == Some(0));
    let fd_count = || {
        at_exec
            .map(|descriptors| descriptors.count.into())
            .or_else(|| host?.fd_count(event))
    };
    // An exec ends all other threads.
    let threads = || at_exec.map(|_| 1).or_else(|| Some(resources()?.threads));
    let memory = |which: usize| Some(Value::Unsigned(resources()?.memory_kib?[which]));
    let of_main = |which| {
        if is_main(event) {
            memory(which)
        } else {
            Some(Value::Unsigned(0))
        }
    };
    let cpu = |share: fn(Resources) -> f64| Some(Value::Float(share(resources()?)));
    match id {
        FieldId::ProcNthreads => Some(Value::Unsigned(threads()?)),
        FieldId::ProcNchilds => Some(Value::Unsigned(threads()?.saturating_sub(1))),
        FieldId::ProcFdlimit => Some(Value::Signed(resources()?.fd_limit)),
        FieldId::ProcFdopencount => Some(Value::Unsigned(fd_count()?)),
        FieldId::ProcFdusage => Some(Value::Float(percentage(fd_count()?, resources()?.fd_limit))),
        FieldId::ProcVmsize => memory(0),
        FieldId::ProcVmrss => memory(1),
        FieldId::ProcVmswap => memory(2),
        FieldId::ThreadVmsize => of_main(0),
        FieldId::ThreadVmrss => of_main(1),
        FieldId::ThreadPfmajor => Some(Value::Unsigned(resources()?.page_faults[0])),
        FieldId::ThreadPfminor => Some(Value::Unsigned(resources()?.page_faults[1])),
        FieldId::ThreadCpu => cpu(|it| it.cpu_percent[0] + it.cpu_percent[1]),
        FieldId::ThreadCpuUser => cpu(|it| it.cpu_percent[0]),
        FieldId::ThreadCpuSystem => cpu(|it| it.cpu_percent[1]),
        FieldId::ProcStdinName => name(descriptor(event, 0)?),
        FieldId::ProcStdoutName => name(descriptor(event, 1)?),
        FieldId::ProcStderrName => name(descriptor(event, 2)?),
        FieldId::ProcStdinType => kind(descriptor(event, 0)?),
        FieldId::ProcStdoutType => kind(descriptor(event, 1)?),
        FieldId::ProcStderrType => kind(descriptor(event, 2)?),
        _ => None,
    }
}

/// Returns the types of all open descriptors without duplicates, or that of one descriptor.
pub(super) fn descriptor_kinds<'a>(view: EventView<'_>, argument: &Argument) -> Option<Value<'a>> {
    let event = view.event;
    let named = |kind: FdKind| Value::text(kind.name());
    match argument {
        Argument::None => {
            let kinds = Some(open_kinds(event)).filter(|kinds| !kinds.is_empty())?;
            Some(Value::List(kinds.into_iter().map(named).collect()))
        }
        Argument::Index(number) => Some(Value::List(vec![named(descriptor_kind(event, *number)?)])),
        Argument::Key(_) | Argument::Pattern(_) => None,
    }
}

fn descriptor_kind(event: &Event, number: u32) -> Option<FdKind> {
    let inherited = || {
        inherited_if_exited(event)
            .iter()
            .find(|(open, _)| u32::from(*open) == number)
    };
    descriptor(event, number)
        .map(|(kind, _)| kind)
        .or_else(|| Some(inherited()?.1))
}

/// Returns the descriptors with which a program started, if the host cannot provide the current ones any more.
fn inherited_if_exited(event: &Event) -> &[(u16, FdKind)] {
    let inherited = event
        .process
        .descriptors
        .as_ref()
        .map_or(&[][..], |descriptors| &descriptors.inherited);
    let open_now = || {
        event
            .context
            .host
            .as_deref()
            .and_then(|host| host.fd_count(event))
            .unwrap_or(0)
    };
    if inherited.is_empty() || open_now() > 0 {
        &[]
    } else {
        inherited
    }
}

/// Returns the types of the captured standard streams, of the descriptor of the event, and of those that are open now.
fn open_kinds(event: &Event) -> Vec<FdKind> {
    let standard = event
        .process
        .descriptors
        .iter()
        .flat_map(|descriptors| descriptors.standard.iter().flatten());
    let current = event
        .context
        .host
        .as_deref()
        .and_then(|host| host.fd_kinds(event))
        .unwrap_or_default();
    let current = current
        .into_iter()
        .chain(inherited_if_exited(event).iter().map(|(_, kind)| *kind));
    let mut kinds = Vec::new();
    for kind in standard
        .map(|(kind, _)| *kind)
        .chain(current)
        .chain(event.fd.as_ref().and_then(|fd| fd.kind))
    {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds
}

/// Returns type and name of a descriptor: from the event, from the process, or else from the host.
fn descriptor(event: &Event, number: u32) -> Option<(FdKind, Text)> {
    let own = event
        .fd
        .as_ref()
        .filter(|fd| fd.number == i64::from(number));
    let own = own.and_then(|fd| Some((fd.kind?, fd.name.clone())));
    own.or_else(|| {
        match event
            .process
            .descriptors
            .as_ref()
            .and_then(|descriptors| descriptors.standard.get(number as usize))
        {
            Some(captured) => captured.clone(),
            None => event.context.host.as_deref()?.descriptor(event, number),
        }
    })
}

/// Calls `test` with each host name of one end of the socket until it returns true, or with an empty text if there is
/// none.
pub(super) fn any_host_name(
    view: EventView<'_>,
    id: FieldId,
    mut test: impl FnMut(&Value<'_>) -> bool,
) -> bool {
    if view.event.fd.as_ref().is_none_or(|fd| fd.kind.is_none()) {
        return false;
    }
    match host_names(view, id) {
        Some(names) if !names.is_empty() => names.iter().any(|name| test(&Value::text(name))),
        // As in Falco, every descriptor has a name, which can be empty.
        _ => test(&Value::text("")),
    }
}

/// Returns the first host name of one end of the socket, for outputs.
pub(super) fn host_name(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    host_names(view, id)?
        .first()
        .map(|name| Value::owned(name.to_string()))
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the function is called only for host names"
)]
fn host_names(view: EventView<'_>, id: FieldId) -> Option<std::sync::Arc<[Text]>> {
    let host: &dyn HostState = view.event.context.host.as_deref()?;
    let socket = view.event.fd.as_ref()?.socket.as_ref()?;
    let known = |end: Option<Endpoint>| {
        end.filter(|_| socket.remote.is_some() && socket.role != Role::Unknown)
    };
    let end = match id {
        FieldId::FdCipName => socket.client(),
        FieldId::FdSipName => socket.server(),
        FieldId::FdLipName => known(socket.local),
        FieldId::FdRipName => known(socket.remote),
        _ => None,
    };
    host.names_of(end?.address)
}

fn is_main(event: &Event) -> bool {
    event.thread_id == event.process.pid
}

fn name<'a>((_, name): (FdKind, Text)) -> Option<Value<'a>> {
    Some(Value::owned(name.to_string()))
}

fn kind<'a>((kind, _): (FdKind, Text)) -> Option<Value<'a>> {
    Some(Value::text(kind.name()))
}

/// Returns the percentage of the limit, or 0 if there is none.
pub(super) fn percentage(count: u64, limit: i64) -> f64 {
    #[expect(
        clippy::cast_precision_loss,
        reason = "a percentage needs no more than 52 bits"
    )]
    if limit > 0 {
        count as f64 * 100.0 / limit as f64
    } else {
        0.0
    }
}
