//! Converts `.scap` events into rule engine events. Threads, file descriptors, users and groups are
//! tracked the way Falco tracks them, so rules produce the same results.

mod accounts;
mod address;
mod call;
mod containers;
mod describe;
mod descriptor;
mod event_type;
mod family;
mod interfaces;
mod parameters;
mod path;
mod state_update;
mod thread;
mod threads;

use tiercel_alert::Text;
use tiercel_detection::RuleSet;
use tiercel_detection::event::{Endpoint, Event, EventKind, KindSet, kind_for_syscall, kinds};
use tiercel_detection::field::{FieldFlags, FieldId};

use self::accounts::Accounts;
use self::call::Call;
use self::containers::Containers;
use self::interfaces::Interfaces;
use self::thread::Thread;
use self::threads::Threads;
use crate::file::{CapturedEvent, Metadata, tables};

/// Sentinel for an event without a timestamp.
const TIME_UNSET: u64 = u64::MAX;

/// Threads, file descriptors, users, groups and containers of the captured host.
#[derive(Debug)]
pub struct CaptureState {
    threads: Threads,
    accounts: Accounts,
    containers: Containers,
    /// Incremented whenever an event changes a container, user or group.
    inventory_version: u64,
    interfaces: Interfaces,
    /// Host boot time, in nanoseconds since the Unix epoch.
    booted_at_ns: u64,
    requirements: Requirements,
    /// Whether we're past the inventory events (containers, users and groups) at the start of the
    /// capture.
    has_started: bool,
    /// Number of events so far, including filtered ones.
    event_count: u64,
    /// Timestamp of the first event that has one.
    first_ns: Option<u64>,
    /// Timestamp of the previous event, initially 0.
    previous_ns: u64,
    pending_removal: PendingRemoval,
}

/// The data that the loaded rules depend on.
#[derive(Debug)]
struct Requirements {
    event_kinds: KindSet,
    /// Event kinds for which a rule reads the process's threads or file descriptors. A process can
    /// have thousands of either, so they're collected only on demand.
    on_demand_kinds: KindSet,
}

/// A thread and a file descriptor whose removal is deferred until the next event, because rules
/// still need them to evaluate the current event.
#[derive(Debug, Default)]
struct PendingRemoval {
    thread: Option<i64>,
    /// Thread ID and file descriptor number.
    descriptor: Option<(i64, i64)>,
}

impl CaptureState {
    /// Creates the state at the start of a capture.
    pub fn new(metadata: &Metadata) -> Self {
        let mut containers = Containers::default();
        Self {
            threads: Threads::new(metadata, &mut containers),
            accounts: Accounts::new(metadata),
            containers,
            inventory_version: 0,
            interfaces: Interfaces::new(metadata),
            booted_at_ns: metadata.machine.booted_at_ns,
            requirements: Requirements {
                event_kinds: KindSet::all(),
                on_demand_kinds: KindSet::all(),
            },
            has_started: false,
            event_count: 0,
            first_ns: None,
            previous_ns: 0,
            pending_removal: PendingRemoval::default(),
        }
    }

    /// Restricts the output to the events and fields that `rules` need. Other events still update
    /// the state.
    pub fn set_rules(&mut self, rules: &RuleSet) {
        let is_on_demand = |field: FieldId| field.field().flags.has(FieldFlags::ON_DEMAND);
        self.requirements = Requirements {
            event_kinds: rules.required_kinds(),
            on_demand_kinds: rules.kinds_using_field(is_on_demand),
        };
    }

    /// Applies `event` to the state and converts it to a rule engine event. Returns `None` if rules
    /// shouldn't see the event, such as an enter event or an event of a kind that no rule needs.
    pub fn handle(&mut self, event: &CapturedEvent) -> Option<Event> {
        self.remove_pending();

        // A file can hold several captures. Each one resets the state, but not the event numbering.
        if let Some(metadata) = &event.new_capture {
            let previous = std::mem::replace(self, Self::new(metadata));
            self.requirements = previous.requirements;
            self.event_count = previous.event_count;
        }

        self.event_count += 1;
        let call = Call::new(event)?;

        // The capture starts at the first timestamped event that isn't a meta event.
        if !call.event_type.is_meta_event && !matches!(event.time_ns, 0 | TIME_UNSET) {
            self.first_ns.get_or_insert(event.time_ns);
        }

        // Enter events, which have even codes, only update state; the exit events contain the same
        // data.
        if call.row.is_syscall && event.code.is_multiple_of(2) {
            self.store_enter_event(call);
            return None;
        }

        // Hide the initial inventory events from rules. Hidden events have no `kind`, but still
        // update the state.
        self.has_started |= !call.event_type.is_inventory;
        self.inventory_version += u64::from(call.event_type.is_inventory);
        let kind = kind(call).filter(|kind| {
            self.has_started && !event.state_only && self.requirements.event_kinds.contains(*kind)
        });

        // Read the file descriptor's name before the update so rules can see whether the syscall
        // changed it.
        let enter_event = self.prepare(call);
        let old_name = kind.and_then(|_| self.descriptor_name(call));
        state_update::update(self, call, enter_event.as_ref());

        let previous_ns = self.previous_ns;
        if self.has_started && event.time_ns != TIME_UNSET {
            self.previous_ns = event.time_ns;
        }
        Some(describe::build(
            self,
            call,
            kind?,
            old_name.as_deref().unwrap_or_default(),
            previous_ns,
        ))
    }

    /// Saves the enter event of a syscall whose exit event may be incomplete.
    fn store_enter_event(&mut self, call: Call<'_>) {
        let should_store = matches!(
            call.row.name,
            "open" | "openat" | "openat2" | "creat" | "execve" | "execveat" | "connect"
        );
        if !should_store {
            return;
        }
        let tid = call.event.tid;
        if self.threads.get(tid).is_none() {
            self.threads.insert(Thread::unknown(tid));
        }
        if let Some(transient) = self.threads.transient_mut(tid) {
            let first_value = call.event.values.get(0);
            let has_data =
                call.row.name == "execveat" || first_value.is_some_and(|value| !value.is_empty());
            transient.enter_event = has_data.then(|| call.event.clone());
        }
    }

    /// Starts tracking the event's thread if necessary and records the event's file descriptor.
    /// Returns the matching enter event, if one was saved.
    fn prepare(&mut self, call: Call<'_>) -> Option<CapturedEvent> {
        let tid = call.event.tid;
        if call.event_type.needs_thread && tid >= 0 && self.threads.get(tid).is_none() {
            self.threads.insert(Thread::unknown(tid));
        }
        let transient = self.threads.transient_mut(tid)?;
        if call.row.has_fd() {
            transient.last_fd = event_fd(call);
        }

        // Only an exit event (odd code) completes the syscall. Intervening meta events have even
        // codes.
        let enter_event = transient
            .enter_event
            .take_if(|_| !call.event.code.is_multiple_of(2))?;
        // A successful `execveat` produces an `execve` exit event.
        let is_execveat =
            (call.row.name, tables::event(enter_event.code)?.name) == ("execve", "execveat");
        (enter_event.code + 1 == call.event.code || is_execveat).then_some(enter_event)
    }

    /// Returns the name of the event's file descriptor before the event is applied. Returns `None`
    /// if the event creates the descriptor (other than by `dup`), even if its number was already in
    /// use.
    fn descriptor_name(&self, call: Call<'_>) -> Option<Text> {
        if !call.row.has_fd() || creates_file(call) {
            return None;
        }
        let fd = call.number("oldfd").unwrap_or_else(|| event_fd(call));
        let table = self.threads.descriptors(call.event.tid)?;
        Some(table.get(fd)?.name.clone())
    }

    fn remove_pending(&mut self) {
        if let Some((tid, fd)) = self.pending_removal.descriptor.take()
            && let Some(table) = self.threads.descriptors_mut(tid)
        {
            table.remove(fd);
        }
        if let Some(tid) = self.pending_removal.thread.take() {
            self.threads.remove(tid);
        }
    }

    /// Returns whether an address belongs to the thread's container or, if there is no container
    /// IP, to the host.
    fn is_local(&self, tid: i64, endpoint: Endpoint) -> bool {
        let container = self
            .threads
            .get(tid)
            .and_then(|thread| self.containers.for_cgroups(&thread.cgroups));
        if let Some(container_ip) = container.and_then(|container| container.ip.as_ref()) {
            return endpoint.address.is_loopback() || container_ip.parse() == Ok(endpoint.address);
        }
        self.interfaces.contains(endpoint.address)
    }
}

/// Returns whether the event creates a file descriptor that is not a duplicate of another one.
fn creates_file(call: Call<'_>) -> bool {
    call.row.creates_fd() && !matches!(call.row.name, "dup" | "dup2" | "dup3")
}

/// Returns the event's file descriptor, or -1 if there isn't one.
fn event_fd(call: Call<'_>) -> i64 {
    let explicit_fd = call
        .event_type
        .fd_positions
        .iter()
        .find_map(|position| call.number_at(*position));
    match call.row.name {
        "dup" | "dup2" | "dup3" => call.result(),
        _ if explicit_fd.is_some() => explicit_fd,
        _ if call.row.creates_fd() => call.result(),
        _ => call.number("dirfd").or_else(|| call.number("linkdirfd")),
    }
    .unwrap_or(-1)
}

/// Returns the event kind that rules see.
fn kind(call: Call<'_>) -> Option<EventKind> {
    let code = |name| u16::try_from(call.unsigned_32(name)?).ok();
    match call.event_type.kind? {
        kinds::EXECVEAT if call.result() == Some(0) => Some(kinds::EXECVE),
        kinds::SYSCALL => code("ID")
            .and_then(tables::syscall_kind)
            .or_else(|| kind_for_syscall(code("nativeID")?.into())),
        kind => Some(kind),
    }
}
