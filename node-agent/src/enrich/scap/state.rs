//! State of the captured host, updated by the events in a `.scap` file.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_detection::event::{Endpoint, Event, EventKind, KindSet, Process, Text, kinds};

use super::accounts::Accounts;
use super::call::Call;
use super::containers::Containers;
use super::interfaces::Interfaces;
use super::state_update;
use super::thread::Thread;
use super::threads::Threads;
use crate::capture::scap::tables;
use crate::capture::scap::{CapturedEvent, Metadata};
use crate::enrich::kind::kind_of;

/// Timestamp of an event without a time.
const TIME_UNSET: u64 = u64::MAX;

/// Threads, file descriptors, users, groups and containers of the captured host.
#[derive(Debug)]
pub struct CaptureState {
    pub(super) threads: Threads,
    pub(super) accounts: Accounts,
    pub(super) containers: Containers,
    pub(super) interfaces: Interfaces,
    /// Boot time of the host, nanoseconds since the Unix epoch.
    pub(super) booted_at_ns: u64,
    event_kinds: KindSet,
    /// Whether the initial descriptions of containers, users and groups are complete.
    has_started: bool,
    /// Number of events so far, including filtered ones.
    pub(super) number: u64,
    /// Time of the first event with a timestamp.
    pub(super) first_ns: Option<u64>,
    /// Time of the previous event; 0 at the start.
    pub(super) previous_ns: u64,
    /// Processes that have been built since an event last changed one.
    pub(super) processes: FxHashMap<i64, Arc<Process>>,
    /// Threads and file descriptors that are removed after the current event.
    pub(super) pending_removal: PendingRemoval,
}

/// Objects that are removed before the next event, because rules still need them for the current one.
#[derive(Debug, Default)]
pub(super) struct PendingRemoval {
    pub(super) threads: Vec<i64>,
    /// Thread ID and file descriptor number.
    pub(super) descriptors: Vec<(i64, i64)>,
}

impl CaptureState {
    /// Creates the state at the start of a capture.
    pub fn new(metadata: &Metadata) -> Self {
        Self {
            threads: Threads::new(metadata),
            accounts: Accounts::new(metadata),
            containers: Containers::default(),
            interfaces: Interfaces::new(metadata),
            booted_at_ns: metadata.machine.booted_at_ns,
            event_kinds: KindSet::all(),
            has_started: false,
            number: 0,
            first_ns: None,
            previous_ns: 0,
            processes: FxHashMap::default(),
            pending_removal: PendingRemoval::default(),
        }
    }

    /// Sets the event types that the rules need; the others still update the state.
    pub fn set_event_kinds(&mut self, kinds: KindSet) {
        self.event_kinds = kinds;
    }

    /// Updates the state and returns the event, unless its type is not needed.
    pub fn handle(&mut self, event: &CapturedEvent) -> Option<Event> {
        self.remove_pending();
        if let Some(metadata) = &event.new_capture {
            let previous = std::mem::replace(self, Self::new(metadata));
            self.event_kinds = previous.event_kinds;
            self.number = previous.number;
        }
        self.number += 1;
        let call = Call { event, row: tables::event(event.code)? };
        if !call.is_meta_event() && !matches!(event.time_ns, 0 | TIME_UNSET) {
            self.first_ns.get_or_insert(event.time_ns);
        }
        // Enter events only update state; the exit events contain the same data.
        if call.row.syscall && event.code.is_multiple_of(2) {
            self.store_entry(call);
            return None;
        }
        let entry = self.entry(call);
        if !state_update::keeps_processes(call) {
            self.processes.clear();
        }
        let old_name = self.prepare(call);
        state_update::update(self, call, entry.as_ref());
        self.has_started |= !call.is_inventory();
        let is_needed = |kind: &EventKind| self.has_started && !event.state_only && self.event_kinds.contains(*kind);
        let built = kind(call).filter(is_needed).map(|kind| super::describe::build(self, call, kind, old_name));
        if self.has_started && event.time_ns != TIME_UNSET {
            self.previous_ns = event.time_ns;
        }
        built
    }

    /// Stores the enter event of a system call whose exit event may be incomplete.
    fn store_entry(&mut self, call: Call<'_>) {
        let is_stored =
            matches!(call.row.name, "open" | "openat" | "openat2" | "creat" | "execve" | "execveat" | "connect");
        if !is_stored {
            return;
        }
        let tid = call.event.tid;
        if self.threads.get(tid).is_none() {
            self.threads.insert(Thread::unknown(tid));
            self.processes.clear();
        }
        if let Some(thread) = self.threads.get_mut(tid) {
            let has_data = call.row.name == "execveat" || call.event.values.first().is_some_and(|it| !it.is_empty());
            thread.entry = has_data.then(|| call.event.clone());
        }
    }

    /// Returns the enter event for an exit event. A successful execveat ends with the exit event of execve.
    fn entry(&mut self, call: Call<'_>) -> Option<CapturedEvent> {
        // Meta events in between also have even codes.
        let exit = !call.event.code.is_multiple_of(2);
        let entry = self.threads.get_mut(call.event.tid).filter(|_| exit)?.entry.take()?;
        let entry_name = tables::event(entry.code)?.name;
        let same = entry.code + 1 == call.event.code;
        (same || (call.row.name, entry_name) == ("execve", "execveat")).then_some(entry)
    }

    /// Finds the thread and the file descriptor of the event; returns the name of the file descriptor before the event.
    fn prepare(&mut self, call: Call<'_>) -> Text {
        let tid = call.event.tid;
        // A new thread is added by its own event. For a context switch, the thread is not needed.
        let adds_itself = matches!(call.row.name, "clone" | "clone3" | "fork" | "vfork" | "switch");
        let has_thread = !call.row.is_stateless() && !call.is_inventory() && call.row.name != "asyncevent" && tid >= 0;
        if has_thread && !adds_itself && self.threads.get(tid).is_none() {
            self.threads.insert(Thread::unknown(tid));
            self.processes.clear();
        }
        if !call.row.has_fd() {
            return "".into();
        }
        let fd = used_fd(call);
        if let Some(thread) = self.threads.get_mut(tid) {
            thread.last_fd = fd;
        }
        // A new file has no previous name, even if its file descriptor number had one.
        let table = self.threads.descriptors(tid).filter(|_| !creates_file(call));
        let named = call.number("oldfd").unwrap_or(fd);
        table.and_then(|table| table.get(named)).map_or_else(|| "".into(), |descriptor| descriptor.name.clone())
    }

    fn remove_pending(&mut self) {
        for (tid, fd) in std::mem::take(&mut self.pending_removal.descriptors) {
            if let Some(table) = self.threads.descriptors_mut(tid) {
                table.remove(fd);
            }
        }
        for tid in std::mem::take(&mut self.pending_removal.threads) {
            self.processes.clear();
            self.threads.remove(tid);
        }
    }

    /// Returns whether an address belongs to the host, or to the thread's container if that has its own address.
    pub(super) fn is_local(&self, tid: i64, end: Endpoint) -> bool {
        let container = self.threads.get(tid).and_then(|thread| self.containers.lookup(&thread.cgroups));
        if let Some(own) = container.and_then(|container| container.ip) {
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
    let named = ["fd", "out_fd", "fd_in", "fdout", "fd1"].iter().find_map(|name| call.number(name));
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
    match call.row.name {
        "execveat" if call.result() == Some(0) => Some(kinds::EXECVE),
        "syscall" => {
            let named = call.word("ID").and_then(|code| tables::call(u16::try_from(code).ok()?));
            let native = || call.word("nativeID").and_then(|number| kind_of(u16::try_from(number).ok()?.into()));
            match named {
                Some("unknown") | None => native(),
                Some(name) => EventKind::from_name(name).or_else(native),
            }
        }
        name => EventKind::from_name(name),
    }
}
