//! Lost, damaged and swapped files in the data directory: a node starts only if nothing is missing.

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

use super::stores::NoSink;
use crate::data_directory;
use crate::log::LogStore;
use crate::protocol::types::{Member, Membership, SnapshotMeta};
use crate::state_machine::snapshot::{Contents, SNAPSHOTS, SnapshotFolder};

/// A stopped single node, whose log contains the entries 11 to 20 of this term, and whose snapshot
/// ends at entry 12. `early` contains its files after entry 5.
struct Stopped {
    data: TempDir,
    early: TempDir,
}

async fn stopped_node(term: u64) -> Stopped {
    let node = Stopped {
        data: tempfile::tempdir().unwrap(),
        early: tempfile::tempdir().unwrap(),
    };
    let data = node.data.path();
    for entries in [1..=5, 6..=20] {
        copy(data, node.early.path(), "");
        let mut log = LogStore::open(&data.join("log.redb"), 1).unwrap();
        let is_complete = *entries.end() == 20;
        log.blocking_append(
            entries
                .map(|index| blank_ent(term, 1, index))
                .collect::<Vec<_>>(),
        )
        .await
        .unwrap();
        write_snapshot(data, &log, term, if is_complete { 12 } else { 3 });
        if is_complete {
            log.purge(log_id(term, 1, 10)).await.unwrap();
        }
        log.close().await.unwrap();
    }
    node
}

fn write_snapshot(data: &Path, log: &LogStore, term: u64, index: u64) {
    let last = Some(log_id(term, 1, index));
    let nodes = BTreeMap::from([(
        1,
        Member {
            disk: log.disk(),
            ..Member::default()
        },
    )]);
    let membership = Membership::new(last, openraft::Membership::new(vec![[1].into()], nodes));
    let meta = SnapshotMeta {
        last_log_id: last,
        last_membership: membership,
        ..SnapshotMeta::default()
    };
    SnapshotFolder::open(&data.join(SNAPSHOTS))
        .unwrap()
        .store(&Contents {
            meta,
            state: State::default(),
        })
        .unwrap();
}

/// Copies the files whose path starts with `prefix`, and removes those that `to` has in addition.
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

fn files(folder: &Path) -> Vec<String> {
    let in_folder = |name: &str| {
        let entries = fs::read_dir(folder.join(name))
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap());
        let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
        files
            .map(|file| format!("{name}{}", file.file_name().to_str().unwrap()))
            .collect::<Vec<_>>()
    };
    [in_folder(""), in_folder("snapshots/")].concat()
}

/// Returns why the node does not start, if it does not.
async fn start(data: &Path) -> Option<String> {
    loop {
        let error = match data_directory::open(data, 1, Arc::new(NoSink)).await {
            Ok((log, _)) => {
                log.close().await.unwrap();
                return None;
            }
            Err(error) => Chain(&error).to_string(),
        };
        // After a failed start, the log is locked until its writer thread has ended.
        if !error.contains("in use by another process") {
            return Some(error);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Damages a copy of the files of a stopped node in 18 ways, and starts the node. The intact log
/// has the entries 11 to 20, and the snapshot covers those up to 12. The old backup has the entries
/// 1 to 5 and a snapshot up to 3, which leaves a gap before the intact log.
#[tokio::test]
async fn node_starts_only_if_its_files_are_complete_and_belong_together() {
    // A damage changes the files in `data`. `early` is an old backup of the same node, and `other`
    // has the files of another node. The helpers select files by a prefix of their path.
    // The marker `log.mark` counts the writes to the log, to detect an older copy of it. A missing
    // marker proves nothing, and a node without any files starts as a new one.
    type Damage = fn(data: &Path, early: &Path, other: &Path);

    // Each row ends with a part of the expected error. The empty text means that the node starts.
    let starts = "";
    let lost = "log.redb is missing or empty, but ";
    let damaged = "log.redb is damaged: ";
    let older = "log.redb is an older copy or belongs to another node";
    let no_snapshot = "is missing: the log starts after entry 10; ";
    let mixed = "belong to different nodes or clusters; ";
    let table: [(&str, Damage, &str); 18] = [
        ("nothing", |_, _, _| {}, starts),
        (
            "all files are missing",
            |data, _, _| remove(data, ""),
            starts,
        ),
        (
            "marker is missing",
            |data, _, _| remove(data, "log.mark"),
            starts,
        ),
        (
            "marker is empty",
            |data, _, _| truncate(data, "log.mark", |_| 0),
            starts,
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
            damaged,
        ),
        (
            "log has only its header",
            |data, _, _| truncate(data, "log.redb", |_| 100),
            damaged,
        ),
        (
            "log is from a backup",
            |data, early, _| copy(early, data, "log.redb"),
            older,
        ),
        (
            "log and marker are from a backup",
            |data, early, _| copy(early, data, "log"),
            older,
        ),
        (
            "log is that of another node",
            |data, _, other| copy(other, data, "log.redb"),
            older,
        ),
        (
            "log and marker are those of another node",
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
            |data, early, _| copy(early, data, "snapshots"),
            no_snapshot,
        ),
        (
            "snapshot is that of another cluster",
            |data, _, other| copy(other, data, "snapshots"),
            mixed,
        ),
        (
            "snapshot is empty",
            |data, _, _| truncate(data, "snapshots", |_| 0),
            "truncated header; replace this node",
        ),
        (
            "snapshot is truncated",
            |data, _, _| truncate(data, "snapshots", |length| length - 1),
            "checksum mismatch; ",
        ),
    ];

    // The two nodes wrote their logs in different terms, 2 and 3.
    let (node, other) = (stopped_node(2).await, stopped_node(3).await);
    for (what, damage, expected) in table {
        let data = tempfile::tempdir().unwrap();
        copy(node.data.path(), data.path(), "");
        damage(data.path(), node.early.path(), other.data.path());
        // Start twice: a failed start must not change the files so that the next start accepts
        // them.
        for _ in 0..2 {
            let start_error = start(data.path()).await;
            match start_error {
                None => assert_eq!(expected, starts, "{what}"),
                Some(error) => {
                    assert!(
                        expected != starts && error.contains(expected),
                        "{what}: {error}"
                    );
                    assert!(
                        error.contains(data.path().to_str().unwrap()),
                        "{what}: {error}"
                    );
                }
            }
        }
    }
}
