//! While the cluster is down, critical alerts go to the fallback output once each. Later the
//! cluster counts them under the same IDs.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Pki, Scope, Scratch, WebhookReceiver, metric_sum,
    missing_kernel_support, run_bounded, skip, wait_for,
};
use tiercel_tls::Role;

const LIMIT: Duration = Duration::from_secs(60);

const RULES: &str = "
- rule: Critical file read
  desc: Matches each read file.
  condition: evt.type in (open, openat) and fd.directory endswith /critical
  output: Critical file read | file=%fd.filename
  priority: CRITICAL
- rule: Other file read
  desc: The same with a lower priority.
  condition: evt.type in (open, openat) and fd.directory endswith /other
  output: Other file read | file=%fd.filename
  priority: ERROR
";

struct Setup {
    scope: Scope,
    scratch: Scratch,
    output: PathBuf,
}

impl Setup {
    fn read(&self, file: &str) {
        let path = self.scratch.write(file, "").unwrap();
        assert!(
            run_bounded(self.scope.command(Path::new("/bin/cat")).arg(path), LIMIT)
                .unwrap()
                .status
                .success()
        );
    }

    /// Returns file name and alert ID of each alert in the fallback output.
    fn alerts(&self) -> Vec<(String, String)> {
        let texts = [self.rotated(), self.output.clone()]
            .map(|path| std::fs::read_to_string(path).unwrap_or_default());
        let alerts = texts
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

    fn rotated(&self) -> PathBuf {
        self.output.with_extension("1")
    }

    fn wait_for_alerts(&self, count: usize, agent: &Agent) {
        let written = wait_for("alerts in the fallback output", LIMIT, || {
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

/// The only aggregator is killed before the agent starts. The agent writes a critical alert to its
/// fallback file if the alert is not acked within a second. `RULES` raise a critical alert for each
/// read in the directory `critical`, and a less severe one for each read in `other`.
#[test]
fn critical_alerts_go_to_fallback_output_while_cluster_is_down() {
    const TEST: &str = "critical_alerts_go_to_fallback_output_while_cluster_is_down";
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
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
        webhook: receiver.url(),
        rate_per_minute: 60,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    cluster.node_mut(0).kill().unwrap();

    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules,
        scope: scope.section(),
        uplink,
    };
    let fallback = json!({ "enabled": true, "path": output, "fallback_after": "1s" });
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["outputs"]["file"] = fallback
    });
    let mut agent = agent.unwrap();
    let setup = Setup {
        scope,
        scratch,
        output,
    };

    // Each read is an alert, but only the critical one goes to the fallback output. A restart of
    // the agent must not write it again. `wait_for_alerts` waits until the fallback output has this
    // many alerts, including those in its rotated file.
    setup.read("other/1");
    setup.read("critical/1");
    setup.wait_for_alerts(1, &agent);
    agent.terminate().unwrap();
    agent.restart().unwrap();

    // Rotate the output as logrotate does, whose SIGUSR1 must not end the agent. Then trigger
    // critical alerts, named `2`, `3` and so on, until the agent has opened a new file.
    std::fs::rename(&setup.output, setup.rotated()).unwrap();
    kill(
        Pid::from_raw(i32::try_from(agent.daemon().pid()).unwrap()),
        Signal::SIGUSR1,
    )
    .unwrap();
    let mut count = 1;
    while !setup.output.exists() {
        assert!(
            count < 10,
            "the file was not reopened{}",
            agent.daemon().log_tail()
        );
        count += 1;
        setup.read(&format!("critical/{count}"));
        setup.wait_for_alerts(count, &agent);
    }

    // The cluster returns and takes the spooled alerts. `written` has the file name and the ID of
    // each alert in the fallback output.
    cluster.node_mut(0).restart().unwrap();
    let acked = wait_for("the spool to be empty", LIMIT, || {
        let page = agent.metrics().ok()?;
        (metric_sum(&page, "tiercel_agent_spool_alerts_pending") == 0).then_some(page)
    });
    let page = acked.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));
    let written = setup.alerts();
    println!("fallback output: {written:?}");
    let files: Vec<_> = written.iter().map(|(file, _)| file.clone()).collect();
    assert_eq!(
        files,
        (1..=count).map(|file| file.to_string()).collect::<Vec<_>>(),
        "once each, in order"
    );
    assert_eq!(
        metric_sum(&page, "tiercel_agent_fallback_alerts_failed_total"),
        0
    );

    // The cluster has the same critical alerts as the fallback output.
    let counted = wait_for("the alerts in the history", LIMIT, || {
        let history = cluster.history(0).ok()?;
        let criticals = history
            .iter()
            .filter(|alert| alert["rule"] == "Critical file read");
        let counted: Vec<_> = criticals
            .map(|alert| (field(alert, "fd.filename"), text(&alert["id"])))
            .collect();
        (counted.len() >= written.len()).then_some(counted)
    });
    let counted = counted.unwrap();
    assert_eq!(
        counted.len(),
        written.len(),
        "the cluster counts each once: {counted:?}"
    );
    assert_eq!(
        counted.into_iter().collect::<BTreeMap<_, _>>(),
        written.into_iter().collect(),
        "under the same IDs"
    );
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
