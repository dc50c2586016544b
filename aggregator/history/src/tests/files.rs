//! Damage, crashes, backups and old formats.

use super::*;
use crate::Contents;

fn numbers(store: &Store) -> Vec<u64> {
    all_alerts(store)
        .iter()
        .rev()
        .map(|alert| alert.cursor.position.log_index)
        .collect()
}

/// One file with three blocks of 1,100 alerts.
fn three_blocks() -> (tempfile::TempDir, PathBuf) {
    let (directory, mut store) = store_with(&(1..=3_300).map(shell).collect::<Vec<_>>(), 1_100);
    flush(&store);
    trim(&mut store, FOREVER, 0);
    let [path] = &*segment_files(directory.path()) else {
        panic!("small segments are merged")
    };
    (directory, path.clone())
}

#[test]
fn any_damaged_byte_loses_one_block_and_searches_say_so() {
    // The file has 3,300 alerts in three blocks of 1,100.
    let (directory, path) = three_blocks();
    let bytes = fs::read(&path).unwrap();

    // One byte is damaged at a time: each of the first 24, where the header begins, then about 40
    // spread over the file, one near the border of the first two blocks, and the last one.
    let third = bytes.len() / 3;
    for at in (0..24)
        .chain((24..bytes.len()).step_by(bytes.len() / 40))
        .chain([third, bytes.len() - 1])
    {
        // The files of the previous round are replaced by one with a flipped bit.
        segment_files(directory.path())
            .iter()
            .for_each(|path| fs::remove_file(path).unwrap());
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        fs::write(&path, damaged).unwrap();

        // `skip_to` tells the store that alert 3,300 exists, so that it also notices a missing last
        // block. The search matches every alert. It either does not read the damaged part, or lacks
        // one block and says so.
        let store = Store::open(directory.path(), FOREVER).unwrap();
        store.skip_to(shell(3_300).cursor);
        let query = Query {
            limit: 9_999,
            ..search("rule exists")
        };
        // On a busy machine, the usual time limit would end the page early.
        let page = store
            .page(&query, std::time::Duration::from_secs(60))
            .unwrap();
        assert!(
            page.alerts.len() == 3_300 || (page.alerts.len() == 2_200 && page.missing.is_some()),
            "byte {at}"
        );

        // Verifying finds the damage in any case. Trimming then replaces the file, and leaves a gap
        // of exactly one block.
        store
            .blocks()
            .iter()
            .for_each(|block| drop(block.read(|reader| reader.verify())));
        store.trim(UnixMillis(0)).unwrap();
        assert_eq!(
            store
                .gaps()
                .iter()
                .map(|gap| gap.alerts())
                .collect::<Vec<_>>(),
            [1_100],
            "byte {at}"
        );
        assert!(!path.exists());
    }
}

#[test]
fn truncated_and_deleted_files_are_gaps() {
    type Damage = fn(&Path);

    // The file is deleted, emptied, overwritten, or cut in half. The number says how many of its
    // 3,300 alerts are left: half a file still has the first of its three blocks.
    let damages: [(Damage, usize); 4] = [
        (|path| fs::remove_file(path).unwrap(), 0),
        (|path| fs::write(path, []).unwrap(), 0),
        (
            |path| fs::write(path, vec![0xff; size_of(path).try_into().unwrap()]).unwrap(),
            0,
        ),
        (
            |path| {
                fs::File::options()
                    .write(true)
                    .open(path)
                    .unwrap()
                    .set_len(size_of(path) / 2)
                    .unwrap()
            },
            1_100,
        ),
    ];

    // Each damage happens once before the store is opened, and once while it is open.
    for ((damage, left), is_running) in damages.into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let (directory, path) = three_blocks();
        let opened_before = is_running.then(|| Store::open(directory.path(), FOREVER).unwrap());
        damage(&path);
        let store =
            opened_before.unwrap_or_else(|| Store::open(directory.path(), FOREVER).unwrap());

        // `skip_to` tells the store that alert 3,300 exists, so that a search for all alerts can
        // say how many it lacks.
        store.skip_to(shell(3_300).cursor);
        let page = store
            .query(&Query {
                limit: 9_999,
                ..search("rule exists")
            })
            .unwrap();
        assert_eq!(page.alerts.len(), left);
        assert!(
            page.missing
                .unwrap()
                .contains(&format!(" {} alerts", 3_300 - left))
        );
    }
}

#[test]
fn segment_that_is_overwritten_with_another_one_is_a_gap() {
    let (directory, store) = store_with(&ten(), 4);
    let files = segment_files(directory.path());
    fs::copy(&files[1], &files[0]).unwrap();
    let page = store.query(&search("rule exists")).unwrap();
    assert_eq!(
        (indexes(&page), page.missing.is_some()),
        (vec![10, 9, 8, 7, 6, 5], true)
    );
}

#[test]
fn other_format_is_an_error_and_not_damage() {
    for (format, hint) in [
        (7, "install a newer release"),
        (5, "move the directory away to start without these alerts"),
    ] {
        let (directory, path) = three_blocks();
        let mut bytes = fs::read(&path).unwrap();
        bytes[16] = format;
        let length = u32::from_le_bytes(bytes[8..12].try_into().unwrap()) as usize;
        let checksum = crc32fast::hash(&bytes[16..16 + length]);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
        fs::write(&path, &bytes).unwrap();
        let error = Store::open(directory.path(), FOREVER).unwrap_err();
        let error = tiercel_proto::error::Chain(&error).to_string();
        let reason = format!("it has format {format}, but this release reads format 6; {hint}");
        assert!(
            error.contains(path.to_str().unwrap()) && error.ends_with(&reason),
            "{error}"
        );
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}

#[test]
fn overlapping_files_of_a_crash_or_of_another_member_have_each_alert_once() {
    let (directory, _) = three_blocks();
    let (other, store) = store_with(&(1..=4_000).map(shell).collect::<Vec<_>>(), 700);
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
        let store = Store::open(directory.path(), FOREVER).unwrap();
        assert_eq!(
            (numbers(&store), store.gaps()),
            ((1..=4_000).collect(), vec![])
        );
        assert_eq!(store.stats.lock().totals.bytes, size_of(directory.path()));
    }
}

#[test]
fn search_reads_segments_that_are_removed_meanwhile() {
    let (directory, path) = three_blocks();
    let mut store = Store::open(directory.path(), FOREVER).unwrap();
    let blocks = store.blocks();
    trim(&mut store, NOTHING, 9_999);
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

/// Two members, `first` and `second`, back up their histories into the same directory. `shell(n)`
/// is the example alert number `n`. The limit of 4 MiB keeps the segments small, so that the backup
/// has several files.
#[test]
fn backup_gets_only_new_alerts_from_any_member_and_loses_none_that_a_member_lacks() {
    let [first, second, backups, restored] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let retention = Retention {
        bytes_max: 4 << 20,
        ..FOREVER
    };

    // Adds the alerts with these numbers to the history of a member, and backs it up. Returns how
    // many alerts the backup has afterwards.
    let back_up = |directory: &Path, numbers: std::ops::RangeInclusive<u64>| {
        let history = History::open(directory, retention).unwrap();
        append(&history, numbers.map(shell));
        let contents = history.back_up(backups.path(), || {}).unwrap();
        assert_eq!(contents.missing, None);
        contents.alerts
    };

    // The first member has alerts 1 to 9,000. The second member lacks the oldest alerts. Its backup
    // adds the newest 500 and keeps the existing files, except perhaps the last one, which can be
    // merged with the new alerts.
    assert_eq!(back_up(first.path(), 1..=9_000), 9_000);
    let before = segment_files_in(backups.path());
    assert_eq!(back_up(second.path(), 8_000..=9_500), 9_500);
    assert!(
        before.len() > 1 && before[..before.len() - 1].iter().all(|path| path.exists()),
        "{before:?}"
    );

    // A damaged file of the backup is repaired from the first member.
    let mut bytes = fs::read(&before[0]).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&before[0], bytes).unwrap();
    assert_eq!(
        back_up(first.path(), 1..=9_000),
        9_500,
        "the damaged block is copied again"
    );

    // The restored Raft state ends at alert 9,400. The history still gets all 9,500 alerts.
    let contents = History::restore(
        backups.path(),
        shell(9_400).cursor,
        restored.path(),
        retention,
    )
    .unwrap();
    assert_eq!(
        contents,
        Contents {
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
fn backup_and_restore_say_what_they_lack() {
    // The history has three blocks of 1,100 alerts. Each round flips a bit in the middle of one
    // block.
    for damaged in 0..3 {
        let damage = |directory: &Path| {
            let [path] = &*segment_files_in(directory) else {
                panic!("small segments are merged")
            };
            let mut bytes = fs::read(path).unwrap();

            // The middles of the three blocks are at 1/6, 3/6 and 5/6 of the file.
            let at = bytes.len() * (2 * damaged + 1) / 6;
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        };
        let lacks_a_block = |contents: Contents| {
            assert_eq!(contents.alerts, 2_200);
            assert!(
                contents
                    .missing
                    .as_ref()
                    .unwrap()
                    .contains("1100 alerts received "),
                "{contents:?}"
            );
        };

        // The backup of the intact history is complete.
        let [full_backup, short_backup, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (directory, _) = three_blocks();
        let history = History::open(directory.path(), FOREVER).unwrap();
        assert_eq!(
            history.back_up(full_backup.path(), || {}).unwrap(),
            Contents {
                alerts: 3_300,
                missing: None
            }
        );

        // The backup of a damaged history reports the lost block.
        damage(&directory.path().join("history"));
        lacks_a_block(history.back_up(short_backup.path(), || {}).unwrap());

        // The restore of a damaged backup reports it too.
        damage(full_backup.path());
        let last_alert = shell(3_300).cursor;
        let contents = History::restore(full_backup.path(), last_alert, restored.path(), FOREVER);
        lacks_a_block(contents.unwrap());
    }
}

fn unpack(format: u32) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let archive = format!(
        "{}/tests/data/format-{format}.tar.gz",
        env!("CARGO_MANIFEST_DIR")
    );
    assert!(
        Command::new("tar")
            .args(["-xzf", &archive, "-C"])
            .arg(directory.path())
            .status()
            .unwrap()
            .success()
    );
    directory
}

/// Opens a history of each released format. Each test archive has the `data_dir/history*` of an
/// aggregator that wrote this format, and that aggregator's export of all alerts.
#[test]
fn histories_of_all_formats_are_read() {
    let first_released_format = 6;
    for format in first_released_format..=crate::block::FORMAT {
        let directory = unpack(format);
        let exported = fs::read_to_string(directory.path().join("export.ndjson")).unwrap();

        // The second round reads what the first round has left on disk.
        for _ in 0..2 {
            let history = History::open(directory.path(), FOREVER).unwrap();
            let alerts = all_alerts(&history.store);
            assert_eq!(
                (alerts.len(), history.store.gaps()),
                (exported.lines().count(), vec![])
            );

            // Each alert equals its line of the export. That line has the keys of the alert's JSON,
            // and further keys such as the ID and the outcome.
            for (alert, line) in alerts.iter().zip(exported.lines()) {
                let [found, expected]: [serde_json::Value; 2] =
                    [&*alert.alert_json, line].map(|it| it.parse().unwrap());
                found
                    .as_object()
                    .unwrap()
                    .iter()
                    .for_each(|(key, value)| assert_eq!(value, &expected[key]));
                assert_eq!(
                    [&expected["id"], &expected["outcome"]["kind"]],
                    [&alert.alert_id.to_string(), alert.outcome.name()]
                );
            }

            // The counts of the series include all alerts.
            assert_eq!(
                history
                    .series()
                    .iter()
                    .map(|(_, count)| count.alerts)
                    .sum::<u64>(),
                alerts.len() as u64
            );

            // Besides the segments, there is only the file with the series.
            let files = fs::read_dir(directory.path().join("history"))
                .unwrap()
                .count();
            assert_eq!(
                files,
                segment_files(directory.path()).len() + 1,
                "old segments are deleted"
            );
        }
    }
}

/// A file `history.redb` marks a history in an old format. Every operation that opens such a
/// directory must fail with the same message, and leave its files as they are.
#[test]
fn database_of_a_development_build_is_an_error_and_is_not_touched() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let files = ["history.redb", "history/1.segment", "history/2.partial"];
    let files = files.map(|name| old.path().join(name));
    fs::create_dir(old.path().join("history")).unwrap();
    for path in &files {
        fs::write(path, "old").unwrap();
    }

    // The restore reads the empty backup `new` into `old`. `latest` is only there because two
    // operations need a position, so any alert will do.
    let latest = shell(1).cursor;
    let errors = [
        History::open(old.path(), FOREVER).unwrap_err(),
        History::prepare_for_new_log(old.path(), FOREVER, latest.received_at).unwrap_err(),
        History::restore(new.path(), latest, old.path(), FOREVER).unwrap_err(),
    ];

    let expected = format!(
        "failed to open history {}: it has format 5 or older, which only development builds wrote, \
         but this release reads format 6; move the file and the directory `history` away to start \
         without these alerts",
        files[0].display()
    );
    for error in errors {
        assert_eq!(error.to_string(), expected);
    }
    for path in &files {
        assert_eq!(fs::read(path).unwrap(), b"old");
    }

    // No file was added to the two in the directory `history`.
    assert_eq!(fs::read_dir(old.path().join("history")).unwrap().count(), 2);
}
