//! Resynchronises the process table with the kernel after exec, fork or exit events were dropped.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use tiercel_detection::event::Process;

use super::Enricher;
use crate::host::{RunningProcess, RunningProcesses, ScannedProcess};
use crate::origin::{self, PreviousProgram};
use crate::process::{ProcessInstance, ticks_of};

/// Parent of orphaned processes whose actual parent is not known yet.
const INIT_PID: u32 = 1;

/// Limit of lookups in one tick without events; one takes about 0.2 ms.
const LOOKUPS_PER_TICK: usize = 25;

/// Corrections of the process table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Corrections {
    /// Running processes that were missing.
    pub added: u64,
    /// Processes that had already exited.
    pub removed: u64,
    /// Processes whose parent in the table was wrong.
    pub parents: u64,
    /// Processes that have executed another program.
    pub programs: u64,
}

impl Corrections {
    /// Returns each counter with its label in metrics.
    pub(crate) fn by_kind(self) -> [(&'static str, u64); 4] {
        [
            ("added", self.added),
            ("removed", self.removed),
            ("parent", self.parents),
            ("program", self.programs),
        ]
    }

    fn since(self, earlier: Self) -> Self {
        Self {
            added: self.added - earlier.added,
            removed: self.removed - earlier.removed,
            parents: self.parents - earlier.parents,
            programs: self.programs - earlier.programs,
        }
    }
}

/// Progress of a resynchronisation.
#[derive(Debug, Default)]
enum Stage {
    /// No resynchronisation is in progress.
    #[default]
    Idle,
    /// The running processes have been listed. The table is compared with the list once all events
    /// up to the time of the list have been handled.
    Listed(RunningProcesses),
    /// These processes are looked up one by one. Parents are compared at the end, when all
    /// processes are known.
    LookUp(VecDeque<ProcessInstance>, RunningProcesses),
}

/// State of the resynchronisation.
#[derive(Debug, Default)]
pub(super) struct Resync {
    stage: Stage,
    /// Further events were dropped after the list was created, so another resynchronisation is
    /// needed.
    repeat: bool,
    /// Time of the latest event.
    now_ns: u64,
    /// No event was dropped before this time.
    complete_until_ns: u64,
    /// Exec events after this time may have been dropped; `None` if there are none.
    execs_missing_from_ns: Option<u64>,
    corrections: Corrections,
    /// The value of `corrections` at the end of the previous resynchronisation.
    logged: Corrections,
}

impl Resync {
    pub(super) fn counts(&self) -> Corrections {
        self.corrections
    }
}

impl Enricher {
    /// Takes note of whether events about processes were dropped since the previous call, and if so
    /// starts a resynchronisation.
    pub fn report_drops(&mut self, dropped: bool) {
        if dropped {
            self.processes.reset_privileges();
            let complete_until_ns = self.resync.complete_until_ns;
            self.resync
                .execs_missing_from_ns
                .get_or_insert(complete_until_ns);
            self.start_resync();
        }
        self.resync.complete_until_ns = self.resync.now_ns;
    }

    /// Starts a resynchronisation of the process table. It takes effect when all events up to now
    /// have been handled.
    pub fn start_resync(&mut self) {
        if !matches!(self.resync.stage, Stage::Idle) {
            self.resync.repeat = true;
        } else if let Some(running) = self.host.running() {
            self.resync.stage = Stage::Listed(running);
        }
    }

    /// Continues a resynchronisation while there are no events.
    pub fn continue_resync_when_idle(&mut self) {
        for _ in 0..LOOKUPS_PER_TICK {
            self.look_up_next();
        }
    }

    /// Continues a resynchronisation by one step for each event, so that it does not delay the
    /// reading of the ring buffers.
    pub(super) fn continue_resync(&mut self, now_ns: u64) {
        self.resync.now_ns = now_ns;
        match std::mem::take(&mut self.resync.stage) {
            Stage::Idle => {}
            Stage::Listed(running) if running.until_ns >= now_ns => {
                self.resync.stage = Stage::Listed(running)
            }
            Stage::Listed(running) => {
                self.remove_unlisted(&running);
                let candidates = self.take_candidates(&running);
                self.resync.stage = Stage::LookUp(candidates, running);
            }
            stage @ Stage::LookUp(..) => {
                self.resync.stage = stage;
                self.look_up_next();
            }
        }
    }

    /// Marks processes as exited if they are in the table, but not in the list of running
    /// processes.
    fn remove_unlisted(&mut self, running: &RunningProcesses) {
        let listed: FxHashMap<u32, u64> = running
            .processes
            .iter()
            .map(|process| (process.pid, process.start_ticks))
            .collect();
        let scan_start = ticks_of(running.from_ns);
        let exited: Vec<ProcessInstance> = self
            .processes
            .ids()
            .filter(|id| {
                let is_listed = listed
                    .get(&id.pid)
                    .is_some_and(|ticks| id.start_ticks == 0 || *ticks == id.start_ticks);
                // A process that started during the scan can be running without being listed.
                !is_listed && id.start_ticks < scan_start
            })
            .collect();

        self.resync.corrections.removed += exited.len() as u64;
        for id in exited {
            self.processes.exit(id, INIT_PID, self.resync.now_ns);
            self.open_logins.remove(id);
        }
    }

    /// Returns the running processes that must be read from `/proc`, and clears the time from which
    /// exec events are missing.
    fn take_candidates(&mut self, running: &RunningProcesses) -> VecDeque<ProcessInstance> {
        let from_ns = self.resync.execs_missing_from_ns.take();
        let execs_missing_from = from_ns.map_or(u64::MAX, ticks_of);
        let mut candidates: Vec<_> = running
            .processes
            .iter()
            .filter(|process| self.needs_lookup(process, execs_missing_from))
            .map(id_of)
            .collect();

        // Parents must be added before their children.
        candidates.sort_by_key(|id| id.start_ticks);
        candidates.into()
    }

    /// Returns whether a running process is missing in the table, or may run another program than
    /// the table says. `execs_missing_from` is in clock ticks since boot.
    fn needs_lookup(&self, process: &RunningProcess, execs_missing_from: u64) -> bool {
        let Some(known) = self.processes.get(id_of(process)) else {
            return true;
        };
        let other_program = process.exe_inode != 0 && process.exe_inode != known.exe_inode;
        self.processes.is_running(id_of(process))
            && (other_program || process.start_ticks >= execs_missing_from)
    }

    /// Corrects the next candidate from `/proc`, or finishes the resynchronisation if none is left.
    fn look_up_next(&mut self) {
        let Stage::LookUp(candidates, running) = &mut self.resync.stage else {
            return;
        };

        if let Some(id) = candidates.pop_front() {
            if let Some(found) = self.host.process(id.pid)
                && found.start_ticks == id.start_ticks
            {
                self.correct(id, &found);
            }
            return;
        }

        let running = std::mem::take(running);
        self.correct_parents(&running);
        self.finish_resync();
    }

    /// Adds a missing process, or updates the program of a known one. `found` is the process as
    /// `/proc` shows it now.
    fn correct(&mut self, id: ProcessInstance, found: &ScannedProcess) {
        let now_ns = self.resync.now_ns;
        let Some(known) = self.processes.get(id).cloned() else {
            self.resync.corrections.added += 1;
            return self.add_scanned(found, now_ns);
        };

        let (process, _) = self.describe_scanned(found, now_ns);
        let is_same_program =
            process.exe_path == known.exe_path && process.arguments_text == known.arguments_text;
        if is_same_program || !self.processes.is_running(id) {
            return;
        }

        self.resync.corrections.programs += 1;
        self.processes.update(id, |known| {
            let previous_program = PreviousProgram::of(known);

            // The history of the process is not in `/proc`, so it is kept.
            let previous = std::mem::take(known);
            *known = Process {
                key: previous.key,
                exited_ancestors: previous.exited_ancestors,
                forebears: previous.forebears,
                inherited_tree: previous.inherited_tree,
                origin: previous.origin,
                launcher: previous.launcher,
                ..process
            };
            origin::update_after_exec(known, &previous_program, self.host.as_mut());
        });
        self.open_logins.add(id, &self.processes);
    }

    /// Sets the parent of each process to its parent in the list. Ignores parents that have exited
    /// since the list was created: the new parent is then known from the exit event.
    fn correct_parents(&mut self, running: &RunningProcesses) {
        for process in &running.processes {
            let id = id_of(process);
            let parent = ProcessInstance::with_unknown_start(process.parent_pid);
            let differs = self
                .processes
                .parent_of(id)
                .is_some_and(|known| known.pid != parent.pid);
            if differs && (parent.pid == 0 || self.processes.is_running(parent)) {
                self.resync.corrections.parents += 1;
                self.processes.set_parent(id, parent);
                self.processes
                    .update(id, |known| known.parent_pid = i64::from(parent.pid));
            }
        }
    }

    fn finish_resync(&mut self) {
        self.resync.stage = Stage::Idle;

        let Corrections {
            added,
            removed,
            parents,
            programs,
        } = self.resync.corrections.since(self.resync.logged);
        self.resync.logged = self.resync.corrections;
        if added + removed + parents + programs > 0 {
            tracing::info!(
                added,
                removed,
                parents,
                programs,
                "process table resynchronised after dropped events"
            );
        }

        if std::mem::take(&mut self.resync.repeat) {
            self.start_resync();
        }
    }
}

fn id_of(process: &RunningProcess) -> ProcessInstance {
    ProcessInstance {
        pid: process.pid,
        start_ticks: process.start_ticks,
    }
}
