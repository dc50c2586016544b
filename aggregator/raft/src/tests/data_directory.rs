//! Tests that a member refuses to start if files in its data directory are lost, corrupt or
//! swapped.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::testing::{blank_ent, log_id};
use tempfile::TempDir;
use tiercel_proto::error::Chain;
use tiercel_state::State;

use super::stores::NullSink;
use crate::data_directory;
use crate::log::LogStore;
use crate::protocol::types::{Member, Membership, SnapshotMeta};
use crate::state_machine::snapshot::{Contents, SNAPSHOT_DIR, SnapshotDir};

/// A stopped member whose log holds entries 11 to 20 and whose snapshot ends at entry 12. `backup`
/// is an old copy of its files, with entries 1 to 5 and a snapshot at entry 3.
struct StoppedMember {
    data: TempDir,
    backup: TempDir,
}

async fn stopped_member(term: u64) -> StoppedMember {
    let member = StoppedMember {
        data: tempfile::tempdir().unwrap(),
        backup: tempfile::tempdir().unwrap(),
    };
    let data = member.data.path();
    for entries in [1..=5, 6..=20] {
        copy(data, member.backup.path(), "");
        let mut log = LogStore::open(&data.join("log.redb"), 1).unwrap();
        let is_last_batch = *entries.end() == 20;
        log.blocking_append(
            entries
                .map(|index| blank_ent(term, 1, index))
                .collect::<Vec<_>>(),
        )
        .await
        .unwrap();
        write_snapshot(data, &log, term, if is_last_batch { 12 } else { 3 });
        if is_last_batch {
            log.purge(log_id(term, 1, 10)).await.unwrap();
        }
        log.close().await.unwrap();
    }
    member
}

fn write_snapshot(data: &Path, log: &LogStore, term: u64, index: u64) {
    let last = Some(log_id(term, 1, index));
    let members = BTreeMap::from([(
        1,
        Member {
            disk_id: log.disk_id(),
            ..Member::default()
        },
    )]);
    let membership = Membership::new(last, openraft::Membership::new(vec![[1].into()], members));
    let meta = SnapshotMeta {
        last_log_id: last,
        last_membership: membership,
        ..SnapshotMeta::default()
    };
    SnapshotDir::open(&data.join(SNAPSHOT_DIR))
        .unwrap()
        .store(&Contents {
            term_boundaries: Vec::new(),
            meta,
            state: State::default(),
        })
        .unwrap();
}

/// Replaces the files in `to` whose paths start with `prefix` with the matching files in `from`.
fn copy(from: &Path, to: &Path, prefix: &str) {
    remove(to, prefix);
    for file in files(from)
        .into_iter()
        .filter(|file| file.starts_with(prefix))
    {
        fs::create_dir_all(to.join(&file).parent().unwrap()).unwrap();
        fs::copy(from.join(&file), to.join(&file)).unwrap();
    }
}

fn remove(data: &Path, prefix: &str) {
    files(data)
        .iter()
        .filter(|file| file.starts_with(prefix))
        .for_each(|file| fs::remove_file(data.join(file)).unwrap());
}

fn truncate(data: &Path, prefix: &str, length: impl Fn(u64) -> u64) {
    for file in files(data).iter().filter(|file| file.starts_with(prefix)) {
        let file = fs::File::options()
            .write(true)
            .open(data.join(file))
            .unwrap();
        file.set_len(length(file.metadata().unwrap().len()))
            .unwrap();
    }
}

fn files(dir: &Path) -> Vec<String> {
    let files_in = |name: &str| {
        let entries = fs::read_dir(dir.join(name))
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap());
        let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
        files
            .map(|file| format!("{name}{}", file.file_name().to_str().unwrap()))
            .collect::<Vec<_>>()
    };
    [files_in(""), files_in("snapshots/")].concat()
}

async fn startup_error(data: &Path) -> Option<String> {
    loop {
        let error = match data_directory::open(data, 1, Arc::new(NullSink)).await {
            Ok((log, _)) => {
                log.close().await.unwrap();
                return None;
            }
            Err(error) => Chain(&error).to_string(),
        };
        // After a failed start, the log stays locked until its writer thread exits.
        if !error.contains("in use by another process") {
            return Some(error);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn member_starts_only_with_complete_and_consistent_files() {
    // Modifies the files in `data`. `backup` is an old backup of the same member, and `other` holds
    // another member's files.
    type Corruption = fn(data: &Path, backup: &Path, other: &Path);

    // Each case ends with a substring of the expected error, or an empty string if startup
    // succeeds. The marker file (`log.mark`) is only used to detect a lost or replaced log, so a
    // member can start without it. A member with no files at all starts fresh.
    let no_error = "";
    let lost = "log.redb is missing or empty, but ";
    let corrupt = "log.redb is corrupt: ";
    let older = "log.redb is an older copy or belongs to another member";
    let no_snapshot = "is missing: the log starts after entry 10; ";
    let mixed = "belong to different members or clusters; ";
    let table: [(&str, Corruption, &str); 18] = [
        ("nothing is changed", |_, _, _| {}, no_error),
        (
            "all files are missing",
            |data, _, _| remove(data, ""),
            no_error,
        ),
        (
            "marker is missing",
            |data, _, _| remove(data, "log.mark"),
            no_error,
        ),
        (
            "marker is empty",
            |data, _, _| truncate(data, "log.mark", |_| 0),
            no_error,
        ),
        (
            "log is missing",
            |data, _, _| remove(data, "log.redb"),
            lost,
        ),
        (
            "log is empty",
            |data, _, _| truncate(data, "log.redb", |_| 0),
            lost,
        ),
        (
            "only the snapshot is left",
            |data, _, _| remove(data, "log"),
            lost,
        ),
        (
            "log is truncated",
            |data, _, _| truncate(data, "log.redb", |length| length / 2),
            corrupt,
        ),
        (
            "log has only its header",
            |data, _, _| truncate(data, "log.redb", |_| 100),
            corrupt,
        ),
        (
            "log is from a backup",
            |data, backup, _| copy(backup, data, "log.redb"),
            older,
        ),
        (
            "log and marker are from a backup",
            |data, backup, _| copy(backup, data, "log"),
            older,
        ),
        (
            "log is from another member",
            |data, _, other| copy(other, data, "log.redb"),
            older,
        ),
        (
            "log and marker are from another member",
            |data, _, other| copy(other, data, "log"),
            mixed,
        ),
        (
            "snapshot is missing",
            |data, _, _| remove(data, "snapshots"),
            no_snapshot,
        ),
        (
            "snapshot is from a backup",
            |data, backup, _| copy(backup, data, "snapshots"),
            no_snapshot,
        ),
        (
            "snapshot is from another cluster",
            |data, _, other| copy(other, data, "snapshots"),
            mixed,
        ),
        (
            "snapshot is empty",
            |data, _, _| truncate(data, "snapshots", |_| 0),
            "truncated header; replace this member",
        ),
        (
            "snapshot is truncated",
            |data, _, _| truncate(data, "snapshots", |length| length - 1),
            "checksum mismatch; ",
        ),
    ];

    // The two members wrote their logs in different terms.
    let (member, other) = (stopped_member(2).await, stopped_member(3).await);
    for (case, corrupt_files, expected) in table {
        let data = tempfile::tempdir().unwrap();
        copy(member.data.path(), data.path(), "");
        corrupt_files(data.path(), member.backup.path(), other.data.path());
        // Start twice, to check that a failed start doesn't leave the files in a state that the
        // next one accepts.
        for _ in 0..2 {
            let start_error = startup_error(data.path()).await;
            match start_error {
                None => assert_eq!(expected, no_error, "{case}"),
                Some(error) => {
                    assert!(
                        expected != no_error && error.contains(expected),
                        "{case}: {error}"
                    );
                    assert!(
                        error.contains(data.path().to_str().unwrap()),
                        "{case}: {error}"
                    );
                }
            }
        }
    }
}
