//! Metrics rendering tests.

use super::Metrics;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use prost::Message as _;
use tiercel_aggregator_config::SharedConfig;
use tiercel_alert::{InternalRule, Priority};
use tiercel_api::testing::{self, FakeCluster};
use tiercel_notify::Notifier as _;
use tiercel_proto::{Sequence, v1};
use tiercel_state::{
    Notification, Route, Sender, StoredAlert, UnixMillis, direct_id, internal_alert,
};

use super::{Exposition, build_recorder, write_certificate};

fn render_metrics() -> String {
    let (directory, history) = testing::history(2);
    let path = directory.path().join("alerts.jsonl");
    let receivers = testing::receivers(&format!(
        "[{{name: audit, mode: notify, file: {{path: {}}}}}]",
        path.display()
    ));
    Metrics::fake(&FakeCluster::new(), history, receivers).render(true)
}

#[track_caller]
fn assert_has_line(text: &str, line: &str) {
    assert!(
        text.lines().any(|actual| actual == line),
        "{line}\nis not in\n{text}"
    );
}

#[test]
fn events_match_falco_exporter_and_falcosidekick() {
    let text = render_metrics();
    assert_has_line(&text, "# TYPE falco_events counter");
    assert_has_line(
        &text,
        "falco_events{hostname=\"web-1\",k8s_ns_name=\"shop\",k8s_pod_name=\"web-1\",priority=\"4\",rule=\"Read sensitive file\",source=\"syscall\",tags=\",T1555,host,\"} 1",
    );
    assert_has_line(
        &text,
        "falcosecurity_falcosidekick_falco_events_total{hostname=\"web-1\",k8s_ns_name=\"shop\",k8s_pod_name=\"web-2\",priority=\"4\",priority_raw=\"warning\",rule=\"Read sensitive file\",source=\"syscall\"} 1",
    );
}

#[test]
fn replicated_counters_are_exported() {
    let text = render_metrics();
    assert_has_line(&text, "tiercel_aggregator_alerts_accepted_total 10");
    assert_has_line(
        &text,
        "tiercel_aggregator_alert_outcomes_total{outcome=\"rate_limited\"} 2",
    );
    assert_has_line(
        &text,
        "tiercel_aggregator_agent_alerts_dropped_total{reason=\"spool full\"} 5",
    );
    assert_has_line(&text, "tiercel_aggregator_accounting_imbalance 0");
    assert_has_line(&text, "tiercel_aggregator_agents{state=\"offline\"} 2");
    assert_has_line(&text, "tiercel_aggregator_hosts{state=\"unprotected\"} 2");
    assert_has_line(
        &text,
        "tiercel_aggregator_notifications_pending{receiver=\"audit\",state=\"pending\"} 1",
    );
    assert_has_line(
        &text,
        "tiercel_aggregator_notifications_oldest_pending_timestamp_seconds{receiver=\"audit\"} 1795430000.5",
    );
}

#[test]
fn cluster_state_is_exported() {
    let text = render_metrics();
    assert_has_line(&text, "tiercel_aggregator_raft_applied_index 41");
    assert_has_line(
        &text,
        "tiercel_aggregator_raft_last_quorum_contact_seconds 0.25",
    );
    assert_has_line(&text, "tiercel_aggregator_disk_free_bytes 60");
    assert_has_line(
        &text,
        "tiercel_aggregator_notification_attempts_total{receiver=\"audit\",kind=\"file\",outcome=\"delivered\"} 0",
    );
}

fn notification() -> Notification {
    let now = UnixMillis(1_795_430_000_000);
    let alert = internal_alert(InternalRule::TestNotification, Priority::Warning, "", now);
    let body = v1::Alert::from(&alert).encode_to_vec();
    let alert = StoredAlert::new(&alert, Sender::cluster(), body.into());
    Notification::for_alert(direct_id(&alert, Sequence(0)), &alert, "audit".into(), now).unwrap()
}

#[tokio::test]
async fn attempt_series_start_at_zero_and_are_removed_with_receiver() {
    let (directory, history) = testing::history(0);
    let recorder = build_recorder();
    let metrics = Metrics {
        recorder: recorder.handle(),
        ..Metrics::fake(&FakeCluster::new(), history, Default::default())
    };
    let use_receiver = |name: &str| {
        let _guard = metrics::set_default_local_recorder(&recorder);
        let path = directory.path().join("alerts.jsonl");
        let path = path.display();
        let yaml = format!("[{{name: {name}, mode: notify, file: {{path: {path}}}}}]");
        metrics.config.set(SharedConfig {
            receivers: testing::receivers(&yaml),
            ..Route::root(name.into(), Vec::new()).into()
        });
    };
    let by_kind = || {
        [
            r#"falcosecurity_falcosidekick_outputs_total{destination="file",status="ok"}"#,
            r#"alertmanager_notifications_total{integration="file"}"#,
            r#"alertmanager_notification_latency_seconds_bucket{integration="file",le="60"}"#,
        ]
        .map(|series| testing::metric_value(&metrics.render(true), series))
    };
    let by_receiver = r#"tiercel_aggregator_notification_latency_seconds_count{receiver="old"}"#;

    use_receiver("old");
    assert_eq!(by_kind(), [0; 3]);
    assert_eq!(testing::metric_value(&metrics.render(true), by_receiver), 0);

    // Counts survive a reload.
    let config = metrics.config.get();
    let notifier = config.notifier("old").unwrap();
    notifier.deliver(&notification()).await.unwrap();
    use_receiver("old");
    assert_eq!(testing::metric_value(&metrics.render(true), by_receiver), 1);

    use_receiver("new");
    assert_eq!(by_kind(), [1; 3]);
    assert!(!metrics.render(true).contains(r#"receiver="old""#));
}

#[test]
fn every_sample_has_one_declared_family() {
    let text = render_metrics();
    let declared: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    let unique: BTreeSet<&str> = declared.iter().copied().collect();
    assert_eq!(declared.len(), unique.len());
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let name = line.split(['{', ' ']).next().unwrap();
        let family = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(name);
        assert!(unique.contains(family) || unique.contains(name), "{line}");
        assert!(
            line.rsplit(' ').next().unwrap().parse::<f64>().is_ok(),
            "{line}"
        );
    }
}

#[test]
fn certificate_expiration_is_exported() {
    let mut exposition = Exposition::default();
    let now = UNIX_EPOCH + Duration::from_secs(1_000);
    write_certificate(&mut exposition, now + Duration::from_secs(60), now);
    let text = exposition.finish();
    assert_has_line(&text, "tiercel_aggregator_certificate_expiry_seconds 60");
}
