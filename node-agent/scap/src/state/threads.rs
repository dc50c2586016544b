//! All threads of the captured host.

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use super::containers::Containers;
use super::descriptor::{Descriptor, DescriptorTable};
use super::interfaces::Interfaces;
use super::thread::{Activity, Thread, clone};
use crate::file::Metadata;

/// Limit of threads; the same as in Falco.
const THREADS_MAX: usize = 262_144;

/// Limit of ancestors, in case the parents form a cycle.
const DEPTH_MAX: usize = 128;

/// Threads by ID.
#[derive(Debug, Default)]
pub(super) struct Threads {
    threads: FxHashMap<i64, Box<Thread>>,
    /// Thread IDs by process.
    processes: FxHashMap<i64, BTreeSet<i64>>,
    /// Thread IDs by parent.
    children: FxHashMap<i64, BTreeSet<i64>>,
    /// Processes that become the parent of orphaned descendants.
    reapers: FxHashSet<i64>,
    version: u64,
}

impl Threads {
    /// Returns the threads at the start of a capture.
    pub(super) fn new(metadata: &Metadata, containers: &mut Containers) -> Self {
        let interfaces = Interfaces::new(metadata);
        let mut known: FxHashMap<i64, Box<Thread>> = metadata
            .processes
            .iter()
            .map(|entry| (entry.tid, Box::new(Thread::captured(entry, containers))))
            .collect();
        for (tid, entries) in &metadata.descriptors {
            if let Some(thread) = known.get_mut(tid) {
                for entry in entries {
                    thread
                        .descriptors
                        .insert(entry.fd, Descriptor::captured(entry, &interfaces));
                }
            }
        }

        // When all threads are known, each connected socket gets its role as a client or a server,
        // and each thread is linked to its process and its parent.
        let ids: Vec<i64> = known.keys().copied().collect();
        let mut threads = Self {
            threads: known,
            ..Self::default()
        };
        threads.assign_roles();
        for tid in ids {
            threads.link(tid);
        }
        threads
    }

    /// Adds a thread to its process and its parent. An unknown parent is treated as none.
    fn link(&mut self, tid: i64) {
        let Some(thread) = self.get(tid).filter(|thread| !thread.is_unplaced()) else {
            return;
        };
        let pid = thread.pid;
        let ptid = thread.ptid;

        // The first process of a PID namespace adopts its orphans.
        let is_init = thread.pid == 1 || thread.process.virtual_pid == 1;
        if is_init && !self.processes.contains_key(&pid) {
            self.reapers.insert(pid);
        }
        self.processes.entry(pid).or_default().insert(tid);

        if pid == 1 {
            return;
        }
        if self.get(ptid).is_none_or(Thread::is_unplaced) {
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

    /// Removes a thread from its process and its parent, before it is replaced or moved.
    fn unlink(&mut self, tid: i64) {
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
        self.unlink(tid);
        if let Some(thread) = self.get_mut(tid) {
            thread.pid = pid;
            thread.ptid = parent;
        }
        self.link(tid);
    }

    pub(super) fn of_process(&self, pid: i64) -> impl Iterator<Item = &Thread> {
        self.processes
            .get(&pid)
            .into_iter()
            .flatten()
            .filter_map(|tid| self.get(*tid))
    }

    /// Sets whether a process becomes the parent of orphaned descendants.
    pub(super) fn set_reaper(&mut self, pid: i64, is_reaper: bool) {
        if is_reaper {
            self.reapers.insert(pid);
        } else {
            self.reapers.remove(&pid);
        }
    }

    /// Determines the role of connected sockets: server if the local port is a listening one,
    /// otherwise client.
    fn assign_roles(&mut self) {
        let tables = self
            .threads
            .values()
            .flat_map(|thread| thread.descriptors.iter());
        let listening: FxHashSet<u16> = tables.filter_map(Descriptor::listening_port).collect();
        for thread in self.threads.values_mut() {
            thread
                .descriptors
                .each_mut(|descriptor| descriptor.assign_role(&listening));
        }
    }

    pub(super) fn get(&self, tid: i64) -> Option<&Thread> {
        self.threads.get(&tid).map(Box::as_ref)
    }

    /// Returns a thread to change it. The cached processes that were built from it become outdated.
    pub(super) fn get_mut(&mut self, tid: i64) -> Option<&mut Thread> {
        let thread = self.threads.get_mut(&tid)?;
        self.version += 1;
        thread.version = self.version;
        Some(thread)
    }

    pub(super) fn activity_mut(&mut self, tid: i64) -> Option<&mut Activity> {
        self.threads
            .get_mut(&tid)
            .map(|thread| &mut thread.activity)
    }

    /// Returns a number that increases when a thread is added, removed or changed, except for its
    /// activity and its file descriptors.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Adds or replaces a thread. If the table is full, a new one is ignored.
    pub(super) fn insert(&mut self, mut thread: Thread) {
        if self.threads.len() < THREADS_MAX || self.threads.contains_key(&thread.tid) {
            let tid = thread.tid;
            self.unlink(tid);
            self.version += 1;
            thread.version = self.version;
            self.threads.insert(tid, Box::new(thread));
            self.link(tid);
        }
    }

    /// Removes a thread. Its children get another parent; the process is removed with its last
    /// thread. A main thread is kept as long as there are others, because they use its file
    /// descriptors.
    pub(super) fn remove(&mut self, tid: i64) {
        let Some(thread) = self.get_mut(tid) else {
            return;
        };

        // A thread whose process or parent is unknown was never linked to either.
        if thread.is_unplaced() {
            self.threads.remove(&tid);
            return;
        }

        thread.has_exited = true;
        let pid = thread.pid;
        let is_main = thread.is_main();
        if let Some(children) = self.children.remove(&tid) {
            self.reparent(tid, children);
        }

        // The main thread has the ID `pid`, and is removed with the last thread. `reapers` are the
        // processes that adopt orphans.
        let was_last_thread = self.running(pid) == 0;
        if was_last_thread {
            self.unlink(pid);
            self.threads.remove(&pid);
            self.reapers.remove(&pid);
        }
        if !is_main {
            self.unlink(tid);
            self.threads.remove(&tid);
        }
    }

    /// Moves the children of an exited thread to the new parent in its exit event, or to the one
    /// that the kernel would select.
    fn reparent(&mut self, tid: i64, children: BTreeSet<i64>) {
        let reported = self.get(tid).and_then(|thread| thread.reaper);
        let reported = reported.filter(|reaper| {
            self.get(*reaper)
                .is_some_and(|thread| !thread.is_unplaced())
        });
        let reaper = reported.or_else(|| self.new_reaper(tid)).unwrap_or(0);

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

    /// Returns another thread of the process, or a thread of the next ancestor that is a reaper in
    /// the same PID namespace.
    fn new_reaper(&self, tid: i64) -> Option<i64> {
        let thread = self.get(tid)?;
        if let Some(sibling) = self.running_thread(thread.pid) {
            return Some(sibling);
        }

        let mut next = self.get(thread.ptid);
        for _ in 0..DEPTH_MAX {
            let ancestor = next?;
            if ancestor.is_in_pid_namespace() != thread.is_in_pid_namespace() {
                return None;
            }
            if self.reapers.contains(&ancestor.pid)
                && let Some(reaper) = self.running_thread(ancestor.pid)
            {
                return Some(reaper);
            }
            next = self.get(ancestor.ptid);
        }
        None
    }

    /// Returns the ID of a thread of the process that has not exited.
    fn running_thread(&self, pid: i64) -> Option<i64> {
        let running = self.of_process(pid).find(|thread| !thread.has_exited)?;
        Some(running.tid)
    }

    /// Returns the main thread of the thread's process.
    pub(super) fn main_of<'a>(&'a self, thread: &'a Thread) -> Option<&'a Thread> {
        if thread.is_main() {
            Some(thread)
        } else {
            self.get(thread.pid)
        }
    }

    /// Returns the thread whose file descriptors a thread uses.
    fn descriptor_owner(&self, tid: i64) -> Option<&Thread> {
        let thread = self.get(tid)?;
        match thread.flags & clone::FILES {
            0 => Some(thread),
            _ => self.main_of(thread),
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

    /// Returns the thread whose current directory a thread uses, which is its main thread.
    pub(super) fn directory_owner(&self, tid: i64) -> Option<i64> {
        self.main_of(self.get(tid)?).map(|main| main.tid)
    }

    pub(super) fn cwd(&self, tid: i64) -> &str {
        self.directory_owner(tid)
            .and_then(|owner| self.get(owner))
            .map(|thread| thread.cwd.as_str())
            .unwrap_or("./")
    }

    /// Returns the main threads of all ancestors, starting with the parent.
    pub(super) fn ancestors(&self, tid: i64) -> Vec<&Thread> {
        let mut found: Vec<&Thread> = Vec::new();
        let mut next = self.get(tid).and_then(|thread| self.main_of(thread));
        while let Some(thread) = next {
            let parent = self
                .get(thread.ptid)
                .and_then(|parent| self.main_of(parent));
            let Some(parent) = parent else { break };
            let looped =
                parent.tid == tid || found.iter().any(|ancestor| ancestor.tid == parent.tid);
            if looped || found.len() == DEPTH_MAX {
                break;
            }
            found.push(parent);
            next = Some(parent);
        }
        found
    }

    /// Returns the number of running threads of a process.
    pub(super) fn running(&self, pid: i64) -> u64 {
        self.of_process(pid)
            .filter(|thread| !thread.has_exited)
            .count() as u64
    }
}
