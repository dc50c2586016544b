//! Tests for backfill, archive reads and consistency checks across members.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::evidence::{SHORT, holds};
use super::*;
use crate::holds::HoldReason;
use crate::{ConsistencyCheck, Members, RepairOutcome, Replica};

/// Mock cluster members. A member without a store is unreachable.
#[derive(Clone, Default)]
struct MockMembers {
    stores: BTreeMap<u64, Option<Arc<Store>>>,
    /// Flips one bit in every response to simulate a faulty network.
    corrupts_responses: bool,
}

impl Members for MockMembers {
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn others(&self) -> Vec<u64> {
        self.stores.keys().copied().collect()
    }

    async fn request(&self, member: u64, request: Bytes) -> Result<Bytes, Self::Error> {
        let mut response = crate::replica::respond(
            &[self.stores[&member].as_ref().ok_or("connection refused")?],
            &request,
        )?
        .to_vec();
        *response.last_mut().unwrap() ^= u8::from(self.corrupts_responses);
        Ok(response.into())
    }

    async fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }
}

type Member = (tempfile::TempDir, Arc<Store>);

/// Returns a member that has applied 3,000 alerts, but stores only those in `numbers`.
fn member(numbers: impl IntoIterator<Item = u64>, per_block: usize) -> Member {
    let (directory, store) = store_with(&[], 1);
    for rows in numbers
        .into_iter()
        .map(shell_alert)
        .collect::<Vec<_>>()
        .chunks(per_block)
    {
        flush(&store);
        store.append(rows);
    }
    store.skip_to(ArchiveCursor {
        offset: u32::MAX,
        ..shell_alert(3_000).cursor
    });
    (directory, Arc::new(store))
}

/// Simulates eviction by retention.
fn evict((_, store): &Member, is_evicted: impl Fn(u64) -> bool) {
    flush(store);
    let kept = store.segments.rewrite(
        &store.segments.blocks(),
        crate::record::Span::ALL,
        |alert| !is_evicted(alert.cursor.number),
    );
    store
        .segments
        .replace(&store.segments.list(), &kept.unwrap())
        .unwrap();
}

fn replica((_, store): &Member, others: &[Option<&Member>]) -> Replica<MockMembers> {
    let stores = (1..)
        .zip(
            others
                .iter()
                .map(|other| other.map(|(_, store)| Arc::clone(store))),
        )
        .collect();
    Replica {
        store: Arc::clone(store),
        members: MockMembers {
            stores,
            corrupts_responses: false,
        },
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(work)
}

fn repair(replica: &Replica<MockMembers>) -> RepairOutcome {
    let mut results = (0..100).map(|_| block_on(replica.repair()).unwrap());
    results
        .find(|result| !matches!(result, RepairOutcome::Copied { .. }))
        .expect("every copy should make progress")
}

/// Returns the numbers of the alerts that an archive would receive, and the error that stopped the
/// archive, if any.
fn archive(replica: &Replica<MockMembers>, alerts_max: usize) -> (Vec<u64>, Option<String>) {
    let (mut after, mut numbers) = (ArchiveCursor::default(), Vec::new());
    loop {
        let page = match block_on(replica.read_after(after, alerts_max)) {
            Ok(page) => page,
            Err(error) => return (numbers, Some(error.to_string())),
        };
        assert!(page.alerts.len() <= alerts_max);
        numbers.extend(page.alerts.iter().map(|alert| alert.log_index));
        let Some(through) = page.through else {
            return (numbers, None);
        };
        after = through;
    }
}

fn check(replica: &Replica<MockMembers>) -> ConsistencyCheck {
    let mut check = ConsistencyCheck::default();
    while block_on(replica.check_next(&mut check)).unwrap() {}
    check
}

fn difference(replica: &Replica<MockMembers>) -> Option<String> {
    check(replica).difference
}

#[test]
fn backfills_from_incomplete_members() {
    let expected = all_alerts(&member(1..=3_000, 3_000).1);
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..10 {
        let owners: Vec<u8> = (0..=30).map(|_| rng.random_range(1..8)).collect();
        let has = |bit: u8, number: u64| owners[usize::try_from(number / 100).unwrap()] & bit != 0;
        let members = [(1, 170), (2, 1_100), (4, 3_000)]
            .map(|(bit, per_block)| member((1..=3_000).filter(|n| has(bit, *n)), per_block));
        let replica = replica(&members[0], &[Some(&members[1]), Some(&members[2])]);
        assert_eq!(
            archive(&replica, 77),
            ((1..=3_000).collect(), None),
            "{owners:?}"
        );
        assert_eq!(repair(&replica), RepairOutcome::Complete, "{owners:?}");
        assert_eq!(
            (all_alerts(&replica.store) == expected, difference(&replica)),
            (true, None),
            "{owners:?}"
        );
    }
}

#[test]
fn gap_is_lost_only_after_all_members_respond() {
    // Both members are missing alerts 11-20, so the gap runs from 10ms to 21ms.
    let per_block = 500;
    let [local, other] = [(); 2].map(|()| member((1..=10).chain(21..=3_000), per_block));
    let page_size = 1_000;
    let missing =
        "10 alerts received between 1970-01-01T00:00:00.010Z and 1970-01-01T00:00:00.021Z"
            .to_owned();

    // Member 2 is down but might have the alerts, so archiving stops at the gap and the backfill
    // waits.
    let down = None;
    let waiting = replica(&local, &[Some(&other), down]);
    let reason = "request to member 2 failed: connection refused".to_owned();
    assert_eq!(
        archive(&waiting, page_size),
        (
            (1..=10).collect(),
            Some(format!("waiting for {missing}: {reason}"))
        )
    );
    assert_eq!(
        repair(&waiting),
        RepairOutcome::Waiting {
            missing: missing.clone(),
            reason
        }
    );

    // The archive also waits for a member that has applied only five alerts so far.
    let (directory, behind) = store_with(&ten_alerts()[..5], 5);
    let behind = (directory, Arc::new(behind));
    let (_, stop_reason) = archive(&replica(&local, &[Some(&behind)]), page_size);
    assert!(
        stop_reason
            .unwrap()
            .ends_with("member 1 has not applied these alerts yet")
    );

    // If every member responds and none has the alerts, they are considered lost and the archive
    // skips them.
    let lost = replica(&local, &[Some(&other)]);
    assert_eq!(
        archive(&lost, page_size),
        ((1..=10).chain(21..=3_000).collect(), None)
    );
    assert_eq!(repair(&lost), RepairOutcome::Lost { missing });

    // An unreachable member doesn't matter if another member has the alerts.
    let complete = member(1..=3_000, per_block);
    assert_eq!(
        archive(&replica(&local, &[down, Some(&complete)]), page_size),
        ((1..=3_000).collect(), None)
    );
}

#[test]
fn archive_fetches_evicted_alerts_from_other_members() {
    let [local, second, third] = [300, 1_100, 3_000].map(|per_block| member(1..=3_000, per_block));
    evict(&local, |n| n < 1_000 || n % 2 == 0);
    evict(&second, |n| n < 500 || n % 3 == 0);
    evict(&third, |n| n < 2_000);
    let replica = replica(&local, &[Some(&second), Some(&third), None]);
    let expected = (500..=3_000)
        .filter(|n| n % 3 != 0 || (*n >= 1_000 && n % 2 != 0) || *n >= 2_000)
        .collect();
    assert_eq!(archive(&replica, 400), (expected, None));
    assert_eq!(
        (repair(&replica), difference(&replica)),
        (RepairOutcome::Complete, None),
        "evictions should not count as inconsistencies"
    );
}

#[test]
fn backfill_prefers_member_without_evictions() {
    let [new, evicted, complete] = [0, 3_000, 3_000].map(|last| member(1..=last, 1_100));
    evict(&evicted, |n| n % 2 == 0);
    assert_eq!(
        repair(&replica(&new, &[Some(&evicted), Some(&complete)])),
        RepairOutcome::Complete
    );
    assert_eq!(all_alerts(&new.1).len(), 3_000);
}

#[test]
fn rejects_corrupt_response() {
    let [new, complete] = [0, 3_000].map(|last| member(1..=last, 3_000));
    let mut replica = replica(&new, &[Some(&complete)]);
    replica.members.corrupts_responses = true;
    let RepairOutcome::Waiting { reason, .. } = repair(&replica) else {
        panic!("corrupt response was accepted")
    };
    assert_eq!(
        reason,
        "member 1 returned a corrupt block: checksum mismatch"
    );
}

#[test]
fn latent_corruption_is_detected_and_repaired() {
    let [local, other] = [1_100, 700].map(|per_block| member(1..=3_000, per_block));
    let path = &segment_files(local.0.path())[1];
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
    let replica = replica(&local, &[Some(&other)]);
    assert_eq!((difference(&replica), local.1.gaps().len()), (None, 1));
    assert_eq!(repair(&replica), RepairOutcome::Complete);
    assert_eq!(
        (all_alerts(&local.1), path.exists()),
        (all_alerts(&other.1), false)
    );
}

#[test]
fn check_reports_unreachable_members() {
    let [local, other] = [1_100, 700].map(|per_block| member(1..=3_000, per_block));
    let failures = |others: &[_]| check(&replica(&local, others)).failures;
    assert_eq!(failures(&[Some(&other)]), [].into());
    assert_eq!(
        failures(&[None, Some(&other)]),
        [(1, "request to member 1 failed: connection refused".into())].into()
    );
}

#[test]
fn backfill_respects_size_limit_and_counts_evictions() {
    let complete = member(1..=3_000, 500);
    let (directory, mut new) = store_with(&[], 1);
    new.segments.retention.get_mut().bytes_max = (256 << 10) + 20_000;
    new.skip_to(ArchiveCursor {
        offset: u32::MAX,
        ..shell_alert(3_000).cursor
    });
    let new = (directory, Arc::new(new));
    assert_eq!(
        repair(&replica(&new, &[Some(&complete)])),
        RepairOutcome::Complete
    );
    let stats = new.1.stats.lock().clone();
    assert!(
        stats.evicted_alerts > 0 && stats.totals.bytes <= 20_000,
        "{stats:?}"
    );
    assert_eq!(stats.totals.alerts + stats.evicted_alerts, 3_000);
}

#[test]
fn check_detects_single_mismatched_alert() {
    let local = member(1..=3_000, 1_100);
    let mut rows: Vec<_> = (1..=3_000).map(shell_alert).collect();
    rows[1_500].alert_id = alert_id(0, 0);
    let (directory, other) = store_with(&rows, 700);
    let other = (directory, Arc::new(other));
    let sparse = member(1..=3_000, 3_000);
    evict(&sparse, |n| n > 1_501 || n % 2 == 0);
    assert!(
        difference(&replica(&sparse, &[Some(&other)])).is_some(),
        "the mismatch should be detected even after evictions"
    );
    let difference = difference(&replica(&local, &[Some(&other)])).unwrap();
    assert!(
        difference.starts_with(
            "this member has 1100 alerts received between 1970-01-01T00:00:01.100Z and "
        ),
        "{difference}"
    );
}

#[test]
fn backfills_alerts_from_before_and_after_restore() {
    // The history has 1,000 alerts, but the cluster is restored from a backup with only 800. The
    // cluster then reuses alert numbers starting at 801, with later timestamps.
    let post_restore = |number| Row {
        cursor: ArchiveCursor {
            received_at: UnixMillis(5_000),
            ..shell_alert(number).cursor
        },
        ..shell_alert(number)
    };
    let (directory, restored) = store_with(&(1..=1_000).map(shell_alert).collect::<Vec<_>>(), 300);
    restored.skip_to(post_restore(800).cursor);
    let missing_alerts = restored.append(&(801..=900).map(post_restore).collect::<Vec<_>>());
    assert_eq!(missing_alerts, 0);
    let restored = (directory, Arc::new(restored));

    // A new member starts with an empty history and only the last alert's position. After it copies
    // the 1,000 old alerts and 100 new ones, the histories match.
    let (directory, new) = store_with(&[], 1);
    new.skip_to(post_restore(900).cursor);
    let new = (directory, Arc::new(new));
    let replica = replica(&new, &[Some(&restored)]);
    assert_eq!(
        (repair(&replica), difference(&replica)),
        (RepairOutcome::Complete, None)
    );
    assert_eq!(
        (all_alerts(&new.1).len(), restored.1.gaps()),
        (1_100, vec![])
    );
}

#[test]
fn new_member_copies_evidence_that_is_older_than_retention() {
    let evidence = Row {
        incident: Some(alert_id(1, 0)),
        ..shell_alert(1)
    };
    let (directory, old) = store_with(&[evidence, shell_alert(2)], 2);
    let old = (directory, Arc::new(old));

    let directory = tempfile::tempdir().unwrap();
    let new = Store::open(directory.path(), SHORT).unwrap();
    *new.time.lock() = UnixMillis(1_000);
    set_holds(&new, holds([(1, HoldReason::Open)]));
    new.skip_to(shell_alert(2).cursor);
    let new = (directory, Arc::new(new));

    assert_eq!(
        repair(&replica(&new, &[Some(&old)])),
        RepairOutcome::Complete
    );
    assert_eq!(
        log_indexes(&new.1.query(&search("rule exists")).unwrap()),
        [1]
    );
}
