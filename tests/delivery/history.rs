//! Every member answers for every acked alert, or says what it lacks: real aggregators with damaged
//! and stalled disks.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, binary, run_bounded, wait_for,
    wait_for_success,
};
use tiercel_tls::Role;

const LIMIT: Duration = Duration::from_secs(60);

struct Members {
    cluster: Cluster,
    _receiver: WebhookReceiver,
    scratch: Scratch,
}

impl Members {
    fn start(name: &str, members: u64, settings: impl FnOnce(&Scratch) -> Value) -> Self {
        let scratch = Scratch::new(name).unwrap();
        let receiver = WebhookReceiver::start().unwrap();
        let setup = ClusterSetup {
            members,
            webhook: receiver.url(),
            rate_per_minute: 60,
        };
        let hosts: Vec<_> = (0..members).map(|_| Host::loopback()).collect();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        pki.issue(Role::Client, "ada").unwrap();
        let cluster =
            Cluster::start_on(&hosts, scratch.path(), &pki, &setup, &settings(&scratch)).unwrap();
        Self {
            cluster,
            _receiver: receiver,
            scratch,
        }
    }

    fn post_alerts(&self, member: usize, numbers: Range<usize>, bytes: usize) {
        for number in numbers {
            let fields = json!({"number": number, "evt.time": "x".repeat(bytes)});
            let alert = json!({"rule": "Test", "priority": "Notice", "output": "test", "output_fields": fields});
            wait_for("an ack", LIMIT, || {
                self.cluster
                    .post_alert(member, &alert)
                    .ok()
                    .filter(|status| *status < 300)
            })
            .unwrap();
        }
    }

    /// Returns what `tiercelctl` warns about within three seconds.
    fn warnings(&self, arguments: &str) -> String {
        let server = format!("--server=https://{}", self.cluster.api_addresses()[0]);
        let mut ctl = Command::new("timeout");
        ctl.arg("3")
            .arg(binary("tiercelctl").unwrap())
            .arg(server)
            .current_dir(self.scratch.join("pki"));
        ctl.args([
            "--ca=ca.pem",
            "--cert=client-ada.pem",
            "--key=client-ada.key",
        ])
        .args(arguments.split(' '));
        String::from_utf8(run_bounded(&mut ctl, LIMIT).unwrap().stderr).unwrap()
    }

    /// Returns the number of test alerts that a member finds, and what it says that it lacks.
    fn find(&self, member: usize) -> anyhow::Result<(u64, Value)> {
        let facets = self
            .cluster
            .get(member, "/api/v1/facets?field=rule&condition=rule%3DTest")?;
        Ok((facets["alerts"].as_u64().unwrap(), facets["reason"].clone()))
    }

    fn wait_for_all(&self, member: usize, alerts: u64) {
        let has_all = || {
            let (found, status) = (
                self.find(member)?,
                self.cluster.get(member, "/api/v1/status")?,
            );
            ensure!(found == (alerts, Value::Null), "{found:?}");
            let is_bad = |it: &&Value| {
                it["name"].as_str().unwrap().starts_with("history") && it["state"] != "ok"
            };
            ensure!(
                !status["components"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(|it| is_bad(&it)),
                "{}",
                status["components"]
            );
            Ok(())
        };
        wait_for_success("all alerts", LIMIT, has_all).unwrap();
    }

    /// Writes a snapshot, so that the log is not applied again, and changes the last byte of each
    /// segment.
    fn damage(&self, member: usize) {
        self.cluster
            .post(member, "/api/v1/cluster/snapshot", &json!({}))
            .unwrap();
        for file in fs::read_dir(self.cluster.node(member).data().join("history")).unwrap() {
            let path = file.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn damaged_segment_is_found_without_a_search_and_copied_again() {
    let member_count = 3;
    let members = Members::start(
        "damaged-segment",
        member_count,
        |_| json!({"cluster": {"checksum_interval": "1s"}}),
    );

    // Post 50 alerts of the rule `Test` to member 0, which replicates them.
    let padding_bytes = 10;
    members.post_alerts(0, 0..50, padding_bytes);

    // Damage the 50 alerts on one member after the other: `damage` flips a bit in each file of its
    // history. No search runs before the repair, so only the periodic checksums can find the
    // damage. The member must then copy all 50 alerts from the others.
    for member in 0..3 {
        members.wait_for_all(member, 50);
        members.damage(member);
        let log = || members.cluster.node(member).daemon().log();
        wait_for("the repair", LIMIT, || {
            log().contains("history is complete again").then_some(())
        })
        .unwrap();
        assert_eq!(
            members
                .cluster
                .history(member)
                .unwrap()
                .iter()
                .filter(|it| it["rule"] == "Test")
                .count(),
            50
        );
    }
}

#[test]
fn follower_whose_history_stalls_for_a_minute_says_so_and_loses_nothing() {
    let member_count = 3;
    let no_settings = |_: &Scratch| Value::Null;
    let members = Members::start("stalled-history", member_count, no_settings);
    let leader = members.cluster.wait_for_leader(LIMIT).unwrap();
    let follower = (leader + 1) % 3;

    // Stop the thread that writes the history of the follower, until `stalled` is dropped.
    let stalled = members
        .cluster
        .node(follower)
        .daemon()
        .pause_thread("history-writer")
        .unwrap();
    let since = Instant::now();

    // These 200 large alerts are more than the queue of the stopped thread holds.
    let padding_bytes = 200_000;
    members.post_alerts(leader, 0..200, padding_bytes);
    std::thread::sleep(Duration::from_secs(60).saturating_sub(since.elapsed()));

    // A search on the follower finds nothing, and says why. `find` returns the number of alerts,
    // and the reason why the result is incomplete.
    let (found, reason) = members.find(follower).unwrap();
    assert!(
        found == 0
            && reason
                .as_str()
                .unwrap()
                .starts_with("the history of this node lacks "),
        "{found}: {reason}"
    );

    // The follower catches up, although its queue has dropped alerts.
    drop(stalled);
    members.wait_for_all(follower, 200);
    let dropped = &members.cluster.get(follower, "/api/v1/status").unwrap()["history"]["dropped"];
    assert!(dropped.as_u64().unwrap() > 0, "the queue had room for all");
}

/// The cluster has one member, at position 0, so no other member can repair its history.
#[test]
fn single_node_says_what_it_has_lost_and_gets_it_back_from_a_backup() {
    let backup = |scratch: &Scratch| json!({"backup": {"directory": scratch.join("backups"), "include_history": true}});
    let mut members = Members::start("history-backup", 1, backup);

    // The first backup is written ten seconds after the start, so it contains these 20 alerts.
    let padding_bytes = 10;
    members.post_alerts(0, 0..20, padding_bytes);
    let is_backup = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "backup");
    let files = || {
        fs::read_dir(members.scratch.join("backups"))
            .ok()?
            .map(|it| it.unwrap().path())
            .find(is_backup)
    };
    let backup = wait_for("a backup", LIMIT, files).unwrap();

    // `damage` flips a bit in each file of the history. Then the API, `tiercelctl` (once per
    // command) and the doctor all report the loss. `warnings` returns the error output of
    // `tiercelctl` with these arguments.
    members.damage(0);
    let page = members.cluster.get(0, "/api/v1/alerts").unwrap();
    assert!(
        page["missing"]
            .as_str()
            .unwrap()
            .starts_with("the history of this node lacks up to 20 alerts"),
        "{page}"
    );
    for command in ["alerts list", "alerts tail --interval 100ms"] {
        let warnings = members.warnings(command);
        assert_eq!(
            warnings
                .matches("the history of this node lacks up to 20 alerts")
                .count(),
            1,
            "{warnings}"
        );
    }
    let doctor = || {
        members
            .cluster
            .get(0, "/api/v1/cluster/doctor")
            .unwrap()
            .to_string()
    };
    wait_for("a warning", LIMIT, || {
        doctor()
            .contains("no member has up to 20 alerts")
            .then_some(())
    })
    .unwrap();

    // Restore the backup to an empty data directory. The node then has the 20 alerts and takes five
    // new ones.
    let node = members.cluster.node_mut(0);
    node.kill().unwrap();
    fs::remove_dir_all(node.data()).unwrap();
    let mut restore = Command::new(binary("tiercel-aggregator").unwrap());
    restore
        .arg("restore")
        .arg(backup)
        .arg("--config")
        .arg(members.scratch.join("aggregator-1/aggregator.yaml"));
    let output = run_bounded(&mut restore, LIMIT).unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("alerts in the history: 20\n"),
        "{output:?}"
    );
    node.restart().unwrap();
    members.post_alerts(0, 20..25, padding_bytes);
    members.wait_for_all(0, 25);
}

#[test]
fn backup_of_a_history_with_a_gap_says_so() {
    let backup = |scratch: &Scratch| json!({"backup": {"directory": scratch.join("backups"), "include_history": true}});
    let members = Members::start("history-backup-gap", 1, backup);
    members.post_alerts(0, 0..20, 10);
    members.damage(0);
    let doctor = || {
        members
            .cluster
            .get(0, "/api/v1/cluster/doctor")
            .unwrap()
            .to_string()
    };
    let warning = "the backup of the history lacks up to 20 alerts";
    wait_for("a warning", LIMIT, || {
        doctor().contains(warning).then_some(())
    })
    .unwrap();
}
