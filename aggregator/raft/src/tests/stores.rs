//! Runs openraft's storage test suite, and tests the stores across restarts.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::testing::{StoreBuilder, Suite, blank_ent, log_id, membership_ent};
use openraft::{RaftLogReader as _, RaftSnapshotBuilder as _};
use tempfile::TempDir;
use tiercel_state::codec::FORMAT;
use tiercel_state::{AlertSink, Command, Record, UnixMillis};

use crate::log::LogStore;
use crate::protocol::types::{Entry, StorageError, TypeConfig, Vote};
use crate::state_machine::StateMachine;
use crate::state_machine::snapshot::SnapshotDir;

/// An [`AlertSink`] that discards all records.
pub(super) struct NullSink;

impl AlertSink for NullSink {
    fn record(&self, _: u64, _: Vec<Record>) {}
}

struct Stores;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(&dir.path().join("log.redb"), 1).unwrap();
        let machine = open_machine(dir.path());
        Ok((dir, log, machine))
    }
}

fn open_machine(dir: &Path) -> StateMachine {
    let snapshots = SnapshotDir::open(&dir.join("snapshots")).unwrap();
    StateMachine::open(snapshots, Arc::new(NullSink)).unwrap()
}

#[test]
fn stores_pass_openraft_test_suite() {
    Suite::test_all(Stores).unwrap();
}

fn blanks(indexes: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    indexes.map(|index| blank_ent(2, 1, index)).collect()
}

fn indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn truncated_entries_are_not_returned() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&dir.path().join("log.redb"), 1).unwrap();
    log.blocking_append(blanks(1..=20)).await.unwrap();
    log.truncate(log_id(2, 1, 16)).await.unwrap();
    for (start, expected) in [(15, &[15][..]), (16, &[]), (18, &[])] {
        assert_eq!(
            indexes(&log.limited_get_log_entries(start, 21).await.unwrap()),
            expected
        );
    }
}

/// Regression test for simulation seed 3579: a former leader sent the entries that remained after a
/// purge, and the follower applied them despite the gap.
#[tokio::test]
async fn append_to_a_peer_never_skips_purged_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&dir.path().join("log.redb"), 1).unwrap();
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
async fn log_survives_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log.redb");
    let mut log = LogStore::open(&path, 1).unwrap();
    let disk = log.disk_id();

    // Leave entries 6 to 15.
    log.blocking_append(blanks(1..=20)).await.unwrap();
    log.truncate(log_id(2, 1, 16)).await.unwrap();
    log.purge(log_id(2, 1, 5)).await.unwrap();
    log.save_committed(Some(log_id(2, 1, 12))).await.unwrap();
    let vote = Vote::new_committed(3, 1);
    log.save_vote(&vote).await.unwrap();
    log.close().await.unwrap();
    drop(log);

    let mut log = LogStore::open(&path, 1).unwrap();
    assert_eq!(log.disk_id(), disk, "the disk ID must survive a restart");
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(2, 1, 12)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(2, 1, 5)));
    assert_eq!(state.last_log_id, Some(log_id(2, 1, 15)));
    log.blocking_append(blanks(16..=18)).await.unwrap();
    // Entries from before the restart are read from the file, and the new entries from memory.
    let entries = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(indexes(&entries), (6..=18).collect::<Vec<_>>());
    assert_eq!(
        indexes(&log.try_get_log_entries(14..17).await.unwrap()),
        [14, 15, 16]
    );
}

#[tokio::test]
async fn rejects_log_from_another_member() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log.redb");
    LogStore::open(&path, 1).unwrap().close().await.unwrap();
    let error = LogStore::open(&path, 2).unwrap_err().to_string();
    assert!(
        error.ends_with("set member.id to 1, or point data_dir at member 2's directory"),
        "{error}"
    );
}

#[tokio::test]
async fn append_to_a_peer_is_bounded_by_bytes_and_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log.redb");
    let mut log = LogStore::open(&path, 1).unwrap();

    // Each entry is about 400 kB. A huge membership list stands in for a large batch.
    let large = |index| {
        let voters = (0..100_000).collect();
        membership_ent(2, 1, index, vec![voters])
    };
    log.blocking_append((1..=6).map(large).collect::<Vec<_>>())
        .await
        .unwrap();

    // A limited read from memory returns at least one entry, but not all six.
    let entries = log.limited_get_log_entries(1, 7).await.unwrap();
    assert!((1..6).contains(&entries.len()), "{} entries", entries.len());
    assert_eq!(entries[0].log_id.index, 1);

    // After a restart, reads from the file have the same limit.
    log.close().await.unwrap();
    drop(log);
    let mut log = LogStore::open(&path, 1).unwrap();
    assert_eq!(
        indexes(&log.limited_get_log_entries(1, 7).await.unwrap()),
        indexes(&entries),
        "from the file"
    );
    assert_eq!(
        indexes(&log.limited_get_log_entries(6, 7).await.unwrap()),
        [6]
    );
}

#[tokio::test]
async fn log_is_purged_by_bytes_but_not_past_the_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(&dir.path().join("log.redb"), 1).unwrap();
    log.blocking_append(blanks(1..=100)).await.unwrap();
    let bytes = log.appended_bytes();
    assert_eq!(log.purge_points(bytes, 100).last(), None);
    assert_eq!(log.purge_points(bytes / 2, 100).last(), Some(&50));
    assert_eq!(log.purge_points(0, 30).last(), Some(&30));
    log.purge(log_id(2, 1, 30)).await.unwrap();
    assert_eq!(log.purge_points(0, 30).last(), None);
}

#[tokio::test]
async fn restart_restores_state_from_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open_machine(dir.path());

    let tick = |index, at| Entry {
        log_id: log_id(1, 1, index),
        payload: openraft::EntryPayload::Normal(
            Command::Tick { at: UnixMillis(at) }.encode(FORMAT).unwrap(),
        ),
    };
    machine
        .apply([membership_ent(1, 1, 1, vec![[1, 2].into()]), tick(2, 500)])
        .await
        .unwrap();

    // Entry 3 is applied after the builder is created, so the snapshot must not contain it.
    let mut builder = machine.get_snapshot_builder().await;
    machine.apply([tick(3, 900)]).await.unwrap();
    builder.build_snapshot().await.unwrap();

    let mut restarted = open_machine(dir.path());
    let (last, membership) = restarted.applied_state().await.unwrap();
    assert_eq!(
        last,
        Some(log_id(1, 1, 2)),
        "the snapshot should reflect the state when the builder was created"
    );
    assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [1, 2]);
    assert_eq!(restarted.shared().read().state.now(), UnixMillis(500));

    // Reapplying entry 3 reproduces the original state.
    restarted.apply([tick(3, 900)]).await.unwrap();
    let [restarted, original] =
        [restarted, machine].map(|replica| replica.shared().read().state.encode().unwrap());
    assert_eq!(restarted, original);
}

/// Reads the vote and entries as a member does at startup.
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

#[tokio::test]
async fn corrupt_log_never_returns_wrong_data() {
    let dir = tempfile::tempdir().unwrap();
    let (path, corrupt) = (dir.path().join("log.redb"), dir.path().join("damaged.redb"));
    let mut log = LogStore::open(&path, 1).unwrap();
    log.save_vote(&Vote::new_committed(3, 1)).await.unwrap();
    for index in 1..=40 {
        log.blocking_append(blanks(index..=index)).await.unwrap();
    }
    log.close().await.unwrap();
    drop(log);
    let original = read_log(&path).await.unwrap();
    let bytes = std::fs::read(&path).unwrap();
    // Most of the file is empty pages, so flip bits only in nonzero bytes.
    let offsets: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();

    // Flip a bit at about 200 offsets. Each flip must either cause an error or leave the contents
    // unchanged.
    let mut rejected = 0;
    for at in offsets.iter().step_by(offsets.len() / 200 + 1) {
        let mut flipped = bytes.clone();
        flipped[*at] ^= 1 << (at % 8);
        std::fs::write(&corrupt, flipped).unwrap();
        match read_log(&corrupt).await {
            Ok(read) => assert_eq!(read, original, "with a flipped bit in byte {at}"),
            Err(_) => rejected += 1,
        }
    }
    assert!(rejected > 0, "no bit flip was detected");

    // The same goes for a truncated file.
    for length in [bytes.len() / 2, bytes.len() - 4096, 100] {
        std::fs::write(&corrupt, &bytes[..length]).unwrap();
        let read = read_log(&corrupt).await;
        assert!(
            read.as_ref().map_or(true, |read| *read == original),
            "{length} of {} bytes: {read:?}",
            bytes.len()
        );
    }
}
