//! Resyncs the process table with the kernel after exec, fork or exit events are dropped.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;
use tiercel_detection::event::Process;

use super::Enricher;
use super::container_entry::Sighting;
use crate::host::{RunningProcess, RunningProcesses, ScannedProcess};
use crate::origin::{self, PreviousProgram};
use crate::process::{ProcessInstance, boot_ns_to_ticks};

/// The fallback parent for orphans whose real parent isn't known yet.
const INIT_PID: u32 = 1;

/// Maximum number of lookups per idle tick. Each takes about 0.2ms.
const LOOKUPS_PER_TICK: usize = 25;

/// Process table corrections, by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Corrections {
    /// Running processes that were missing.
    pub added: u64,
    /// Processes that had already exited.
    pub removed: u64,
    /// Processes that had the wrong parent.
    pub parents: u64,
    /// Processes whose exec was missed.
    pub programs: u64,
}

impl Corrections {
    /// Returns each counter with its metric label.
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

/// The current stage of a resync.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The running processes have been listed. The list is compared to the table once all earlier
    /// events have been handled.
    Listed(RunningProcesses),
    /// Looking up the queued processes one at a time. Parents are checked last, once all processes
    /// are known.
    LookingUp(VecDeque<ProcessInstance>, RunningProcesses),
}

#[derive(Debug, Default)]
pub(super) struct Resync {
    stage: Stage,
    /// More events were dropped after the processes were listed, so another resync is needed.
    needs_another_pass: bool,
    /// Time of the latest event.
    now_ns: u64,
    /// The event time at the last `report_drops` call. Any drops that haven't been reported yet
    /// happened after this time.
    last_drop_check_ns: u64,
    /// If set, exec events after this time may have been dropped.
    execs_missing_from_ns: Option<u64>,
    corrections: Corrections,
    /// The value of `corrections` at the end of the previous resync.
    logged_corrections: Corrections,
}

impl Resync {
    pub(super) fn corrections(&self) -> Corrections {
        self.corrections
    }
}

impl Enricher {
    /// Records whether process events were dropped since the last call, and starts a resync if so.
    pub fn report_drops(&mut self, dropped: bool) {
        if dropped {
            self.processes.reset_privileges();
            let last_drop_check_ns = self.resync.last_drop_check_ns;
            self.resync
                .execs_missing_from_ns
                .get_or_insert(last_drop_check_ns);
            self.start_resync();
        }
        self.resync.last_drop_check_ns = self.resync.now_ns;
    }

    /// Starts a process table resync. It takes effect once all earlier events have been handled.
    pub fn start_resync(&mut self) {
        if !matches!(self.resync.stage, Stage::Idle) {
            self.resync.needs_another_pass = true;
        } else if let Some(running) = self.host.running_processes() {
            self.resync.stage = Stage::Listed(running);
        }
    }

    /// Returns whether [`Self::continue_resync_when_idle`] has work to do.
    pub fn has_resync_lookups(&self) -> bool {
        matches!(self.resync.stage, Stage::LookingUp(..))
    }

    /// Advances a resync while no events are arriving.
    pub fn continue_resync_when_idle(&mut self) {
        for _ in 0..LOOKUPS_PER_TICK {
            self.look_up_next();
        }
    }

    /// Advances a resync by one step per event, so that it doesn't hold up draining the ring
    /// buffers.
    pub(super) fn continue_resync(&mut self, now_ns: u64) {
        self.resync.now_ns = now_ns;
        match std::mem::take(&mut self.resync.stage) {
            Stage::Idle => {}
            Stage::Listed(running) if running.scan_end_ns >= now_ns => {
                self.resync.stage = Stage::Listed(running)
            }
            Stage::Listed(running) => {
                self.remove_unlisted(&running);
                let candidates = self.take_candidates(&running);
                self.resync.stage = Stage::LookingUp(candidates, running);
            }
            stage @ Stage::LookingUp(..) => {
                self.resync.stage = stage;
                self.look_up_next();
            }
        }
    }

    /// Marks processes as exited if they're in the table but not in `running`.
    fn remove_unlisted(&mut self, running: &RunningProcesses) {
        let listed: FxHashMap<u32, u64> = running
            .processes
            .iter()
            .map(|process| (process.pid, process.start_ticks))
            .collect();
        let scan_start = boot_ns_to_ticks(running.scan_start_ns);
        let exited: Vec<ProcessInstance> = self
            .processes
            .ids()
            // Init never exits, but a kernel that protects it may hide it from the BPF iterator.
            .filter(|id| id.pid != INIT_PID)
            .filter(|id| {
                let is_listed = listed
                    .get(&id.pid)
                    .is_some_and(|ticks| id.start_ticks == 0 || *ticks == id.start_ticks);
                // The scan may have missed processes that started while it was running.
                !is_listed && id.start_ticks < scan_start
            })
            .collect();

        self.resync.corrections.removed += exited.len() as u64;
        for id in exited {
            self.processes.exit(id, INIT_PID, self.resync.now_ns);
            self.open_logins.remove(id);
        }
    }

    /// Returns the processes that need to be read from `/proc`, and resets `execs_missing_from_ns`.
    fn take_candidates(&mut self, running: &RunningProcesses) -> VecDeque<ProcessInstance> {
        let from_ns = self.resync.execs_missing_from_ns.take();
        let execs_missing_from = from_ns.map_or(u64::MAX, boot_ns_to_ticks);
        let mut candidates: Vec<_> = running
            .processes
            .iter()
            .filter(|process| self.needs_lookup(process, execs_missing_from))
            .map(instance_id)
            .collect();

        // Parents must be added before their children.
        candidates.sort_by_key(|id| id.start_ticks);
        candidates.into()
    }

    /// Returns whether a running process is missing from the table or may have had an exec dropped.
    /// `execs_missing_from` is in clock ticks since boot.
    fn needs_lookup(&self, process: &RunningProcess, execs_missing_from: u64) -> bool {
        let Some(known) = self.processes.get(instance_id(process)) else {
            return true;
        };
        let exe_changed = process.exe_inode != 0 && process.exe_inode != known.exe_inode;
        self.processes.is_running(instance_id(process))
            && (exe_changed || process.start_ticks >= execs_missing_from)
    }

    /// Reads the next queued process from `/proc` and corrects its table entry. Finishes the resync
    /// if the queue is empty.
    fn look_up_next(&mut self) {
        let Stage::LookingUp(candidates, running) = &mut self.resync.stage else {
            return;
        };

        if let Some(id) = candidates.pop_front() {
            if let Some(found) = self.host.process(id.pid)
                && found.start_ticks == id.start_ticks
            {
                self.correct_process(id, &found);
            }
            return;
        }

        let running = std::mem::take(running);
        self.correct_parents(&running);
        self.finish_resync();
    }

    /// Adds a missing process, or updates a known process's program to match `/proc`.
    fn correct_process(&mut self, id: ProcessInstance, scanned: &ScannedProcess) {
        let now_ns = self.resync.now_ns;
        let Some(known) = self.processes.get(id).cloned() else {
            self.resync.corrections.added += 1;
            return self.add_scanned(scanned, now_ns);
        };

        let (process, _) = self.convert_scanned(scanned, now_ns);
        let is_same_program =
            process.exe_path == known.exe_path && process.arguments_text == known.arguments_text;
        if is_same_program || !self.processes.is_running(id) {
            return;
        }

        self.resync.corrections.programs += 1;
        self.processes.update(id, |known| {
            let previous_program = PreviousProgram::new(known);

            // Preserve the process's history, which isn't available from `/proc`.
            let previous = std::mem::take(known);
            *known = Process {
                key: previous.key,
                exited_ancestors: previous.exited_ancestors,
                fork_chain: previous.fork_chain,
                inherited_tree: previous.inherited_tree,
                container_entry: previous.container_entry,
                origin: previous.origin,
                launcher: previous.launcher,
                server: previous.server,
                ..process
            };
            origin::update_after_exec(known, &previous_program, self.host.as_mut());
        });
        self.open_logins.add(id, &self.processes);
        self.update_container_entry(id, Sighting::Scan);
        self.identify_scanned_program(id, scanned);
    }

    /// Updates each process's parent to match `running`. Skips parents that have exited since the
    /// scan, because the exit event already provided the new parent.
    fn correct_parents(&mut self, running: &RunningProcesses) {
        for process in &running.processes {
            let id = instance_id(process);
            let parent = ProcessInstance::with_unknown_start(process.parent_pid);
            let parent_changed = self
                .processes
                .parent_of(id)
                .is_some_and(|known| known.pid != parent.pid);
            if parent_changed && (parent.pid == 0 || self.processes.is_running(parent)) {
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
        } = self
            .resync
            .corrections
            .since(self.resync.logged_corrections);
        self.resync.logged_corrections = self.resync.corrections;
        if added + removed + parents + programs > 0 {
            tracing::info!(
                added,
                removed,
                parents,
                programs,
                "process table resynchronized after dropped events"
            );
        }

        if std::mem::take(&mut self.resync.needs_another_pass) {
            self.start_resync();
        }
    }
}

fn instance_id(process: &RunningProcess) -> ProcessInstance {
    ProcessInstance {
        pid: process.pid,
        start_ticks: process.start_ticks,
    }
}
