//! VM snapshots, used to revert or clone an agent's machine.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use tiercel_alert::Timestamp;

use super::agent::Agent;
use super::spool::Spool;
use super::up_to;

/// The maximum interval between taking a snapshot and using it, and between using it and taking the
/// next one.
const INTERVAL_MS_MAX: u64 = 4_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SnapshotKind {
    /// The machine boots from the snapshot, so the agent starts a new run.
    Disk,
    /// The agent resumes its run from the snapshot, with the same IDs.
    Memory,
}

/// The part of an agent that outlives its process.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) spool: Spool,
    /// The instant at which the machine's clock read zero.
    clock_epoch: Instant,
}

/// Takes snapshots of one machine and uses each snapshot once.
pub(super) struct Snapshots {
    kind: SnapshotKind,
    /// The unused snapshot, and when it was taken.
    pending: Option<(Machine, Instant)>,
    due_at: Instant,
    /// Whether the machine was already cloned. It is cloned at most once, to keep the simulation
    /// fast.
    has_clone: bool,
}

impl Machine {
    /// Returns a machine whose agent has just started for the first time.
    pub(super) fn boot() -> Self {
        let mut spool = Spool::default();
        spool.open();
        Self {
            spool,
            clock_epoch: Instant::now(),
        }
    }

    /// Returns the timestamp for a new alert. `number` fills the sub-millisecond digits to make the
    /// timestamp unique.
    pub(super) fn alert_time(&self, number: u64) -> Timestamp {
        let millis = u64::try_from(self.clock_epoch.elapsed().as_millis()).unwrap();
        Timestamp(millis * 1_000_000 + number)
    }
}

impl Snapshots {
    pub(super) fn new(kind: SnapshotKind) -> Self {
        Self {
            kind,
            pending: None,
            due_at: Instant::now() + up_to(INTERVAL_MS_MAX),
            has_clone: false,
        }
    }

    /// Takes or uses a snapshot if one is due. Returns the restored machine if `current` is
    /// reverted.
    pub(super) fn step(&mut self, agent: &Agent, current: &Machine) -> Option<Machine> {
        let now = Instant::now();
        if now < self.due_at || now >= agent.busy_until {
            return None;
        }
        self.due_at = now + up_to(INTERVAL_MS_MAX);

        let Some((snapshot, taken_at)) = self.pending.take() else {
            self.pending = Some((current.clone(), now));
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

        // The revert destroys unacked alerts that are newer than the snapshot.
        let kept = BTreeSet::from_iter(restored.spool.unacked());
        let destroyed = current.spool.unacked().filter(|time| !kept.contains(time));
        agent
            .checker
            .with_ledger(|ledger| ledger.record_destroyed(destroyed));
        agent.checker.count(match self.kind {
            SnapshotKind::Disk => "reverted disk",
            SnapshotKind::Memory => "reverted memory",
        });
        Some(restored)
    }

    /// Restores a machine from a snapshot taken `age` ago.
    fn restore(&self, agent: &Agent, mut machine: Machine, age: Duration) -> Machine {
        match self.kind {
            SnapshotKind::Disk => machine.spool.open(),
            SnapshotKind::Memory => {
                let unacked = machine.spool.unacked();
                agent
                    .checker
                    .with_ledger(|ledger| ledger.allow_duplicates(unacked));
            }
        }

        // Not every hypervisor corrects the guest's clock.
        if rand::random() {
            machine.clock_epoch += age;
        }
        machine
    }
}
