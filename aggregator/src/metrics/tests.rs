//! Tests of the rendered metrics.

use super::Metrics;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use tiercel_api::testing::{self, FakeCluster};

use super::{Exposition, write_certificate};

fn rendered() -> String {
    let (directory, history) = testing::history(2);
    let path = directory.path().join("alerts.jsonl");
    let receivers = testing::receivers(&format!(
        "[{{name: audit, mode: notify, file: {{path: {}}}}}]",
        path.display()
    ));
    Metrics::fake(&FakeCluster::new(), history, receivers).render(true)
}

#[track_caller]
fn check(text: &str, line: &str) {
    assert!(
        text.lines().any(|found| found == line),
        "{line}\nis not in\n{text}"
    );
}

#[test]
fn events_match_falco_exporter_and_falcosidekick() {
    let text = rendered();
    check(&text, "# TYPE falco_events counter");
    check(
        &text,
        "falco_events{hostname=\"web-1\",k8s_ns_name=\"shop\",k8s_pod_name=\"web-1\",priority=\"4\",rule=\"Read sensitive file\",source=\"syscall\",tags=\",T1555,host,\"} 1",
    );
    check(
        &text,
        "falcosecurity_falcosidekick_falco_events_total{hostname=\"web-1\",k8s_ns_name=\"shop\",k8s_pod_name=\"web-2\",priority=\"4\",priority_raw=\"warning\",rule=\"Read sensitive file\",source=\"syscall\"} 1",
    );
}

#[test]
fn replicated_counters_are_exported() {
    let text = rendered();
    check(&text, "tiercel_aggregator_alerts_accepted_total 10");
    check(
        &text,
        "tiercel_aggregator_alert_outcomes_total{outcome=\"rate_limited\"} 2",
    );
    check(
        &text,
        "tiercel_aggregator_agent_alerts_dropped_total{reason=\"spool full\"} 5",
    );
    check(&text, "tiercel_aggregator_accounting_imbalance 0");
    check(&text, "tiercel_aggregator_agents{state=\"offline\"} 2");
    check(
        &text,
        "tiercel_aggregator_notifications_pending{receiver=\"audit\",state=\"pending\"} 1",
    );
    check(
        &text,
        "tiercel_aggregator_notifications_oldest_pending_timestamp_seconds{receiver=\"audit\"} 1795430000.5",
    );
}

#[test]
fn cluster_state_is_exported() {
    let text = rendered();
    check(&text, "tiercel_aggregator_raft_role{role=\"leader\"} 1");
    check(&text, "tiercel_aggregator_raft_role{role=\"follower\"} 0");
    check(&text, "tiercel_aggregator_raft_applied_index 41");
    check(&text, "tiercel_aggregator_raft_members{voter=\"true\"} 2");
    check(
        &text,
        "tiercel_aggregator_raft_match_index{member=\"2\"} 40",
    );
    check(
        &text,
        "tiercel_aggregator_raft_last_quorum_contact_seconds 0.25",
    );
    check(&text, "tiercel_aggregator_raft_leader_changes_total 1");
    check(&text, "tiercel_aggregator_disk_free_bytes 60");
    check(&text, "tiercel_aggregator_history_alerts 2");
    check(
        &text,
        "tiercel_aggregator_notification_attempts_total{receiver=\"audit\",kind=\"file\",outcome=\"delivered\"} 0",
    );
}

#[test]
fn families_are_declared_once_and_samples_belong_to_them() {
    let text = rendered();
    let declared: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    let unique: BTreeSet<&str> = declared.iter().copied().collect();
    assert_eq!(declared.len(), unique.len());
    for line in text.lines().filter(|line| !line.starts_with('#')) {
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
    check(
        &text,
        "tiercel_aggregator_certificate_expiration_timestamp_seconds 1060",
    );
    check(&text, "tiercel_aggregator_certificate_expiry_seconds 60");
}
