//! The stores under the test suite of openraft, and across restarts.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::testing::{StoreBuilder, Suite, blank_ent, log_id, membership_ent};
use openraft::{RaftLogReader as _, RaftSnapshotBuilder as _};
use tempfile::TempDir;
use tiercel_state::codec::{Encoded, FORMAT};
use tiercel_state::{AlertSink, Command, Record, UnixMillis};

use crate::log::LogStore;
use crate::protocol::types::{Entry, StorageError, TypeConfig, Vote};
use crate::state_machine::StateMachine;
use crate::state_machine::snapshot::SnapshotFolder;

/// An [`AlertSink`] that discards all records.
pub(super) struct NoSink;

impl AlertSink for NoSink {
    fn record(&self, _: u64, _: Vec<Record>) {}
}

struct Stores;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError> {
        let folder = tempfile::tempdir().unwrap();
        let log = LogStore::open(&folder.path().join("log.redb"), 1).unwrap();
        let machine = open_machine(folder.path());
        Ok((folder, log, machine))
    }
}

fn open_machine(folder: &Path) -> StateMachine {
    let snapshots = SnapshotFolder::open(&folder.join("snapshots")).unwrap();
    StateMachine::open(snapshots, Arc::new(NoSink)).unwrap()
}

#[test]
fn stores_pass_the_suite_of_the_consensus_library() {
    Suite::test_all(Stores).unwrap();
}

fn blanks(indexes: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    indexes.map(|index| blank_ent(2, 1, index)).collect()
}

fn indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn entries_after_the_end_of_a_truncated_log_are_absent() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&folder.path().join("log.redb"), 1).unwrap();
    log.blocking_append(blanks(1..=20)).await.unwrap();
    log.truncate(log_id(2, 1, 16)).await.unwrap();
    for (start, expected) in [(15, &[15][..]), (16, &[]), (18, &[])] {
        assert_eq!(
            indexes(&log.limited_get_log_entries(start, 21).await.unwrap()),
            expected
        );
    }
}

/// Regression test for seed 3579 of the simulation: a former leader sent the entries that remained
/// after a purge, and the follower applied them despite the gap.
#[tokio::test]
async fn append_to_a_peer_never_skips_purged_entries() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&folder.path().join("log.redb"), 1).unwrap();
    log.blocking_append(blanks(1..=7)).await.unwrap();
    log.purge(log_id(2, 1, 5)).await.unwrap();
    for (start, expected) in [(1, &[][..]), (5, &[]), (6, &[6, 7])] {
        assert_eq!(
            indexes(&log.limited_get_log_entries(start, 8).await.unwrap()),
            expected
        );
    }
}

#[tokio::test]
async fn log_is_the_same_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.redb");
    let mut log = LogStore::open(&path, 1).unwrap();
    let disk = log.disk();

    // Of 20 empty entries, 6 to 15 remain: `truncate` removes those from 16 on, and `purge` those
    // up to 5. The arguments of `log_id` are term, node and index.
    log.blocking_append(blanks(1..=20)).await.unwrap();
    log.truncate(log_id(2, 1, 16)).await.unwrap();
    log.purge(log_id(2, 1, 5)).await.unwrap();
    log.save_committed(Some(log_id(2, 1, 12))).await.unwrap();
    let vote = Vote::new_committed(3, 1);
    log.save_vote(&vote).await.unwrap();
    log.close().await.unwrap();
    drop(log);

    let mut log = LogStore::open(&path, 1).unwrap();
    assert_eq!(log.disk(), disk, "by this its peers know it again");
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(2, 1, 12)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(2, 1, 5)));
    assert_eq!(state.last_log_id, Some(log_id(2, 1, 15)));
    log.blocking_append(blanks(16..=18)).await.unwrap();
    // The older entries come from the file, the others from memory.
    let entries = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(indexes(&entries), (6..=18).collect::<Vec<_>>());
    assert_eq!(
        indexes(&log.try_get_log_entries(14..17).await.unwrap()),
        [14, 15, 16]
    );
}

#[tokio::test]
async fn log_of_another_node_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.redb");
    LogStore::open(&path, 1).unwrap().close().await.unwrap();
    let error = LogStore::open(&path, 2).unwrap_err().to_string();
    assert!(
        error.ends_with("set member.id to 1, or data_dir to the directory of member 2"),
        "{error}"
    );
}

#[tokio::test]
async fn append_to_a_peer_is_bounded_by_bytes_and_never_empty() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.redb");
    let mut log = LogStore::open(&path, 1).unwrap();

    // Each entry has about 400 kB. A membership with many nodes stands in for a large batch.
    let large = |index| {
        let nodes = (0..100_000).collect();
        membership_ent(2, 1, index, vec![nodes])
    };
    log.blocking_append((1..=6).map(large).collect::<Vec<_>>())
        .await
        .unwrap();

    // The range from 1 to before 7 has all six entries. A limited read of it from memory returns at
    // least the first entry, but not all.
    let read = log.limited_get_log_entries(1, 7).await.unwrap();
    assert!((1..6).contains(&read.len()), "{} entries", read.len());
    assert_eq!(read[0].log_id.index, 1);

    // After a restart, reads from the file have the same limit.
    log.close().await.unwrap();
    drop(log);
    let mut log = LogStore::open(&path, 1).unwrap();
    assert_eq!(
        indexes(&log.limited_get_log_entries(1, 7).await.unwrap()),
        indexes(&read),
        "from the file"
    );
    assert_eq!(
        indexes(&log.limited_get_log_entries(6, 7).await.unwrap()),
        [6]
    );
}

#[tokio::test]
async fn log_is_purged_by_bytes_but_not_past_the_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&folder.path().join("log.redb"), 1).unwrap();
    log.blocking_append(blanks(1..=100)).await.unwrap();
    let bytes = log.appended_bytes();
    assert_eq!(log.purge_points(bytes, 100).last(), None);
    assert_eq!(log.purge_points(bytes / 2, 100).last(), Some(&50));
    assert_eq!(log.purge_points(0, 30).last(), Some(&30));
    log.purge(log_id(2, 1, 30)).await.unwrap();
    assert_eq!(log.purge_points(0, 30).last(), None);
}

#[tokio::test]
async fn state_is_the_same_after_a_restart_from_its_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = open_machine(folder.path());

    // A tick sets the clock of the state to `at`. The arguments of `log_id` and the first three of
    // `membership_ent` are term, node and index.
    let tick = |index, at| Entry {
        log_id: log_id(1, 1, index),
        payload: openraft::EntryPayload::Normal(
            Encoded::new(FORMAT, &Command::Tick { at: UnixMillis(at) }).unwrap(),
        ),
    };
    machine
        .apply([membership_ent(1, 1, 1, vec![[1, 2].into()]), tick(2, 500)])
        .await
        .unwrap();

    // Entry 3 is applied after the snapshot has begun, so the snapshot must not contain it.
    let mut builder = machine.get_snapshot_builder().await;
    machine.apply([tick(3, 900)]).await.unwrap();
    builder.build_snapshot().await.unwrap();

    let mut restarted = open_machine(folder.path());
    let (last, membership) = restarted.applied_state().await.unwrap();
    assert_eq!(
        last,
        Some(log_id(1, 1, 2)),
        "the snapshot is of the moment at which it was begun"
    );
    assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [1, 2]);
    assert_eq!(restarted.shared().read().state.now(), UnixMillis(500));

    // After entry 3 is applied again, the restarted state equals the original one.
    restarted.apply([tick(3, 900)]).await.unwrap();
    let [restarted, original] =
        [restarted, machine].map(|it| postcard::to_stdvec(&it.shared().read().state).unwrap());
    assert_eq!(restarted, original);
}

/// Returns the vote and the entries that a node reads at start, or the error.
async fn read_log(path: &Path) -> Result<(Option<Vote>, Vec<Entry>), String> {
    let mut log =
        LogStore::open(path, 1).map_err(|error| tiercel_proto::error::Chain(&error).to_string())?;
    let vote = log.read_vote().await.map_err(|error| error.to_string())?;
    let entries = log
        .try_get_log_entries(..)
        .await
        .map_err(|error| error.to_string())?;
    log.close().await.map_err(|error| error.to_string())?;
    Ok((vote, entries))
}

/// Writes a log with a vote and 40 empty entries, and opens damaged copies of its file. `read_log`
/// returns the contents of a log or an error. It must never return other contents than were
/// written.
#[tokio::test]
async fn log_with_a_flipped_bit_or_without_its_end_is_rejected_or_whole() {
    let folder = tempfile::tempdir().unwrap();
    let (path, damaged) = (
        folder.path().join("log.redb"),
        folder.path().join("damaged.redb"),
    );
    let mut log = LogStore::open(&path, 1).unwrap();
    log.save_vote(&Vote::new_committed(3, 1)).await.unwrap();
    for index in 1..=40 {
        log.blocking_append(blanks(index..=index)).await.unwrap();
    }
    log.close().await.unwrap();
    drop(log);
    let written = read_log(&path).await.unwrap();
    let bytes = std::fs::read(&path).unwrap();
    // Most of the file consists of empty pages, so only bytes other than zero are changed.
    let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();

    // In about 200 places, a flipped bit must give an error or leave the contents unchanged.
    let mut rejected = 0;
    for at in places.iter().step_by(places.len() / 200 + 1) {
        let mut flipped = bytes.clone();
        flipped[*at] ^= 1 << (at % 8);
        std::fs::write(&damaged, flipped).unwrap();
        match read_log(&damaged).await {
            Ok(read) => assert_eq!(read, written, "with a flipped bit in byte {at}"),
            Err(_) => rejected += 1,
        }
    }
    assert!(rejected > 0, "no flip hit anything");

    // The same holds for a file that has lost half, its last page, or almost everything.
    for length in [bytes.len() / 2, bytes.len() - 4096, 100] {
        std::fs::write(&damaged, &bytes[..length]).unwrap();
        let read = read_log(&damaged).await;
        assert!(
            read.as_ref().map_or(true, |read| *read == written),
            "{length} of {} bytes: {read:?}",
            bytes.len()
        );
    }
}
