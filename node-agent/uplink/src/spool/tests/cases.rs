//! Tests for specific spool scenarios, such as restarts, eviction and disk failures.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use expect_test::{Expect, expect};
use tempfile::TempDir;
use tiercel_alert::{Priority, Timestamp};
use tiercel_disk::record;
use tiercel_proto::response::{Action, Record, Requester};
use tiercel_proto::{Generation, Lane, Sequence, v1};

use super::{LIMITS, Simulation, alert};
use crate::spool::append::DISK_RETRY_INTERVAL;
use crate::spool::eviction::MEMORY_BYTES_MAX;
use crate::spool::stream::{READ_RETRY_INTERVAL, READ_TIMEOUT};
use crate::spool::{SkipReason, Spool, SpoolOptions};

#[test]
fn second_agent_in_the_same_directory_is_rejected() {
    let simulation = Simulation::new(1024 * 1024);
    let options = SpoolOptions {
        directory: simulation.directory.path().to_owned(),
        bytes_max: 1024 * 1024,
    };
    let error = Spool::open(options).unwrap_err().to_string();
    assert_eq!(
        error,
        format!(
            "spool {} is in use by another process",
            simulation.directory.path().display()
        )
    );
}

#[test]
fn spool_in_a_newer_format_is_left_alone() {
    let directory = TempDir::new().unwrap();
    let checkpoint = directory.path().join("checkpoint");
    fs::write(&checkpoint, "newer").unwrap();
    fs::write(directory.path().join("format"), "100\n").unwrap();

    let options = SpoolOptions {
        directory: directory.path().to_owned(),
        bytes_max: 1024 * 1024,
    };
    let error = Spool::open(options).unwrap_err().to_string();
    assert!(error.contains("found format 100, "), "{error}");
    assert_eq!(fs::read(checkpoint).unwrap(), b"newer");
}

#[test]
fn every_run_has_a_new_id_and_the_next_generation() {
    let mut simulation = Simulation::new(1024 * 1024);
    let mut ids = vec![simulation.spool().id()];
    for generation in 2..5 {
        simulation.open();
        assert_eq!(simulation.spool().generation(), Generation(generation));
        assert!(!ids.contains(&simulation.spool().id()));
        ids.push(simulation.spool().id());
    }
}

#[test]
fn unknown_fields_and_records_from_a_newer_agent_cost_no_alerts() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 3, 10);
    simulation.spool = None;

    // Add a field to the first and last alerts, and make the record between them undecodable.
    let mut segment = Vec::new();
    for sequence in 1..=3 {
        let alert = v1::Alert {
            time_unix_nanos: sequence,
            ..v1::Alert::default()
        };
        let mut payload = prost::Message::encode_to_vec(&alert);
        let tag = if sequence == 2 { 1 } else { 100 };
        prost::encoding::float::encode(tag, &1.0, &mut payload);
        record::encode(sequence, &payload, &mut segment);
    }
    fs::write(&simulation.segments()[0], segment).unwrap();

    simulation.open();
    simulation.drain();
    assert_eq!(Vec::from_iter(simulation.cluster.counted.keys()), [&1, &3]);
    assert_eq!(simulation.cluster.skipped, 1);
}

#[test]
fn disk_revert_does_not_lose_or_duplicate_alerts() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 3, 10);
    let files = fs::read_dir(simulation.directory.path()).unwrap();
    let snapshot: Vec<_> = files
        .map(|file| file.unwrap().path())
        .map(|path| (fs::read(&path).unwrap(), path))
        .collect();

    for _ in 0..3 {
        simulation.open();
        simulation.append(Priority::Critical, 10, 10);
        simulation.drain();

        simulation.spool = None;
        fs::remove_dir_all(simulation.directory.path()).unwrap();
        fs::create_dir(simulation.directory.path()).unwrap();
        for (content, path) in &snapshot {
            fs::write(path, content).unwrap();
        }
    }
    assert_eq!(simulation.cluster.counted.len(), 33);
}

#[test]
fn renamed_stream_keeps_its_unacked_alerts_across_a_restart() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 2, 10);
    simulation.drain();
    simulation.append(Priority::Critical, 2, 10);
    let (old, _) = simulation.cluster.counted[&0];

    // The alert at sequence number 4 has timestamp 3. Sequence number 5 hasn't been assigned yet.
    let spool = simulation.spool();
    assert!(!spool.conflicts_with_ack(old, Sequence(4), Some(Timestamp(3))));
    assert!(spool.conflicts_with_ack(old, Sequence(4), Some(Timestamp(77))));
    assert!(spool.conflicts_with_ack(old, Sequence(5), None));

    spool.rename(old);
    simulation.append(Priority::Critical, 1, 10);
    simulation.assert_counters_balance();
    simulation.open();
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..6: skip 2 acked_under_previous_id {} #2 #3 #4
    "#]],
    );

    simulation.drain();
    simulation.assert_counters_balance();
    let (new, _) = simulation.cluster.counted[&4];
    assert_ne!(new.spool, old.spool);
    assert_eq!(simulation.segments(), Vec::<PathBuf>::new());
}

/// Renders each batch as `generation/lane first..end: items`, where `#N` is alert number N.
fn render(simulation: &mut Simulation) -> String {
    let mut text = String::new();
    for lane in Lane::ALL {
        simulation.spool().rewind(lane);
        while let Some(batch) = simulation.spool().next_batch(lane, LIMITS, Instant::now()) {
            text += &format!(
                "{}/{} {}..{}:",
                batch.stream.generation, lane, batch.first, batch.end
            );
            for item in &batch.items {
                match item.kind.as_ref().unwrap() {
                    v1::item::Kind::Alert(alert) => text += &format!(" #{}", alert.time_unix_nanos),
                    v1::item::Kind::SkippedRange(skip) => {
                        text += &format!(
                            " skip {} {} {:?}",
                            skip.count, skip.reason, skip.alerts_by_rule
                        );
                    }
                }
            }
            text += "\n";
        }
    }
    text
}

#[track_caller]
fn check(simulation: &mut Simulation, expected: Expect) {
    expected.assert_eq(&render(simulation));
    simulation.assert_counters_balance();
}

#[test]
fn lanes_have_their_own_sequences_and_earlier_runs_are_sent_first() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Warning, 2, 10);
    simulation.append(Priority::Critical, 1, 10);
    simulation.open();
    simulation.append(Priority::Error, 1, 10);
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..2: #2
        1/important 1..3: #0 #1
        2/important 1..2: #3
    "#]],
    );
}

#[test]
fn evicted_alerts_are_reported_by_rule() {
    let mut simulation = Simulation::new(64 * 1024);
    simulation.append(Priority::Debug, 40, 1000);
    check(
        &mut simulation,
        expect![[r#"
        1/rest 1..39: skip 32 over_quota {"rule 0": 11, "rule 1": 11, "rule 2": 10} #32 #33 #34 #35 #36 #37
        1/rest 39..41: #38 #39
    "#]],
    );
    let counts = simulation.spool().counts();
    assert_eq!(
        counts.skipped,
        BTreeMap::from([(SkipReason::OverQuota, 32)])
    );
    // The skipped range survives a kill, because it was saved in the checkpoint before its segment
    // was deleted.
    simulation.open();
    assert!(
        render(&mut simulation).starts_with("1/rest 1..39: skip 32 over_quota {\"rule 0\": 11")
    );
}

#[test]
fn corrupt_record_loses_one_alert() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 5, 10);
    let path = simulation.segments().remove(0);
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(&path, bytes).unwrap();
    simulation.open();
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..6: #0 #1 skip 1 corrupt {} #3 #4
    "#]],
    );
    assert_eq!(
        simulation.spool().counts().skipped,
        BTreeMap::from([(SkipReason::Corrupt, 1)])
    );
}

#[test]
fn incomplete_record_is_truncated_and_its_sequence_is_not_reused() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 3, 10);
    let path = simulation.segments().remove(0);
    let length = fs::metadata(&path).unwrap().len();
    fs::OpenOptions::new()
        .write(true)
        .open(&path)
        .unwrap()
        .set_len(length - 5)
        .unwrap();
    simulation.open();
    assert!(simulation.spool().counts().torn_bytes > 0);
    simulation.append(Priority::Critical, 1, 10);
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..3: #0 #1
        2/critical 1..2: #3
    "#]],
    );
}

#[test]
fn alerts_lost_after_the_checkpoint_are_reported() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.spool().checkpoint();
    simulation.append(Priority::Critical, 3, 10);
    simulation.spool().checkpoint();
    let path = simulation.segments().remove(0);
    let length = fs::metadata(&path).unwrap().len();
    fs::OpenOptions::new()
        .write(true)
        .open(&path)
        .unwrap()
        .set_len(length - 5)
        .unwrap();
    simulation.open();
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..4: #0 #1 skip 1 corrupt {}
    "#]],
    );
}

#[test]
fn missing_segment_is_reported() {
    let mut simulation = Simulation::new(64 * 1024);
    simulation.append(Priority::Warning, 20, 1000);
    simulation.spool().checkpoint();
    let files = simulation.segments();
    fs::remove_file(&files[1]).unwrap();
    simulation.open();
    check(
        &mut simulation,
        expect![[r#"
        1/important 1..8: #0 #1 #2 #3 #4 #5 #6
        1/important 8..21: #7 skip 8 corrupt {} #16 #17 #18 #19
    "#]],
    );
}

#[test]
fn unreadable_segment_is_retried_until_a_timeout() {
    for recovers in [true, false] {
        // An earlier run leaves a segment with three alerts, and the current run adds a fourth.
        let mut simulation = Simulation::new(1024 * 1024);
        simulation.append(Priority::Critical, 3, 10);
        simulation.open();
        simulation.append(Priority::Critical, 1, 10);

        // The earlier segment becomes unreadable.
        let file = simulation.segments().remove(0);
        let backup = file.with_extension("backup");
        fs::rename(&file, &backup).unwrap();
        // A directory can be opened, but not read.
        fs::create_dir(&file).unwrap();

        // The lane sends nothing, and tries again only after the retry interval.
        let now = Instant::now();
        assert_eq!(
            simulation.spool().next_batch(Lane::Critical, LIMITS, now),
            None
        );
        assert!(!simulation.spool().has_unsent(Lane::Critical, now));
        let later = now + READ_RETRY_INTERVAL;
        assert!(simulation.spool().has_unsent(Lane::Critical, later));
        assert_eq!(
            simulation.spool().next_batch(Lane::Critical, LIMITS, later),
            None
        );

        // At the timeout, the segment yields its three alerts if it is readable again. Otherwise,
        // the batch has a single item that reports them as skipped.
        if recovers {
            fs::remove_dir(&file).unwrap();
            fs::rename(&backup, &file).unwrap();
        }
        let deadline = now + READ_TIMEOUT;
        let batch = simulation
            .spool()
            .next_batch(Lane::Critical, LIMITS, deadline)
            .unwrap();
        assert_eq!(
            (batch.alerts, batch.items.len()),
            if recovers { (3, 3) } else { (0, 1) }
        );
        assert_eq!(
            simulation.spool().counts().skipped.values().sum::<u64>(),
            if recovers { 0 } else { 3 }
        );
    }
}

#[test]
fn oversized_alert_is_truncated() {
    let mut simulation = Simulation::new(64 * 1024 * 1024);
    simulation.append(Priority::Critical, 1, 10);
    simulation.append(Priority::Critical, 1, record::PAYLOAD_BYTES_MAX);
    simulation.append(Priority::Critical, 1, 10);
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..3: #0 #1
        1/critical 3..4: #2
    "#]],
    );
}

#[test]
fn later_expected_sequence_is_not_treated_as_ack() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 5, 10);
    let stream = simulation
        .spool()
        .next_batch(Lane::Critical, LIMITS, Instant::now())
        .unwrap()
        .stream;
    simulation.spool().rewind_to_expected(stream, Sequence(4));
    simulation.spool().rewind(Lane::Critical);
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..6: #0 #1 #2 #3 #4
    "#]],
    );
    assert_eq!(simulation.spool().counts().acked, 0);
}

#[test]
fn acked_alerts_are_reported_as_skipped_to_a_cluster_that_lost_them() {
    let mut simulation = Simulation::new(1024 * 1024);
    simulation.append(Priority::Critical, 5, 10);
    let stream = simulation
        .spool()
        .next_batch(Lane::Critical, LIMITS, Instant::now())
        .unwrap()
        .stream;
    simulation.spool().ack(stream, Sequence(3));
    simulation.spool().rewind_to_expected(stream, Sequence(1));
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..6: skip 3 acked_by_previous_cluster {} #3 #4
    "#]],
    );
    simulation.spool().ack(stream, Sequence(5));
    let counts = simulation.spool().counts();
    assert_eq!((counts.acked, counts.pending), (5, 0));
    simulation.assert_counters_balance();
}

#[test]
fn alerts_are_kept_in_memory_up_to_a_limit_while_the_disk_fails() {
    let mut simulation = Simulation::new(64 * 1024 * 1024);

    simulation.append(Priority::Critical, 1, 10);

    // Simulate a disk failure by moving the directory, so that the spool can't create a segment.
    // The next two alerts are served from memory.
    let now = Instant::now();
    let moved = simulation.directory.path().with_extension("moved");
    fs::rename(simulation.directory.path(), &moved).unwrap();
    simulation.append(Priority::Warning, 2, 10);
    assert!(simulation.spool().counts().is_disk_failing);
    check(
        &mut simulation,
        expect![[r#"
        1/critical 1..2: #0
        1/important 1..3: #1 #2
    "#]],
    );

    // Only about 80 of these 200 alerts fit in the 8 MiB memory limit. The rest are dropped.
    for _ in 0..20 {
        simulation.append(Priority::Warning, 10, 100_000);
        simulation.assert_counters_balance();
        assert!(simulation.spool().counts().memory_bytes <= MEMORY_BYTES_MAX);
    }
    let lost = simulation.spool().counts().skipped[&SkipReason::DiskFailed];
    assert!(
        (100..150).contains(&lost),
        "lost {lost} of 202 alerts (100 kB each) with an 8 MiB limit"
    );

    // Restore the disk. An append after the retry interval goes to disk, and the next sync clears
    // `is_disk_failing`.
    fs::rename(&moved, simulation.directory.path()).unwrap();
    let late = [alert(simulation.produced, Priority::Warning, 10)];
    simulation.produced += 1;
    simulation
        .spool()
        .append(&late, now + DISK_RETRY_INTERVAL * 2);
    assert!(
        simulation.spool().counts().is_disk_failing,
        "a write without a sync does not prove that the disk works"
    );
    simulation.spool().sync(Lane::Important, now);
    assert!(!simulation.spool().counts().is_disk_failing);

    // Every alert is either delivered or reported as skipped.
    simulation.drain();
    assert_eq!(
        simulation.cluster.counted.len() as u64 + simulation.cluster.skipped,
        simulation.produced
    );
}

#[test]
fn in_memory_alerts_are_dropped_at_shutdown_if_disk_still_fails() {
    let mut simulation = Simulation::new(64 * 1024 * 1024);
    let alert_bytes = 10;
    simulation.append(Priority::Critical, 1, alert_bytes);

    // With one alert on disk, simulate a disk failure by moving the directory. The next three
    // alerts are held in memory and can't be persisted at shutdown.
    let moved = simulation.directory.path().with_extension("moved");
    fs::rename(simulation.directory.path(), &moved).unwrap();
    simulation.append(Priority::Warning, 3, alert_bytes);
    simulation.spool().persist_memory_segments();

    // Restore the directory so that the checkpoint can record the three alerts as dropped.
    fs::rename(&moved, simulation.directory.path()).unwrap();
    simulation.spool().checkpoint();
    assert_eq!(simulation.spool().counts().memory_bytes, 0);
    assert_eq!(
        simulation.spool().counts().skipped[&SkipReason::DiskFailed],
        3
    );

    // The next run doesn't mistake the dropped alerts for corrupt ones.
    simulation.open();
    let skipped = simulation
        .spool()
        .counts()
        .skipped
        .get(&SkipReason::Corrupt)
        .copied()
        .unwrap_or_default();
    assert_eq!(skipped, 0, "no alerts on disk are corrupt");

    // The cluster receives one alert and a report that three were skipped.
    simulation.drain();
    assert_eq!(
        (
            simulation.cluster.counted.len() as u64,
            simulation.cluster.skipped
        ),
        (1, 3)
    );
}

#[test]
fn in_memory_alerts_are_persisted_at_shutdown_if_disk_recovered() {
    let mut simulation = Simulation::new(64 * 1024 * 1024);
    let moved = simulation.directory.path().with_extension("moved");
    fs::rename(simulation.directory.path(), &moved).unwrap();
    simulation.append(Priority::Warning, 3, 10);
    fs::rename(&moved, simulation.directory.path()).unwrap();
    simulation.append(Priority::Warning, 1, 10);
    assert!(
        simulation.segments().is_empty(),
        "the disk should not be retried immediately"
    );
    simulation.spool().persist_memory_segments();
    simulation.spool().checkpoint();
    simulation.open();
    simulation.drain();
    assert_eq!(
        (simulation.cluster.counted.len(), simulation.cluster.skipped),
        (4, 0)
    );
}

#[test]
fn full_disk_loses_no_alert_below_the_memory_limit() {
    if !nix::unistd::geteuid().is_root() {
        tiercel_skip::skip(
            "full_disk_loses_no_alert_below_the_memory_limit: mounting a small disk requires root",
        );
        return;
    }

    // Reopen the 64 MiB spool on a 128 KiB disk.
    let mut simulation = Simulation::new(64 * 1024 * 1024);
    let disk = SmallDisk::mount(simulation.directory.path());
    simulation.open();

    // 100 alerts of 3,000 bytes fill the disk, so the spool keeps alerts in memory.
    let now = Instant::now();
    simulation.append(Priority::Warning, 100, 3000);
    assert!(
        simulation.spool().counts().is_disk_failing,
        "300 kB should not fit in 128 KiB"
    );

    // Append one alert per second for a minute, while the spool keeps retrying the full disk.
    for second in 1..60 {
        let late = [alert(simulation.produced, Priority::Warning, 10)];
        simulation.produced += 1;
        simulation
            .spool()
            .append(&late, now + Duration::from_secs(second));
        simulation
            .spool()
            .sync(Lane::Important, now + Duration::from_secs(second));
        simulation.assert_counters_balance();
    }
    let files = simulation.segments().len();
    assert!(
        files <= 3,
        "found {files} files; retries on a full disk should not leave files behind"
    );

    // The cluster receives all alerts, and none is skipped.
    simulation.drain();
    assert_eq!(
        (
            simulation.cluster.counted.len() as u64,
            simulation.cluster.skipped
        ),
        (simulation.produced, 0)
    );

    // Close the spool before unmounting its disk.
    simulation.spool = None;
    drop(disk);
}

#[test]
fn alerts_in_memory_are_reported_after_a_kill_on_a_full_disk() {
    if !nix::unistd::geteuid().is_root() {
        tiercel_skip::skip(
            "alerts_in_memory_are_reported_after_a_kill_on_a_full_disk: mounting a small disk \
             requires root",
        );
        return;
    }

    // Reopen the 64 MiB spool on a 128 KiB disk.
    let mut simulation = Simulation::new(64 * 1024 * 1024);
    let disk = SmallDisk::mount(simulation.directory.path());
    simulation.open();
    let mut lost = 0;

    // Each run appends to the full disk and is then killed. The next run must count the in-memory
    // alerts as lost.
    for (priority, count) in [
        (Priority::Warning, 100),
        (Priority::Critical, 40),
        (Priority::Notice, 20),
    ] {
        simulation.append(priority, count, 3000);
        assert!(simulation.spool().counts().is_disk_failing);
        let pending_before_kill = simulation.spool().counts().pending;
        simulation.open();
        let counts = simulation.spool().counts();
        lost += counts.skipped[&SkipReason::DiskFailed];
        assert_eq!(
            counts.pending + counts.skipped[&SkipReason::DiskFailed],
            pending_before_kill
        );
        simulation.assert_counters_balance();
    }

    // The disk holds at most about 40 of the 160 alerts, so the others are lost.
    assert!(
        (120..160).contains(&lost),
        "lost {lost} of 160 alerts (3 kB each) on a 128 KiB disk"
    );

    // The losses from all three runs are reported to the cluster.
    simulation.drain();
    assert_eq!(
        (
            simulation.cluster.counted.len() as u64,
            simulation.cluster.skipped
        ),
        (160 - lost, lost)
    );
    simulation.open();
    assert_eq!(
        simulation
            .spool()
            .counts()
            .skipped
            .get(&SkipReason::DiskFailed),
        None,
        "losses should be reported only once"
    );

    // Close the spool before unmounting its disk.
    simulation.spool = None;
    drop(disk);
}

/// A 128 KiB filesystem that is unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: &Path) -> Self {
        let none = None::<&str>;
        nix::mount::mount(
            none,
            path,
            Some("tmpfs"),
            nix::mount::MsFlags::empty(),
            Some("size=128k"),
        )
        .unwrap();
        Self(path.to_owned())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH).unwrap();
    }
}

#[test]
fn open_error_includes_the_directory() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let error = Spool::open(SpoolOptions {
        directory: file.join("spool"),
        bytes_max: 1,
    })
    .unwrap_err()
    .to_string();
    assert!(
        error.starts_with(&format!(
            "failed to create spool {}: ",
            Path::new(&file).join("spool").display()
        )),
        "{error}"
    );
}

#[test]
fn response_record_survives_a_kill() {
    let rule = "Miner".to_owned();
    let record = Record::new("a1".to_owned(), Action::Kill, Requester::Policy { rule });
    let mut outgoing = alert(0, Priority::Notice, 10);
    outgoing.response = Some(Box::new(record.clone()));

    let mut simulation = Simulation::new(1 << 20);
    simulation.spool().append(&[outgoing], Instant::now());
    simulation.open();

    let batch = simulation
        .spool()
        .next_batch(Lane::for_priority(Priority::Notice), LIMITS, Instant::now())
        .unwrap();
    let Some(v1::item::Kind::Alert(message)) = &batch.items[0].kind else {
        panic!("expected an alert: {batch:?}");
    };
    assert_eq!(message.response, Some(Box::new(record.into())));
}
