//! Pushes of rule bundles. tests/delivery/rule_bundles.rs has the tests with real agents.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use tiercel_proto::bundle::SigningKey;
use tiercel_proto::v1;
use tiercel_state::{BundleChange, BundleReport, BundleResult};

use super::*;

/// Pushes a bundle with the rule `First`. Returns the text of the response as an error if it is refused.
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
    let (status, response) = answer(server.admin().post(url).json(&body)).await;
    if status.is_success() {
        Ok(())
    } else {
        Err(response.to_string())
    }
}

/// The version of an agent's bundle is committed at once, but the digest of its rules only with
/// the next batch of heartbeats.
#[tokio::test]
async fn rules_that_a_bundle_has_just_replaced_are_no_loss() {
    let server = TestServer::with_alerts(0);
    let report = async |action| {
        let agent = Author::new(AuthorKind::Agent, "web-1");
        let applied = server.cluster.apply_user_action(agent, action).await;
        applied.unwrap().unwrap();
    };
    push(&server, 1, "old").await.unwrap();

    // An agent joins with a rule from its own files, which another push would remove.
    let own_rules = rule_set("own", &[("Local", 1, "a")]);
    report(UserAction::StoreRules(own_rules)).await;
    let heartbeat = heartbeats(&[("web-1", "own")]);
    server.cluster.state.lock().unwrap().apply(heartbeat);
    let has_version = |active| {
        UserAction::ChangeBundles(BundleChange::Report(BundleReport {
            active,
            assigned: 1,
            result: BundleResult::Pending,
        }))
    };
    report(has_version(0)).await;
    let refusal = push(&server, 2, "new").await.unwrap_err();
    assert!(refusal.contains("rules: Local"), "{refusal}");

    // The agent has taken version 1, but its last heartbeat still describes its own files.
    report(has_version(1)).await;
    push(&server, 2, "new").await.unwrap();
}
