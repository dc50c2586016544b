//! Runs real aggregators whose history is corrupt or whose history writer has stalled. Every member
//! must either serve all acked alerts or report what it's missing.

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, binary, run_with_timeout, wait_for,
    wait_for_success,
};
use tiercel_tls::Role;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Fixture {
    cluster: Cluster,
    _receiver: WebhookReceiver,
    scratch: Scratch,
}

impl Fixture {
    fn start(name: &str, members: u64, settings: impl FnOnce(&Scratch) -> Value) -> Self {
        let scratch = Scratch::new(name).unwrap();
        let receiver = WebhookReceiver::start().unwrap();
        let setup = ClusterSetup {
            members,
            webhook_url: receiver.url(),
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

    fn post_alerts(&self, member: usize, numbers: Range<usize>, padding_bytes: usize) {
        for number in numbers {
            let fields = json!({"number": number, "evt.time": "x".repeat(padding_bytes)});
            let alert = json!({"rule": "Test", "priority": "Notice", "output": "test", "output_fields": fields});
            wait_for("an ack", TIMEOUT, || {
                self.cluster
                    .post_alert(member, &alert)
                    .ok()
                    .filter(|status| *status < 300)
            })
            .unwrap();
        }
    }

    /// Runs `tiercelctl` for up to three seconds and returns its stderr.
    fn ctl_stderr(&self, arguments: &str) -> String {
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
        String::from_utf8(run_with_timeout(&mut ctl, TIMEOUT).unwrap().stderr).unwrap()
    }

    /// Returns the number of test alerts that a member finds and, if the result is incomplete, the
    /// reason.
    fn count_alerts(&self, member: usize) -> anyhow::Result<(u64, Value)> {
        let facets = self
            .cluster
            .get(member, "/api/v1/facets?field=rule&condition=rule%3DTest")?;
        Ok((facets["alerts"].as_u64().unwrap(), facets["reason"].clone()))
    }

    fn wait_for_complete_history(&self, member: usize, alerts: u64) {
        let has_all = || {
            let (found, status) = (
                self.count_alerts(member)?,
                self.cluster.get(member, "/api/v1/status")?,
            );
            ensure!(found == (alerts, Value::Null), "{found:?}");
            let is_unhealthy = |component: &&Value| {
                component["name"].as_str().unwrap().starts_with("history")
                    && component["state"] != "ok"
            };
            ensure!(
                !status["components"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(|component| is_unhealthy(&component)),
                "{}",
                status["components"]
            );
            Ok(())
        };
        wait_for_success("all alerts", TIMEOUT, has_all).unwrap();
    }

    /// Flips a bit in the last byte of each history segment. Takes a snapshot first so that the
    /// Raft log isn't replayed.
    fn corrupt_history(&self, member: usize) {
        self.cluster
            .post(member, "/api/v1/cluster/snapshot", &json!({}))
            .unwrap();
        for file in fs::read_dir(self.cluster.member(member).data_dir().join("history")).unwrap() {
            let path = file.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn corrupt_segment_is_detected_and_repaired_in_background() {
    let member_count = 3;
    let fixture = Fixture::start(
        "corrupt-segment",
        member_count,
        |_| json!({"cluster": {"checksum_interval": "1s"}}),
    );

    let padding_bytes = 10;
    fixture.post_alerts(0, 0..50, padding_bytes);

    // Corrupt each member's history in turn. No search runs between the corruption and the repair,
    // so only the periodic checksums can detect the problem. The member must then copy all 50
    // alerts from its peers.
    for member in 0..3 {
        fixture.wait_for_complete_history(member, 50);
        fixture.corrupt_history(member);
        let log = || fixture.cluster.member(member).daemon().log();
        wait_for("the repair", TIMEOUT, || {
            log().contains("history is complete again").then_some(())
        })
        .unwrap();
        assert_eq!(
            fixture
                .cluster
                .history(member)
                .unwrap()
                .iter()
                .filter(|alert| alert["rule"] == "Test")
                .count(),
            50
        );
    }
}

#[test]
fn follower_whose_history_stalls_for_a_minute_catches_up() {
    let member_count = 3;
    let no_settings = |_: &Scratch| Value::Null;
    let fixture = Fixture::start("stalled-history", member_count, no_settings);
    let leader = fixture.cluster.wait_for_leader(TIMEOUT).unwrap();
    let follower = (leader + 1) % 3;

    let pause_guard = fixture
        .cluster
        .member(follower)
        .daemon()
        .pause_thread("history-writer")
        .unwrap();
    let stalled_at = Instant::now();

    // Overflow the paused thread's queue.
    let padding_bytes = 200_000;
    fixture.post_alerts(leader, 0..200, padding_bytes);
    std::thread::sleep(Duration::from_secs(60).saturating_sub(stalled_at.elapsed()));

    // A search on the follower finds nothing and reports why.
    let (found, reason) = fixture.count_alerts(follower).unwrap();
    assert!(
        found == 0
            && reason
                .as_str()
                .unwrap()
                .starts_with("this member's history is missing "),
        "{found}: {reason}"
    );

    // The follower catches up even though its queue dropped alerts.
    drop(pause_guard);
    fixture.wait_for_complete_history(follower, 200);
    let dropped = &fixture.cluster.get(follower, "/api/v1/status").unwrap()["history"]["dropped"];
    assert!(
        dropped.as_u64().unwrap() > 0,
        "the queue should have overflowed"
    );
}

/// A single member has no peer to repair its history from.
#[test]
fn single_member_reports_lost_alerts_and_restores_them_from_backup() {
    let backup_settings = |scratch: &Scratch| json!({"backup": {"directory": scratch.join("backups"), "include_history": true}});
    let mut fixture = Fixture::start("history-backup", 1, backup_settings);

    // The first backup runs ten seconds after startup, so it includes these 20 alerts.
    let padding_bytes = 10;
    fixture.post_alerts(0, 0..20, padding_bytes);
    let is_backup = |path: &std::path::PathBuf| path.extension().is_some_and(|ext| ext == "backup");
    let find_backup = || {
        fs::read_dir(fixture.scratch.join("backups"))
            .ok()?
            .map(|entry| entry.unwrap().path())
            .find(is_backup)
    };
    let backup = wait_for("a backup", TIMEOUT, find_backup).unwrap();

    // The API, `tiercelctl` (once per command) and `cluster doctor` all report the loss.
    fixture.corrupt_history(0);
    let page = fixture.cluster.get(0, "/api/v1/alerts").unwrap();
    assert!(
        page["missing"]
            .as_str()
            .unwrap()
            .starts_with("this member's history is missing up to 20 alerts"),
        "{page}"
    );
    for command in ["alerts list", "alerts tail --interval 100ms"] {
        let warnings = fixture.ctl_stderr(command);
        assert_eq!(
            warnings
                .matches("this member's history is missing up to 20 alerts")
                .count(),
            1,
            "{warnings}"
        );
    }
    let doctor = || {
        fixture
            .cluster
            .get(0, "/api/v1/cluster/doctor")
            .unwrap()
            .to_string()
    };
    wait_for("a warning", TIMEOUT, || {
        doctor()
            .contains("no member has up to 20 alerts")
            .then_some(())
    })
    .unwrap();

    // Restore the backup to an empty data directory. The member gets the 20 alerts back and accepts
    // five new ones.
    let member = fixture.cluster.member_mut(0);
    member.kill().unwrap();
    fs::remove_dir_all(member.data_dir()).unwrap();
    let mut restore = Command::new(binary("tiercel-aggregator").unwrap());
    restore
        .args(["restore", "--resume"])
        .arg(backup)
        .arg("--config")
        .arg(fixture.scratch.join("aggregator-1/aggregator.yaml"));
    let output = run_with_timeout(&mut restore, TIMEOUT).unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("alerts in the history: 20\n"),
        "{output:?}"
    );
    member.restart().unwrap();
    fixture.post_alerts(0, 20..25, padding_bytes);
    fixture.wait_for_complete_history(0, 25);
}

#[test]
fn backup_warns_about_history_gap() {
    let backup_settings = |scratch: &Scratch| json!({"backup": {"directory": scratch.join("backups"), "include_history": true}});
    let fixture = Fixture::start("history-backup-gap", 1, backup_settings);
    fixture.post_alerts(0, 0..20, 10);
    fixture.corrupt_history(0);
    let doctor = || {
        fixture
            .cluster
            .get(0, "/api/v1/cluster/doctor")
            .unwrap()
            .to_string()
    };
    let warning = "the history backup is missing up to 20 alerts";
    wait_for("a warning", TIMEOUT, || {
        doctor().contains(warning).then_some(())
    })
    .unwrap();
}
