//! Power cuts during writes of the log or a snapshot: synced data must survive, and nothing else
//! may appear.

use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::testing::log_id;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tiercel_interpose::Journal;

use super::disk::Disk;
use crate::log::LogStore;
use crate::protocol::types::{Entry, LogId, SnapshotMeta, Vote};
use crate::state_machine::snapshot::{self, SnapshotFolder};
use tiercel_state::codec::{Encoded, FORMAT};
use tiercel_state::{Admission, Batch, Command, Item, Numbering, Policy, State, UnixMillis};

/// Number of test runs. Each has its own random operations and one power cut.
const CUTS: u64 = 100;

/// Steps per history. Each step needs one to three transactions.
const STEPS: usize = 16;

/// Upper bound for the random number of disk operations before the power cut. A run that finishes
/// earlier must have written everything.
const OPERATIONS_MAX: u64 = 250;

/// Contents of a log.
#[derive(Debug, Clone, Default, PartialEq)]
struct Contents {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<Vec<u8>>,
}

/// An operation of the Raft core on the log.
#[derive(Debug, Clone)]
enum Act {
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
    /// Chooses a random operation and records what the log must contain after it. Of ten
    /// operations, about one truncates, one purges, two vote and six append.
    fn next_act(&mut self, random: &mut StdRng) -> Act {
        let act = match random.random_range(0..10) {
            // Truncating removes the newest entries, and purging the oldest. One entry remains.
            0 if self.entries.len() > 1 => {
                let kept = random.random_range(1..self.entries.len());
                let first = self.entries[kept].log_id;
                self.entries.truncate(kept);
                self.next_index = first.index;
                Act::Truncate(first)
            }
            1 if self.entries.len() > 1 => {
                let through = self.entries[random.random_range(0..self.entries.len() - 1)].log_id;
                self.entries.retain(|entry| entry.log_id > through);
                self.contents.purged = Some(through);
                Act::Purge(through)
            }
            2 | 3 => {
                self.term += 1;
                let vote = Vote::new(self.term, random.random_range(1..4));
                self.contents.vote = Some(vote);
                Act::Vote(vote)
            }
            _ => {
                let entries: Vec<_> = (0..random.random_range(1..6))
                    .map(|_| self.entry(random))
                    .collect();
                self.entries.extend(entries.iter().cloned());
                Act::Append(entries)
            }
        };
        self.contents.entries = self.entries.iter().map(encoded).collect();
        self.versions.push(self.contents.clone());
        act
    }

    /// Returns the next log entry. Only its random size matters, not the meaning of its command.
    fn entry(&mut self, random: &mut StdRng) -> Entry {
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
                Encoded::new(FORMAT, &Command::Admit(admission)).unwrap(),
            ),
        };
        self.next_index += 1;
        entry
    }
}

fn encoded(entry: &Entry) -> Vec<u8> {
    postcard::to_stdvec(entry).unwrap()
}

async fn carry_out(mut log: LogStore, act: Act) -> bool {
    let result = match act {
        Act::Append(entries) => log.blocking_append(entries).await,
        Act::Truncate(first) => log.truncate(first).await,
        Act::Purge(through) => log.purge(through).await,
        Act::Vote(vote) => log.save_vote(&vote).await,
    };
    result.is_ok()
}

async fn contents(log: &mut LogStore) -> Contents {
    let entries = log.try_get_log_entries(..).await.unwrap();
    Contents {
        vote: log.read_vote().await.unwrap(),
        purged: log.get_log_state().await.unwrap().last_purged_log_id,
        entries: entries.iter().map(encoded).collect(),
    }
}

/// Runs random operations on a log until its disk loses power, and checks that the reopened log has
/// lost no acknowledged operation. Returns whether the disk failed before the operations ended.
async fn check(seed: u64) -> bool {
    let random = &mut StdRng::seed_from_u64(seed);
    let disk = Disk::default();
    let log = LogStore::open_on(disk.clone(), 1).unwrap();

    // The simulated disk loses power after a random number of disk operations.
    disk.fail_after(random.random_range(0..OPERATIONS_MAX));

    // `history.versions[n]` is what the log must contain after the first `n` acts: appends,
    // truncations, purges and votes. `acknowledged` counts the acts that the log has confirmed.
    let mut history = History {
        next_index: 1,
        term: 1,
        ..History::default()
    };
    history.versions.push(Contents::default());
    let mut acknowledged = 0;
    for _ in 0..STEPS {
        // The log store may write concurrent operations in one transaction.
        let acts: Vec<_> = (0..random.random_range(1..4))
            .map(|_| history.next_act(random))
            .collect();
        let succeeded =
            futures::future::join_all(acts.into_iter().map(|act| carry_out(log.clone(), act)))
                .await;
        acknowledged += succeeded.iter().take_while(|is_ok| **is_ok).count();
        if succeeded.contains(&false) {
            break;
        }
    }
    let was_cut = disk.is_dead();
    let disk_after_cut = disk.cut_power(random);
    drop(log);

    // The log must be as it was after the last acknowledged operation, or after a later one.
    let mut log = LogStore::open_on(disk_after_cut, 1).unwrap();
    let found = contents(&mut log).await;
    let possible = &history.versions[acknowledged..];
    assert!(
        possible.contains(&found),
        "seed {seed}: after {acknowledged} acknowledged acts the log holds {} entries, vote {:?}, purged {:?}; {}",
        found.entries.len(),
        found.vote,
        found.purged,
        match history
            .versions
            .iter()
            .position(|version| *version == found)
        {
            Some(version) => format!("that is how it was after {version}"),
            None => "it never was like that".to_owned(),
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
    was_cut
}

#[tokio::test]
async fn log_keeps_what_it_acknowledged_before_a_power_cut() {
    let mut cuts = 0;
    for seed in 0..CUTS {
        cuts += u64::from(check(seed).await);
    }
    println!("{cuts} of {CUTS} power cuts came while something was written");
    assert!(
        cuts > CUTS / 2,
        "{cuts} cuts came before the end of their history"
    );
}

fn snapshot(index: u64) -> snapshot::Contents {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(3, 1, index)),
        ..SnapshotMeta::default()
    };
    snapshot::Contents {
        meta,
        state: State::default(),
    }
}

#[test]
fn newest_finished_snapshot_survives_a_power_cut_at_every_moment() {
    let folder = tempfile::tempdir().unwrap();

    // The journal records each step on the file system while three snapshots are stored. `finished`
    // has the number of steps after which each snapshot was complete, and its log index.
    let mut finished = vec![(0, None)];
    let journal = Journal::record(folder.path(), |steps| {
        let snapshots = SnapshotFolder::open(folder.path()).unwrap();
        for index in [5, 12, 40] {
            snapshots.store(&snapshot(index)).unwrap();
            finished.push((steps(), Some(index)));
        }
    });
    assert!(
        journal.steps() >= 3 * 5,
        "create, write, sync, rename and sync the folder; saw {} steps",
        journal.steps()
    );

    // Power is cut after each number of steps, 20 times with random losses of unsynced data. The
    // snapshot that is left must be at least as new as the last finished one.
    let random = &mut StdRng::seed_from_u64(1);
    for steps in (0..=journal.steps()).flat_map(|steps| [steps; 20]) {
        let left = tempfile::tempdir().unwrap();
        journal.replay(steps, left.path(), random).unwrap();
        let snapshots = SnapshotFolder::open(left.path()).unwrap();
        let loaded = snapshots
            .load()
            .unwrap_or_else(|error| panic!("after {steps} steps: {error}"));
        let found = loaded
            .and_then(|(contents, _)| contents.meta.last_log_id)
            .map(|id| id.index);

        // `None` stands for no snapshot, and is less than any log index.
        let safe = finished
            .iter()
            .rfind(|(at, _)| *at <= steps)
            .and_then(|(_, index)| *index);
        assert!(
            found >= safe,
            "after {steps} steps snapshot {safe:?} was finished, and {found:?} is there"
        );
    }
}
