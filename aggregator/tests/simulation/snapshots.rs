//! Snapshots of the machine of an agent, to which it is reverted or from which it is cloned.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::Rng as _;
use tiercel_alert::Timestamp;

use super::agent::Agent;
use super::spool::Spool;
use super::up_to;

/// Longest time between a snapshot and its use, and between its use and the next snapshot.
const PAUSE_MS_MAX: u64 = 4_000;

/// What a snapshot contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SnapshotKind {
    /// The machine boots from the snapshot, so the agent begins a new run.
    Disk,
    /// The run of the agent continues from the snapshot, with the same IDs.
    Memory,
}

/// The part of an agent that outlives its process.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) spool: Spool,
    /// When the clock of the machine showed zero.
    clock_origin: Instant,
}

/// Takes snapshots of one machine, and uses each of them once.
pub(super) struct Snapshots {
    kind: SnapshotKind,
    /// The snapshot that was not used yet, and when it was taken.
    taken: Option<(Machine, Instant)>,
    due_at: Instant,
    /// One clone is enough, and further ones would slow the simulation.
    has_clone: bool,
}

impl Machine {
    /// Returns a machine whose agent has just started for the first time.
    pub(super) fn boot() -> Self {
        let mut spool = Spool::default();
        spool.open();
        Self {
            spool,
            clock_origin: Instant::now(),
        }
    }

    /// Returns the time for a new alert. Its number fills the digits below the millisecond, so that
    /// the time identifies the alert.
    pub(super) fn alert_time(&self, number: u64) -> Timestamp {
        let millis = u64::try_from(self.clock_origin.elapsed().as_millis()).unwrap();
        Timestamp(millis * 1_000_000 + number)
    }
}

impl Snapshots {
    pub(super) fn new(kind: SnapshotKind) -> Self {
        Self {
            kind,
            taken: None,
            due_at: Instant::now() + up_to(PAUSE_MS_MAX),
            has_clone: false,
        }
    }

    /// Takes or uses a snapshot if that is due. Returns the earlier machine if `current` is reverted.
    pub(super) fn step(&mut self, agent: &Agent, current: &Machine) -> Option<Machine> {
        let now = Instant::now();
        if now < self.due_at || now >= agent.busy_until {
            return None;
        }
        self.due_at = now + up_to(PAUSE_MS_MAX);

        let Some((snapshot, taken_at)) = self.taken.take() else {
            self.taken = Some((current.clone(), now));
            return None;
        };
        let restored = self.restore(agent, snapshot, now - taken_at);

        if !self.has_clone && rand::rng().random_ratio(1, 4) {
            self.has_clone = true;
            agent.checker.count(match self.kind {
                SnapshotKind::Disk => "cloned disk",
                SnapshotKind::Memory => "cloned memory",
            });
            agent.start(restored, None);
            return None;
        }

        // The revert destroys the alerts that are younger than the snapshot and have no ack yet.
        let kept = BTreeSet::from_iter(restored.spool.unacked());
        let destroyed = current.spool.unacked().filter(|time| !kept.contains(time));
        agent
            .checker
            .with_ledger(|ledger| ledger.destroy(destroyed));
        agent.checker.count(match self.kind {
            SnapshotKind::Disk => "reverted disk",
            SnapshotKind::Memory => "reverted memory",
        });
        Some(restored)
    }

    /// Returns the machine that runs from a snapshot of this age.
    fn restore(&self, agent: &Agent, mut machine: Machine, age: Duration) -> Machine {
        match self.kind {
            SnapshotKind::Disk => machine.spool.open(),
            SnapshotKind::Memory => {
                let unacked = machine.spool.unacked();
                agent.checker.with_ledger(|ledger| ledger.copy(unacked));
            }
        }

        // Not every hypervisor corrects the clock of its guest.
        if rand::random() {
            machine.clock_origin += age;
        }
        machine
    }
}
