//! Kills an agent as soon as its audit webhook has confirmed a batch, and then stops sending.

use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Pki, Scratch, free_address, metric_sum, post, wait_for,
};
use tiercel_tls::Role;

const EVENTS: usize = 1000;

const RULE: &str = "- {rule: Read, desc: d, source: k8s_audit, condition: ka.verb = get, output: read, priority: INFO}";

#[test]
fn confirmed_audit_events_survive_a_kill_and_silence_is_reported() {
    let scratch = Scratch::new("audit-log").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let webhook = free_address().unwrap();
    let unreachable_cluster = vec![free_address().unwrap()];
    let setup = AgentSetup {
        rules: vec![scratch.write("rules.yaml", RULE).unwrap()],
        scope: Value::Null,
        uplink: Some((
            unreachable_cluster,
            pki.issue(Role::Agent, "audit").unwrap(),
        )),
    };
    let mut agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["capture"] = json!({"source": "none"});
        config["kubernetes_audit"] = json!({"idle_timeout": "1s", "webhook": {"listen": webhook}});
    })
    .unwrap();

    let batch = vec![json!({"kind": "Event", "verb": "get"}); EVENTS];
    let (status, _) = post(webhook, "/k8s-audit", &batch.into()).unwrap();
    agent.kill().unwrap();
    assert_eq!(status, 200);

    agent.restart().unwrap();
    let degraded = r#"{component="kubernetes_audit",state="degraded"} 1"#;
    let metrics = wait_for("a degraded input", Duration::from_secs(30), || {
        agent.metrics().ok().filter(|text| text.contains(degraded))
    })
    .unwrap();
    let pending = metric_sum(&metrics, "tiercel_agent_spool_alerts_pending");
    let new = metric_sum(&metrics, "tiercel_agent_alerts_spooled_total");
    assert_eq!(pending - new, EVENTS as u64);
}
