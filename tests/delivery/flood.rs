//! Critical alerts and heartbeats still reach the cluster while a process floods the agent with
//! alerts.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Daemon, Pki, Scope, Scratch, WebhookReceiver, get,
    metric_sum, missing_kernel_support, skip, watch_for,
};
use tiercel_tls::Role;

/// Matches how long the cluster waits before reporting an agent as offline.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps critical alerts under the rate limit.
const CRITICAL_ALERT_INTERVAL: Duration = Duration::from_millis(200);

const RULES: &str = "
- {rule: Cheap, desc: test, condition: evt.type = openat and fd.name = /dev/zero, output: Cheap, priority: NOTICE}
- rule: Urgent
  desc: Each command is a new finding.
  condition: evt.type = execve and proc.args startswith urgent
  output: Urgent | command=%proc.cmdline
  priority: CRITICAL
";

const FLOOD_SCRIPT: &str =
    "import os, signal\nsignal.alarm(180)\nwhile True: os.close(os.open('/dev/zero', 0))";

#[test]
fn critical_alerts_and_heartbeats_arrive_during_a_flood() {
    if let Some(reason) = missing_kernel_support() {
        return skip(
            "critical_alerts_and_heartbeats_arrive_during_a_flood",
            &reason,
        );
    }
    let scratch = Scratch::new("flood").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 6_000,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let mut agent = start_agent(&scratch, &cluster, &pki);

    // The agent's `/rules` page includes the digest of its active rules.
    let rules = || get(agent.status_address(), "/rules").unwrap().1;
    let old_rules = rules();
    let heartbeat_digest = || {
        Some(
            cluster.get(0, "/api/v1/agents").ok()?["agents"][0]["rules_sha256"]
                .as_str()?
                .to_owned(),
        )
    };

    // Open a file in a tight loop. Each open triggers a low-priority alert.
    let mut flood = Daemon::start(
        "flood",
        Path::new("python3"),
        &["-c", FLOOD_SCRIPT],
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
    watch_for("the flood", TIMEOUT, || {
        (count("alerts") > 5_000).then_some(())
    })
    .unwrap();

    // Change the rules. Heartbeats carry the rules digest, so a heartbeat with the new digest must
    // have been sent during the flood.
    scratch
        .write("rules.yaml", &RULES.replace("NOTICE", "WARNING"))
        .unwrap();

    // Keep triggering critical alerts until a heartbeat with the new digest arrives.
    let mut latencies = Vec::new();
    let heartbeat = watch_for("the next heartbeat", TIMEOUT, || {
        latencies.push(measure_critical_alert_latency(latencies.len(), &receiver));
        std::thread::sleep(CRITICAL_ALERT_INTERVAL);
        heartbeat_digest().filter(|digest| !old_rules.contains(digest) && rules().contains(digest))
    });
    heartbeat.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));
    assert!(flood.is_running());
    assert!(
        count("events_dropped") > 0,
        "the flood should overload the agent"
    );

    // The latencies are printed for information and aren't checked.
    latencies.sort_unstable();
    let [alerts, acked, dropped] = ["alerts", "alerts_acked", "events_dropped"].map(count);
    println!(
        "flooded for {:.1?}: {alerts} alerts, {acked} acked, {dropped} events dropped",
        started.elapsed()
    );
    let (median, longest) = (
        latencies[latencies.len() / 2],
        latencies[latencies.len() - 1],
    );
    println!(
        "{} critical alerts, exec-to-webhook latency: median {median:.2?}, max {longest:.2?}",
        latencies.len()
    );
    // A clean shutdown would wait for the whole backlog to be acked.
    agent.kill().unwrap();
    cluster.member_mut(0).kill().unwrap();
}

fn start_agent(scratch: &Scratch, cluster: &Cluster, pki: &Pki) -> Agent {
    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules,
        scope: Scope::ProcessTree.config_section(),
        uplink,
    };
    let configure = |config: &mut Value| {
        config["rules"]["watch"] = true.into();
        config["outputs"] = json!({ "stdout": { "enabled": false } });

        // Shrink the ring buffer. Events are evaluated in order, so a critical event queues behind
        // a full ring buffer plus 16 batches, each as large as the buffer. At the default size, the
        // backlog is 100,000 events. A debug build takes anywhere from ten seconds to over a minute
        // to evaluate that many.
        config["capture"]["ring_buffer_size"] = "32KiB".into();
    };
    Agent::start_with(&scratch.join("agent"), &setup, configure).unwrap()
}

fn measure_critical_alert_latency(number: usize, receiver: &WebhookReceiver) -> Duration {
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
    watch_for(&argument, TIMEOUT, || {
        is_notified().then(|| started.elapsed())
    })
    .unwrap()
}
