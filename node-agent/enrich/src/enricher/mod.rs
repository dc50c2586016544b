//! Tracks host state and uses it to turn kernel events into the events that rules see.

mod container_entry;
mod container_start;
mod counters;
mod dns;
mod names;
mod node_root;
mod open_logins;
mod process_lookup;
mod program;
mod provenance;
mod resync;
mod state_update;
mod upload;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ipnet::IpNet;
use rustc_hash::FxHashMap;
use tiercel_agent_capture::Scope;
use tiercel_agent_capture::kernel_event::{EntryPoint, Fork, KernelEvent, KernelEventData};
use tiercel_agent_host::helper;
use tiercel_agent_host::host_files::{
    INITIAL_PID_NAMESPACE, MOUNT_NAMESPACE, NET_NAMESPACE, PID_NAMESPACE,
};
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{
    Container, DnsMessage, Event, EventContext, EventKind, HostState, KindSet, PathAlias, Process,
    ProcessKey, SyscallInterface, Trust, kind_for_syscall, kinds,
};

use super::container_table::{Containers, TableCounts};
use super::process::process_attributes::{self, AccountNames};
use crate::accounts::name_service::NameService;
use crate::accounts::{AccountScope, Accounts};
use crate::containers::LookupCounts;
use crate::dns::ObservedNames;
use crate::file_changes::FileChanges;
use crate::file_identity::FileIdentities;
use crate::host::{Host, Snapshot};
use crate::lookup::LookupBudget;
use crate::on_demand::OnDemandState;
use crate::parameters::{self, EventPayload, ParameterContext};
use crate::process::{ProcessInstance, ProcessTable};
use crate::provenance::Downloads;
use crate::recent::RecentMap;
use crate::sockets::SocketTable;
use crate::uploads::Uploads;
use open_logins::OpenLogins;
use provenance::ExecutableVersion;
use resync::Resync;

pub use counters::Counters;
pub use resync::Corrections;

/// How often to check the host for account and clock changes.
const HOST_CHECK_INTERVAL_NS: u64 = 1_000_000_000;

/// The parent of all kernel threads. Kernel threads have no executable, and Falco doesn't report
/// them.
const KTHREADD_PID: u32 = 2;

/// Configuration for an [`Enricher`].
#[derive(Debug, Clone)]
pub struct Options {
    /// Only emit events from this process and its descendants.
    pub process_tree: Option<u32>,
    /// Only emit these event types. Other events still update state.
    pub event_kinds: KindSet,
    /// Host state that rules read during evaluation; `None` during replay.
    pub host_state: Option<Arc<OnDemandState>>,
    /// Whether `host_state` actively resolves the hostnames used in rules, as Falco does.
    pub resolves_names_in_rules: bool,
    /// DNS servers to trust in addition to those in `resolv.conf`.
    pub extra_resolvers: Vec<IpNet>,
    /// Resolves users and groups that aren't in the host's account files; `None` during replay.
    pub name_service: Option<&'static NameService>,
    /// The parent of the agent's worker processes. Workers open files to enrich events, so their
    /// open events are ignored to avoid a feedback loop.
    pub supervisor_pid: Option<u32>,
    /// The PID of the responder, whose child processes collect evidence. Events from the responder
    /// and its children are ignored like the agent's own.
    pub responder_pid: Option<u32>,
    /// The period between loading the BPF hooks and finishing the initial host snapshot, in
    /// nanoseconds since boot.
    ///
    /// Events in this period may predate the snapshot and be attributed to the wrong program. For
    /// example, runc mounts filesystems and then execs the application, but the snapshot only shows
    /// the application. These events therefore update state but aren't emitted. Successful execs
    /// are the exception, since they identify their own program.
    pub snapshot_period_ns: Range<u64>,
}

impl Options {
    /// Returns the options for a capture scope.
    ///
    /// A process tree scope is filtered twice: by the BPF programs, which track the tree from the
    /// time they're loaded, and by the process table, which also includes older processes from
    /// `/proc`.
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
            extra_resolvers: Vec::new(),
            name_service: None,
            supervisor_pid: None,
            responder_pid: None,
            snapshot_period_ns: 0..0,
        }
    }
}

/// Returns whether an event is a fork by kthreadd. The namespace check is needed because PID 2 is
/// an ordinary process when the node is itself a container.
fn starts_kernel_thread(event: &KernelEvent) -> bool {
    matches!(&event.data, KernelEventData::Fork(fork)
        if event.pid == KTHREADD_PID && fork.child.namespaces[PID_NAMESPACE] == INITIAL_PID_NAMESPACE)
}

/// Tracks host state and adds it to events.
#[derive(Debug)]
pub struct Enricher {
    processes: ProcessTable,
    accounts: Accounts,
    containers: Containers,
    identities: FileIdentities,
    sockets: SocketTable,
    observed_names: ObservedNames,
    open_logins: OpenLogins,
    tracks_servers: bool,
    downloads: Option<Downloads>,
    uploads: Uploads,
    file_changes: Option<FileChanges>,
    /// Caches which program, if any, each executable is a copy of.
    copies: Option<RecentMap<ExecutableVersion, Option<Text>, 1024>>,
    host: Box<dyn Host>,
    options: Options,
    boot_offset_ns: u64,
    host_checked_ns: u64,
    /// Rate-limits `/proc` lookups for unknown processes.
    process_lookup_budget: LookupBudget,
    /// Rate-limits container account reads triggered by UID changes.
    uid_change_budget: LookupBudget,
    resync: Resync,
    /// Whether a rule reads host state during evaluation.
    reads_host_state: bool,
    /// Whether any rule needs symlinks resolved in the path arguments of syscalls such as `rename`.
    resolves_paths: bool,
    /// If set, forks that have none of these flags only update state.
    required_fork_flags: Option<u64>,
    /// Timestamps of the first and most recent events.
    event_times: Option<(Timestamp, Timestamp)>,
    counters: Counters,
}

impl Enricher {
    /// Creates an enricher from a host snapshot.
    pub fn new(snapshot: &Snapshot, host: Box<dyn Host>, options: Options) -> Self {
        let mut enricher = Self {
            processes: ProcessTable::default(),
            accounts: Accounts::new(&snapshot.accounts, options.name_service),
            containers: Containers::new(snapshot.namespaces),
            identities: FileIdentities::default(),
            sockets: SocketTable::default(),
            observed_names: ObservedNames::new(
                snapshot.namespaces[NET_NAMESPACE],
                options.extra_resolvers.clone(),
            ),
            open_logins: OpenLogins::default(),
            tracks_servers: false,
            downloads: None,
            uploads: Uploads::default(),
            file_changes: None,
            copies: None,
            host,
            options,
            boot_offset_ns: snapshot.boot_offset_ns,
            host_checked_ns: 0,
            process_lookup_budget: LookupBudget::default(),
            uid_change_budget: LookupBudget::default(),
            resync: Resync::default(),
            reads_host_state: false,
            resolves_paths: true,
            required_fork_flags: None,
            event_times: None,
            counters: Counters::default(),
        };

        // Add parents first, because a process is in scope if its parent is, and may inherit its
        // parent's container.
        let mut remaining: FxHashMap<u32, _> = snapshot
            .processes
            .iter()
            .map(|process| (process.pid, process))
            .collect();

        // A container's init must precede its exec sessions, even if PIDs have wrapped around.
        let mut oldest_first = Vec::from_iter(&snapshot.processes);
        oldest_first.sort_by_key(|process| process.start_ticks);
        for process in oldest_first {
            // The process and any ancestors that haven't been added yet.
            let chain: Vec<_> = std::iter::successors(remaining.remove(&process.pid), |child| {
                remaining.remove(&child.parent_pid)
            })
            .collect();
            for scanned in chain.into_iter().rev() {
                // Event time is 0 until the first event is handled.
                let now_ns = 0;
                helper::reset_budget();
                enricher.add_scanned(scanned, now_ns);
            }
        }

        enricher
    }

    /// Sets the absolute paths that rules refer to. Called at startup and when the rules change.
    pub fn set_paths(&mut self, paths: impl IntoIterator<Item = Text>) {
        self.identities.set_paths(paths);
    }

    /// Sets the event types that the rules need. Called when the rules change.
    pub fn set_event_kinds(&mut self, kinds: KindSet) {
        self.options.event_kinds = kinds;
    }

    /// Sets the clone flags that the rules look for. The kernel can't filter forks, because the
    /// process table needs all of them. Called when the rules change.
    pub fn set_required_fork_flags(&mut self, flags: Option<u64>) {
        self.required_fork_flags = flags;
    }

    /// Sets whether rules read host state during evaluation, and which hostnames they refer to.
    /// Called when the rules change.
    pub fn configure_host_state(&mut self, reads_host_state: bool, hostnames: BTreeSet<Text>) {
        self.reads_host_state = reads_host_state;
        if self.options.resolves_names_in_rules
            && let Some(host_state) = &self.options.host_state
        {
            self.reads_host_state |= !hostnames.is_empty();
            host_state.set_hostnames(hostnames);
        }
    }

    /// Returns the state that rules read during evaluation; `None` during replay.
    pub fn host_state(&self) -> Option<&Arc<OnDemandState>> {
        self.options.host_state.as_ref()
    }

    /// Sets whether to resolve symlinks in path arguments, which is needed if a rule reads
    /// `fs.path.written` or a similar field. Called when the rules change.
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
            corrections: self.resync.corrections(),
            dns: self.observed_names.counts(),
            ..self.counters
        }
    }

    /// Returns [`Counters::processes_evicted`], without the cost of collecting the other counters.
    #[inline]
    pub fn processes_evicted(&self) -> u64 {
        self.processes.counters().evicted
    }

    /// Returns all running processes.
    pub fn processes(&self) -> impl Iterator<Item = &Arc<Process>> {
        self.processes.iter()
    }

    /// Returns a running or recently exited process.
    pub fn process(&self, key: ProcessKey) -> Option<&Process> {
        let id = ProcessInstance::new(key.pid, key.started_boot_ns);
        self.processes.get(id).map(AsRef::as_ref)
    }

    /// Returns whether a process is running, according to the events so far.
    pub fn is_running(&self, key: ProcessKey) -> bool {
        self.processes
            .is_running(ProcessInstance::new(key.pid, key.started_boot_ns))
    }

    /// Returns the processes that were orphaned without an exec, or whose fork chain filled up,
    /// since the previous call. No event is guaranteed to show where they came from.
    #[inline]
    pub fn take_detached_forks(&mut self) -> Vec<Arc<Process>> {
        let mut forks = std::mem::take(self.processes.detached_forks.get_or_insert_default());
        forks.retain(|fork| {
            self.is_in_scope(ProcessInstance::new(fork.key.pid, fork.key.started_boot_ns))
        });
        forks
    }

    /// Returns the running processes, limited to the captured process tree if there is one.
    pub fn processes_in_scope(&self) -> Vec<Arc<Process>> {
        let ids = self.processes.ids().filter(|id| self.is_in_scope(*id));
        ids.filter_map(|id| self.processes.get(id).cloned())
            .collect()
    }

    /// Returns the container table and runtime lookup counters.
    pub(crate) fn container_counts(&self) -> (TableCounts, LookupCounts) {
        (self.containers.counts(), self.host.lookup_counts())
    }

    /// Returns whether a container's metadata is still pending. Takes the full ID.
    pub fn awaits_container_metadata(&self, id: &str) -> bool {
        self.containers.awaits_metadata(id)
    }

    /// Returns whether an event is still waiting for container metadata or a user or group name.
    pub fn awaits_metadata(&self, event: &Event) -> bool {
        let container = event.process.container.as_ref();
        container.is_some_and(|container| self.containers.awaits_metadata(&container.full_id))
            || self.awaits_names(event)
    }

    /// Fills in any metadata that has arrived since the event was built.
    pub fn complete(&self, event: &mut Event) {
        self.complete_names(event);

        if let Some(container) = &event.process.container
            && let Some(current) = self.containers.current(container)
        {
            Arc::make_mut(&mut event.process).container = Some(current);
        }
    }

    /// Applies container metadata received from runtimes. Called periodically so that updates are
    /// applied even when there are no events.
    pub fn update_containers(&mut self) {
        let updated = self.containers.take_updates(self.host.as_mut());
        self.apply_container_updates(updated);
    }

    /// Retries requests for missing container metadata and applies pod updates. Must be called once
    /// per second.
    pub fn refresh_containers(&mut self) {
        let updated = self.containers.tick(self.host.as_mut());
        self.apply_container_updates(updated);
    }

    fn apply_container_updates(&mut self, updated: Vec<Arc<Container>>) {
        for container in updated {
            self.processes.update_container(&container);
        }
    }

    /// Updates state and returns the enriched event, unless it's filtered out. Events are expected
    /// in timestamp order, apart from slight reordering between CPUs.
    pub fn handle(&mut self, kernel_event: &KernelEvent) -> Option<Event> {
        self.counters.events += 1;
        if starts_kernel_thread(kernel_event) {
            return None;
        }

        self.run_housekeeping(kernel_event.boot_ns);
        if let KernelEventData::Cgroup(change) = &kernel_event.data {
            self.containers
                .track_cgroup(change, kernel_event.boot_ns, self.host.as_mut());
            return None;
        }

        let id = ProcessInstance::new(kernel_event.pid, kernel_event.started_boot_ns);
        if let KernelEventData::Upload(upload) = &kernel_event.data {
            return self.handle_upload(id, upload, kernel_event);
        }

        let timeouts_before = self.host.timeouts();
        self.ensure_process(id, kernel_event);
        self.update_state(id, kernel_event);
        if matches!(kernel_event.data, KernelEventData::Library(_)) {
            return None;
        }

        let dns = self.observe_dns(id, kernel_event);
        let download = self.downloads.as_mut().and_then(|downloads| {
            downloads.observe(kernel_event, &self.processes, self.host.as_mut())
        });

        let mut event = self.build_event(id, kernel_event, dns);
        let file_change = self.file_changes.as_mut().and_then(|changes| {
            let alias = event.as_ref().and_then(|event| event.path_aliases.first());
            let process = self.processes.get(id)?;
            changes.observe(process, &kernel_event.data, alias, kernel_event.boot_ns)
        });
        if let Some(event) = &mut event {
            event.context.file_change = file_change;
            self.resolve_missing_names(id, event, kernel_event.boot_ns);
            event.context.download = download.map(Box::new);

            // The event may be missing names if any of its host lookups timed out.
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

    /// Returns whether an event at `boot_ns` may predate the snapshot.
    fn may_predate_snapshot(&self, boot_ns: u64) -> bool {
        self.options.snapshot_period_ns.contains(&boot_ns)
    }

    /// Runs periodic housekeeping. The schedule depends only on event timestamps, so replay is
    /// deterministic.
    fn run_housekeeping(&mut self, now_ns: u64) {
        self.processes.expire(now_ns);
        self.continue_resync(now_ns);

        if now_ns.saturating_sub(self.host_checked_ns) >= HOST_CHECK_INTERVAL_NS {
            self.host_checked_ns = now_ns;
            if let Some(change) = self.host.host_change() {
                self.boot_offset_ns = change.boot_offset_ns;
                if let Some(accounts) = &change.accounts {
                    self.accounts.replace_host(accounts);
                }
            }
        }

        let updated = self.containers.refresh(now_ns, self.host.as_mut());
        self.apply_container_updates(updated);
        self.identities.rebuild_if_stale(now_ns, self.host.as_mut());
    }

    /// Builds the event, unless it's filtered out.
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
        let is_program_known = is_exec || !self.may_predate_snapshot(kernel_event.boot_ns);
        let is_required =
            in_scope && is_program_known && self.is_requested(kind, &kernel_event.data);
        // Always build network events, because doing so updates the socket table. If the event
        // isn't required, it's discarded below.
        if !is_required && !matches!(kernel_event.data, KernelEventData::Network(_)) {
            return None;
        }

        let process = self.process_or_placeholder(id, kernel_event);

        // Ignore files that the agent's own workers open for lookups.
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

        let lineage = self.processes.lineage(id);
        let mut path_aliases = Vec::new();
        let payload = match &dns {
            Some(message) => parameters::dns(kind, message),
            None => {
                self.build_payload(kind, &process, &lineage, kernel_event, &mut path_aliases)?
            }
        };
        if !is_required {
            return None;
        }

        let mut event = self.assemble_event(kernel_event, payload, process, lineage);
        event.dns = dns;
        event.path_aliases = path_aliases;
        if let (kinds::PTRACE, KernelEventData::Scalar(call)) = (kind, &kernel_event.data) {
            let target = call.arguments[1].cast_signed();
            event.context.is_tracing_fork = self.processes.has_fork(&event.process, target);
        }
        Some(event)
    }

    #[inline]
    fn assemble_event(
        &mut self,
        kernel_event: &KernelEvent,
        mut payload: EventPayload,
        process: Arc<Process>,
        lineage: Arc<[Arc<Process>]>,
    ) -> Event {
        if let Some(fd) = &mut payload.fd {
            self.set_remote_name(fd, &process, kernel_event.boot_ns);
        }

        let time = Timestamp(self.boot_offset_ns.saturating_add(kernel_event.boot_ns));
        Event {
            number: self.counters.events,
            time,
            cpu: kernel_event.cpu,
            kind: payload.kind,
            via: syscall_interface(kernel_event.entry_point),
            trust: trust(payload.trust, kernel_event),
            thread_id: i64::from(kernel_event.tid),
            virtual_thread_id: process_attributes::virtual_thread_id(&process, kernel_event),
            context: self.build_context(time, &process),
            process,
            lineage,
            result: payload.result,
            parameters: payload.parameters,
            fd: payload.fd,
            dns: None,
            path_aliases: Vec::new(),
            capture_details: None,
        }
    }

    /// Builds an event's context and records its timestamp. Timestamps from different CPUs can be
    /// slightly out of order.
    fn build_context(&mut self, time: Timestamp, process: &Process) -> EventContext {
        let (first_event_time, previous_event_time) = self.event_times.unwrap_or((time, time));
        self.event_times = Some((first_event_time, time));
        let host_state = self
            .options
            .host_state
            .as_ref()
            .filter(|_| self.reads_host_state);
        let host = host_state.map(|state| state.clone() as Arc<dyn HostState>);
        EventContext {
            first_event_time,
            previous_event_time,
            host,
            boot_offset_ns: self.boot_offset_ns,
            is_incomplete: false,
            is_tracing_fork: false,
            open_logins: self.open_logins.shared_session_addresses(process),
            download: None,
            file_change: None,
        }
    }

    fn is_requested(&self, kind: EventKind, data: &KernelEventData) -> bool {
        if let KernelEventData::Fork(fork) = data
            && let Some(required) = self.required_fork_flags
            && parameters::fork_flags(kind, fork).is_none_or(|flags| flags & required == 0)
        {
            return false;
        }
        self.options.event_kinds.contains(kind)
    }

    fn is_in_scope(&self, id: ProcessInstance) -> bool {
        self.options.process_tree.is_none() || self.processes.in_scope(id)
    }

    fn process_or_placeholder(
        &mut self,
        id: ProcessInstance,
        kernel_event: &KernelEvent,
    ) -> Arc<Process> {
        match self.processes.get(id) {
            Some(process) => process.clone(),
            None => {
                self.counters.unknown_process_events += 1;
                let ids = [kernel_event.uid, kernel_event.gid, u32::MAX];
                let mut process = process_attributes::unknown(kernel_event, self.boot_offset_ns);
                AccountNames::look_up(&self.accounts, &AccountScope::Host, ids).apply(&mut process);
                Arc::new(process)
            }
        }
    }

    /// Builds the type-specific part of an event. For syscalls that modify files by name, also sets
    /// `aliases` to the symlink-resolved paths.
    fn build_payload(
        &mut self,
        kind: EventKind,
        process: &Arc<Process>,
        lineage: &[Arc<Process>],
        kernel_event: &KernelEvent,
        aliases: &mut Vec<PathAlias>,
    ) -> Option<EventPayload> {
        let account_scope = self.account_scope(process);
        let mut context = ParameterContext {
            process,
            lineage,
            thread_id: kernel_event.tid,
            processes: &self.processes,
            accounts: &self.accounts,
            account_scope,
            identities: &mut self.identities,
            sockets: &mut self.sockets,
            host: self.host.as_mut(),
            now_ns: kernel_event.boot_ns,
            host_mount_namespace: self.containers.host_namespaces()[MOUNT_NAMESPACE],
        };

        Some(match &kernel_event.data {
            KernelEventData::Exec(exec) => parameters::exec(kind, exec, &mut context),
            KernelEventData::Fork(fork) => {
                let virtual_thread_id =
                    process_attributes::virtual_thread_id(process, kernel_event);
                parameters::fork(kind, fork, virtual_thread_id, &mut context)
            }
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
            // Only malformed DNS packets reach this point.
            KernelEventData::Cgroup(_)
            | KernelEventData::Library(_)
            | KernelEventData::Upload(_)
            | KernelEventData::Dns(_) => {
                return None;
            }
        })
    }
}

fn syscall_interface(entry: EntryPoint) -> SyscallInterface {
    match entry {
        EntryPoint::Syscall => SyscallInterface::Syscall,
        EntryPoint::Compat | EntryPoint::Socketcall => SyscallInterface::Compat,
        EntryPoint::IoUring => SyscallInterface::IoUring,
    }
}

/// Returns the trust level for an event's parameters. The kernel copies the paths in an io_uring
/// request, so the process can't change them afterward.
fn trust(payload_trust: Trust, kernel_event: &KernelEvent) -> Trust {
    match (kernel_event.entry_point, &kernel_event.data) {
        (EntryPoint::IoUring, KernelEventData::Path(_)) => Trust::Kernel,
        (EntryPoint::Socketcall, _) => Trust::User,
        _ => payload_trust,
    }
}

/// Returns the event type. As in Falco, a successful `execveat` is reported as `execve`.
fn event_kind(data: &KernelEventData) -> Option<EventKind> {
    match data {
        KernelEventData::Exec(exec) if exec.result >= 0 => Some(kinds::EXECVE),
        KernelEventData::Exec(exec) => kind_for_syscall(exec.syscall),
        KernelEventData::Fork(Fork { syscall: 0, .. }) => Some(kinds::CLONE),
        KernelEventData::Fork(fork) => kind_for_syscall(fork.syscall),
        KernelEventData::Exit(_) => Some(kinds::PROCEXIT),
        KernelEventData::Open(open) => kind_for_syscall(open.syscall),
        KernelEventData::Network(call) => kind_for_syscall(call.syscall),
        KernelEventData::Path(call) => kind_for_syscall(call.syscall),
        KernelEventData::Dup(dup) => kind_for_syscall(dup.syscall),
        KernelEventData::Scalar(call) => kind_for_syscall(call.syscall),
        KernelEventData::PathChange(_) => Some(kinds::ASYNCEVENT),
        KernelEventData::Dns(packet) if packet.is_answer => Some(kinds::DNS),
        KernelEventData::Dns(_) => Some(kinds::DNS_QUERY),
        KernelEventData::Upload(_) => Some(kinds::UPLOAD),
        KernelEventData::Cgroup(_) | KernelEventData::Library(_) => None,
    }
}
