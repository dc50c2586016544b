//! Tests for pushing rule bundles. See tests/delivery/rule_bundles.rs for tests with real agents.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use tiercel_proto::bundle::SigningKey;
use tiercel_proto::v1;
use tiercel_state::{BundleChange, BundleReport, BundleResult};

use super::agents::{heartbeats, rule_set};
use super::*;

/// Pushes a bundle with a single rule. If the push is rejected, returns the response body as the
/// error.
async fn push(server: &TestServer, version: u64, output: &str) -> Result<(), String> {
    let text = format!(
        "- {{rule: First, desc: d, condition: evt.type = execve, output: {output}, priority: INFO}}"
    );
    let name = "a.yaml".to_owned();
    let key = SigningKey::from_pem(&SigningKey::generate_pem()).unwrap();
    let bundle = v1::Bundle {
        version,
        files: vec![v1::BundleFile { name, text }],
        ..v1::Bundle::default()
    };
    let signed = key.sign(bundle).unwrap();

    let body = json!({
        "content": BASE64_STANDARD.encode(signed.content),
        "signature": BASE64_STANDARD.encode(signed.signature),
    });
    let url = format!("{}/api/v1/rule-bundles", server.url);
    let (status, response) = fetch_json(server.admin().post(url).json(&body)).await;
    if status.is_success() {
        Ok(())
    } else {
        Err(response.to_string())
    }
}

/// An agent's bundle version is committed immediately, but its rules digest lags until the next
/// batch of heartbeats.
#[tokio::test]
async fn stale_rules_digest_does_not_block_push() {
    let server = TestServer::with_alerts(0);
    let apply_as_agent = async |action| {
        let agent = Author::new(AuthorKind::Agent, "web-1");
        let result = server.cluster.apply_user_action(agent, action).await;
        result.unwrap().unwrap();
    };
    push(&server, 1, "old").await.unwrap();

    // An agent joins with a local rule that the next push would remove.
    let local_rules = rule_set("local", &[("Local", 1, "a")]);
    apply_as_agent(UserAction::StoreRules(local_rules)).await;
    let heartbeat = heartbeats(&[("web-1", "local")]);
    server.cluster.state.lock().unwrap().apply(heartbeat);
    let version_report = |active| {
        UserAction::ChangeBundles(BundleChange::Report(BundleReport {
            active,
            assigned: 1,
            result: BundleResult::Pending,
        }))
    };
    apply_as_agent(version_report(0)).await;
    let error = push(&server, 2, "new").await.unwrap_err();
    assert!(error.contains("rules: Local"), "{error}");

    // The agent has activated version 1, but its last heartbeat still reports its local rules.
    apply_as_agent(version_report(1)).await;
    push(&server, 2, "new").await.unwrap();
}
