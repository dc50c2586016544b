//! The captured host's thread table.

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use super::containers::Containers;
use super::descriptor::{Descriptor, DescriptorTable};
use super::interfaces::Interfaces;
use super::thread::{Thread, TransientState, clone};
use crate::file::Metadata;

/// Maximum number of tracked threads. Matches Falco's limit.
const THREADS_MAX: usize = 262_144;

/// Maximum ancestry depth, in case the parent links form a cycle.
const DEPTH_MAX: usize = 128;

/// Threads by ID.
#[derive(Debug, Default)]
pub(super) struct Threads {
    threads: FxHashMap<i64, Box<Thread>>,
    /// Thread IDs by process.
    processes: FxHashMap<i64, BTreeSet<i64>>,
    /// Thread IDs by parent.
    children: FxHashMap<i64, BTreeSet<i64>>,
    /// Processes that adopt orphaned descendants.
    reapers: FxHashSet<i64>,
    version: u64,
}

impl Threads {
    /// Builds the table from the capture's initial thread and file descriptor lists.
    pub(super) fn new(metadata: &Metadata, containers: &mut Containers) -> Self {
        let interfaces = Interfaces::new(metadata);
        let mut by_tid: FxHashMap<i64, Box<Thread>> = metadata
            .processes
            .iter()
            .map(|entry| (entry.tid, Box::new(Thread::from_entry(entry, containers))))
            .collect();
        for (tid, entries) in &metadata.descriptors {
            if let Some(thread) = by_tid.get_mut(tid) {
                for entry in entries {
                    thread
                        .descriptors
                        .insert(entry.fd, Descriptor::from_entry(entry, &interfaces));
                }
            }
        }

        // Inferring socket roles and indexing threads both require the complete table.
        let ids: Vec<i64> = by_tid.keys().copied().collect();
        let mut threads = Self {
            threads: by_tid,
            ..Self::default()
        };
        threads.infer_socket_roles();
        for tid in ids {
            threads.add_to_indexes(tid);
        }
        threads
    }

    /// Indexes a thread by process and parent. If the parent is unknown, the thread's parent ID is
    /// set to 0.
    fn add_to_indexes(&mut self, tid: i64) {
        let Some(thread) = self.get(tid).filter(|thread| !thread.has_unknown_ids()) else {
            return;
        };
        let pid = thread.pid;
        let ptid = thread.ptid;

        // A PID namespace's init process adopts the orphans in that namespace.
        let is_init = thread.pid == 1 || thread.process.virtual_pid == 1;
        if is_init && !self.processes.contains_key(&pid) {
            self.reapers.insert(pid);
        }
        self.processes.entry(pid).or_default().insert(tid);

        if pid == 1 {
            return;
        }
        if self.get(ptid).is_none_or(Thread::has_unknown_ids) {
            self.set_parent(tid, 0);
        } else {
            self.children.entry(ptid).or_default().insert(tid);
        }
    }

    fn set_parent(&mut self, tid: i64, parent: i64) {
        if let Some(thread) = self.get_mut(tid) {
            thread.ptid = parent;
        }
    }

    fn remove_from_indexes(&mut self, tid: i64) {
        let Some(thread) = self.get(tid) else { return };
        let pid = thread.pid;
        let ptid = thread.ptid;
        for (index, key) in [(&mut self.processes, pid), (&mut self.children, ptid)] {
            if let Some(members) = index.get_mut(&key) {
                members.remove(&tid);
                if members.is_empty() {
                    index.remove(&key);
                }
            }
        }
    }

    /// Moves a thread to another process and parent.
    pub(super) fn move_to(&mut self, tid: i64, pid: i64, parent: i64) {
        self.remove_from_indexes(tid);
        if let Some(thread) = self.get_mut(tid) {
            thread.pid = pid;
            thread.ptid = parent;
        }
        self.add_to_indexes(tid);
    }

    pub(super) fn in_process(&self, pid: i64) -> impl Iterator<Item = &Thread> {
        self.processes
            .get(&pid)
            .into_iter()
            .flatten()
            .filter_map(|tid| self.get(*tid))
    }

    /// Sets whether a process adopts orphaned descendants.
    pub(super) fn set_reaper(&mut self, pid: i64, is_reaper: bool) {
        if is_reaper {
            self.reapers.insert(pid);
        } else {
            self.reapers.remove(&pid);
        }
    }

    /// Marks each connected IPv4 socket as a server if its local port is a listening port, and as a
    /// client otherwise.
    fn infer_socket_roles(&mut self) {
        let descriptors = self
            .threads
            .values()
            .flat_map(|thread| thread.descriptors.iter());
        let listening_ports: FxHashSet<u16> =
            descriptors.filter_map(Descriptor::listening_port).collect();
        for thread in self.threads.values_mut() {
            thread
                .descriptors
                .for_each_mut(|descriptor| descriptor.infer_role(&listening_ports));
        }
    }

    pub(super) fn get(&self, tid: i64) -> Option<&Thread> {
        self.threads.get(&tid).map(Box::as_ref)
    }

    /// Returns a mutable reference to a thread, invalidating any cached processes built from it.
    pub(super) fn get_mut(&mut self, tid: i64) -> Option<&mut Thread> {
        let thread = self.threads.get_mut(&tid)?;
        self.version += 1;
        thread.version = self.version;
        Some(thread)
    }

    pub(super) fn transient_mut(&mut self, tid: i64) -> Option<&mut TransientState> {
        self.threads
            .get_mut(&tid)
            .map(|thread| &mut thread.transient)
    }

    /// Returns a counter that is incremented whenever a thread is added, removed or modified.
    /// Changes to a thread's [`TransientState`] or file descriptors don't count.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Adds or replaces a thread. New threads are ignored once the table is full.
    pub(super) fn insert(&mut self, mut thread: Thread) {
        if self.threads.len() < THREADS_MAX || self.threads.contains_key(&thread.tid) {
            let tid = thread.tid;
            self.remove_from_indexes(tid);
            self.version += 1;
            thread.version = self.version;
            self.threads.insert(tid, Box::new(thread));
            self.add_to_indexes(tid);
        }
    }

    /// Removes a thread and reparents its children. The main thread is kept until the last thread
    /// in the process exits, because the other threads share its file descriptors.
    pub(super) fn remove(&mut self, tid: i64) {
        let Some(thread) = self.get_mut(tid) else {
            return;
        };

        // A thread whose process or parent is unknown was never indexed.
        if thread.has_unknown_ids() {
            self.threads.remove(&tid);
            return;
        }

        thread.has_exited = true;
        let pid = thread.pid;
        let is_main = thread.is_main();
        if let Some(children) = self.children.remove(&tid) {
            self.reparent(tid, children);
        }

        let was_last_thread = self.live_thread_count(pid) == 0;
        if was_last_thread {
            self.remove_from_indexes(pid);
            self.threads.remove(&pid);
            self.reapers.remove(&pid);
        }
        if !is_main {
            self.remove_from_indexes(tid);
            self.threads.remove(&tid);
        }
    }

    /// Moves an exited thread's children to the reaper reported in its exit event, falling back to
    /// the reaper that the kernel would choose.
    fn reparent(&mut self, tid: i64, children: BTreeSet<i64>) {
        let reported = self.get(tid).and_then(|thread| thread.reaper);
        let reported = reported.filter(|reaper| {
            self.get(*reaper)
                .is_some_and(|thread| !thread.has_unknown_ids())
        });
        let reaper = reported.or_else(|| self.find_new_reaper(tid)).unwrap_or(0);

        // If a different process adopts the children, remember it as a reaper.
        if let Some(reaper_pid) = self.get(reaper).map(|thread| thread.pid)
            && self.get(tid).is_none_or(|exited| exited.pid != reaper_pid)
        {
            self.reapers.insert(reaper_pid);
        }

        for child in children {
            self.set_parent(child, reaper);
            if reaper != 0 {
                self.children.entry(reaper).or_default().insert(child);
            }
        }
    }

    /// Returns the thread that should adopt the children of `tid`: another thread in the same
    /// process or, failing that, a thread of the nearest ancestor that is a reaper in the same PID
    /// namespace.
    fn find_new_reaper(&self, tid: i64) -> Option<i64> {
        let thread = self.get(tid)?;
        if let Some(sibling) = self.live_thread(thread.pid) {
            return Some(sibling);
        }

        let mut next = self.get(thread.ptid);
        for _ in 0..DEPTH_MAX {
            let ancestor = next?;
            if ancestor.is_in_pid_namespace() != thread.is_in_pid_namespace() {
                return None;
            }
            if self.reapers.contains(&ancestor.pid)
                && let Some(reaper) = self.live_thread(ancestor.pid)
            {
                return Some(reaper);
            }
            next = self.get(ancestor.ptid);
        }
        None
    }

    /// Returns the TID of any live thread in the process.
    fn live_thread(&self, pid: i64) -> Option<i64> {
        let live = self.in_process(pid).find(|thread| !thread.has_exited)?;
        Some(live.tid)
    }

    pub(super) fn main_thread<'a>(&'a self, thread: &'a Thread) -> Option<&'a Thread> {
        if thread.is_main() {
            Some(thread)
        } else {
            self.get(thread.pid)
        }
    }

    /// Returns the thread that owns the file descriptor table used by `tid`.
    fn descriptor_owner(&self, tid: i64) -> Option<&Thread> {
        let thread = self.get(tid)?;
        match thread.flags & clone::FILES {
            0 => Some(thread),
            _ => self.main_thread(thread),
        }
    }

    pub(super) fn descriptors(&self, tid: i64) -> Option<&DescriptorTable> {
        self.descriptor_owner(tid).map(|thread| &thread.descriptors)
    }

    pub(super) fn descriptors_mut(&mut self, tid: i64) -> Option<&mut DescriptorTable> {
        let owner = self.descriptor_owner(tid)?.tid;
        self.threads
            .get_mut(&owner)
            .map(|thread| &mut thread.descriptors)
    }

    /// Returns the thread that owns the working directory used by `tid`. This is always the main
    /// thread.
    pub(super) fn cwd_owner(&self, tid: i64) -> Option<i64> {
        self.main_thread(self.get(tid)?).map(|main| main.tid)
    }

    pub(super) fn cwd(&self, tid: i64) -> &str {
        self.cwd_owner(tid)
            .and_then(|owner| self.get(owner))
            .map(|thread| thread.cwd.as_str())
            .unwrap_or("./")
    }

    /// Returns the main threads of all ancestors, starting with the parent.
    pub(super) fn ancestors(&self, tid: i64) -> Vec<&Thread> {
        let mut chain: Vec<&Thread> = Vec::new();
        let mut next = self.get(tid).and_then(|thread| self.main_thread(thread));
        while let Some(thread) = next {
            let parent = self
                .get(thread.ptid)
                .and_then(|parent| self.main_thread(parent));
            let Some(parent) = parent else { break };
            let is_cycle =
                parent.tid == tid || chain.iter().any(|ancestor| ancestor.tid == parent.tid);
            if is_cycle || chain.len() == DEPTH_MAX {
                break;
            }
            chain.push(parent);
            next = Some(parent);
        }
        chain
    }

    pub(super) fn live_thread_count(&self, pid: i64) -> u64 {
        self.in_process(pid)
            .filter(|thread| !thread.has_exited)
            .count() as u64
    }
}
