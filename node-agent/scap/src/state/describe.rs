//! Builds the events for the rules.

use std::sync::Arc;

use smallvec::SmallVec;
use tiercel_alert::Timestamp;
use tiercel_detection::event::{
    CaptureDetails, Container, Endpoint, Event, EventContext, EventKind, FdKind, FileDescriptor,
    Polled, Process, Role, Socket, SyscallInterface, Trust, kinds,
};

use super::CaptureState;
use super::call::Call;
use super::descriptor::{Descriptor, Ends, LOWER_LAYER, UPPER_LAYER};
use super::family::Family;
use super::parameters::{self, polled_descriptors};
use super::state_update::absolute_name;

/// Builds the event for the rules. The state must already be updated with the event.
///
/// `old_name` is the name that the file descriptor of the event had before the update, and
/// `previous_ns` is the time of the previous event.
pub(super) fn build(
    state: &mut CaptureState,
    call: Call<'_>,
    kind: EventKind,
    old_name: &str,
    previous_ns: u64,
) -> Event {
    let tid = call.event.tid;
    let Family {
        mut process,
        lineage,
        leaders,
    } = state.family(tid);
    let mut details = details(state, call, leaders, previous_ns);
    if state.needed.resources.contains(kind) {
        add_resources(state, tid, &mut details);
    }
    if let Some(container) = event_container(state, call) {
        Arc::make_mut(&mut process).container = Some(container);
    }

    Event {
        number: state.number,
        time: Timestamp(call.event.time_ns),
        cpu: call.event.cpu,
        kind,
        via: SyscallInterface::Syscall,
        trust: Trust::Kernel,
        thread_id: tid,
        virtual_thread_id: state.threads.get(tid).map_or(-1, |thread| thread.vtid),
        process,
        lineage,
        result: call.result(),
        parameters: parameters::parameters(state, call),
        fd: call
            .row
            .has_fd()
            .then(|| descriptor(state, call, kind, old_name)),
        context: EventContext::default(),
        dns: None,
        path_aliases: Vec::new(),
        details: Some(details),
    }
}

/// Returns the container that the event describes.
fn event_container(state: &CaptureState, call: Call<'_>) -> Option<Arc<Container>> {
    if call.row.name == "container" {
        state.containers.in_document(call.bytes("json")?)
    } else {
        None
    }
}

/// Returns the fields that only events from capture files have. `leaders` are the leaders of the
/// process's session and groups. `previous_ns` is the time of the previous event, or 0 for none.
fn details(
    state: &CaptureState,
    call: Call<'_>,
    leaders: [Option<Arc<Process>>; 3],
    previous_ns: u64,
) -> Box<CaptureDetails> {
    let thread = state.threads.get(call.event.tid);
    // A PID of -1 means that the process of the thread is unknown.
    let table = thread
        .filter(|thread| thread.pid != -1)
        .and_then(|thread| state.threads.descriptors(thread.tid));

    // As in Falco, an unset time is the largest possible value, so the differences can wrap around.
    Box::new(CaptureDetails {
        without_process: thread.is_none(),
        // Falco uses the type `syscall` for calls of which it records only the number.
        generic: call.row.name == "syscall",
        leaders,
        notice: call.event_type.is_meta_event.then(|| call.row.name.into()),
        since_first_ns: call.event.time_ns.wrapping_sub(state.first_ns.unwrap_or(0)),
        since_previous_ns: if previous_ns == 0 {
            0
        } else {
            call.event.time_ns.wrapping_sub(previous_ns)
        },
        fd_count: table.map_or(0, |table| table.len() as u64),
        polled: if thread.is_some() {
            polled(state, call)
        } else {
            Vec::new()
        },
        ..CaptureDetails::default()
    })
}

/// Adds the fields that the agent reads on demand for live events.
fn add_resources(state: &CaptureState, tid: i64, details: &mut CaptureDetails) {
    let Some(thread) = state.threads.get(tid) else {
        return;
    };
    let main = state.threads.main_of(thread).unwrap_or(thread);
    details.threads = state.threads.running(thread.pid);
    details.fd_limit = main.activity.fd_limit;
    details.memory_kib = main.activity.memory_kib;
    details.page_faults = thread.activity.page_faults;

    let Some(table) = state.threads.descriptors(tid) else {
        return;
    };
    details.standard = [0, 1, 2].map(|fd| {
        table
            .get(fd)
            .map(|descriptor| (descriptor.kind, descriptor.name.clone()))
    });
    for descriptor in table.iter() {
        if !details.fd_kinds.contains(&descriptor.kind) {
            details.fd_kinds.push(descriptor.kind);
        }
    }
}

/// Returns the file descriptors that the event polls.
fn polled(state: &CaptureState, call: Call<'_>) -> Vec<Polled> {
    let table = state.threads.descriptors(call.event.tid);

    let mut polled = Vec::new();
    for (number, _) in polled_descriptors(call) {
        let known = table.and_then(|table| table.get(number));
        let ends = known.and_then(|descriptor| match descriptor.ends {
            Ends::Pair(client, server) => Some((client, server)),
            Ends::None | Ends::Bound(_) => None,
        });
        let name = known
            .map(|descriptor| descriptor.name.clone())
            .filter(|name| !name.is_empty());
        polled.push(Polled { number, name, ends });
    }
    polled
}

/// Returns the file descriptor of the event. `old_name` is the name that it had before the event.
fn descriptor(
    state: &CaptureState,
    call: Call<'_>,
    kind: EventKind,
    old_name: &str,
) -> FileDescriptor {
    let tid = call.event.tid;
    let number = state
        .threads
        .get(tid)
        .map_or(-1, |thread| thread.activity.last_fd);
    let found = state
        .threads
        .descriptors(tid)
        .and_then(|table| table.get(number));

    match found {
        Some(found) => FileDescriptor {
            number,
            kind: Some(found.kind),
            name: found.name.clone(),
            raw_name: found.raw_name.clone(),
            device: found.device,
            inode: found.inode,
            generation: 0,
            upper_layer: found.open_flags & UPPER_LAYER != 0,
            lower_layer: found.open_flags & LOWER_LAYER != 0,
            name_changed: *found.name != *old_name,
            socket: socket(state, tid, found),
            aliases: SmallVec::new(),
        },
        // There is no such descriptor, as after a failed open. Describe what the call asked for.
        None => requested(state, call, kind, number),
    }
}

/// Describes the file that a call asked for, when no file descriptor exists for it.
fn requested(state: &CaptureState, call: Call<'_>, kind: EventKind, number: i64) -> FileDescriptor {
    let (name, raw_name) = match kind {
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT | kinds::OPEN_BY_HANDLE_AT => {
            let given = call.text("name").unwrap_or_default();
            (
                absolute_name(state, call, &given, call.number("dirfd")).into(),
                given.into(),
            )
        }
        kinds::ACCEPT | kinds::ACCEPT4 | kinds::CONNECT => {
            let tuple = parameters::tuple_text(call.bytes("tuple").unwrap_or_default());
            (tuple.as_str().into(), tuple.into())
        }
        _ => Default::default(),
    };
    FileDescriptor::named(number, name, raw_name)
}

/// Describes a file descriptor that is a socket.
///
/// As in Falco, the local endpoint is the client if the client's address belongs to the host, and
/// otherwise the server.
fn socket(state: &CaptureState, tid: i64, descriptor: &Descriptor) -> Option<Socket> {
    if !descriptor.is_ip() && descriptor.kind != FdKind::Unix {
        return None;
    }

    let mut socket = Socket {
        protocol: descriptor.reported_l4(),
        role: descriptor.role,
        connected: descriptor.connected,
        server_is_local: Some(false),
        ..Socket::default()
    };

    match descriptor.ends {
        // Without an address, an IPv6 socket counts as local, an IPv4 socket does not.
        Ends::None => socket.server_is_local = Some(descriptor.kind == FdKind::Ipv6),
        Ends::Bound(end) => {
            socket.local = Some(end);
            socket.server_is_local = Some(true);
        }
        Ends::Pair(client, server) => {
            socket.server_is_local = Some(state.is_local(tid, server));
            let local_role = if state.is_local(tid, client) {
                Role::Client
            } else {
                Role::Server
            };
            (socket.local, socket.remote) = ends_of(local_role, client, server);

            // A known role is replaced, so that it agrees with the choice of the local endpoint. An
            // unknown role stays unknown.
            if descriptor.role != Role::Unknown {
                socket.role = local_role;
            }
        }
    }
    Some(socket)
}

fn ends_of(
    local_role: Role,
    client: Endpoint,
    server: Endpoint,
) -> (Option<Endpoint>, Option<Endpoint>) {
    match local_role {
        Role::Client => (Some(client), Some(server)),
        Role::Server | Role::Unknown => (Some(server), Some(client)),
    }
}
