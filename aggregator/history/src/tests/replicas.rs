//! Several histories that fill each other's gaps.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::{Check, Members, Repair, Replica};

/// Other members; those without a store do not respond.
#[derive(Clone, Default)]
struct Others {
    stores: BTreeMap<u64, Option<Arc<Store>>>,
    /// Whether one bit of each response is flipped, as by a faulty network.
    flips_a_bit: bool,
}

impl Members for Others {
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn others(&self) -> Vec<u64> {
        self.stores.keys().copied().collect()
    }

    async fn ask(&self, node: u64, request: Bytes) -> Result<Bytes, Self::Error> {
        let mut response = crate::replica::respond(
            &[self.stores[&node].as_ref().ok_or("it is down")?],
            &request,
        )?
        .to_vec();
        *response.last_mut().unwrap() ^= u8::from(self.flips_a_bit);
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
        .map(shell)
        .collect::<Vec<_>>()
        .chunks(per_block)
    {
        flush(&store);
        store.append(rows);
    }
    store.skip_to(ArchiveCursor {
        offset: u32::MAX,
        ..shell(3_000).cursor
    });
    (directory, Arc::new(store))
}

/// Removes alerts as the retention does.
fn evict((_, store): &Member, is_evicted: impl Fn(u64) -> bool) {
    flush(store);
    let kept = store
        .segments
        .rewrite(&store.segments.blocks(), crate::record::Span::ALL, |it| {
            !is_evicted(it.cursor.number)
        });
    store
        .segments
        .replace(&store.segments.list(), &kept.unwrap())
        .unwrap();
}

fn replica((_, store): &Member, others: &[Option<&Member>]) -> Replica<Others> {
    let stores = (1..)
        .zip(
            others
                .iter()
                .map(|other| other.map(|(_, store)| Arc::clone(store))),
        )
        .collect();
    Replica {
        store: Arc::clone(store),
        members: Others {
            stores,
            flips_a_bit: false,
        },
    }
}

fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(work)
}

fn repair(replica: &Replica<Others>) -> Repair {
    let mut results = (0..100).map(|_| run(replica.repair()).unwrap());
    results
        .find(|result| !matches!(result, Repair::Copied { .. }))
        .expect("each copy makes progress")
}

/// Returns the numbers of the alerts that an archive gets, and why it stops early.
fn archive(replica: &Replica<Others>, alerts_max: usize) -> (Vec<u64>, Option<String>) {
    let (mut after, mut numbers) = (ArchiveCursor::default(), Vec::new());
    loop {
        let page = match run(replica.read_after(after, alerts_max)) {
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

fn check(replica: &Replica<Others>) -> Check {
    let mut check = Check::default();
    while run(replica.check_next(&mut check)).unwrap() {}
    check
}

fn difference(replica: &Replica<Others>) -> Option<String> {
    check(replica).difference
}

#[test]
fn gaps_are_filled_from_members_that_have_gaps_themselves() {
    let whole = all_alerts(&member(1..=3_000, 3_000).1);
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..10 {
        let owners: Vec<u8> = (0..=30).map(|_| random.random_range(1..8)).collect();
        let has = |bit: u8, number: u64| owners[usize::try_from(number / 100).unwrap()] & bit != 0;
        let members = [(1, 170), (2, 1_100), (4, 3_000)]
            .map(|(bit, rows)| member((1..=3_000).filter(|n| has(bit, *n)), rows));
        let replica = replica(&members[0], &[Some(&members[1]), Some(&members[2])]);
        assert_eq!(
            archive(&replica, 77),
            ((1..=3_000).collect(), None),
            "{owners:?}"
        );
        assert_eq!(repair(&replica), Repair::Complete, "{owners:?}");
        assert_eq!(
            (all_alerts(&replica.store) == whole, difference(&replica)),
            (true, None),
            "{owners:?}"
        );
    }
}

/// `replica` connects this node to other members, which are numbered from 1. `archive` returns the
/// numbers of the alerts that an archive gets from this node, and why it has to stop early.
#[test]
fn gap_is_given_up_only_when_all_members_have_responded() {
    // This node and another member both lack alerts 11 to 20. Alert `n` arrived at millisecond `n`,
    // so the gap lies between the milliseconds 10 and 21.
    let per_block = 500;
    let [own, other] = [(); 2].map(|()| member((1..=10).chain(21..=3_000), per_block));
    let page_size = 1_000;
    let missing =
        "10 alerts received between 1970-01-01T00:00:00.010Z and 1970-01-01T00:00:00.021Z"
            .to_owned();

    // Node 2 is down and may have the alerts. So the archive stops at the gap, and the repair
    // waits.
    let down = None;
    let waiting = replica(&own, &[Some(&other), down]);
    let reason = "failed to ask node 2: it is down".to_owned();
    assert_eq!(
        archive(&waiting, page_size),
        (
            (1..=10).collect(),
            Some(format!("waiting for {missing}: {reason}"))
        )
    );
    assert_eq!(
        repair(&waiting),
        Repair::Waiting {
            missing: missing.clone(),
            reason
        }
    );

    // The archive also waits for a member that has applied only five alerts so far.
    let (directory, behind) = store_with(&ten()[..5], 5);
    let behind = (directory, Arc::new(behind));
    let (_, stop_reason) = archive(&replica(&own, &[Some(&behind)]), page_size);
    assert!(
        stop_reason
            .unwrap()
            .ends_with("node 1 has not applied these alerts yet")
    );

    // If all members respond and none has the alerts, they count as lost and the archive skips
    // them.
    let lost = replica(&own, &[Some(&other)]);
    assert_eq!(
        archive(&lost, page_size),
        ((1..=10).chain(21..=3_000).collect(), None)
    );
    assert_eq!(repair(&lost), Repair::Lost { missing });

    // A member that is down does not matter if another member has the alerts.
    let whole = member(1..=3_000, per_block);
    assert_eq!(
        archive(&replica(&own, &[down, Some(&whole)]), page_size),
        ((1..=3_000).collect(), None)
    );
}

#[test]
fn archive_gets_alerts_that_only_the_leader_has_evicted() {
    let [own, second, third] = [300, 1_100, 3_000].map(|per_block| member(1..=3_000, per_block));
    evict(&own, |n| n < 1_000 || n % 2 == 0);
    evict(&second, |n| n < 500 || n % 3 == 0);
    evict(&third, |n| n < 2_000);
    let replica = replica(&own, &[Some(&second), Some(&third), None]);
    let expected = (500..=3_000)
        .filter(|n| n % 3 != 0 || (*n >= 1_000 && n % 2 != 0) || *n >= 2_000)
        .collect();
    assert_eq!(archive(&replica, 400), (expected, None));
    assert_eq!(
        (repair(&replica), difference(&replica)),
        (Repair::Complete, None),
        "the retention explains it"
    );
}

#[test]
fn new_member_prefers_the_member_that_has_evicted_nothing() {
    let [new, evicted, whole] = [0, 3_000, 3_000].map(|last| member(1..=last, 1_100));
    evict(&evicted, |n| n % 2 == 0);
    assert_eq!(
        repair(&replica(&new, &[Some(&evicted), Some(&whole)])),
        Repair::Complete
    );
    assert_eq!(all_alerts(&new.1).len(), 3_000);
}

#[test]
fn damaged_response_is_not_stored() {
    let [new, whole] = [0, 3_000].map(|last| member(1..=last, 3_000));
    let mut replica = replica(&new, &[Some(&whole)]);
    replica.members.flips_a_bit = true;
    let Repair::Waiting { reason, .. } = repair(&replica) else {
        panic!("it was accepted")
    };
    assert_eq!(reason, "node 1 sent a damaged block: wrong checksum");
}

#[test]
fn check_finds_damage_that_no_search_has_read_and_the_block_is_copied_again() {
    let [own, other] = [1_100, 700].map(|per_block| member(1..=3_000, per_block));
    let path = &segment_files(own.0.path())[1];
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
    let replica = replica(&own, &[Some(&other)]);
    assert_eq!((difference(&replica), own.1.gaps().len()), (None, 1));
    assert_eq!(repair(&replica), Repair::Complete);
    assert_eq!(
        (all_alerts(&own.1), path.exists()),
        (all_alerts(&other.1), false)
    );
}

#[test]
fn check_says_which_member_it_could_not_compare() {
    let [own, other] = [1_100, 700].map(|per_block| member(1..=3_000, per_block));
    let failures = |others: &[_]| check(&replica(&own, others)).failures;
    assert_eq!(failures(&[Some(&other)]), [].into());
    assert_eq!(
        failures(&[None, Some(&other)]),
        [(1, "failed to ask node 1: it is down".into())].into()
    );
}

#[test]
fn copying_keeps_the_size_limit_and_counts_what_it_evicts() {
    let whole = member(1..=3_000, 500);
    let (directory, mut new) = store_with(&[], 1);
    new.segments.retention.bytes_max = (256 << 10) + 20_000;
    new.skip_to(ArchiveCursor {
        offset: u32::MAX,
        ..shell(3_000).cursor
    });
    let new = (directory, Arc::new(new));
    assert_eq!(repair(&replica(&new, &[Some(&whole)])), Repair::Complete);
    let stats = new.1.stats.lock().clone();
    assert!(
        stats.evicted_records > 0 && stats.totals.bytes <= 20_000,
        "{stats:?}"
    );
    assert_eq!(stats.totals.records + stats.evicted_records, 3_000);
}

#[test]
fn one_other_alert_is_a_difference() {
    let own = member(1..=3_000, 1_100);
    let mut rows: Vec<_> = (1..=3_000).map(shell).collect();
    rows[1_500].alert_id = alert_id(0, 0);
    let (directory, other) = store_with(&rows, 700);
    let other = (directory, Arc::new(other));
    let thinned = member(1..=3_000, 3_000);
    evict(&thinned, |n| n > 1_501 || n % 2 == 0);
    assert!(
        difference(&replica(&thinned, &[Some(&other)])).is_some(),
        "also if the retention has removed others"
    );
    let difference = difference(&replica(&own, &[Some(&other)])).unwrap();
    assert!(
        difference.starts_with("it has 1100 alerts received between 1970-01-01T00:00:01.100Z and "),
        "{difference}"
    );
}

/// `shell(n)` is alert `n` of the old cluster, and `later(n)` is alert `n` of the restored one.
/// `skip_to` tells a store the position that the Raft state has reached. A member is a pair of its
/// directory and its store, and `replica` connects the new member to the restored one.
#[test]
fn new_member_gets_the_alerts_of_both_clusters_after_a_restore() {
    // The history has 1,000 alerts, but the cluster is restored from a backup that had 800. So the
    // new cluster numbers its alerts from 801 again, at a later time.
    let later = |number| Row {
        cursor: ArchiveCursor {
            received_at: UnixMillis(5_000),
            ..shell(number).cursor
        },
        ..shell(number)
    };
    let (directory, restored) = store_with(&(1..=1_000).map(shell).collect::<Vec<_>>(), 300);
    restored.skip_to(later(800).cursor);
    let missing_alerts = restored.append(&(801..=900).map(later).collect::<Vec<_>>());
    assert_eq!(missing_alerts, 0);
    let restored = (directory, Arc::new(restored));

    // A new member has an empty history, and knows only the position of the last alert. It copies
    // the 1,000 old alerts and the 100 new ones, after which the two histories do not differ.
    let (directory, new) = store_with(&[], 1);
    new.skip_to(later(900).cursor);
    let new = (directory, Arc::new(new));
    let replica = replica(&new, &[Some(&restored)]);
    assert_eq!(
        (repair(&replica), difference(&replica)),
        (Repair::Complete, None)
    );
    assert_eq!(
        (all_alerts(&new.1).len(), restored.1.gaps()),
        (1_100, vec![])
    );
}
