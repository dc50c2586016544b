//! Uses Schemathesis to send valid and invalid requests to the routes in the OpenAPI document.

use std::process::Command;

use serde_json::json;
use tiercel_tests::harness::{Cluster, ClusterSetup, Pki, Scratch, WebhookReceiver, skip, tool};
use tiercel_tls::Role;

/// Schemathesis options. `/api/v1/stream` is excluded because it streams forever. Set
/// `TIERCEL_SCHEMATHESIS` to add options, such as `--max-examples 500 --seed 7`.
const OPTIONS: &str = "--checks not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance \
    --phases fuzzing --seed 1 --suppress-health-check all --request-timeout 60 --no-shrink \
    --warnings off --exclude-path /api/v1/stream";

#[test]
fn responses_match_openapi_spec() {
    check_each_route(3);
}

#[test]
fn extended_fuzzing_finds_no_spec_violations() {
    check_each_route(10);
}

/// Sends up to `requests_max` generated requests to each route.
fn check_each_route(requests_max: u32) {
    let Some(schemathesis) = tool("schemathesis") else {
        return skip(
            "OpenAPI conformance tests",
            "Schemathesis is not installed; run `make setup`",
        );
    };
    let scratch = Scratch::new("openapi").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let alert = json!({ "rule": "Shell", "priority": "Error", "output": "sh", "output_fields": { "proc.name": "sh" } });
    assert_eq!(cluster.post_alert(0, &alert).unwrap(), 200);
    std::fs::write(
        scratch.join("openapi.json"),
        cluster.fetch(0, "/api/v1/openapi.json").unwrap(),
    )
    .unwrap();

    // Schemathesis generates requests from the OpenAPI document, and fails if a response does not
    // match the document or is a server error.
    let admin = pki.issue(Role::Client, "fuzzer").unwrap();
    let mut command = Command::new(schemathesis);
    command.args([
        "run",
        "openapi.json",
        "--url",
        &format!("https://{}", cluster.api_addresses()[0]),
    ]);
    command.arg("--tls-verify").arg(admin.ca);
    command
        .arg("--request-cert")
        .arg(admin.certificate)
        .arg("--request-cert-key")
        .arg(admin.key);
    let extra_options = std::env::var("TIERCEL_SCHEMATHESIS").unwrap_or_default();
    command
        .args(OPTIONS.split_whitespace())
        .args(["--max-examples", &requests_max.to_string()])
        .args(extra_options.split_whitespace());
    assert!(
        command
            .current_dir(scratch.path())
            .status()
            .unwrap()
            .success(),
        "{}",
        cluster.member(0).daemon().log_tail()
    );
}
