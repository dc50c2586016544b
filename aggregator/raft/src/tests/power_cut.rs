//! Tests power loss during log and snapshot writes. Synced data must survive, and recovery must
//! never return data that wasn't written.

use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::testing::log_id;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tiercel_interpose::Journal;

use super::disk::Disk;
use crate::log::LogStore;
use crate::protocol::types::{Entry, LogId, SnapshotMeta, Vote};
use crate::state_machine::snapshot::{self, SnapshotDir};
use tiercel_state::codec::FORMAT;
use tiercel_state::{Admission, Batch, Command, Item, Numbering, Policy, State, UnixMillis};

/// Number of test runs. Each has its own random operations and one power cut.
const RUNS: u64 = 100;

/// Steps per run. Each step takes one to three transactions.
const STEPS: usize = 16;

/// Upper bound for the random number of disk operations before the power cut. If a run finishes
/// before the cut, all of its writes must survive.
const OPERATIONS_MAX: u64 = 250;

/// Contents of a log.
#[derive(Debug, Clone, Default, PartialEq)]
struct Contents {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<Vec<u8>>,
}

/// An operation that the Raft core performs on the log.
#[derive(Debug, Clone)]
enum LogOp {
    Append(Vec<Entry>),
    Truncate(LogId),
    Purge(LogId),
    Vote(Vote),
}

/// The expected history of a log.
#[derive(Debug, Default)]
struct History {
    entries: Vec<Entry>,
    next_index: u64,
    term: u64,
    contents: Contents,
    /// Contents after each operation, starting with the empty log.
    versions: Vec<Contents>,
}

impl History {
    /// Picks a random operation and records the expected log contents after it.
    fn next_op(&mut self, random: &mut StdRng) -> LogOp {
        let op = match random.random_range(0..10) {
            // Truncating removes the newest entries, and purging removes the oldest. Both leave at
            // least one entry.
            0 if self.entries.len() > 1 => {
                let kept = random.random_range(1..self.entries.len());
                let first = self.entries[kept].log_id;
                self.entries.truncate(kept);
                self.next_index = first.index;
                LogOp::Truncate(first)
            }
            1 if self.entries.len() > 1 => {
                let through = self.entries[random.random_range(0..self.entries.len() - 1)].log_id;
                self.entries.retain(|entry| entry.log_id > through);
                self.contents.purged = Some(through);
                LogOp::Purge(through)
            }
            2 | 3 => {
                self.term += 1;
                let vote = Vote::new(self.term, random.random_range(1..4));
                self.contents.vote = Some(vote);
                LogOp::Vote(vote)
            }
            _ => {
                let entries: Vec<_> = (0..random.random_range(1..6))
                    .map(|_| self.next_entry(random))
                    .collect();
                self.entries.extend(entries.iter().cloned());
                LogOp::Append(entries)
            }
        };
        self.contents.entries = self.entries.iter().map(encode).collect();
        self.versions.push(self.contents.clone());
        op
    }

    /// Returns the next log entry, with a random size and an arbitrary command.
    fn next_entry(&mut self, random: &mut StdRng) -> Entry {
        let reason = "x".repeat(random.random_range(0..9_000)).into();
        let batches = vec![Batch {
            numbering: Numbering::Direct,
            items: vec![Item::Invalid { reason }],
        }];
        let policy = Policy {
            dedup_window_ms: 1,
            rule_rate_per_minute: 1,
            rule_burst: 1,
            summary_interval_ms: 1,
        };
        let admission = Admission {
            received_at: UnixMillis(random.random()),
            policy,
            batches,
        };
        let entry = Entry {
            log_id: log_id(self.term, 1, self.next_index),
            payload: openraft::EntryPayload::Normal(
                Command::Admit(admission).encode(FORMAT).unwrap(),
            ),
        };
        self.next_index += 1;
        entry
    }
}

fn encode(entry: &Entry) -> Vec<u8> {
    tiercel_codec::encode(entry).unwrap()
}

async fn execute(mut log: LogStore, op: LogOp) -> bool {
    let result = match op {
        LogOp::Append(entries) => log.blocking_append(entries).await,
        LogOp::Truncate(first) => log.truncate(first).await,
        LogOp::Purge(through) => log.purge(through).await,
        LogOp::Vote(vote) => log.save_vote(&vote).await,
    };
    result.is_ok()
}

async fn contents(log: &mut LogStore) -> Contents {
    let entries = log.try_get_log_entries(..).await.unwrap();
    Contents {
        vote: log.read_vote().await.unwrap(),
        purged: log.get_log_state().await.unwrap().last_purged_log_id,
        entries: entries.iter().map(encode).collect(),
    }
}

/// Runs random operations until the disk loses power, then checks that no acknowledged operation
/// was lost. Returns whether the power failed before the run finished.
async fn check(seed: u64) -> bool {
    let random = &mut StdRng::seed_from_u64(seed);
    let disk = Disk::default();
    let log = LogStore::open_on(disk.clone(), 1).unwrap();

    disk.fail_after(random.random_range(0..OPERATIONS_MAX));

    let mut history = History {
        next_index: 1,
        term: 1,
        ..History::default()
    };
    history.versions.push(Contents::default());
    let mut acknowledged = 0;
    for _ in 0..STEPS {
        // The log store may write concurrent operations in one transaction.
        let ops: Vec<_> = (0..random.random_range(1..4))
            .map(|_| history.next_op(random))
            .collect();
        let succeeded =
            futures::future::join_all(ops.into_iter().map(|op| execute(log.clone(), op))).await;
        acknowledged += succeeded.iter().take_while(|is_ok| **is_ok).count();
        if succeeded.contains(&false) {
            break;
        }
    }
    let lost_power = disk.has_lost_power();
    let disk_after_cut = disk.cut_power(random);
    drop(log);

    // The log must match its state after the last acknowledged operation or a later one.
    let mut log = LogStore::open_on(disk_after_cut, 1).unwrap();
    let actual = contents(&mut log).await;
    let possible = &history.versions[acknowledged..];
    assert!(
        possible.contains(&actual),
        "seed {seed}: after {acknowledged} acknowledged operations, the log has {} entries, vote \
         {:?}, purged {:?}; {}",
        actual.entries.len(),
        actual.vote,
        actual.purged,
        match history
            .versions
            .iter()
            .position(|version| *version == actual)
        {
            Some(version) => format!("this matches the state after operation {version}"),
            None => "this matches no earlier state".to_owned(),
        }
    );
    // The log must accept new entries after the restart.
    let next = log
        .get_log_state()
        .await
        .unwrap()
        .last_log_id
        .map_or(1, |last| last.index + 1);
    let later_term = 99;
    log.blocking_append([openraft::testing::blank_ent(later_term, 1, next)])
        .await
        .unwrap();
    log.close().await.unwrap();
    lost_power
}

#[tokio::test]
async fn acknowledged_writes_survive_power_loss() {
    let mut cuts = 0;
    for seed in 0..RUNS {
        cuts += u64::from(check(seed).await);
    }
    println!("{cuts} of {RUNS} runs lost power during a write");
    assert!(
        cuts > RUNS / 2,
        "only {cuts} runs lost power before finishing"
    );
}

fn snapshot(index: u64) -> snapshot::Contents {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(3, 1, index)),
        ..SnapshotMeta::default()
    };
    snapshot::Contents {
        term_boundaries: Vec::new(),
        meta,
        state: State::default(),
    }
}

#[test]
fn latest_complete_snapshot_survives_power_loss_at_any_step() {
    let dir = tempfile::tempdir().unwrap();

    // Record every filesystem step while storing three snapshots. For each snapshot, note the step
    // at which it was complete, along with its log index.
    let mut completions = vec![(0, None)];
    let journal = Journal::record(dir.path(), |steps| {
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for index in [5, 12, 40] {
            snapshots.store(&snapshot(index)).unwrap();
            completions.push((steps(), Some(index)));
        }
    });
    assert!(
        journal.step_count() >= 3 * 5,
        "expected create, write, sync, rename and directory sync for each snapshot; saw {} steps",
        journal.step_count()
    );

    // Cut the power 20 times at each step, randomly dropping unsynced data. The surviving snapshot
    // must be at least as new as the last completed one.
    let random = &mut StdRng::seed_from_u64(1);
    for steps in (0..=journal.step_count()).flat_map(|steps| [steps; 20]) {
        let recovered = tempfile::tempdir().unwrap();
        journal.replay(steps, recovered.path(), random).unwrap();
        let snapshots = SnapshotDir::open(recovered.path()).unwrap();
        let loaded = snapshots
            .load()
            .unwrap_or_else(|error| panic!("after {steps} steps: {error}"));
        let found = loaded
            .and_then(|(contents, _)| contents.meta.last_log_id)
            .map(|id| id.index);

        // `None` (no snapshot) sorts before any log index.
        let last_completed = completions
            .iter()
            .rfind(|(at, _)| *at <= steps)
            .and_then(|(_, index)| *index);
        assert!(
            found >= last_completed,
            "after {steps} steps, expected at least snapshot {last_completed:?}, found {found:?}"
        );
    }
}
