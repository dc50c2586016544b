//! Reads each release's log, snapshot and backups. `tiercel-state` has fuller samples of the state
//! and the commands inside them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::testing::log_id;
use openraft::{EntryPayload, RaftLogReader as _};
use tiercel_golden::Output;
use tiercel_state::codec::FORMAT;
use tiercel_state::{Command, LinkKey, State, UnixMillis};
use tokio::runtime::Runtime;
use uuid::Uuid;

use super::stores::NullSink;
use crate::data_directory;
use crate::log::{LOG_FILE, LogStore};
use crate::protocol::types::{Entry, Member, MemberId, Membership, SnapshotMeta, Vote};
use crate::recovery::backup;
use crate::recovery::encryption::{Backup, BackupRecipients, CA_FILES};
use crate::state_machine::snapshot::{Contents, SNAPSHOT_DIR, SnapshotDir};

const CLUSTER_ID: Uuid = Uuid::from_u128(9);

fn members(disk_id: Uuid) -> openraft::Membership<MemberId, Member> {
    let member = Member {
        name: "one".to_owned(),
        disk_id,
        ..Member::at("one:5051", "one:5050")
    };
    openraft::Membership::new(vec![[1].into()], BTreeMap::from([(1, member)]))
}

/// Returns a snapshot that ends at entry 3.
fn snapshot(disk_id: Uuid) -> Contents {
    let mut state = State::default();
    state.apply(Command::InitCluster {
        cluster_id: CLUSTER_ID,
        format: FORMAT,
        link_key: LinkKey([7; 32]),
    });
    Contents {
        meta: SnapshotMeta {
            last_log_id: Some(log_id(2, 1, 3)),
            last_membership: Membership::new(Some(log_id(1, 1, 1)), members(disk_id)),
            snapshot_id: "2-3".to_owned(),
        },
        term_boundaries: vec![log_id(1, 1, 1), log_id(2, 1, 2)],
        state,
    }
}

async fn write_member(directory: &Path) {
    let mut log = LogStore::open(&directory.join(LOG_FILE), 1).unwrap();
    let tick = Command::Tick { at: UnixMillis(8) };
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Blank,
        EntryPayload::Membership(members(log.disk_id())),
        EntryPayload::Normal(tick.encode(FORMAT).unwrap()),
    ];
    let entries = (3..).zip(payloads).map(|(index, payload)| Entry {
        log_id: log_id(2, 1, index),
        payload,
    });
    log.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    log.blocking_append(Vec::from_iter(entries)).await.unwrap();
    log.save_committed(Some(log_id(2, 1, 5))).await.unwrap();

    let snapshots = SnapshotDir::open(&directory.join(SNAPSHOT_DIR)).unwrap();
    snapshots.store(&snapshot(log.disk_id())).unwrap();
    log.purge(log_id(2, 1, 3)).await.unwrap();
    log.close().await.unwrap();
}

async fn verify_member(directory: &Path) {
    let opened = data_directory::open(directory, 1, Arc::new(NullSink)).await;
    let (mut log, mut machine) = opened.unwrap();
    assert_eq!(
        log.read_vote().await.unwrap().unwrap().leader_id,
        Vote::new(2, 1).leader_id
    );
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(2, 1, 5)));
    assert_eq!(log.purged(), Some(log_id(2, 1, 3)));

    let entries = log.try_get_log_entries(4..7).await.unwrap();
    machine.apply(entries).await.unwrap();
    let Contents { meta, state, .. } = machine.shared().contents();
    assert_eq!(
        meta.last_membership,
        Membership::new(Some(log_id(2, 1, 5)), members(log.disk_id()))
    );
    assert_eq!(
        (state.cluster_id(), state.now()),
        (Some(CLUSTER_ID), UnixMillis(8))
    );
    log.close().await.unwrap();
}

#[test]
fn reads_golden_log_and_snapshot() {
    let runtime = Runtime::new().unwrap();
    tiercel_golden::check(
        "raft",
        Output::Variable,
        |directory| runtime.block_on(write_member(directory)),
        |directory| runtime.block_on(verify_member(directory)),
    );
}

#[test]
fn reads_golden_backups() {
    let prefix = bech32::Hrp::parse("age-secret-key-").unwrap();
    let identity = bech32::encode_upper::<bech32::Bech32>(prefix, &[7; 32]).unwrap();
    let expected = snapshot(Uuid::from_u128(6));
    let with_secrets = |state| Backup {
        state,
        ca_files: CA_FILES.map(|name| (name, name.into())).into(),
        secrets: [("/etc/tiercel/secrets/url".into(), "example".into())].into(),
    };
    let write = |directory: &Path| {
        let recipient = identity
            .parse::<age::x25519::Identity>()
            .unwrap()
            .to_public();
        let mut recipients = BackupRecipients::default();
        recipients.add(&recipient.to_string()).unwrap();

        let plain = backup::encode(&expected).unwrap();
        fs::write(directory.join("plain"), &plain).unwrap();
        let encrypted = with_secrets(plain).encrypt(&recipients).unwrap();
        fs::write(directory.join("encrypted"), encrypted).unwrap();
    };

    tiercel_golden::check("backups", Output::Variable, write, |directory| {
        let plain = fs::read(directory.join("plain")).unwrap();
        let (manifest, contents) = backup::decode(directory, &plain).unwrap();
        assert_eq!(
            (manifest.cluster, manifest.last_log),
            (Some(CLUSTER_ID), Some((2, 3)))
        );
        assert_eq!(contents.meta, expected.meta);
        assert_eq!(contents.term_boundaries, expected.term_boundaries);
        assert_eq!(contents.state.cluster_id(), Some(CLUSTER_ID));

        let encrypted = fs::read(directory.join("encrypted")).unwrap();
        let decrypted = Backup::decrypt(&encrypted, identity.as_bytes()).unwrap();
        assert_eq!(decrypted, with_secrets(plain));
    });
}
