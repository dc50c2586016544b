//! Tests for scheduled backups.

use std::path::Path;
use std::time::Duration;

use tiercel_aggregator::backups;
use tiercel_aggregator_config::{BackupRetention, BackupSchedule, SharedConfig};
use tiercel_raft::verify_backup;
use tokio_util::sync::CancellationToken;

use crate::harness::{Harness, file_names, run, wait_until};

fn schedule_backups(harness: &Harness, destination: &Path) -> CancellationToken {
    let stop = CancellationToken::new();
    for id in harness.ids() {
        let (interval, keep) = (Duration::from_hours(1), BackupRetention::Newest(2));
        let schedule = BackupSchedule {
            interval,
            directory: destination.to_owned(),
            keep,
            include_history: false,
        };
        let config = SharedConfig {
            backups: Some(schedule),
            ..SharedConfig::built_in()
        };
        backups::start(
            harness.member(id).cluster.clone(),
            harness.member(id).history.clone().unwrap(),
            config.into(),
            None,
            stop.clone(),
        );
    }
    stop
}

#[test]
fn one_member_writes_the_backup_and_all_record_it() {
    run(async {
        let mut harness = Harness::new(3);
        harness.has_history = true;
        harness.start_all().await;
        let dir = tempfile::tempdir().unwrap();
        let _stop = schedule_backups(&harness, dir.path()).drop_guard();
        let has_backup = |id: &u64| {
            let records = harness.member(*id).cluster.backup_records();
            records.len() == 3 && records.values().any(|record| record.succeeded_at.is_some())
        };
        wait_until("all members to record a backup", || {
            harness.ids().iter().all(has_backup).then_some(())
        })
        .await;
        let backup_files = file_names(dir.path());
        assert_eq!(backup_files.len(), 1, "{backup_files:?}");
        let path = dir.path().join(&backup_files[0]);
        verify_backup(&path, &std::fs::read(&path).unwrap()).unwrap();
        let warnings = harness.member(1).cluster.check_health().await.warnings;
        assert!(
            !warnings.iter().any(|warning| warning.contains("backup")),
            "{warnings:?}"
        );
    });
}

#[test]
fn failed_backup_raises_a_warning() {
    run(async {
        let mut harness = Harness::new(1);
        harness.has_history = true;
        harness.start_all().await;
        let not_a_dir = tempfile::NamedTempFile::new().unwrap();
        let _stop = schedule_backups(&harness, not_a_dir.path()).drop_guard();
        let has_failed = || {
            harness
                .member(1)
                .cluster
                .backup_records()
                .values()
                .any(|record| record.failure.is_some())
        };
        wait_until("a failure", || has_failed().then_some(())).await;
        let warnings = harness.member(1).cluster.check_health().await.warnings;
        let reason = format!(": failed to create {}", not_a_dir.path().display());
        let is_expected = |warning: &String| {
            warning.starts_with("backups of member 1: failed since ") && warning.contains(&reason)
        };
        assert!(warnings.iter().any(is_expected), "{warnings:?}");
    });
}
