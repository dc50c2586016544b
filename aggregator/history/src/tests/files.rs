//! Tests for corruption, crash recovery, backups and unknown formats.

use super::*;
use crate::CopySummary;

fn numbers(store: &Store) -> Vec<u64> {
    all_alerts(store)
        .iter()
        .rev()
        .map(|alert| alert.cursor.position.log_index)
        .collect()
}

/// Creates a single segment file with three blocks of 1,100 alerts each.
fn three_blocks() -> (tempfile::TempDir, PathBuf) {
    let (directory, mut store) =
        store_with(&(1..=3_300).map(shell_alert).collect::<Vec<_>>(), 1_100);
    flush(&store);
    trim(&mut store, KEEP_ALL, 0);
    let [path] = &*segment_files(directory.path()) else {
        panic!("small segments should have been merged")
    };
    (directory, path.clone())
}

#[test]
fn corrupt_byte_loses_one_block_and_is_reported() {
    let (directory, path) = three_blocks();
    let bytes = fs::read(&path).unwrap();

    // Corrupt one byte at a time: the first 24 header bytes, about 40 spread across the file, one
    // near the first block boundary, and the last byte.
    let third = bytes.len() / 3;
    for offset in (0..24)
        .chain((24..bytes.len()).step_by(bytes.len() / 40))
        .chain([third, bytes.len() - 1])
    {
        // Replace the previous iteration's files with a copy that has one bit flipped.
        segment_files(directory.path())
            .iter()
            .for_each(|path| fs::remove_file(path).unwrap());
        let mut corrupt = bytes.clone();
        corrupt[offset] ^= 0x10;
        fs::write(&path, corrupt).unwrap();

        // Advance to alert 3,300 so that the store can detect a missing final block. The search
        // either never reads the corrupt byte or reports one block as missing.
        let store = Store::open(directory.path(), KEEP_ALL).unwrap();
        store.skip_to(shell_alert(3_300).cursor);
        let query = Query {
            limit: 9_999,
            ..search("rule exists")
        };
        // The default timeout could cut the page short on a busy machine.
        let page = store
            .page(&query, std::time::Duration::from_secs(60))
            .unwrap();
        assert!(
            page.alerts.len() == 3_300 || (page.alerts.len() == 2_200 && page.missing.is_some()),
            "byte {offset}"
        );

        // Verification always detects the corruption. Trimming then rewrites the file, leaving a
        // gap of exactly one block.
        store
            .blocks()
            .iter()
            .for_each(|block| drop(block.read(|reader| reader.verify())));
        set_holds(&store, Holds::none());
        store.trim(UnixMillis(0)).unwrap();
        assert_eq!(
            store
                .gaps()
                .iter()
                .map(|gap| gap.alerts())
                .collect::<Vec<_>>(),
            [1_100],
            "byte {offset}"
        );
        assert!(!path.exists());
    }
}

#[test]
fn truncated_and_deleted_files_become_gaps() {
    type Corruption = fn(&Path);

    // Each case is a way to corrupt the file and the number of alerts that survive. Truncating the
    // file to half its size preserves its first block.
    let cases: [(Corruption, usize); 4] = [
        (|path| fs::remove_file(path).unwrap(), 0),
        (|path| fs::write(path, []).unwrap(), 0),
        (
            |path| fs::write(path, vec![0xff; disk_usage(path).try_into().unwrap()]).unwrap(),
            0,
        ),
        (
            |path| {
                fs::File::options()
                    .write(true)
                    .open(path)
                    .unwrap()
                    .set_len(disk_usage(path) / 2)
                    .unwrap()
            },
            1_100,
        ),
    ];

    // Run each case both before and after opening the store.
    for ((corrupt, remaining), is_open) in cases
        .into_iter()
        .flat_map(|case| [(case, false), (case, true)])
    {
        let (directory, path) = three_blocks();
        let opened_before = is_open.then(|| Store::open(directory.path(), KEEP_ALL).unwrap());
        corrupt(&path);
        let store =
            opened_before.unwrap_or_else(|| Store::open(directory.path(), KEEP_ALL).unwrap());

        // Advance to alert 3,300 so that the search can report how many alerts are missing.
        store.skip_to(shell_alert(3_300).cursor);
        let page = store
            .query(&Query {
                limit: 9_999,
                ..search("rule exists")
            })
            .unwrap();
        assert_eq!(page.alerts.len(), remaining);
        assert!(
            page.missing
                .unwrap()
                .contains(&format!(" {} alerts", 3_300 - remaining))
        );
    }
}

#[test]
fn overwritten_segment_becomes_a_gap() {
    let (directory, store) = store_with(&ten_alerts(), 4);
    let files = segment_files(directory.path());
    fs::copy(&files[1], &files[0]).unwrap();
    let page = store.query(&search("rule exists")).unwrap();
    assert_eq!(
        (log_indexes(&page), page.missing.is_some()),
        (vec![10, 9, 8, 7, 6, 5], true)
    );
}

#[test]
fn unsupported_format_is_not_treated_as_corruption() {
    for (format, hint) in [
        (100, "install a newer release"),
        (5, "move the directory elsewhere to start without it"),
    ] {
        let (directory, path) = three_blocks();
        let mut bytes = fs::read(&path).unwrap();
        bytes[16] = format;
        let length = u32::from_le_bytes(bytes[8..12].try_into().unwrap()) as usize;
        let checksum = crc32fast::hash(&bytes[16..16 + length]);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
        fs::write(&path, &bytes).unwrap();
        let error = Store::open(directory.path(), KEEP_ALL).unwrap_err();
        let error = tiercel_proto::error::Chain(&error).to_string();
        assert!(
            error.contains(&format!("found format {format}, ")),
            "{error}"
        );
        assert!(
            error.contains(path.to_str().unwrap()) && error.ends_with(hint),
            "{error}"
        );
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}

#[test]
fn newer_series_file_is_not_treated_as_corruption() {
    let (directory, store) = store_with(&ten_alerts(), 4);
    let newer = store.series.lock().encode(100);
    drop(store);
    fs::write(directory.path().join("history/series"), newer).unwrap();

    let error = Store::open(directory.path(), KEEP_ALL).unwrap_err();
    let error = tiercel_proto::error::Chain(&error).to_string();
    assert!(error.contains("series: found format 100, "), "{error}");
}

#[test]
fn deduplicates_overlapping_segments() {
    let (directory, _) = three_blocks();
    let (other, store) = store_with(&(1..=4_000).map(shell_alert).collect::<Vec<_>>(), 700);
    flush(&store);
    for path in segment_files(other.path()) {
        fs::copy(
            &path,
            directory
                .path()
                .join("history")
                .join(path.file_name().unwrap()),
        )
        .unwrap();
    }
    for _ in 0..2 {
        let store = Store::open(directory.path(), KEEP_ALL).unwrap();
        assert_eq!(
            (numbers(&store), store.gaps()),
            ((1..=4_000).collect(), vec![])
        );
        assert_eq!(
            store.stats.lock().totals.bytes,
            disk_usage(directory.path())
        );
    }
}

#[test]
fn removed_segment_stays_readable_during_search() {
    let (directory, path) = three_blocks();
    let mut store = Store::open(directory.path(), KEEP_ALL).unwrap();
    let blocks = store.blocks();
    set_holds(&store, Holds::none());
    trim(&mut store, KEEP_NONE, 9_999);
    assert_eq!(
        blocks[0]
            .read(|reader| reader.alerts(&[0]))
            .unwrap()
            .unwrap()
            .len(),
        1
    );
    drop(blocks);
    assert!(!path.exists());
}

/// Two members back up to the same directory. The 4 MiB limit keeps segments small, so the backup
/// spans multiple files.
#[test]
fn backup_is_incremental_across_members() {
    let [first, second, backups, restored] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let retention = Retention {
        bytes_max: 4 << 20,
        ..KEEP_ALL
    };

    // Appends alerts to a member's history, backs it up, and returns the backup's alert count.
    let back_up = |directory: &Path, numbers: std::ops::RangeInclusive<u64>| {
        let history = History::open(directory, retention).unwrap();
        history.set_holds(Holds::none());
        append(&history, numbers.map(shell_alert));
        let summary = history.back_up(backups.path(), || {}).unwrap();
        assert_eq!(summary.missing, None);
        summary.alerts
    };

    // The second member is missing the oldest alerts. Its backup adds the newest 500 alerts and
    // leaves existing files alone, except for the last file, which may be merged with the new
    // alerts.
    assert_eq!(back_up(first.path(), 1..=9_000), 9_000);
    let before = segment_files_in(backups.path());
    assert_eq!(back_up(second.path(), 8_000..=9_500), 9_500);
    assert!(
        before.len() > 1 && before[..before.len() - 1].iter().all(|path| path.exists()),
        "{before:?}"
    );

    // A corrupt backup file is repaired from the first member.
    let mut bytes = fs::read(&before[0]).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&before[0], bytes).unwrap();
    assert_eq!(
        back_up(first.path(), 1..=9_000),
        9_500,
        "the corrupt block should be copied again"
    );

    // The restored Raft state ends at alert 9,400. The history still gets all 9,500 alerts.
    let summary = History::restore(
        backups.path(),
        shell_alert(9_400).cursor,
        restored.path(),
        retention,
    )
    .unwrap();
    assert_eq!(
        summary,
        CopySummary {
            alerts: 9_500,
            missing: None
        }
    );
    assert_eq!(
        numbers(&Store::open(restored.path(), retention).unwrap()),
        (1..=9_500).collect::<Vec<_>>()
    );
}

#[test]
fn backup_and_restore_report_missing_alerts() {
    // Flip a bit in each of the three blocks in turn.
    for block_index in 0..3 {
        let corrupt = |directory: &Path| {
            let [path] = &*segment_files_in(directory) else {
                panic!("small segments should have been merged")
            };
            let mut bytes = fs::read(path).unwrap();

            // The block midpoints are at 1/6, 3/6 and 5/6 of the file.
            let offset = bytes.len() * (2 * block_index + 1) / 6;
            bytes[offset] ^= 1;
            fs::write(path, bytes).unwrap();
        };
        let assert_one_block_missing = |summary: CopySummary| {
            assert_eq!(summary.alerts, 2_200);
            assert!(
                summary
                    .missing
                    .as_ref()
                    .unwrap()
                    .contains("1100 alerts received "),
                "{summary:?}"
            );
        };

        // An intact history produces a complete backup.
        let [full_backup, partial_backup, restored] =
            [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (directory, _) = three_blocks();
        let history = History::open(directory.path(), KEEP_ALL).unwrap();
        assert_eq!(
            history.back_up(full_backup.path(), || {}).unwrap(),
            CopySummary {
                alerts: 3_300,
                missing: None
            }
        );

        // Backing up a corrupt history reports the lost block.
        corrupt(&directory.path().join("history"));
        assert_one_block_missing(history.back_up(partial_backup.path(), || {}).unwrap());

        // Restoring a corrupt backup reports it too.
        corrupt(full_backup.path());
        let last_alert = shell_alert(3_300).cursor;
        let result = History::restore(full_backup.path(), last_alert, restored.path(), KEEP_ALL);
        assert_one_block_missing(result.unwrap());
    }
}
