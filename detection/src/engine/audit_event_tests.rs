//! Engine tests for Kubernetes audit events.

use serde_json::json;
use tiercel_alert::{FieldValue, Timestamp};

use super::tests::context;
use super::*;
use crate::rule::{LoadOptions, RuleFile};

const RULES: &str = "
- rule: Any syscall
  desc: d
  condition: evt.num > 0
  output: must not match audit events
  priority: INFO
- rule: Privileged pod
  desc: d
  condition: ka.verb = create and ka.req.pod.containers.privileged intersects (true)
  output: pod=%ka.resp.name images=%ka.req.pod.containers.image missing=%ka.target.subresource
  priority: WARNING
  source: k8s_audit
  tags: [k8s]
- rule: Any request
  desc: d
  condition: jevt.rawtime exists
  output: verb=%jevt.value[/verb]
  priority: INFO
  source: k8s_audit
";

fn engine(matching: Matching) -> Engine {
    engine_with_rules(RULES, matching)
}

fn engine_with_rules(text: &str, matching: Matching) -> Engine {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: text.into(),
    }];
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            matching,
            ..LoadOptions::default()
        },
    );
    assert!(report.is_ok(), "{report}");
    Engine::new(rules, context())
}

fn privileged_pod_event() -> AuditEvent {
    let value = json!({
        "auditID": "1", "verb": "create", "responseObject": {"metadata": {"name": "web"}},
        "requestObject": {"spec": {"containers": [{"image": "nginx", "securityContext": {"privileged": true}}]}},
    });
    AuditEvent {
        number: 1,
        time: Timestamp(1_000_000_000),
        value,
    }
}

#[test]
fn padded_dry_run_counts_as_a_write() {
    let rules = [
        include_str!("../../rules/00-lists-macros.yaml"),
        include_str!("../../rules/kubernetes_audit.yaml"),
    ];
    let mut engine = engine_with_rules(&rules.concat(), Matching::First);
    let mut event = privileged_pod_event();
    event.value["stage"] = json!("ResponseComplete");
    event.value["responseStatus"] = json!({"code": 201});
    event.value["objectRef"] = json!({"resource": "pods"});
    event.value["responseObject"] = event.value["requestObject"].clone();

    for (padding, expected) in [(0, None), (10_000, Some("Privileged pod created"))] {
        let uri = format!("/api/v1/pods?dryRun=All{}", "&a".repeat(padding));
        event.value["requestURI"] = json!(uri);
        let mut alerts = Vec::new();
        engine.evaluate_audit_event(&event, event.time, &mut alerts);
        assert_eq!(alerts.first().map(|alert| &*alert.rule), expected);
    }
}

#[test]
fn alert_for_a_truncated_event_is_flagged() {
    let mut engine = engine(Matching::First);
    let mut event = privileged_pod_event();
    let mut alerts = Vec::new();
    engine.evaluate_audit_event(&event, event.time, &mut alerts);
    event.value["annotations"] = json!({"audit.k8s.io/truncated": "true"});
    engine.evaluate_audit_event(&event, event.time, &mut alerts);

    let flags: Vec<_> = alerts
        .iter()
        .map(|alert| alert.field("ka.truncated"))
        .collect();
    assert_eq!(flags, [None, Some(&FieldValue::Bool(true))]);
}

#[test]
fn audit_events_only_match_audit_rules() {
    let mut alerts = Vec::new();
    engine(Matching::First).evaluate_audit_event(
        &privileged_pod_event(),
        privileged_pod_event().time,
        &mut alerts,
    );
    let [alert] = alerts.as_slice() else {
        panic!("{alerts:?}")
    };
    assert_eq!(
        &*alert.output,
        "00:00:01.000000000: Warning pod=web images=(nginx) missing=<NA>"
    );
    assert_eq!((&*alert.source, &*alert.hostname), ("k8s_audit", "vm"));
    assert_eq!(
        alert.field("evt.time"),
        Some(&FieldValue::Unsigned(1_000_000_000))
    );
    assert_eq!(
        alert.field("ka.target.subresource"),
        Some(&FieldValue::Missing)
    );
}

#[test]
fn all_matching_audit_rules_fire() {
    let mut alerts = Vec::new();
    engine(Matching::All).evaluate_audit_event(
        &privileged_pod_event(),
        privileged_pod_event().time,
        &mut alerts,
    );
    let rules: Vec<_> = alerts.iter().map(|alert| &*alert.rule).collect();
    assert_eq!(rules, ["Privileged pod", "Any request"]);
}

#[test]
fn field_map_with_audit_fields_is_an_audit_event() {
    let mut alerts = Vec::new();
    let fields = FieldMap::parse(r#"{"jevt.rawtime": "5", "jevt.value[/verb]": "get"}"#).unwrap();
    engine(Matching::All).evaluate_fields(&fields, &mut alerts);
    let outputs: Vec<_> = alerts.iter().map(|alert| &*alert.output).collect();
    assert_eq!(outputs, ["00:00:00.000000000: Informational verb=get"]);
}

#[test]
fn future_timestamp_does_not_freeze_correlation_clock() {
    const SECOND: u64 = 1_000_000_000;
    // The correlation raises an alert for two events within 10 seconds.
    let text = "- {correlation: c, desc: d, output: o, priority: INFO, source: k8s_audit, within: 10s, by: [],
        steps: [{condition: ka.verb = create, count: 2}]}";
    let (rules, _) = RuleSet::load(
        &[RuleFile {
            name: "c.yaml".into(),
            text: text.into(),
        }],
        &LoadOptions::default(),
    );
    let mut engine = Engine::new(rules, context());

    // Each pair is the event's timestamp and the agent's clock, in seconds. The first event claims
    // to be from the future. If the correlation trusted that time, all later events would seem
    // simultaneous. Only the last two events are really within 10 seconds of each other.
    let alerts = [(1_000_000, 0), (20, 20), (40, 40), (41, 41)].map(|(time, now)| {
        let mut alerts = Vec::new();
        engine.evaluate_audit_event(
            &AuditEvent {
                time: Timestamp(time * SECOND),
                ..privileged_pod_event()
            },
            Timestamp(now * SECOND),
            &mut alerts,
        );
        alerts.len()
    });
    assert_eq!(alerts, [0, 0, 0, 1]);
}
