//! A password on a command line must not leak into outputs, the spool, the history or
//! notifications.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scope, Scratch, WebhookReceiver,
    missing_kernel_support, skip, wait_for,
};
use tiercel_tls::Role;

const TIMEOUT: Duration = Duration::from_secs(60);

const PASSWORD: &str = "planted-7Hq2";

/// The condition matches part of the password, so an alert proves that rules see the command line
/// before it is redacted.
const RULES: &str = "
- rule: Upload
  desc: d
  condition: evt.type = execve and proc.name = curl and proc.args contains 7Hq2
  output: o %proc.cmdline %proc.args %proc.pcmdline
  priority: WARNING
";

/// Returns the files under `directory` that contain `text`, one per line.
fn files_with(text: &str, directory: &Path) -> String {
    let mut grep = Command::new("grep");
    grep.args([
        "--recursive",
        "--files-with-matches",
        "--fixed-strings",
        text,
    ]);
    let output = grep
        .arg(directory)
        .output()
        .expect("grep should be installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn password_in_a_command_is_masked_everywhere() {
    if let Some(reason) = missing_kernel_support() {
        return skip("password_in_a_command_is_masked_everywhere", &reason);
    }
    let scratch = Scratch::new("redaction").unwrap();
    let scope = Scope::create("redaction").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();

    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let hosts = [Host::loopback()];
    let cluster = Cluster::start_on(&hosts, scratch.path(), &pki, &setup, &json!({})).unwrap();
    let identity = pki.issue(Role::Agent, "web-1").unwrap();
    let setup = AgentSetup {
        rules: vec![scratch.write("rules.yaml", RULES).unwrap()],
        scope: scope.config_section(),
        uplink: Some((cluster.ingest_addresses(), identity)),
    };
    let agent = Agent::start(&scratch.join("agent"), &setup).unwrap();

    // The password appears on the command lines of both curl and its parent.
    let script = format!("curl -s -u deploy:{PASSWORD} file:///dev/null; true");
    let mut shell = scope.command(Path::new("sh"));
    assert!(shell.args(["-c", &script]).status().unwrap().success());

    let masked = "curl -s -u deploy:*** file:///dev/null";
    let history = || Value::from(cluster.history(0).unwrap_or_default()).to_string();
    let output = || Value::from(agent.alerts()).to_string();
    let notifications = || {
        let deliveries = receiver.deliveries().into_iter();
        Value::from_iter(deliveries.map(|delivery| delivery.body)).to_string()
    };
    let destinations: [(&str, &dyn Fn() -> String); 3] = [
        ("the history", &history),
        ("the output", &output),
        ("a notification", &notifications),
    ];
    for (destination, read) in destinations {
        let text_with_alert = || Some(read()).filter(|text| text.contains(masked));
        let text = wait_for(destination, TIMEOUT, text_with_alert).unwrap();
        assert!(!text.contains(PASSWORD), "{destination}: {text}");
    }

    // Search the files on disk too: the spool, the Raft log, and the agent and aggregator logs.
    assert!(files_with(masked, scratch.path()).contains("spool"));
    assert_eq!(files_with(PASSWORD, scratch.path()), "");
}
