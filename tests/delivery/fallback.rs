//! While the cluster is down, each critical alert is written to the fallback output once. When the
//! cluster recovers, it counts those alerts under the same IDs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Pki, Scope, Scratch, WebhookReceiver, metric_sum,
    missing_kernel_support, run_with_timeout, skip, wait_for,
};
use tiercel_tls::Role;

const TIMEOUT: Duration = Duration::from_secs(60);

const RULES: &str = "
- rule: Critical file read
  desc: Matches reads in the critical directory.
  condition: evt.type in (open, openat) and fd.directory endswith /critical
  output: Critical file read | file=%fd.filename
  priority: CRITICAL
- rule: Other file read
  desc: Matches reads in the other directory, at a lower priority.
  condition: evt.type in (open, openat) and fd.directory endswith /other
  output: Other file read | file=%fd.filename
  priority: ERROR
";

struct Fixture {
    scope: Scope,
    scratch: Scratch,
    output: PathBuf,
}

impl Fixture {
    fn trigger_alert(&self, file: &str) {
        let path = self.scratch.write(file, "").unwrap();
        assert!(
            run_with_timeout(self.scope.command(Path::new("/bin/cat")).arg(path), TIMEOUT)
                .unwrap()
                .status
                .success()
        );
    }

    /// Returns the `fd.filename` field and ID of each syscall alert in the fallback output. Reads
    /// both the current output file and the rotated one.
    fn alerts(&self) -> Vec<(String, String)> {
        let contents = [self.rotated_output(), self.output.clone()]
            .map(|path| std::fs::read_to_string(path).unwrap_or_default());
        let alerts = contents
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| serde_json::from_str(line).ok());
        let alerts = alerts.filter(|alert: &Value| alert["source"] == "syscall");
        alerts
            .map(|alert| {
                (
                    field(&alert, "fd.filename"),
                    field(&alert, "tiercel.alert_id"),
                )
            })
            .collect()
    }

    fn rotated_output(&self) -> PathBuf {
        self.output.with_extension("1")
    }

    fn wait_for_alerts(&self, count: usize, agent: &Agent) {
        let written = wait_for("alerts in the fallback output", TIMEOUT, || {
            (self.alerts().len() >= count).then_some(())
        });
        written.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));
    }
}

fn field(alert: &Value, name: &str) -> String {
    alert["output_fields"][name]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

/// The only aggregator is killed before the agent starts, so no alert is acked within the
/// one-second fallback timeout.
#[test]
fn critical_alerts_go_to_fallback_output_while_cluster_is_down() {
    const TEST: &str = "critical_alerts_go_to_fallback_output_while_cluster_is_down";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let scratch = Scratch::new("fallback").unwrap();
    let scope = Scope::create("fallback").unwrap();
    let output = scratch.join("fallback.jsonl");
    for directory in ["critical", "other"] {
        std::fs::create_dir(scratch.join(directory)).unwrap();
    }
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    cluster.member_mut(0).kill().unwrap();

    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules,
        scope: scope.config_section(),
        uplink,
    };
    let fallback = json!({ "enabled": true, "path": output, "fallback_after": "1s" });
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["outputs"]["file"] = fallback
    });
    let mut agent = agent.unwrap();
    let fixture = Fixture {
        scope,
        scratch,
        output,
    };

    // Both reads trigger an alert, but only the critical alert goes to the fallback output. The
    // agent must not write it again after a restart.
    fixture.trigger_alert("other/1");
    fixture.trigger_alert("critical/1");
    fixture.wait_for_alerts(1, &agent);
    agent.terminate().unwrap();
    agent.restart().unwrap();

    // Rotate the output the way logrotate does. SIGUSR1 must not kill the agent. Keep triggering
    // critical alerts until the agent reopens the file.
    std::fs::rename(&fixture.output, fixture.rotated_output()).unwrap();
    kill(
        Pid::from_raw(i32::try_from(agent.daemon().pid()).unwrap()),
        Signal::SIGUSR1,
    )
    .unwrap();
    let mut count = 1;
    while !fixture.output.exists() {
        assert!(
            count < 10,
            "the file was not reopened{}",
            agent.daemon().log_tail()
        );
        count += 1;
        fixture.trigger_alert(&format!("critical/{count}"));
        fixture.wait_for_alerts(count, &agent);
    }

    // Bring the cluster back and let the spool drain.
    cluster.member_mut(0).restart().unwrap();
    let acked = wait_for("the spool to be empty", TIMEOUT, || {
        let metrics = agent.metrics().ok()?;
        (metric_sum(&metrics, "tiercel_agent_spool_alerts_pending") == 0).then_some(metrics)
    });
    let metrics = acked.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));
    let fallback_alerts = fixture.alerts();
    println!("fallback output: {fallback_alerts:?}");
    let files: Vec<_> = fallback_alerts
        .iter()
        .map(|(file, _)| file.clone())
        .collect();
    assert_eq!(
        files,
        (1..=count).map(|file| file.to_string()).collect::<Vec<_>>(),
        "each alert should be written once, in order"
    );
    assert_eq!(
        metric_sum(&metrics, "tiercel_agent_fallback_alerts_failed_total"),
        0
    );

    // The cluster has the same critical alerts as the fallback output.
    let cluster_alerts = wait_for("the alerts in the history", TIMEOUT, || {
        let history = cluster.history(0).ok()?;
        let critical_alerts = history
            .iter()
            .filter(|alert| alert["rule"] == "Critical file read");
        let alerts: Vec<_> = critical_alerts
            .map(|alert| (field(alert, "fd.filename"), text(&alert["id"])))
            .collect();
        (alerts.len() >= fallback_alerts.len()).then_some(alerts)
    });
    let cluster_alerts = cluster_alerts.unwrap();
    assert_eq!(
        cluster_alerts.len(),
        fallback_alerts.len(),
        "the cluster should count each alert once: {cluster_alerts:?}"
    );
    assert_eq!(
        cluster_alerts.into_iter().collect::<BTreeMap<_, _>>(),
        fallback_alerts.into_iter().collect(),
        "the alert IDs should match"
    );
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
