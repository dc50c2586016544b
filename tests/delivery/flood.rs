//! While a process causes alerts without pause, critical alerts and heartbeats still reach the
//! cluster.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Daemon, Pki, Scope, Scratch, WebhookReceiver, get,
    metric_sum, missing_kernel_support, skip, watch_for,
};
use tiercel_tls::Role;

/// The time after which the cluster reports an agent as offline.
const LIMIT: Duration = Duration::from_secs(60);

/// Between critical alerts, so that they stay below the rate limit.
const PAUSE: Duration = Duration::from_millis(200);

const RULES: &str = "
- {rule: Cheap, desc: test, condition: evt.type = openat and fd.name = /dev/zero, output: Cheap, priority: NOTICE}
- rule: Urgent
  desc: Each command is a new finding.
  condition: evt.type = execve and proc.args startswith urgent
  output: Urgent | command=%proc.cmdline
  priority: CRITICAL
";

const FLOOD: &str =
    "import os, signal\nsignal.alarm(180)\nwhile True: os.close(os.open('/dev/zero', 0))";

#[test]
fn critical_alerts_and_heartbeats_arrive_during_a_flood() {
    if let Some(why) = missing_kernel_support() {
        return skip("critical_alerts_and_heartbeats_arrive_during_a_flood", &why);
    }
    let scratch = Scratch::new("flood").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook: receiver.url(),
        rate_per_minute: 6_000,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let mut agent = start_agent(&scratch, &cluster, &pki);

    // The agent's page `/rules` contains the digest of its active rules.
    let rules = || get(agent.status(), "/rules").unwrap().1;
    let old_rules = rules();
    // This returns the digest of the rules that the agent has sent in its latest heartbeat.
    let digest = || {
        Some(
            cluster.get(0, "/api/v1/agents").ok()?["agents"][0]["rules_sha256"]
                .as_str()?
                .to_owned(),
        )
    };

    // A program opens a file in an endless loop, and each open is an alert of low priority.
    let mut flood = Daemon::start(
        "flood",
        Path::new("python3"),
        &["-c", FLOOD],
        scratch.path(),
    )
    .unwrap();
    let started = Instant::now();
    let count = |name: &str| {
        metric_sum(
            &agent.metrics().unwrap(),
            &format!("tiercel_agent_{name}_total"),
        )
    };
    watch_for("the flood", LIMIT, || {
        (count("alerts") > 5_000).then_some(())
    })
    .unwrap();

    // Change the rules, so that a heartbeat with the new digest must have been made during the
    // flood.
    scratch
        .write("rules.yaml", &RULES.replace("NOTICE", "WARNING"))
        .unwrap();

    // Until that heartbeat arrives, trigger critical alerts: `delay_of_critical_alert` causes one
    // with a new number, and waits until it reaches the webhook. The new digest is the one that
    // `/rules` contains now, but did not contain before.
    let mut delays = Vec::new();
    let heartbeat = watch_for("the next heartbeat", LIMIT, || {
        delays.push(delay_of_critical_alert(delays.len(), &receiver));
        std::thread::sleep(PAUSE);
        digest().filter(|digest| !old_rules.contains(digest) && rules().contains(digest))
    });
    heartbeat.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));
    assert!(flood.is_running());
    assert!(count("events_dropped") > 0, "the agent has kept up");

    // The delays are only printed.
    delays.sort_unstable();
    let [alerts, acked, dropped] = ["alerts", "alerts_acked", "events_dropped"].map(count);
    println!(
        "flood of {:.1?}: {alerts} alerts, {acked} acked, {dropped} events dropped",
        started.elapsed()
    );
    let (median, longest) = (delays[delays.len() / 2], delays[delays.len() - 1]);
    println!(
        "{} critical alerts, from exec to webhook: median {median:.2?}, at most {longest:.2?}",
        delays.len()
    );
    // A clean shutdown would wait for the acks of the flood.
    agent.kill().unwrap();
    cluster.node_mut(0).kill().unwrap();
}

fn start_agent(scratch: &Scratch, cluster: &Cluster, pki: &Pki) -> Agent {
    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules,
        scope: Scope::ProcessTree.section(),
        uplink,
    };
    let change = |config: &mut Value| {
        config["rules"]["watch"] = true.into();
        config["outputs"] = json!({ "stdout": { "enabled": false } });

        // Events are evaluated in their order, so a critical event waits for the content of the ring
        // buffer and for 16 batches of the same size. With the default size, these are 100,000 events,
        // for which an agent without optimization needs between ten seconds and over a minute.
        config["capture"]["ring_buffer_size"] = "32KiB".into();
    };
    Agent::start_with(&scratch.join("agent"), &setup, change).unwrap()
}

fn delay_of_critical_alert(number: usize, receiver: &WebhookReceiver) -> Duration {
    let (argument, started) = (format!("urgent-{number}-"), Instant::now());
    assert!(
        std::process::Command::new("true")
            .arg(&argument)
            .status()
            .unwrap()
            .success()
    );
    let is_notified = || {
        receiver
            .deliveries()
            .iter()
            .any(|delivery| delivery.body.to_string().contains(&argument))
    };
    watch_for(&argument, LIMIT, || {
        is_notified().then(|| started.elapsed())
    })
    .unwrap()
}
