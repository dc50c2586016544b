//! Builds the events that rules evaluate.

use std::sync::Arc;

use smallvec::SmallVec;
use tiercel_alert::Timestamp;
use tiercel_detection::event::{
    CaptureDetails, Container, Endpoint, Event, EventContext, EventKind, FdKind, FileDescriptor,
    PolledFd, Process, Role, Socket, SyscallInterface, Trust, kinds,
};

use super::CaptureState;
use super::call::Call;
use super::descriptor::{Descriptor, Endpoints, LOWER_LAYER, UPPER_LAYER};
use super::parameters::{self, polled_descriptors};
use super::state_update::absolute_path;
use super::thread::Family;

/// Builds a rule engine event. `call` must already have been applied to `state`.
///
/// `old_name` is the file descriptor's name before the update. `previous_ns` is the previous
/// event's timestamp, or 0 for the first event.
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
    if state.requirements.on_demand_kinds.contains(kind) {
        add_on_demand_fields(state, tid, &mut details);
    }
    if let Some(container) = event_container(state, call) {
        Arc::make_mut(&mut process).container = Some(container);
    }

    Event {
        number: state.event_count,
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
        capture_details: Some(details),
    }
}

/// Returns the container that a `container` event describes, or `None` for other events.
fn event_container(state: &CaptureState, call: Call<'_>) -> Option<Arc<Container>> {
    if call.row.name == "container" {
        state.containers.for_document(call.bytes("json")?)
    } else {
        None
    }
}

/// Builds the fields that are specific to events from capture files.
fn details(
    state: &CaptureState,
    call: Call<'_>,
    leaders: [Option<Arc<Process>>; 3],
    previous_ns: u64,
) -> Box<CaptureDetails> {
    let thread = state.threads.get(call.event.tid);
    // A PID of -1 means that the thread's process is unknown.
    let table = thread
        .filter(|thread| thread.pid != -1)
        .and_then(|thread| state.threads.descriptors(thread.tid));

    // As in Falco, an unset timestamp is `u64::MAX`, so the deltas can wrap around.
    Box::new(CaptureDetails {
        unknown_thread: thread.is_none(),
        // Falco uses the `syscall` event type when it records only the syscall number.
        generic: call.row.name == "syscall",
        leaders,
        async_type: call.event_type.is_meta_event.then(|| call.row.name.into()),
        since_first_ns: call.event.time_ns.wrapping_sub(state.first_ns.unwrap_or(0)),
        since_previous_ns: if previous_ns == 0 {
            0
        } else {
            call.event.time_ns.wrapping_sub(previous_ns)
        },
        fd_count: table.map_or(0, |table| table.len() as u64),
        polled_fds: if thread.is_some() {
            polled_fds(state, call)
        } else {
            Vec::new()
        },
        ..CaptureDetails::default()
    })
}

/// Adds the process's thread count, memory usage and file descriptor information. For live events,
/// the agent reads these fields on demand.
fn add_on_demand_fields(state: &CaptureState, tid: i64, details: &mut CaptureDetails) {
    let Some(thread) = state.threads.get(tid) else {
        return;
    };
    let main = state.threads.main_thread(thread).unwrap_or(thread);
    details.thread_count = state.threads.live_thread_count(thread.pid);
    details.fd_limit = main.transient.fd_limit;
    details.memory_kib = main.transient.memory_kib;
    details.page_faults = thread.transient.page_faults;

    let Some(table) = state.threads.descriptors(tid) else {
        return;
    };
    details.stdio = [0, 1, 2].map(|fd| {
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
fn polled_fds(state: &CaptureState, call: Call<'_>) -> Vec<PolledFd> {
    let table = state.threads.descriptors(call.event.tid);

    let mut polled = Vec::new();
    for (number, _) in polled_descriptors(call) {
        let descriptor = table.and_then(|table| table.get(number));
        let endpoints = descriptor.and_then(|descriptor| match descriptor.endpoints {
            Endpoints::Pair(client, server) => Some((client, server)),
            Endpoints::None | Endpoints::Bound(_) => None,
        });
        let name = descriptor
            .map(|descriptor| descriptor.name.clone())
            .filter(|name| !name.is_empty());
        polled.push(PolledFd {
            number,
            name,
            endpoints,
        });
    }
    polled
}

/// Describes the event's file descriptor.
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
        .map_or(-1, |thread| thread.transient.last_fd);
    let descriptor = state
        .threads
        .descriptors(tid)
        .and_then(|table| table.get(number));

    match descriptor {
        Some(descriptor) => FileDescriptor {
            number,
            kind: Some(descriptor.kind),
            name: descriptor.name.clone(),
            raw_name: descriptor.raw_name.clone(),
            device: descriptor.device,
            inode: descriptor.inode,
            generation: 0,
            upper_layer: descriptor.open_flags & UPPER_LAYER != 0,
            lower_layer: descriptor.open_flags & LOWER_LAYER != 0,
            name_changed: *descriptor.name != *old_name,
            socket: socket(state, tid, descriptor),
            aliases: SmallVec::new(),
            resolved_name: None,
        },
        None => requested_file(state, call, kind, number),
    }
}

/// Describes the target of a syscall whose file descriptor isn't in the table, as happens when an
/// `open` fails.
fn requested_file(
    state: &CaptureState,
    call: Call<'_>,
    kind: EventKind,
    number: i64,
) -> FileDescriptor {
    let (name, raw_name) = match kind {
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::CREAT | kinds::OPEN_BY_HANDLE_AT => {
            let path = call.text("name").unwrap_or_default();
            (
                absolute_path(state, call, &path, call.number("dirfd")).into(),
                path.into(),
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

/// Returns the socket details, or `None` for anything other than an IP or Unix socket.
///
/// As in Falco, the local endpoint is the client if the client's address belongs to this host or
/// container, and the server otherwise.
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

    match descriptor.endpoints {
        // A socket without an address is considered local if it's IPv6, but not if it's IPv4.
        Endpoints::None => socket.server_is_local = Some(descriptor.kind == FdKind::Ipv6),
        Endpoints::Bound(endpoint) => {
            socket.local = Some(endpoint);
            socket.server_is_local = Some(true);
        }
        Endpoints::Pair(client, server) => {
            socket.server_is_local = Some(state.is_local(tid, server));
            let local_role = if state.is_local(tid, client) {
                Role::Client
            } else {
                Role::Server
            };
            (socket.local, socket.remote) = local_and_remote(local_role, client, server);

            // If the role is known, keep it consistent with the local endpoint chosen above.
            if descriptor.role != Role::Unknown {
                socket.role = local_role;
            }
        }
    }
    Some(socket)
}

fn local_and_remote(
    local_role: Role,
    client: Endpoint,
    server: Endpoint,
) -> (Option<Endpoint>, Option<Endpoint>) {
    match local_role {
        Role::Client => (Some(client), Some(server)),
        Role::Server | Role::Unknown => (Some(server), Some(client)),
    }
}
