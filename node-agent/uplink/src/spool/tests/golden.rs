//! Reads the spool that each release left behind.

use std::path::Path;

use tiercel_golden::Output;
use tiercel_proto::{AlertId, Generation, SpoolId};

use super::*;
use crate::members::KnownMembers;
use crate::spool::SkipReason;

const FIRST_ALERT: AlertId = AlertId {
    spool: SpoolId([7; 16]),
    generation: Generation(1),
    lane: Lane::Critical,
    sequence: Sequence::FIRST,
};

const LOSSES: [SkipReason; 3] = [
    SkipReason::OverQuota,
    SkipReason::DiskFailed,
    SkipReason::Corrupt,
];

fn open(directory: &Path) -> Spool {
    let options = SpoolOptions {
        directory: directory.to_owned(),
        bytes_max: 1 << 20,
    };
    Spool::open(options).unwrap()
}

/// Of five alerts, the first was acked, the next three were dropped and the last is pending.
#[test]
fn reads_golden_spool() {
    let alerts = [1, 2, 3, 4, 5].map(|number| alert(number, Priority::Critical, 10));
    let write = |directory: &Path| {
        let mut spool = open(directory);
        for lane in Lane::ALL {
            spool.current_stream(lane).id.spool = FIRST_ALERT.spool;
        }
        spool.append(&alerts, Instant::now());

        let batch = spool.next_batch(Lane::Critical, LIMITS, Instant::now());
        spool.ack(batch.unwrap().stream, Sequence::FIRST);
        let stream = spool.current_stream(Lane::Critical);
        for (first, reason) in (2..).zip(LOSSES) {
            stream.skip(Sequence(first), Sequence(first + 1), reason);
        }
        spool.fallback_written = Some(FIRST_ALERT);
        spool.checkpoint();

        spool.accept_cluster("new", &["old".to_owned()]);
        KnownMembers::in_directory(directory).write(&["one:5050".to_owned()]);
    };

    tiercel_golden::check("spool", Output::Deterministic, write, |directory| {
        let mut spool = open(directory);
        assert_eq!(spool.fallback_written, Some(FIRST_ALERT));
        let skipped = spool.lanes[Lane::Critical.index()][0].skipped.ranges();
        assert_eq!(Vec::from_iter(skipped.map(|range| range.reason)), LOSSES);

        let batch = spool
            .next_batch(Lane::Critical, LIMITS, Instant::now())
            .unwrap();
        assert_eq!(batch.stream.spool, FIRST_ALERT.spool);
        assert_eq!((batch.first, batch.end), (Sequence(2), Sequence(6)));
        let pending = v1::item::Kind::Alert(v1::Alert::from(&alerts[4]));
        assert_eq!(batch.items.last().unwrap().kind, Some(pending));

        assert!(!spool.accept_cluster("old", &[]));
        assert_eq!(KnownMembers::in_directory(directory).read(), ["one:5050"]);
    });
}
