//! Folds bulk temporary files into one count per process and directory.
//!
//! A process's first few new files in a directory are recorded as usual. Later ones are *held* until
//! the next flush. Those that are deleted in the meantime are only counted, and the rest are
//! recorded late.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use tiercel_agent_enrich::ProcessRoot;
use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{Event, Process, ProcessKey};

use super::entry::have_same_origin;
use super::observation::{Action, Observation};

/// How many new files are recorded by name for each process and directory between two flushes.
const NAMED_FILES_MAX: u32 = 8;

/// Reaching either limit calls for an early flush.
const HELD_BYTES_MAX: usize = 1 << 20;
const GROUPS_MAX: usize = 1_024;

/// Beyond this limit, the origin that alerted first is forgotten.
const ALERTED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct TemporaryFiles {
    groups: Vec<Group>,
    /// Indexes into `groups`, by process and directory.
    group_indexes: HashMap<(ProcessKey, Text), usize>,
    /// Keyed by mount namespace and path.
    held: HashMap<(u32, String), HeldFile>,
    held_bytes: usize,
    /// One process from each origin that has alerted.
    alerted: VecDeque<Arc<Process>>,
}

/// The files that one process created in one directory.
#[derive(Debug)]
struct Group {
    process: Arc<Process>,
    lineage: Arc<[Arc<Process>]>,
    has_alerted: bool,
    created: u32,
    deleted: u32,
    last_created_at: Timestamp,
}

#[derive(Debug)]
struct HeldFile {
    group: usize,
    created_at: Timestamp,
    inode: u64,
    is_unlinked: bool,
}

impl TemporaryFiles {
    /// Returns whether the file that `event` created is held. If not, the caller must record it.
    pub(super) fn hold(&mut self, event: &Event, path: &str) -> bool {
        let (directory, _) = path.rsplit_once('/').unwrap_or_default();
        let key = (event.process.key, directory.into());
        let index = *self.group_indexes.entry(key).or_insert_with(|| {
            self.groups.push(Group {
                process: Arc::clone(&event.process),
                lineage: Arc::clone(&event.lineage),
                has_alerted: has_origin(&self.alerted, &event.process),
                created: 0,
                deleted: 0,
                last_created_at: event.time,
            });
            self.groups.len() - 1
        });

        let group = &mut self.groups[index];
        group.created += 1;
        group.last_created_at = event.time;
        if group.has_alerted || group.created <= NAMED_FILES_MAX {
            return false;
        }

        let file = HeldFile {
            group: index,
            created_at: event.time,
            inode: event.fd.as_ref().map_or(0, |fd| fd.inode),
            is_unlinked: false,
        };
        match self.held.insert(held_key(&event.process, path), file) {
            // The name could only be reused because the previous file was gone.
            Some(previous) => self.groups[previous.group].deleted += 1,
            None => self.held_bytes += size_of::<Observation>() + path.len(),
        }
        true
    }

    pub(super) fn is_held(&self, process: &Process, path: &str) -> bool {
        self.held.contains_key(&held_key(process, path))
    }

    pub(super) fn is_full(&self) -> bool {
        self.groups.len() >= GROUPS_MAX || self.held_bytes >= HELD_BYTES_MAX
    }

    pub(super) fn mark_unlinked(&mut self, process: &Process, path: &str) {
        if let Some(file) = self.held.get_mut(&held_key(process, path)) {
            file.is_unlinked = true;
        }
    }

    /// Stops holding the files of a process's origin, starting with the next flush.
    pub(super) fn exempt(&mut self, process: &Arc<Process>) {
        if !has_origin(&self.alerted, process) {
            self.alerted.truncate(ALERTED_MAX - 1);
            self.alerted.push_front(Arc::clone(process));
        }
    }

    /// Returns the counts and the files that remain, oldest first.
    pub(super) fn flush(&mut self) -> Vec<Observation> {
        let mut groups = std::mem::take(&mut self.groups);
        let mut held = Vec::from_iter(std::mem::take(&mut self.held));
        held.sort_unstable_by_key(|(_, file)| file.group);
        self.held_bytes = 0;

        let mut observations = Vec::new();
        for files in held.chunk_by(|(_, one), (_, other)| one.group == other.group) {
            let group = &mut groups[files[0].1.group];
            let root = ProcessRoot::open(&group.process, &group.lineage);
            for ((_, path), file) in files {
                // An unlinked path comes from the process's memory, so it may be a lie.
                if file.is_unlinked && root.as_ref().is_some_and(|root| root.lacks(path)) {
                    group.deleted += 1;
                } else {
                    let action = Action::Write {
                        path: path.clone(),
                        created_inode: file.inode,
                    };
                    observations.push(group.observation(file.created_at, action));
                }
            }
        }

        for ((_, directory), index) in std::mem::take(&mut self.group_indexes) {
            let group = &groups[index];
            if group.deleted > 0 {
                let action = Action::TemporaryFiles(directory, group.deleted);
                observations.push(group.observation(group.last_created_at, action));
            }
        }
        observations.sort_by_key(|observation| observation.time);
        observations
    }
}

impl Group {
    fn observation(&self, time: Timestamp, action: Action) -> Observation {
        Observation {
            time,
            process: Arc::clone(&self.process),
            action,
        }
    }
}

fn held_key(process: &Process, path: &str) -> (u32, String) {
    (process.mount_namespace, path.to_owned())
}

fn has_origin(processes: &VecDeque<Arc<Process>>, process: &Process) -> bool {
    processes
        .iter()
        .any(|other| have_same_origin(other, process))
}
