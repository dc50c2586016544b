//! Tests for keeping the evidence of unresolved and confirmed incidents.

use super::*;
use crate::Hold;
use crate::holds::HoldReason;

pub(super) const SHORT: Retention = Retention {
    age_max: Duration::from_millis(100),
    ..KEEP_ALL
};
const SMALL_BYTES: u64 = 1 << 20;

/// Holds the incidents with these numbers.
pub(super) fn holds(incidents: impl IntoIterator<Item = (u64, HoldReason)>) -> Holds {
    let holds = incidents.into_iter().map(|(number, reason)| Hold {
        incident: alert_id(number, 0),
        reason,
        first_at: UnixMillis(1),
        ends_at: UnixMillis(u64::MAX),
    });
    Holds::new(&Vec::from_iter(holds), UnixMillis(u64::MAX))
}

/// Returns alerts 1 to 10. The odd ones belong to incident 1, and the even ones to incident 2.
fn two_incidents() -> Vec<Row> {
    let rows = (1..=10).map(|n| Row {
        incident: Some(alert_id(2 - n % 2, 0)),
        ..shell_alert(n)
    });
    rows.collect()
}

fn numbers(store: &Store) -> Vec<u64> {
    let alerts = all_alerts(store);
    alerts
        .iter()
        .rev()
        .map(|alert| alert.cursor.position.log_index)
        .collect()
}

#[test]
fn evidence_expires_only_after_its_hold_is_released() {
    let (_directory, mut store) = store_with(&two_incidents(), 4);
    set_holds(&store, holds([(1, HoldReason::Open)]));
    assert_eq!(trim(&mut store, SHORT, 1_000).expired, 5);
    assert_eq!(numbers(&store), [1, 3, 5, 7, 9]);

    set_holds(&store, Holds::none());
    assert_eq!(trim(&mut store, SHORT, 1_000).expired, 5);
}

#[test]
fn alerts_are_kept_until_their_holds_are_known() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = Store::open(directory.path(), KEEP_NONE).unwrap();
    store.append(&two_incidents());
    flush(&store);
    assert_eq!(store.trim(UnixMillis(1_000)).unwrap(), TrimStats::default());

    set_holds(&store, Holds::new(&[], UnixMillis(8)));
    trim(&mut store, SHORT, 1_000);
    assert_eq!(numbers(&store), [8, 9, 10]);

    set_holds(&store, Holds::new(&[], UnixMillis(10)));
    trim(&mut store, SHORT, 1_000);
    assert_eq!(numbers(&store), [10]);
}

#[test]
fn search_reports_the_range_that_has_only_evidence() {
    let (_directory, mut store) = store_with(&two_incidents(), 4);
    store.append(&[new_row(11, 0, 1_000, "Shell", Priority::Notice, "web-1")]);
    *store.time.lock() = UnixMillis(1_000);
    set_holds(&store, holds([(1, HoldReason::Open)]));
    trim(&mut store, SHORT, 1_000);

    let since = |at| Query {
        since: Some(UnixMillis(at)),
        ..Query::default()
    };
    let removed = store.describe_removed(&since(10)).unwrap();
    assert!(removed.ends_with("00:00:00.010Z"), "{removed}");
    assert_eq!(store.describe_removed(&since(11)), None);
    assert_eq!(store.size_pressure(), None);

    set_holds(&store, Holds::none());
    trim(&mut store, SHORT, 1_000);
    assert_eq!(store.describe_removed(&since(0)), None);
}

/// Sends ten alerts for incident 1 from `web-1`, and then a flood whose incidents are all open.
/// `source` returns each flood alert's sender and incident.
#[track_caller]
fn check_survives_flood(reason: HoldReason, source: impl Fn(u64) -> (Sender, u64)) {
    let directory = tempfile::tempdir().unwrap();
    let holds = holds(
        (2..1_000)
            .map(|n| (n, HoldReason::Open))
            .chain([(1, reason)]),
    );
    let (store, _) = flood_with_holds(directory.path(), SMALL_BYTES, holds, |n| {
        let (sender, incident) = if n <= 10 {
            (agent("web-1"), 1)
        } else {
            source(n)
        };
        (sender, Priority::Warning, Some(alert_id(incident, 0)))
    });

    assert_eq!(numbers(&store)[..10], Vec::from_iter(1..=10));
    assert!(store.size_pressure().unwrap().evidence_evicted_at.is_some());
}

#[test]
fn flood_cannot_evict_the_start_of_its_incident_or_another_incident() {
    check_survives_flood(HoldReason::Open, |_| (agent("web-1"), 1));
    check_survives_flood(HoldReason::Open, |_| (agent("web-1"), 2));
}

#[test]
fn flood_of_incidents_cannot_evict_triaged_evidence() {
    check_survives_flood(HoldReason::Triaged, |n| (agent("web-1"), n));
}

#[test]
fn flood_cannot_evict_another_senders_evidence() {
    let client = |n: u64| Sender {
        kind: SenderKind::HttpInput,
        name: n.to_string().into(),
    };
    check_survives_flood(HoldReason::Open, |n| (agent("web-2"), n));
    check_survives_flood(HoldReason::Open, |n| (client(n), n));
}

#[test]
fn size_pressure_lasts_until_the_limit_is_raised() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = flood(directory.path(), SMALL_BYTES, |_| {
        (agent("web-1"), Priority::Notice)
    });
    let newest_evicted_at = UnixMillis(numbers(&store)[0] - 1);
    drop(store);

    let reopen = |bytes_max| {
        let store = Store::open(
            directory.path(),
            Retention {
                bytes_max,
                ..KEEP_ALL
            },
        )
        .unwrap();
        store
            .size_pressure()
            .map(|pressure| pressure.removed_through)
    };
    assert_eq!(reopen(SMALL_BYTES), Some(newest_evicted_at));
    assert_eq!(reopen(2 * SMALL_BYTES), None);
}

#[test]
fn backup_and_restore_keep_evidence() {
    let [original, backup, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let newest = new_row(11, 0, 1_000, "Shell", Priority::Notice, "web-1");
    let history = History::open(original.path(), SHORT).unwrap();
    history.set_holds(holds([(1, HoldReason::Triaged)]));
    history.set_time(UnixMillis(1_000));
    for store in [&history.store, &history.activity] {
        store
            .queue
            .push(two_incidents().into_iter().chain([newest.clone()]));
    }
    assert!(history.flush());

    history.back_up(backup.path(), || {}).unwrap();
    History::restore(backup.path(), newest.cursor, restored.path(), SHORT).unwrap();

    let history = History::open(restored.path(), SHORT).unwrap();
    for store in [&history.store, &history.activity] {
        assert_eq!(numbers(store), [1, 3, 5, 7, 9, 11]);
    }
}

#[test]
fn backups_stop_reporting_lost_evidence_after_the_retention_period() {
    let [original, backup] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let history = History::open(original.path(), SHORT).unwrap();
    history.set_holds(holds([(1, HoldReason::Triaged)]));
    append(&history, [1, 2, 9, 10].map(shell_alert));

    for (now, is_reported) in [(10, true), (1_000, false)] {
        history.set_time(UnixMillis(now));
        let summary = history.back_up(backup.path(), || {}).unwrap();
        assert_eq!(summary.missing.is_some(), is_reported);
        assert_eq!(history.store.gaps().len(), 1);
    }
}

#[test]
fn filter_names_an_incident_only_if_it_excludes_all_others() {
    let id = alert_id(1, 0);
    let incident = |text: &str| {
        search(&text.replace("ID", &quote(&id.to_string())))
            .filter
            .incident()
    };

    assert_eq!(incident("incident = ID and rule = Shell"), Some(id));
    for text in [
        "incident != ID",
        "incident = ID or rule = Shell",
        "rule = ID",
    ] {
        assert_eq!(incident(text), None, "{text}");
    }
}
