//! Backups on a schedule.

use std::path::Path;
use std::time::Duration;

use tiercel_aggregator::backups;
use tiercel_aggregator_config::{BackupRetention, Schedule};
use tiercel_raft::verify_backup;
use tokio_util::sync::CancellationToken;

use crate::bench::{Bench, files, run, wait_until};

fn schedule(bench: &Bench, to: &Path) -> CancellationToken {
    let stop = CancellationToken::new();
    for id in bench.ids() {
        let (interval, keep) = (Duration::from_hours(1), BackupRetention::Newest(2));
        let schedule = Schedule {
            interval,
            directory: to.to_owned(),
            keep,
            include_history: false,
        };
        backups::start(
            bench.node(id).cluster.clone(),
            bench.node(id).history.clone().unwrap(),
            schedule,
            stop.clone(),
        );
    }
    stop
}

#[test]
fn one_node_writes_the_backup_that_is_due_and_all_know_of_it() {
    run(async {
        let mut bench = Bench::new(3);
        bench.has_history = true;
        bench.start_all().await;
        let folder = tempfile::tempdir().unwrap();
        let _stop = schedule(&bench, folder.path()).drop_guard();
        let has_one = |id: &u64| {
            let records = bench.node(*id).cluster.backup_records();
            records.len() == 3 && records.values().any(|record| record.succeeded_at.is_some())
        };
        wait_until("all to know of a backup", || {
            bench.ids().iter().all(has_one).then_some(())
        })
        .await;
        let written = files(folder.path());
        assert_eq!(written.len(), 1, "{written:?}");
        verify_backup(&folder.path().join(&written[0])).unwrap();
        let found = bench.node(1).cluster.check_health().await.warnings;
        assert!(
            !found.iter().any(|warning| warning.contains("backup")),
            "{found:?}"
        );
    });
}

#[test]
fn backup_that_cannot_be_written_causes_a_warning() {
    run(async {
        let mut bench = Bench::new(1);
        bench.has_history = true;
        bench.start_all().await;
        let no_folder = tempfile::NamedTempFile::new().unwrap();
        let _stop = schedule(&bench, no_folder.path()).drop_guard();
        let has_failed = || {
            bench
                .node(1)
                .cluster
                .backup_records()
                .values()
                .any(|record| record.failure.is_some())
        };
        wait_until("a failure", || has_failed().then_some(())).await;
        let found = bench.node(1).cluster.check_health().await.warnings;
        let reason = format!(": failed to create {}", no_folder.path().display());
        let is_expected = |it: &String| {
            it.starts_with("backups of member 1: failed since ") && it.contains(&reason)
        };
        assert!(found.iter().any(is_expected), "{found:?}");
    });
}
