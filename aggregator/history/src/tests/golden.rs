//! Reads the blocks and the series file of every release.

use tiercel_alert::ProcessSummary;
use tiercel_golden::Output;
use tiercel_state::ArchiveAlert;
use uuid::Uuid;

use super::*;

fn alert(priority: Priority) -> Alert {
    let fields = [
        ("a.bool", FieldValue::Bool(true)),
        ("a.float", FieldValue::Float(0.5)),
        ("a.list", FieldValue::List(vec![FieldValue::Unsigned(1)])),
        ("a.missing", FieldValue::Missing),
        ("a.signed", FieldValue::Signed(-13)),
        ("fd.name", FieldValue::Text("/etc/shadow".into())),
    ];
    Alert {
        time: Timestamp(999_000_123),
        rule: "Read".into(),
        priority,
        source: "syscall".into(),
        hostname: "web-1".into(),
        output: format!("00:00:00.999000123: {} file=/etc/shadow", priority.name()).into(),
        fields: fields.map(|(name, value)| (name.into(), value)).into(),
        tags: Arc::from(["mitre_discovery".into()]),
        processes: vec![ProcessSummary {
            pid: 42,
            started_at: Timestamp(5_000_000),
            exe_path: "/usr/bin/cat".into(),
            command_line: "cat /etc/shadow".into(),
            user: "ada".into(),
            tree: None,
        }],
    }
}

/// Returns alerts with every outcome, priority, lane and kind of sender.
fn alerts() -> Vec<ArchiveAlert> {
    let outcomes = [
        AlertOutcome::Notified {
            receivers: Arc::from(["pager".into()]),
        },
        AlertOutcome::Duplicate { of: alert_id(1, 0) },
        AlertOutcome::RateLimited,
        AlertOutcome::NoRoute,
        AlertOutcome::Silenced {
            by: Uuid::from_u128(9),
            author: "ada".into(),
        },
        AlertOutcome::Acknowledged { by: "bob".into() },
        AlertOutcome::Inhibited { by: alert_id(2, 0) },
        AlertOutcome::Muted {
            by: "nights".into(),
        },
    ];
    let kinds = [
        SenderKind::Agent,
        SenderKind::HttpInput,
        SenderKind::Cluster,
    ];

    let alerts = (0_u8..).zip(outcomes).map(|(index, outcome)| ArchiveAlert {
        alert_id: AlertId {
            lane: Lane::ALL[usize::from(index % 3)],
            ..alert_id(20, index.into())
        },
        received_at: UnixMillis(1_000),
        log_index: 20,
        log_offset: index.into(),
        fingerprint: Fingerprint(index.into()),
        incident: (index > 0).then(|| alert_id(3, 0)),
        seen: 4,
        outcome,
        sender: Sender {
            kind: kinds[usize::from(index % 3)],
            name: "node-1".into(),
        },
        alert: alert(Priority::from_number(index).unwrap()).into(),
    });
    alerts.collect()
}

#[test]
fn reads_golden_history() {
    let write = |directory: &Path| {
        let history = History::open(directory, KEEP_ALL).unwrap();
        history.set_cluster_format(tiercel_state::codec::FORMAT);
        for (number, alert) in (1..).zip(alerts()) {
            let cursor = ArchiveCursor {
                received_at: alert.received_at,
                log_index: alert.log_index,
                offset: alert.log_offset,
                number,
            };
            append(&history, [Row::from_alert(cursor, alert)]);
        }
    };

    tiercel_golden::check("history", Output::Variable, write, |directory| {
        let history = History::open(directory, KEEP_ALL).unwrap();
        let store = &history.store;
        for alert in alerts() {
            assert_eq!(get(store, alert.alert_id), Some(alert.into()));
        }
        assert_eq!((history.stats().totals.alerts, store.gaps()), (8, vec![]));

        let query = search("outcome = notified and notified = pager and priority = emergency");
        assert_eq!(store.query(&query).unwrap().alerts.len(), 1);

        let series = history.series();
        assert_eq!(series.len(), 8);
        let (labels, count) = &series[0];
        assert_eq!(
            [&labels.rule, &labels.hostname, &labels.source, &labels.tags],
            ["Read", "web-1", "syscall", ",mitre_discovery,"]
        );
        assert_eq!((count.alerts, count.last_at), (1, UnixMillis(1_000)));
    });
}
