//! Converts kernel events into events for the rules, and tracks the state of the host that this
//! requires.

mod container_start;
mod counters;
mod dns;
mod names;
mod open_logins;
mod process_lookup;
mod resync;
mod state_update;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ipnet::IpNet;
use rustc_hash::FxHashMap;
use tiercel_agent_capture::Scope;
use tiercel_agent_capture::kernel_event::{Entry, Fork, KernelEvent, KernelEventData};
use tiercel_agent_host::host_files::{INITIAL_PID_NAMESPACE, NET_NAMESPACE, PID_NAMESPACE};
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{
    Container, DnsMessage, Event, EventContext, EventKind, HostState, KindSet, PathAlias, Process,
    SyscallInterface, Trust, kind_of, kinds,
};

use super::container_table::{Containers, TableCounts};
use super::process::process_attributes::{self, AccountNames};
use crate::accounts::name_service::NameService;
use crate::accounts::{AccountScope, Accounts};
use crate::containers::LookupCounts;
use crate::dns::ObservedNames;
use crate::file_identity::FileIdentities;
use crate::host::{Host, Snapshot};
use crate::lookup::LookupBudget;
use crate::on_demand::OnDemandState;
use crate::parameters::{self, Built, ParameterContext};
use crate::process::{ProcessInstance, ProcessTable};
use crate::sockets::SocketTable;
use open_logins::OpenLogins;
use resync::Resync;

pub use counters::Counters;
pub use resync::Corrections;

/// Interval at which users, groups and the clock of the host are checked.
const HOST_CHECK_NS: u64 = 1_000_000_000;

/// The parent of all kernel threads. They execute no program, and Falco does not report them.
const KTHREADD_PID: u32 = 2;

/// Options of the [`Enricher`].
#[derive(Debug, Clone)]
pub struct Options {
    /// Returns only events of this process and its descendants.
    pub process_tree: Option<u32>,
    /// Returns only events of these types; the others still update the state.
    pub event_kinds: KindSet,
    /// Provides host state that rules read during evaluation; `None` during a replay.
    pub host_state: Option<Arc<OnDemandState>>,
    /// Whether `host_state` resolves the host names in rules itself, as Falco does.
    pub resolves_names_in_rules: bool,
    /// DNS servers that may name addresses, besides those in `resolv.conf`.
    pub further_resolvers: Vec<IpNet>,
    /// Provides the users and groups that are not in the files of the host; `None` during a replay.
    pub name_service: Option<&'static NameService>,
    /// The parent process of the agent's workers. Their open events are ignored: workers open files
    /// to enrich events, so each such event would cause further ones.
    pub supervisor_pid: Option<u32>,
    /// The responder. Its events and those of its collectors are ignored, as those of the agent are.
    pub responder_pid: Option<u32>,
    /// The period from loading the hooks to the end of the snapshot, in nanoseconds since boot.
    ///
    /// The snapshot can be newer than an event of this period. For example, runc mounts file systems
    /// and then executes the application, and the snapshot shows only the application. So the events
    /// of this period update the state, but are not passed on. Successful execs are the exception,
    /// because an exec names its own program.
    pub snapshot_period_ns: Range<u64>,
}

impl Options {
    /// Returns the options for the scope of capture. If the scope is a process tree, an event must
    /// pass two filters. The BPF programs track the tree from the time they are loaded. The process
    /// table also knows the older processes of the tree, from /proc.
    pub fn for_scope(scope: &Scope) -> Self {
        let process_tree = match scope {
            Scope::ProcessTree(pid) => Some(*pid),
            Scope::Host | Scope::Cgroup(_) => None,
        };
        Self {
            process_tree,
            ..Self::default()
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            process_tree: None,
            event_kinds: KindSet::all(),
            host_state: None,
            resolves_names_in_rules: false,
            further_resolvers: Vec::new(),
            name_service: None,
            supervisor_pid: None,
            responder_pid: None,
            snapshot_period_ns: 0..0,
        }
    }
}

/// Returns whether an event is a fork by kthreadd. In a node that is a container, an ordinary
/// process has the ID of kthreadd.
fn starts_kernel_thread(event: &KernelEvent) -> bool {
    matches!(&event.data, KernelEventData::Fork(fork)
        if event.pid == KTHREADD_PID && fork.child.namespaces[PID_NAMESPACE] == INITIAL_PID_NAMESPACE)
}

/// Tracks the state of the host and adds it to events.
#[derive(Debug)]
pub struct Enricher {
    processes: ProcessTable,
    accounts: Accounts,
    containers: Containers,
    identities: FileIdentities,
    sockets: SocketTable,
    observed_names: ObservedNames,
    open_logins: OpenLogins,
    host: Box<dyn Host>,
    options: Options,
    boot_offset_ns: u64,
    host_checked_ns: u64,
    /// Limits the lookups of unknown processes in `/proc`.
    budget: LookupBudget,
    /// Limits how often a change of the user causes the accounts of a container to be read.
    user_changes: LookupBudget,
    resync: Resync,
    /// Whether a rule reads host state during evaluation.
    reads_host_state: bool,
    /// Whether a rule needs symbolic links resolved in the paths of calls such as rename.
    resolves_paths: bool,
    /// Times of the first and the latest event.
    event_times: Option<(Timestamp, Timestamp)>,
    counters: Counters,
}

impl Enricher {
    /// Starts with a snapshot of the host.
    pub fn new(snapshot: &Snapshot, host: Box<dyn Host>, options: Options) -> Self {
        let mut enricher = Self {
            processes: ProcessTable::default(),
            accounts: Accounts::new(&snapshot.accounts, options.name_service),
            containers: Containers::new(snapshot.namespaces),
            identities: FileIdentities::default(),
            sockets: SocketTable::default(),
            observed_names: ObservedNames::new(
                snapshot.namespaces[NET_NAMESPACE],
                options.further_resolvers.clone(),
            ),
            open_logins: OpenLogins::default(),
            host,
            options,
            boot_offset_ns: snapshot.boot_offset_ns,
            host_checked_ns: 0,
            budget: LookupBudget::default(),
            user_changes: LookupBudget::default(),
            resync: Resync::default(),
            reads_host_state: false,
            resolves_paths: true,
            event_times: None,
            counters: Counters::default(),
        };

        // Parents first, because a process inherits its scope and can inherit its container.
        let mut remaining: FxHashMap<u32, _> = snapshot
            .processes
            .iter()
            .map(|process| (process.pid, process))
            .collect();
        for process in &snapshot.processes {
            // The process and its ancestors, as far as they have not been added yet.
            let family: Vec<_> = std::iter::successors(remaining.remove(&process.pid), |child| {
                remaining.remove(&child.parent_pid)
            })
            .collect();
            for member in family.into_iter().rev() {
                // No event has been handled yet, so the time of events is still 0.
                let now_ns = 0;
                enricher.add_scanned(member, now_ns);
            }
        }

        enricher
    }

    /// Sets the absolute paths in the rules. Called at the start and when the rules change.
    pub fn set_paths(&mut self, paths: impl IntoIterator<Item = Text>) {
        self.identities.set_paths(paths);
    }

    /// Sets the event types that the rules need. Called when the rules change.
    pub fn set_event_kinds(&mut self, kinds: KindSet) {
        self.options.event_kinds = kinds;
    }

    /// Sets whether rules read host state during evaluation, and the host names in the rules.
    /// Called when the rules change.
    pub fn set_host_state_use(&mut self, reads_host_state: bool, host_names: BTreeSet<Text>) {
        self.reads_host_state = reads_host_state;
        if self.options.resolves_names_in_rules
            && let Some(host_state) = &self.options.host_state
        {
            self.reads_host_state |= !host_names.is_empty();
            host_state.set_host_names(host_names);
        }
    }

    /// Returns the state that rules read during evaluation; `None` during a replay.
    pub fn host_state(&self) -> Option<&Arc<OnDemandState>> {
        self.options.host_state.as_ref()
    }

    /// Sets whether rules read `fs.path.written` or a similar field. Called when the rules change.
    pub fn set_path_resolution(&mut self, resolves_paths: bool) {
        self.resolves_paths = resolves_paths;
    }

    pub fn counters(&self) -> Counters {
        let table = self.processes.counters();
        Counters {
            processes: self.processes.len() as u64,
            containers: self.containers.len() as u64,
            processes_evicted: table.evicted,
            processes_replaced: table.replaced,
            corrections: self.resync.counts(),
            dns: self.observed_names.counts(),
            ..self.counters
        }
    }

    /// Returns all running processes.
    pub fn processes(&self) -> impl Iterator<Item = &Arc<Process>> {
        self.processes.iter()
    }

    /// Returns the running processes, without those outside of a process tree that is the scope.
    pub fn processes_in_scope(&self) -> Vec<Arc<Process>> {
        let ids = self.processes.ids().filter(|id| self.is_in_scope(*id));
        ids.filter_map(|id| self.processes.get(id).cloned())
            .collect()
    }

    /// Returns the counters of containers and of requests to their runtimes.
    pub(crate) fn container_counts(&self) -> (TableCounts, LookupCounts) {
        (self.containers.counts(), self.host.lookup_counts())
    }

    /// Returns whether the metadata of the container with this full ID is still pending.
    pub fn awaits_metadata_of(&self, id: &str) -> bool {
        self.containers.awaits_metadata(id)
    }

    /// Returns whether the metadata of the event's container or the name of a user or group is
    /// still pending.
    pub fn awaits_metadata(&self, event: &Event) -> bool {
        let container = event.process.container.as_ref();
        container.is_some_and(|container| self.containers.awaits_metadata(&container.full_id))
            || self.awaits_names(event)
    }

    /// Updates an event with metadata received in the meantime.
    pub fn complete(&self, event: &mut Event) {
        self.complete_names(event);

        if let Some(container) = &event.process.container
            && let Some(current) = self.containers.current(container)
        {
            Arc::make_mut(&mut event.process).container = Some(current);
        }
    }

    /// Processes container metadata received from runtimes. Called regularly, so that it also
    /// happens without events.
    pub fn update_containers(&mut self) {
        let updated = self.containers.take_updates(self.host.as_mut());
        self.apply_containers(updated);
    }

    /// Requests missing container metadata again, and applies changes of pods. Must be called once
    /// per second.
    pub fn renew_containers(&mut self) {
        let updated = self.containers.renew(self.host.as_mut());
        self.apply_containers(updated);
    }

    fn apply_containers(&mut self, updated: Vec<Arc<Container>>) {
        for container in updated {
            self.processes.update_container(&container);
        }
    }

    /// Updates the state and returns the event, unless it is filtered. Events are passed in the
    /// order of their timestamps, except for small deviations between CPUs.
    pub fn handle(&mut self, kernel_event: &KernelEvent) -> Option<Event> {
        self.counters.events += 1;
        if starts_kernel_thread(kernel_event) {
            return None;
        }

        self.refresh(kernel_event.boot_ns);
        if let KernelEventData::Cgroup(change) = &kernel_event.data {
            self.containers
                .track_cgroup(change, kernel_event.boot_ns, self.host.as_mut());
            return None;
        }

        let id = ProcessInstance::new(kernel_event.pid, kernel_event.started_boot_ns);
        let timeouts_before = self.host.timeouts();
        self.ensure_process(id, kernel_event);
        self.update_state(id, kernel_event);

        let dns = self.observe_dns(id, kernel_event);

        let mut event = self.build_event(id, kernel_event, dns);
        if let Some(event) = &mut event {
            self.find_missing_names(id, event, kernel_event.boot_ns);

            // If a lookup on the host has timed out for this event, the event can lack names.
            event.context.is_incomplete = self.host.timeouts() > timeouts_before;
        }

        // The process is marked as exited only after its last event has been built.
        if let KernelEventData::Exit(exit) = &kernel_event.data
            && exit.last_thread
        {
            self.processes
                .exit(id, exit.reaper_pid, kernel_event.boot_ns);
            self.open_logins.remove(id);
        }
        event
    }

    /// Returns whether the snapshot can be newer than an event of this time.
    fn precedes_snapshot(&self, boot_ns: u64) -> bool {
        self.options.snapshot_period_ns.contains(&boot_ns)
    }

    /// Performs periodic work. Its schedule depends only on the timestamps of events, so that a
    /// replay has the same result.
    fn refresh(&mut self, now_ns: u64) {
        self.processes.expire(now_ns);
        self.continue_resync(now_ns);

        if now_ns.saturating_sub(self.host_checked_ns) >= HOST_CHECK_NS {
            self.host_checked_ns = now_ns;
            if let Some(change) = self.host.host_change() {
                self.boot_offset_ns = change.boot_offset_ns;
                if let Some(accounts) = &change.accounts {
                    self.accounts.replace_host(accounts);
                }
            }
        }

        let updated = self.containers.refresh(now_ns, self.host.as_mut());
        self.apply_containers(updated);
        self.identities.refresh_if_old(now_ns, self.host.as_mut());
    }

    /// Builds the event, unless it is filtered. `dns` is the message in the kernel event, if any.
    fn build_event(
        &mut self,
        id: ProcessInstance,
        kernel_event: &KernelEvent,
        dns: Option<Box<DnsMessage>>,
    ) -> Option<Event> {
        let Some(kind) = event_kind(&kernel_event.data) else {
            self.counters.unknown_syscalls += 1;
            return None;
        };

        let in_scope = self.is_in_scope(id);
        self.counters.out_of_scope += u64::from(!in_scope);
        let is_exec = matches!(&kernel_event.data, KernelEventData::Exec(exec) if exec.result >= 0);
        let knows_program = is_exec || !self.precedes_snapshot(kernel_event.boot_ns);
        let is_required = in_scope && knows_program && self.options.event_kinds.contains(kind);
        // A network event is built even if it is not required, because building it updates the
        // state of its socket. It is discarded further below.
        if !is_required && !matches!(kernel_event.data, KernelEventData::Network(_)) {
            return None;
        }

        let process = self.process_of(id, kernel_event);

        // The workers of the agent's helper open files for lookups. These opens are not reported.
        let is_worker = self
            .options
            .supervisor_pid
            .is_some_and(|pid| i64::from(pid) == process.parent_pid);
        if is_worker && matches!(kernel_event.data, KernelEventData::Open(_)) {
            return None;
        }

        if let Some(responder) = self.options.responder_pid
            && [process.pid, process.parent_pid].contains(&responder.into())
        {
            return None;
        }

        // `build` returns the part of the event that depends on its type, and fills `path_aliases`.
        let lineage = self.processes.lineage(id);
        let mut path_aliases = Vec::new();
        let mut built = match &dns {
            Some(message) => parameters::dns(kind, message),
            None => self.build(kind, &process, &lineage, kernel_event, &mut path_aliases)?,
        };
        if !is_required {
            return None;
        }
        if let Some(fd) = &mut built.fd {
            self.name_remote_end(fd, &process, kernel_event.boot_ns);
        }

        let time = Timestamp(self.boot_offset_ns.saturating_add(kernel_event.boot_ns));
        let context = self.context(time, &process);
        Some(Event {
            number: self.counters.events,
            time,
            cpu: kernel_event.cpu,
            kind: built.kind,
            via: via(kernel_event.entry),
            trust: trust(built.trust, kernel_event),
            thread_id: i64::from(kernel_event.tid),
            virtual_thread_id: process_attributes::virtual_thread_id(&process, kernel_event),
            process,
            lineage,
            result: built.result,
            parameters: built.parameters,
            fd: built.fd,
            dns,
            path_aliases,
            context,
            details: None,
        })
    }

    /// Returns the times of the first and the previous event, and the host state. Timestamps of
    /// different CPUs can be slightly out of order.
    fn context(&mut self, time: Timestamp, process: &Process) -> EventContext {
        let (first, previous) = self.event_times.unwrap_or((time, time));
        self.event_times = Some((first, time));
        let host_state = self
            .options
            .host_state
            .as_ref()
            .filter(|_| self.reads_host_state);
        let host = host_state.map(|state| state.clone() as Arc<dyn HostState>);
        EventContext {
            first,
            previous,
            host,
            boot_offset_ns: self.boot_offset_ns,
            is_incomplete: false,
            open_logins: self.open_logins.sharing(process),
        }
    }

    fn is_in_scope(&self, id: ProcessInstance) -> bool {
        self.options.process_tree.is_none() || self.processes.in_scope(id)
    }

    fn process_of(&mut self, id: ProcessInstance, kernel_event: &KernelEvent) -> Arc<Process> {
        match self.processes.get(id) {
            Some(process) => process.clone(),
            None => {
                self.counters.unknown_processes += 1;
                let ids = [kernel_event.uid, kernel_event.gid, u32::MAX];
                let mut process = process_attributes::unknown(kernel_event, self.boot_offset_ns);
                AccountNames::find(&self.accounts, &AccountScope::Host, ids).apply(&mut process);
                Arc::new(process)
            }
        }
    }

    /// Builds the part of an event that depends on its type. For a call that changes files by name,
    /// also sets `aliases` to its paths with symbolic links resolved.
    fn build(
        &mut self,
        kind: EventKind,
        process: &Arc<Process>,
        lineage: &[Arc<Process>],
        kernel_event: &KernelEvent,
        aliases: &mut Vec<PathAlias>,
    ) -> Option<Built> {
        let scope = self.scope_of(process);
        let mut context = ParameterContext {
            process,
            lineage,
            thread_id: kernel_event.tid,
            processes: &self.processes,
            accounts: &self.accounts,
            scope,
            identities: &mut self.identities,
            sockets: &mut self.sockets,
            host: self.host.as_mut(),
            now_ns: kernel_event.boot_ns,
        };

        Some(match &kernel_event.data {
            KernelEventData::Exec(exec) => parameters::exec(kind, exec, &mut context),
            KernelEventData::Fork(fork) => parameters::fork(kind, fork, &mut context),
            KernelEventData::Exit(exit) => parameters::exit(exit, &mut context),
            KernelEventData::Open(open) => parameters::open(kind, open, &mut context),
            KernelEventData::Network(call) => parameters::network(kind, call, &mut context),
            KernelEventData::Path(call) => {
                if self.resolves_paths && call.result >= 0 {
                    *aliases = parameters::path_aliases(kind, call, &mut context);
                }
                parameters::path_call(kind, call, &mut context)
            }
            KernelEventData::Dup(dup) => parameters::dup(kind, dup, &mut context),
            KernelEventData::Scalar(call) => parameters::scalar(kind, call, &mut context),
            KernelEventData::PathChange(change) => parameters::path_change(change),
            // A packet of DNS gets here only if it contains no message.
            KernelEventData::Cgroup(_) | KernelEventData::Dns(_) => return None,
        })
    }
}

fn via(entry: Entry) -> SyscallInterface {
    match entry {
        Entry::Syscall => SyscallInterface::Syscall,
        Entry::Compat => SyscallInterface::Compat,
        Entry::IoUring => SyscallInterface::IoUring,
    }
}

/// Returns how far the parameters of an event can be trusted. The paths of an io_uring request are
/// copied by the kernel, so the program cannot change them afterwards.
fn trust(built: Trust, kernel_event: &KernelEvent) -> Trust {
    match (kernel_event.entry, &kernel_event.data) {
        (Entry::IoUring, KernelEventData::Path(_)) => Trust::Kernel,
        _ => built,
    }
}

/// Returns the event type. As in Falco, a successful execveat is an execve.
fn event_kind(data: &KernelEventData) -> Option<EventKind> {
    match data {
        KernelEventData::Exec(exec) if exec.result >= 0 => Some(kinds::EXECVE),
        KernelEventData::Exec(exec) => kind_of(exec.syscall),
        KernelEventData::Fork(Fork { syscall: 0, .. }) => Some(kinds::CLONE),
        KernelEventData::Fork(fork) => kind_of(fork.syscall),
        KernelEventData::Exit(_) => Some(kinds::PROCEXIT),
        KernelEventData::Open(open) => kind_of(open.syscall),
        KernelEventData::Network(call) => kind_of(call.syscall),
        KernelEventData::Path(call) => kind_of(call.syscall),
        KernelEventData::Dup(dup) => kind_of(dup.syscall),
        KernelEventData::Scalar(call) => kind_of(call.syscall),
        KernelEventData::PathChange(_) => Some(kinds::ASYNCEVENT),
        KernelEventData::Dns(packet) if packet.is_answer => Some(kinds::DNS),
        KernelEventData::Dns(_) => Some(kinds::DNS_QUERY),
        KernelEventData::Cgroup(_) => None,
    }
}
