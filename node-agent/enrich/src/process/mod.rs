//! The process table, which tracks every process's current attributes and ancestry.

mod memory_size;
pub(super) mod privileges;
pub(super) mod process_attributes;
mod string_interner;

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{ProcessSummary, Text};
use tiercel_detection::event::{Container, LINEAGE_DEPTH_MAX, NANOSECONDS_PER_TICK, Process};

use self::memory_size::memory_size;
use self::privileges::Privileges;
use self::string_interner::StringInterner;

/// Matches Falco's default thread table size.
const PROCESSES_MAX: usize = 262_144;

/// The table's memory limit, enough for [`PROCESSES_MAX`] processes with short command lines. A
/// process limit alone isn't sufficient, because each process can make the table store up to 8 KiB
/// of arguments and environment variables.
const BYTES_MAX: usize = 256 << 20;

/// Maximum number of exited processes to keep for late events.
const EXITED_MAX: usize = 16_384;

/// How long exited processes are kept. Events from different CPUs can be reordered by up to one
/// ring buffer read (a few milliseconds); the rest is headroom for hosts that are swapping.
const EXITED_RETENTION_NS: u64 = 5_000_000_000;

/// How many of the oldest processes to check when looking for a childless one to evict.
const EVICTION_TRIES_MAX: usize = 64;

/// Identifies a process. The start time guards against PID reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct ProcessInstance {
    pub(super) pid: u32,
    /// Start time in clock ticks since boot; 0 if unknown.
    pub(super) start_ticks: u64,
}

impl ProcessInstance {
    /// Creates an ID from the PID and start time in a kernel event.
    pub(super) fn new(pid: u32, started_boot_ns: u64) -> Self {
        Self {
            pid,
            start_ticks: boot_ns_to_ticks(started_boot_ns),
        }
    }

    /// Creates an ID that matches any running process with this PID.
    pub(super) fn with_unknown_start(pid: u32) -> Self {
        Self {
            pid,
            start_ticks: 0,
        }
    }

    /// Returns whether both IDs can refer to the same process. An unknown start time is a wildcard.
    fn matches(self, other: Self) -> bool {
        self.pid == other.pid
            && (self.start_ticks == other.start_ticks
                || self.start_ticks == 0
                || other.start_ticks == 0)
    }
}

/// Converts nanoseconds since boot to clock ticks.
pub(super) fn boot_ns_to_ticks(boot_ns: u64) -> u64 {
    boot_ns / NANOSECONDS_PER_TICK
}

/// Converts clock ticks to nanoseconds since boot.
pub(super) fn ticks_to_boot_ns(ticks: u64) -> u64 {
    ticks.saturating_mul(NANOSECONDS_PER_TICK)
}

/// A process's ancestors, parent first.
pub(super) type Lineage = Arc<[Arc<Process>]>;

#[derive(Debug)]
struct ProcessEntry {
    process: Arc<Process>,
    start_ticks: u64,
    parent: ProcessInstance,
    children: FxHashSet<u32>,
    in_scope: bool,
    privileges: Privileges,
    /// The cached ancestors and the table generation that they're valid for.
    lineage: Option<(u64, Lineage)>,
    /// The memory charged to this process.
    bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct TableCounters {
    /// Processes that were evicted because the table was full.
    pub(super) evicted: u64,
    /// Processes whose PID was reused without a captured exit.
    pub(super) replaced: u64,
}

/// All running and recently exited processes.
#[derive(Debug)]
pub(super) struct ProcessTable {
    running: FxHashMap<u32, ProcessEntry>,
    exited: FxHashMap<ProcessInstance, ProcessEntry>,
    /// Exit times, in ascending order.
    exits: VecDeque<(u64, ProcessInstance)>,
    /// Running processes, oldest insertion first. May also contain exited ones.
    insertion_order: VecDeque<ProcessInstance>,
    /// Incremented whenever a process with children changes, to invalidate cached ancestors.
    generation: u64,
    no_ancestors: Lineage,
    interner: StringInterner,
    processes_max: usize,
    bytes_max: usize,
    /// Total memory charged to running and exited processes.
    bytes: usize,
    counters: TableCounters,
    /// See [`Enricher::take_detached_forks`](crate::Enricher::take_detached_forks). `None` until
    /// someone asks for them.
    pub(super) detached_forks: Option<Vec<Arc<Process>>>,
}

impl Default for ProcessTable {
    fn default() -> Self {
        Self::with_limits(PROCESSES_MAX, BYTES_MAX)
    }
}

impl ProcessTable {
    /// Creates an empty table with the given limits.
    pub(super) fn with_limits(processes_max: usize, bytes_max: usize) -> Self {
        Self {
            running: FxHashMap::default(),
            exited: FxHashMap::default(),
            exits: VecDeque::new(),
            insertion_order: VecDeque::new(),
            generation: 0,
            no_ancestors: Arc::from([]),
            interner: StringInterner::default(),
            processes_max,
            bytes_max,
            bytes: 0,
            counters: TableCounters::default(),
            detached_forks: None,
        }
    }

    /// Returns the number of running processes.
    pub(super) fn len(&self) -> usize {
        self.running.len()
    }

    /// Returns all running processes.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Process>> {
        self.running.values().map(|entry| &entry.process)
    }

    /// Returns the IDs of all running processes.
    pub(super) fn ids(&self) -> impl Iterator<Item = ProcessInstance> {
        self.running.values().map(ProcessEntry::id)
    }

    /// Returns the parent of a running process.
    pub(super) fn parent_of(&self, id: ProcessInstance) -> Option<ProcessInstance> {
        self.running_entry(id).map(|entry| entry.parent)
    }

    pub(super) fn counters(&self) -> TableCounters {
        self.counters
    }

    /// Returns a running or recently exited process.
    pub(super) fn get(&self, id: ProcessInstance) -> Option<&Arc<Process>> {
        self.entry(id).map(|entry| &entry.process)
    }

    /// Returns whether the process is running, according to the events so far.
    pub(super) fn is_running(&self, id: ProcessInstance) -> bool {
        self.running_entry(id).is_some()
    }

    /// Returns the command name of the running process with this PID.
    pub(super) fn name_of(&self, pid: u32) -> Option<&Text> {
        self.running.get(&pid).map(|entry| &entry.process.name)
    }

    /// Returns the command name of the last process that exited with this PID. Takes linear time.
    pub(super) fn name_of_exited(&self, pid: u32) -> Option<&Text> {
        let (_, id) = self.exits.iter().rfind(|(_, id)| id.pid == pid)?;
        self.exited.get(id).map(|entry| &entry.process.name)
    }

    /// Returns whether `virtual_pid`, in the parent's PID namespace, is a child that still runs the
    /// parent's executable. May return false if the parent has very many children.
    pub(super) fn has_fork(&self, parent: &Process, virtual_pid: i64) -> bool {
        const CHILDREN_CHECKED_MAX: usize = 64;

        let entry = self.running.get(&parent.key.pid);
        let children = entry.into_iter().flat_map(|entry| &entry.children);
        children
            .take(CHILDREN_CHECKED_MAX)
            .filter_map(|pid| Some(&self.running.get(pid)?.process))
            .any(|child| {
                child.virtual_pid == virtual_pid
                    && child.pid_namespace == parent.pid_namespace
                    && child.exe_path == parent.exe_path
            })
    }

    /// Returns whether the process is in the capture scope.
    pub(super) fn in_scope(&self, id: ProcessInstance) -> bool {
        self.entry(id).is_some_and(|entry| entry.in_scope)
    }

    /// Returns the privileges that the process could have gained legitimately.
    pub(super) fn privileges(&self, id: ProcessInstance) -> Privileges {
        self.entry(id)
            .map_or(Privileges::UNKNOWN, |entry| entry.privileges)
    }

    pub(super) fn set_privileges(&mut self, id: ProcessInstance, privileges: Privileges) {
        if let Some(entry) = running_entry_mut(&mut self.running, id) {
            entry.privileges = privileges;
        }
    }

    /// Marks every process's privileges as unknown, because a dropped event may have raised them.
    pub(super) fn reset_privileges(&mut self) {
        for entry in self.running.values_mut() {
            entry.privileges = Privileges::UNKNOWN;
        }
    }

    /// Adds a process, replacing any existing process with the same PID.
    pub(super) fn insert(
        &mut self,
        mut process: Process,
        id: ProcessInstance,
        parent: ProcessInstance,
        in_scope: bool,
        now_ns: u64,
    ) {
        self.interner.intern(&mut process);
        let bytes = memory_size(&process);
        self.make_room(bytes);

        // The PID is still in the table if we missed the previous process's exit.
        if self.running.contains_key(&id.pid) {
            self.counters.replaced += 1;
            let unknown_reaper = 0;
            self.mark_exited(id.pid, unknown_reaper, now_ns);
        }
        if let Some(entry) = self.running.get_mut(&parent.pid) {
            entry.children.insert(id.pid);
        }

        let entry = ProcessEntry {
            process: Arc::new(process),
            start_ticks: id.start_ticks,
            parent,
            children: FxHashSet::default(),
            in_scope,
            privileges: Privileges::UNKNOWN,
            lineage: None,
            bytes,
        };
        if entry.process.fork_chain.len() >= LINEAGE_DEPTH_MAX
            && let Some(forks) = &mut self.detached_forks
        {
            forks.push(entry.process.clone());
        }
        self.bytes += bytes;
        self.running.insert(id.pid, entry);
        self.insertion_order.push_back(id);
    }

    /// Modifies a running process. Events that were already built keep the old attributes.
    pub(super) fn update(&mut self, id: ProcessInstance, change: impl FnOnce(&mut Process)) {
        let Some(entry) = running_entry_mut(&mut self.running, id) else {
            return;
        };

        let process = Arc::make_mut(&mut entry.process);
        let old_scope = process.tree_scope();
        change(process);
        if process.tree_scope() != old_scope {
            process.inherited_tree = None;
        }

        self.interner.intern(process);
        let old_bytes = std::mem::replace(&mut entry.bytes, memory_size(&entry.process));
        self.bytes = self.bytes - old_bytes + entry.bytes;

        // Invalidate the children's cached ancestors, which still hold the old attributes.
        if !entry.children.is_empty() {
            self.generation += 1;
        }
    }

    /// Updates a container's metadata in all of its processes.
    pub(super) fn update_container(&mut self, container: &Arc<Container>) {
        for entry in self.running.values_mut().chain(self.exited.values_mut()) {
            let old = entry.process.container.as_ref();
            if old.is_some_and(|old| old.full_id == container.full_id) {
                Arc::make_mut(&mut entry.process).container = Some(container.clone());
            }
        }
        self.generation += 1;
    }

    /// Reparents a running process.
    pub(super) fn set_parent(&mut self, id: ProcessInstance, parent: ProcessInstance) {
        let Some(entry) = running_entry_mut(&mut self.running, id) else {
            return;
        };
        let old_parent = std::mem::replace(&mut entry.parent, parent);
        if old_parent == parent {
            return;
        }

        // Invalidate the cached ancestors for the process and its descendants.
        entry.lineage = None;
        let has_children = !entry.children.is_empty();
        if has_children {
            self.generation += 1;
        }

        if let Some(entry) = self.running.get_mut(&old_parent.pid) {
            entry.children.remove(&id.pid);
        }
        if let Some(entry) = self.running.get_mut(&parent.pid) {
            entry.children.insert(id.pid);
        }
    }

    /// Marks a process as exited. `reaper` is the new parent that the kernel chose for its
    /// children.
    pub(super) fn exit(&mut self, id: ProcessInstance, reaper: u32, now_ns: u64) {
        if self.is_running(id) {
            self.mark_exited(id.pid, reaper, now_ns);
        }
    }

    /// Removes processes that exited at least [`EXITED_RETENTION_NS`] ago, and the oldest exited
    /// processes beyond [`EXITED_MAX`].
    pub(super) fn expire(&mut self, now_ns: u64) {
        while let Some((at_ns, _)) = self.exits.front().copied() {
            if now_ns.saturating_sub(at_ns) < EXITED_RETENTION_NS && self.exits.len() <= EXITED_MAX
            {
                break;
            }
            self.remove_oldest_exited();
        }
    }

    /// Removes the oldest exited process. Returns `false` if there are none.
    fn remove_oldest_exited(&mut self) -> bool {
        let Some((_, id)) = self.exits.pop_front() else {
            return false;
        };
        self.bytes -= self.exited.remove(&id).map_or(0, |entry| entry.bytes);
        true
    }

    /// Returns a process's ancestors, from its parent up to the host's init process.
    pub(super) fn lineage(&mut self, id: ProcessInstance) -> Lineage {
        let Some(entry) = self.entry(id) else {
            return self.no_ancestors.clone();
        };
        if let Some((generation, lineage)) = &entry.lineage
            && *generation == self.generation
        {
            return lineage.clone();
        }

        let lineage = self.collect_ancestors(id.pid, entry.parent);
        let generation = self.generation;
        if let Some(entry) = self.entry_mut(id) {
            entry.lineage = Some((generation, lineage.clone()));
        }
        lineage
    }

    /// Like [`Self::lineage`], but bypasses the cache.
    pub(super) fn ancestors(&self, process: &Process) -> Lineage {
        let pid = process.key.pid;
        let parent = self.parent_of(ProcessInstance::with_unknown_start(pid));
        self.collect_ancestors(pid, parent.unwrap_or_default())
    }

    /// Collects `parent` and its ancestors. Stops at a cycle or at [`LINEAGE_DEPTH_MAX`].
    fn collect_ancestors(&self, child: u32, parent: ProcessInstance) -> Lineage {
        let mut ancestors: Vec<Arc<Process>> = Vec::new();
        let mut previous_pid = child;
        let mut next = parent;

        while let Some(entry) = self.entry(next) {
            let is_cycle = next.pid == previous_pid
                || ancestors
                    .iter()
                    .any(|ancestor| ancestor.key.pid == next.pid);
            if is_cycle || ancestors.len() == LINEAGE_DEPTH_MAX {
                break;
            }
            ancestors.push(entry.process.clone());
            previous_pid = next.pid;
            next = entry.parent;
        }

        if ancestors.is_empty() {
            self.no_ancestors.clone()
        } else {
            ancestors.into()
        }
    }

    fn running_entry(&self, id: ProcessInstance) -> Option<&ProcessEntry> {
        let entry = self.running.get(&id.pid)?;
        entry.id().matches(id).then_some(entry)
    }

    fn entry(&self, id: ProcessInstance) -> Option<&ProcessEntry> {
        self.running_entry(id).or_else(|| self.exited.get(&id))
    }

    fn entry_mut(&mut self, id: ProcessInstance) -> Option<&mut ProcessEntry> {
        match self.running.get_mut(&id.pid) {
            Some(entry) if entry.id().matches(id) => Some(entry),
            _ => self.exited.get_mut(&id),
        }
    }

    /// Moves a process from `running` to `exited` and reparents its children to `reaper`.
    fn mark_exited(&mut self, pid: u32, reaper: u32, now_ns: u64) {
        let Some(mut entry) = self.running.remove(&pid) else {
            return;
        };
        if let Some(parent) = self.running.get_mut(&entry.parent.pid) {
            parent.children.remove(&pid);
        }

        let children = std::mem::take(&mut entry.children);
        if !children.is_empty() {
            let exited_ancestors = entry
                .process
                .summarize(&self.collect_ancestors(pid, entry.parent));
            self.reparent(children, reaper, &exited_ancestors.into());
        }

        let id = entry.id();
        self.exits.push_back((now_ns, id));
        let previous = self.exited.insert(id, entry);
        self.bytes -= previous.map_or(0, |entry| entry.bytes);
        self.expire(now_ns);
    }

    /// Reparents an exited process's children to `reaper`. Only children that are being orphaned
    /// for the first time record `exited_ancestors`.
    fn reparent(
        &mut self,
        children: FxHashSet<u32>,
        reaper: u32,
        exited_ancestors: &Arc<[ProcessSummary]>,
    ) {
        self.generation += 1;
        let parent = match self.running.get(&reaper) {
            Some(entry) => entry.id(),
            None => ProcessInstance::with_unknown_start(reaper),
        };

        for pid in &children {
            if let Some(child) = self.running.get_mut(pid) {
                child.parent = parent;
                let process = Arc::make_mut(&mut child.process);
                process.parent_pid = i64::from(reaper);
                if process.exited_ancestors.is_empty() {
                    process.exited_ancestors = exited_ancestors.clone();
                    let old_bytes = std::mem::replace(&mut child.bytes, memory_size(process));
                    self.bytes = self.bytes - old_bytes + child.bytes;

                    let is_unreported =
                        process.exec_count == 0 && process.fork_chain.len() < LINEAGE_DEPTH_MAX;
                    if is_unreported && let Some(forks) = &mut self.detached_forks {
                        forks.push(child.process.clone());
                    }
                }
            }
        }

        if let Some(entry) = self.running.get_mut(&reaper) {
            entry.children.extend(children);
        }
    }

    /// Makes room in a full table. Exited processes are removed first, then running ones.
    fn make_room(&mut self, bytes: usize) {
        // Compact `insertion_order` once exited processes far outnumber running ones.
        if self.insertion_order.len() > 2 * self.running.len() + EXITED_MAX {
            let running = &self.running;
            self.insertion_order
                .retain(|id| running.get(&id.pid).is_some_and(|entry| entry.id() == *id));
        }

        while self.running.len() + self.exited.len() >= self.processes_max
            || self.bytes + bytes > self.bytes_max
        {
            if !self.remove_oldest_exited() && !self.evict_oldest() {
                return;
            }
        }
    }

    /// Evicts the oldest running process, preferring one without children. Returns `false` if there
    /// are no running processes. An evicted process is reread from `/proc` on its next event.
    fn evict_oldest(&mut self) -> bool {
        let mut tries = 0;
        while let Some(oldest) = self.insertion_order.pop_front() {
            // The queue can still contain processes that have exited.
            let entry = self.running.get(&oldest.pid);
            let Some(entry) = entry.filter(|entry| entry.id() == oldest) else {
                continue;
            };

            tries += 1;
            if !entry.children.is_empty() && tries < EVICTION_TRIES_MAX {
                self.insertion_order.push_back(oldest);
                continue;
            }

            self.counters.evicted += 1;
            self.evict(oldest.pid);
            return true;
        }
        false
    }

    fn evict(&mut self, pid: u32) {
        let Some(entry) = self.running.remove(&pid) else {
            return;
        };
        self.bytes -= entry.bytes;
        if let Some(parent) = self.running.get_mut(&entry.parent.pid) {
            parent.children.remove(&pid);
        }
        self.generation += 1;
    }
}

/// Returns a running process's entry. Borrows only the map, so the caller can still modify the
/// table's other fields.
fn running_entry_mut(
    running: &mut FxHashMap<u32, ProcessEntry>,
    id: ProcessInstance,
) -> Option<&mut ProcessEntry> {
    let entry = running.get_mut(&id.pid)?;
    entry.id().matches(id).then_some(entry)
}

impl ProcessEntry {
    fn id(&self) -> ProcessInstance {
        ProcessInstance {
            pid: self.process.key.pid,
            start_ticks: self.start_ticks,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `steps` to an empty table, where `N` means that PID N starts and `-N` that it exits.
    /// Then checks the table's contents and memory accounting.
    #[track_caller]
    fn check(
        processes_max: usize,
        bytes_max: usize,
        steps: &[i64],
        running: &[u32],
        exited: &[u32],
    ) {
        let mut table = ProcessTable::with_limits(processes_max, bytes_max);
        let in_scope = true;
        let reaper_pid = 1;
        let now_ns = 0;
        for step in steps {
            let pid = u32::try_from(step.unsigned_abs()).unwrap();
            let id = ProcessInstance {
                pid,
                start_ticks: pid.into(),
            };
            if *step > 0 {
                let key = tiercel_detection::event::ProcessKey {
                    pid,
                    started_boot_ns: ticks_to_boot_ns(id.start_ticks),
                };
                table.insert(
                    Process {
                        key,
                        ..Process::default()
                    },
                    id,
                    ProcessInstance::default(),
                    in_scope,
                    now_ns,
                );
            } else {
                table.exit(id, reaper_pid, now_ns);
            }
        }

        // Each PID doubles as its process's start time.
        let contains_all = |pids: &[u32], is_running: bool| {
            pids.iter().all(|pid| {
                let id = ProcessInstance {
                    pid: *pid,
                    start_ticks: (*pid).into(),
                };
                table.get(id).is_some() && table.is_running(id) == is_running
            })
        };
        assert!(
            contains_all(running, true) && contains_all(exited, false),
            "{table:?}"
        );
        assert_eq!(
            (table.running.len(), table.exited.len()),
            (running.len(), exited.len()),
            "{table:?}"
        );
        let bytes = table
            .running
            .values()
            .chain(table.exited.values())
            .map(|entry| entry.bytes)
            .sum::<usize>();
        assert_eq!(table.bytes, bytes);
    }

    #[test]
    fn exited_processes_are_removed_before_running_ones() {
        check(3, usize::MAX, &[1, 2, 3, -2, 4], &[1, 3, 4], &[]);
        check(3, usize::MAX, &[1, 2, -1, -2, 4], &[4], &[1, 2]);
        check(3, usize::MAX, &[1, 2, -1, -2, 4, 5], &[4, 5], &[2]);
    }

    #[test]
    fn oldest_running_process_is_evicted() {
        check(3, usize::MAX, &[1, 2, 3, 4, 5], &[3, 4, 5], &[]);
    }

    #[test]
    fn memory_limit_is_independent_of_process_limit() {
        let process_bytes = memory_size(&Process::default());
        check(100, 2 * process_bytes, &[1, 2, -1, 3], &[2, 3], &[]);
        check(100, 2 * process_bytes, &[1, 2, 3], &[2, 3], &[]);
    }
}
