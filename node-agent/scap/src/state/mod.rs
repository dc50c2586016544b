//! Converts events of `.scap` files into events for the rules. Threads, file descriptors, users and
//! groups are tracked in the same way as in Falco, so that rules have the same results.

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
use tiercel_detection::event::{Endpoint, Event, EventKind, KindSet, kind_of, kinds};
use tiercel_detection::field::{FieldFlags, FieldId};

use self::accounts::Accounts;
use self::call::Call;
use self::containers::Containers;
use self::interfaces::Interfaces;
use self::thread::Thread;
use self::threads::Threads;
use crate::file::{CapturedEvent, Metadata, tables};

/// Timestamp of an event without a time.
const TIME_UNSET: u64 = u64::MAX;

/// Threads, file descriptors, users, groups and containers of the captured host.
#[derive(Debug)]
pub struct CaptureState {
    threads: Threads,
    accounts: Accounts,
    containers: Containers,
    /// Number of events that have changed a container, user or group.
    inventory_version: u64,
    interfaces: Interfaces,
    /// Boot time of the host, nanoseconds since the Unix epoch.
    booted_at_ns: u64,
    needed: Needed,
    /// Whether the initial descriptions of containers, users and groups are complete.
    has_started: bool,
    /// Number of events so far, including filtered ones.
    number: u64,
    /// Time of the first event with a timestamp.
    first_ns: Option<u64>,
    /// Time of the previous event; 0 at the start.
    previous_ns: u64,
    /// Threads and file descriptors that are removed after the current event.
    pending_removal: PendingRemoval,
}

/// What the rules need.
#[derive(Debug)]
struct Needed {
    events: KindSet,
    /// The kinds of events for which a rule reads the threads or file descriptors of the process. A
    /// process can have thousands of them.
    resources: KindSet,
}

/// Objects that are removed before the next event, because rules still need them for the current
/// one.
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
            needed: Needed {
                events: KindSet::all(),
                resources: KindSet::all(),
            },
            has_started: false,
            number: 0,
            first_ns: None,
            previous_ns: 0,
            pending_removal: PendingRemoval::default(),
        }
    }

    /// Limits the events and their fields to what the rules need; the other events still update the
    /// state.
    pub fn set_rules(&mut self, rules: &RuleSet) {
        let is_resource = |field: FieldId| field.field().flags.has(FieldFlags::LATE);
        self.needed = Needed {
            events: rules.required_kinds(),
            resources: rules.kinds_that_read(is_resource),
        };
    }

    /// Updates the state and returns the event, unless its type is not needed.
    pub fn handle(&mut self, event: &CapturedEvent) -> Option<Event> {
        // A thread or file descriptor that the previous event has ended is removed only now,
        // because that event still had to describe it.
        self.remove_pending();

        // A file can hold several captures. Each starts with a new state, but the numbering
        // continues.
        if let Some(metadata) = &event.new_capture {
            let previous = std::mem::replace(self, Self::new(metadata));
            self.needed = previous.needed;
            self.number = previous.number;
        }

        self.number += 1;
        let call = Call::new(event)?;

        // The capture begins with the first event that is about a process and has a time.
        if !call.event_type.is_meta_event && !matches!(event.time_ns, 0 | TIME_UNSET) {
            self.first_ns.get_or_insert(event.time_ns);
        }

        // Enter events, which have even codes, only update state; the exit events contain the same
        // data.
        if call.row.syscall && event.code.is_multiple_of(2) {
            self.store_entry(call);
            return None;
        }

        // Rules do not see the inventory events (containers and accounts) at the start of a
        // capture. `kind` is `None` for every event that rules do not see. Such an event still
        // updates the state.
        self.has_started |= !call.event_type.is_inventory;
        self.inventory_version += u64::from(call.event_type.is_inventory);
        let kind = kind(call).filter(|kind| {
            self.has_started && !event.state_only && self.needed.events.contains(*kind)
        });

        // `entry` is the stored enter event of this call. The name of the file descriptor is read
        // before the update, so that rules can tell whether the call has changed it.
        let entry = self.prepare(call);
        let old_name = kind.and_then(|_| self.descriptor_name(call));
        state_update::update(self, call, entry.as_ref());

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

    /// Stores the enter event of a system call whose exit event may be incomplete.
    fn store_entry(&mut self, call: Call<'_>) {
        let is_stored = matches!(
            call.row.name,
            "open" | "openat" | "openat2" | "creat" | "execve" | "execveat" | "connect"
        );
        if !is_stored {
            return;
        }
        let tid = call.event.tid;
        if self.threads.get(tid).is_none() {
            self.threads.insert(Thread::unknown(tid));
        }
        if let Some(activity) = self.threads.activity_mut(tid) {
            let first_value = call.event.values.get(0);
            let has_data =
                call.row.name == "execveat" || first_value.is_some_and(|value| !value.is_empty());
            activity.entry = has_data.then(|| call.event.clone());
        }
    }

    /// Adds the thread of the event if it is unknown, and records the file descriptor of the event.
    /// Returns the stored enter event that belongs to the event.
    fn prepare(&mut self, call: Call<'_>) -> Option<CapturedEvent> {
        let tid = call.event.tid;
        if call.event_type.needs_thread && tid >= 0 && self.threads.get(tid).is_none() {
            self.threads.insert(Thread::unknown(tid));
        }
        let activity = self.threads.activity_mut(tid)?;
        if call.row.has_fd() {
            activity.last_fd = used_fd(call);
        }

        // Only an exit event, which has an odd code, ends the system call. Meta events in between
        // have even codes.
        let entry = activity
            .entry
            .take_if(|_| !call.event.code.is_multiple_of(2))?;
        // A successful execveat ends with the exit event of execve.
        let is_execveat =
            (call.row.name, tables::event(entry.code)?.name) == ("execve", "execveat");
        (entry.code + 1 == call.event.code || is_execveat).then_some(entry)
    }

    /// Returns the name of the event's file descriptor before the event is applied. Returns `None`
    /// if the event creates a file, even if an earlier file had the same descriptor number.
    fn descriptor_name(&self, call: Call<'_>) -> Option<Text> {
        if !call.row.has_fd() || creates_file(call) {
            return None;
        }
        let fd = call.number("oldfd").unwrap_or_else(|| used_fd(call));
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

    /// Returns whether an address belongs to the host, or to the thread's container if that has its
    /// own address.
    fn is_local(&self, tid: i64, end: Endpoint) -> bool {
        let container = self
            .threads
            .get(tid)
            .and_then(|thread| self.containers.of(&thread.cgroups));
        if let Some(own) = container.and_then(|container| container.ip.as_ref()) {
            return end.address.is_loopback() || own.parse() == Ok(end.address);
        }
        self.interfaces.has(end.address)
    }
}

/// Returns whether the event creates a file descriptor that is not a duplicate of another one.
fn creates_file(call: Call<'_>) -> bool {
    call.row.creates_fd() && !matches!(call.row.name, "dup" | "dup2" | "dup3")
}

/// Returns the file descriptor of the event; -1 if it has none.
fn used_fd(call: Call<'_>) -> i64 {
    let named = call
        .event_type
        .fd_positions
        .iter()
        .find_map(|position| call.number_at(*position));
    match call.row.name {
        "dup" | "dup2" | "dup3" => call.result(),
        _ if named.is_some() => named,
        _ if call.row.creates_fd() => call.result(),
        _ => call.number("dirfd").or_else(|| call.number("linkdirfd")),
    }
    .unwrap_or(-1)
}

/// Returns the event type as known to the rules.
fn kind(call: Call<'_>) -> Option<EventKind> {
    let code = |name| u16::try_from(call.word(name)?).ok();
    match call.event_type.kind? {
        kinds::EXECVEAT if call.result() == Some(0) => Some(kinds::EXECVE),
        kinds::SYSCALL => code("ID")
            .and_then(tables::call_kind)
            .or_else(|| kind_of(code("nativeID")?.into())),
        kind => Some(kind),
    }
}
