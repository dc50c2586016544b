//! Kills or pauses a target in rounds, until the kernel shows that it has stopped.
//!
//! The agent selects the target's processes again before each round, so a process that forks or is
//! restarted in the meantime is caught by the next one.
//!
//! A process that forks and exits in a loop is gone before the agent can select it. To catch it, we
//! *hold* its cgroup: we freeze the cgroup until the agent has caught up, act on the selected
//! processes only, and thaw it again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::boot_ns;
use tiercel_proto::response::{Action, Outcome};

use super::cgroups::Cgroup;
use super::executor::Executor;
use super::ledger::Ledger;
use crate::messages::{Cause, Leftovers, Member, ProcessInstance, Request, Verdict};

/// Long enough for systemd to give up on a unit, which takes five starts by default.
const DURATION_MAX: Duration = Duration::from_secs(8);

/// How long the target must go without a new process. A restart takes longer than a fork.
const QUIET_PERIOD: Duration = Duration::from_millis(400);
const RESTART_QUIET_PERIOD: Duration = Duration::from_secs(2);

/// Short-lived commands can be missed in the first two rounds. Any more misses suggest a fork loop.
const MISSED_ROUNDS_MAX: usize = 2;

/// The number of survivors that a record names.
const SURVIVORS_NAMED_MAX: usize = 8;

/// A kill or pause in progress.
#[derive(Debug)]
pub(super) struct Operation {
    /// Holds the latest selection.
    pub(super) request: Request,
    pub(super) receipt: u64,
    /// Set if the target is a container.
    container: Option<Cgroup>,

    started_at: Instant,
    started_boot_ns: u64,
    quiet_period: Duration,
    last_new_member_at: Instant,
    seen: BTreeSet<ProcessInstance>,
    /// Rounds in which a process had already exited when it was first selected.
    missed_rounds: usize,
    held: Vec<Cgroup>,

    killed: BTreeSet<u32>,
    survivors: Vec<Member>,
    /// Reasons, other than survivors and caveats, that the target may not have stopped.
    doubts: BTreeSet<String>,
}

impl Operation {
    pub(super) fn new(request: Request, receipt: u64, container: Option<Cgroup>) -> Self {
        let mut members = request.selection.members.iter();
        let may_restart = request.action() == Action::Kill
            && matches!(request.cause, Cause::User { .. })
            && (container.is_some() || members.any(|member| member.cgroup.ends_with(".service")));
        Self {
            request,
            receipt,
            container,
            started_at: Instant::now(),
            started_boot_ns: boot_ns(),
            quiet_period: if may_restart {
                RESTART_QUIET_PERIOD
            } else {
                QUIET_PERIOD
            },
            last_new_member_at: Instant::now(),
            seen: BTreeSet::new(),
            missed_rounds: 0,
            held: Vec::new(),
            killed: BTreeSet::new(),
            survivors: Vec::new(),
            doubts: BTreeSet::new(),
        }
    }

    pub(super) fn id(&self) -> &str {
        &self.request.entry.record.id
    }

    /// Returns whether the agent has failed to send the selection for the last round.
    pub(super) fn is_overdue(&self) -> bool {
        self.started_at.elapsed() > DURATION_MAX + Duration::from_secs(2)
    }

    pub(super) fn abandon(&mut self, reason: &str) {
        self.add_doubt(format!("the effect was not verified because {reason}"));
    }

    fn add_doubt(&mut self, doubt: impl Into<String>) {
        self.doubts.insert(doubt.into());
    }

    /// Acts on the latest selection. Returns whether another round is needed.
    pub(super) fn run_round(&mut self, executor: &mut Executor, ledger: &mut Ledger) -> bool {
        self.try_round(executor, ledger).unwrap_or_else(|verdict| {
            self.add_doubt(verdict.detail);
            false
        })
    }

    fn try_round(&mut self, executor: &mut Executor, ledger: &mut Ledger) -> Result<bool, Verdict> {
        let running = executor.running()?;
        let selection = &self.request.selection;
        let is_alive = |member: &Member| running.contains(&member.instance);
        let (alive, exited): (Vec<_>, Vec<_>) =
            selection.members.iter().cloned().partition(is_alive);
        let excluded = Vec::from_iter(
            selection
                .excluded
                .iter()
                .filter(|member| is_alive(member))
                .cloned(),
        );

        let missed = Vec::from_iter(
            exited
                .iter()
                .filter(|member| self.seen.insert(member.instance)),
        );
        let new_count = alive
            .iter()
            .filter(|member| self.seen.insert(member.instance))
            .count();
        let has_new_members = new_count + missed.len() > 0;
        if has_new_members {
            self.last_new_member_at = Instant::now();
        }

        self.survivors = alive;
        let is_stopping = if self.request.action() == Action::Kill {
            self.kill(executor)?
        } else {
            self.pause(executor, ledger)?
        };
        self.survivors.extend(excluded);

        self.missed_rounds += usize::from(!missed.is_empty());
        if !has_new_members {
            self.release_identified(executor, ledger)?;
        } else if self.missed_rounds > MISSED_ROUNDS_MAX && self.container.is_none() {
            self.hold(&missed, executor, ledger)?;
        }

        let is_quiet = self.last_new_member_at.elapsed() >= self.quiet_period;
        let is_settled = is_quiet && !is_stopping && self.held.is_empty();
        if self.started_at.elapsed() < DURATION_MAX {
            // Until the agent has seen a process exit, it may not have seen all of its forks.
            return Ok(!is_settled || !exited.is_empty());
        }
        if !is_settled {
            self.add_doubt("its processes kept starting or did not stop in time");
        }
        Ok(false)
    }

    /// Returns whether there was anything to kill.
    fn kill(&mut self, executor: &mut Executor) -> Result<bool, Verdict> {
        if let Some(container) = &self.container {
            let root = executor.require_cgroups()?;
            let is_populated = root.is_populated(container);
            root.kill(container).map_err(Verdict::failed)?;
            return Ok(is_populated);
        }

        let killed = executor.kill(&self.survivors, &self.request.selection.bystanders)?;
        self.killed.extend(&killed);
        Ok(!killed.is_empty())
    }

    /// Returns whether any cgroup has yet to finish freezing.
    fn pause(&mut self, executor: &mut Executor, ledger: &mut Ledger) -> Result<bool, Verdict> {
        let cgroups = match &self.container {
            Some(container) => vec![container.clone()],
            None => executor.exclusive_cgroups(&self.request.selection)?,
        };
        let root = executor.require_cgroups()?;

        let mut is_freezing = false;
        for cgroup in cgroups.iter().filter(|cgroup| root.is_populated(cgroup)) {
            if ledger.may_pause(cgroup, root) {
                ledger.assign(self.id(), cgroup).map_err(Verdict::failed)?;
                root.freeze(cgroup).map_err(Verdict::failed)?;
            }
            if root.has_finished_freezing(cgroup) {
                let paused = root.pids(cgroup);
                self.survivors
                    .retain(|member| !paused.contains(&member.instance.pid));
            } else {
                is_freezing = true;
            }
        }
        Ok(is_freezing)
    }

    /// Holds the cgroups of missed processes, unless that would freeze a protected process or one
    /// that the agent doesn't monitor.
    fn hold(
        &mut self,
        missed: &[&Member],
        executor: &mut Executor,
        ledger: &mut Ledger,
    ) -> Result<(), Verdict> {
        let running = executor.running()?;
        let Some(root) = executor.cgroup_root() else {
            return Ok(());
        };

        let allowed = missed.iter().filter(|member| executor.is_allowed(member));
        let paths = BTreeSet::from_iter(allowed.map(|member| &member.cgroup));
        for cgroup in paths.into_iter().filter_map(|path| root.cgroup(path)) {
            let pids = root.pids(&cgroup);
            let is_safe = running.among(&pids).all(|process| {
                let is_monitored = process.started_boot_ns > self.started_boot_ns
                    || self.request.selection.knows(process.pid);
                is_monitored && executor.protection(process.pid).is_none()
            });
            if is_safe && !root.is_frozen(&cgroup) {
                self.held.push(cgroup.clone());
                ledger.hold(&cgroup, root).map_err(Verdict::failed)?;
            }
        }
        Ok(())
    }

    /// Releases the held cgroups once the agent has identified every process in them.
    fn release_identified(
        &mut self,
        executor: &mut Executor,
        ledger: &mut Ledger,
    ) -> Result<(), Verdict> {
        if self.held.is_empty() {
            return Ok(());
        }
        let running = executor.running()?;
        let root = executor.require_cgroups()?;
        let selection = &self.request.selection;

        let pids = BTreeSet::from_iter(self.held.iter().flat_map(|cgroup| root.pids(cgroup)));
        if !running
            .among(&pids)
            .all(|process| selection.knows(process.pid))
        {
            return Ok(());
        }

        // If events were dropped, the loop's latest process looks like an unrelated orphan.
        let orphan = running.among(&pids).find(|process| {
            process.started_boot_ns > self.started_boot_ns
                && selection.bystanders.contains(&process.pid)
                && !pids.contains(&process.parent_pid)
        });
        if let Some(orphan) = orphan {
            self.add_doubt(format!("PID {} may belong to its fork loop", orphan.pid));
        }
        ledger.release(&std::mem::take(&mut self.held), Some(root));
        Ok(())
    }

    /// Releases any held cgroups, and returns the verdict along with what was left behind.
    pub(super) fn finish(
        &mut self,
        executor: &mut Executor,
        ledger: &mut Ledger,
    ) -> (Verdict, Leftovers) {
        ledger.release(&self.held, executor.cgroup_root());
        if let Ok(running) = executor.running() {
            self.survivors
                .retain(|member| running.contains(&member.instance));
        }

        let selection = &self.request.selection;
        let caveats = Vec::from_iter(self.doubts.iter().chain(&selection.caveats).cloned());
        let is_paused = ledger.settle(self.id(), self.survivors.is_empty());
        let has_killed = self.request.action() == Action::Kill
            && (self.container.is_some() || !self.killed.is_empty());
        if has_killed && let Some(root) = executor.cgroup_root() {
            ledger.forget_killed(&self.request.entry.origin, root);
        }

        let outcome = if !self.survivors.is_empty() || !caveats.is_empty() {
            Outcome::Incomplete
        } else if is_paused || has_killed {
            Outcome::Applied
        } else {
            Outcome::Gone
        };

        let detail = match self.killed.len() {
            _ if is_paused => executor.describe_duration(),
            count @ 2.. => format!("{count} processes ended"),
            _ => String::new(),
        };
        let leftovers = Leftovers {
            survivors: std::mem::take(&mut self.survivors),
            caveats,
        };
        (Verdict::new(outcome, detail), leftovers)
    }
}

impl Leftovers {
    /// Appends the survivors and caveats to a verdict's detail.
    pub(super) fn append_to(&self, verdict: Verdict) -> Verdict {
        let named = self.survivors.iter().take(SURVIVORS_NAMED_MAX);
        let mut names = Vec::from_iter(named.map(|member| {
            let program = member.command.split(' ').next().unwrap_or_default();
            format!("PID {} ({program})", member.instance.pid)
        }));
        if self.survivors.len() > names.len() {
            names.push(format!("and {} more", self.survivors.len() - names.len()));
        }

        let mut parts = Vec::from_iter(Some(verdict.detail).filter(|detail| !detail.is_empty()));
        if !names.is_empty() {
            parts.push(format!("still running: {}", names.join(", ")));
        }
        parts.extend_from_slice(&self.caveats);
        Verdict::new(verdict.outcome, parts.join("; "))
    }
}
