//! Performs a rolling upgrade to a release with a different storage format. Checks that no data is
//! lost, that a mixed-version cluster keeps serving, and that members can be downgraded until the
//! upgrade is finalized.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_ports::free_address;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Pki, Scratch, binary, run_with_timeout, wait_for,
};

const BUILD_TIMEOUT: Duration = Duration::from_secs(900);
const STEP_TIMEOUT: Duration = Duration::from_secs(45);

/// A cluster with a silence, an acknowledged incident, and notifications that are pending because
/// the receiver is down.
struct Fixture {
    cluster: Cluster,
    alerts_sent: u64,
    _scratch: Scratch,
}

impl Fixture {
    /// Starts three members with data that must survive an upgrade: an alert, an acknowledged
    /// incident and a silence.
    fn start() -> Self {
        let scratch = Scratch::new("upgrade").unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let webhook_url = format!("http://{}/", free_address().unwrap());
        let setup = ClusterSetup {
            members: 3,
            webhook_url,
            rate_per_minute: 60,
        };
        let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
        let mut fixture = Self {
            cluster,
            alerts_sent: 0,
            _scratch: scratch,
        };
        fixture.post_and_verify_alert(0);
        let incident = fixture.wait_for("the alert in the history", || {
            fixture
                .cluster
                .history(0)
                .ok()?
                .first()
                .map(|alert| alert["incident"].clone())
        });
        let decision = json!({ "incidents": [{"id": incident}], "action": "acknowledge" });
        fixture
            .cluster
            .post(0, "/api/v1/incidents/decisions", &decision)
            .unwrap();
        let silence = json!({ "matchers": ["rule=Silenced"], "endsAt": "2099-01-01T00:00:00Z" });
        fixture
            .cluster
            .post(0, "/api/v2/silences", &silence)
            .unwrap();
        fixture
    }

    #[track_caller]
    fn wait_for<T>(&self, what: &str, condition: impl FnMut() -> Option<T>) -> T {
        wait_for(what, STEP_TIMEOUT, condition).unwrap_or_else(|error| {
            let logs = (0..3).map(|index| self.cluster.member(index).daemon().log_tail());
            panic!("{error}{}", logs.collect::<String>())
        })
    }

    /// Sends a new alert to the member at `index`, and checks that every member has the alert and
    /// all earlier data.
    #[track_caller]
    fn post_and_verify_alert(&mut self, index: usize) {
        self.alerts_sent += 1;

        // Use a different host for each alert to avoid reopening the acknowledged incident.
        let alert = json!({
            "hostname": format!("web-{}", self.alerts_sent), "output": "it happened", "output_fields": {"proc.name": "cat"}, "priority": "Warning",
            "rule": format!("Rule {}", self.alerts_sent), "source": "syscall", "tags": [], "time": "2026-11-23T10:33:53Z",
        });
        self.wait_for("an alert to be accepted", || {
            (self.cluster.post_alert(index, &alert).ok()? == 200).then_some(())
        });
        for member in 0..3 {
            self.wait_for("a member to have all data", || {
                self.has_all_data(member).then_some(())
            });
        }
    }

    fn has_all_data(&self, member: usize) -> bool {
        let get = |path| self.cluster.get(member, path).unwrap_or_default();
        let len = |list: &Value| list.as_array().map_or(0, Vec::len);
        let has_alerts_and_notifications = get("/api/v1/counters")["accepted"].as_u64()
            >= Some(self.alerts_sent)
            && get("/api/v1/notifications")["total"].as_u64() >= Some(self.alerts_sent);
        // The silence and the acknowledgment don't exist yet when the first alert is checked.
        let has_decisions = len(&get("/api/v2/silences")) == 1
            && get("/api/v1/incidents?status=acknowledged")["total"] == 1;
        has_alerts_and_notifications && (has_decisions || self.alerts_sent == 1)
    }

    /// Restarts a member with another release, and checks that every member still has all data and
    /// accepts alerts.
    #[track_caller]
    fn install(&mut self, index: usize, executable: &Path) {
        self.cluster
            .member_mut(index)
            .replace_binary(executable)
            .unwrap();
        self.cluster.wait_until_ready(index, STEP_TIMEOUT).unwrap();
        for member in 0..3 {
            self.post_and_verify_alert(member);
        }
    }

    fn finalize(&self) -> anyhow::Result<Value> {
        self.cluster
            .post(0, "/api/v1/cluster/finalize-upgrade", &json!({}))
    }
}

fn build_next_release() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("support/upgrade/build.sh");
    let output = run_with_timeout(&mut Command::new(script), BUILD_TIMEOUT).unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

#[test]
fn upgrade_is_lossless_and_reversible_until_finalized() {
    let current = binary("tiercel-aggregator").unwrap();
    let next = build_next_release();
    let mut fixture = Fixture::start();

    // The upgrade cannot be finalized while the third member runs the old release.
    fixture.install(0, &next);
    fixture.install(1, &next);
    let error = format!("{:#}", fixture.finalize().unwrap_err());
    assert!(
        error.contains("member 3 is running an older release"),
        "{error}"
    );
    fixture.install(2, &next);

    // Members can be downgraded until the upgrade is finalized.
    fixture.install(0, &current);
    fixture.install(0, &next);
    let response = fixture.wait_for("the upgrade to be finalized", || fixture.finalize().ok());
    assert!(response.to_string().contains("format 7"), "{response}");
    fixture.post_and_verify_alert(0);

    // Finalizing bumped the data format from 6 to 7, so the old release refuses to start.
    fixture
        .cluster
        .member_mut(0)
        .replace_binary(&current)
        .unwrap();
    let exited = wait_for("the old release to exit", STEP_TIMEOUT, || {
        (!fixture.cluster.member_mut(0).is_running()).then_some(())
    });
    exited.unwrap();
    let log = fixture.cluster.member(0).daemon().log();
    let reason = "found format 7, but this release (0.1.0) only supports formats up to 6; install release 0.2.0 or later";
    assert!(log.contains(reason), "{log}");
    fixture.install(0, &next);
}
