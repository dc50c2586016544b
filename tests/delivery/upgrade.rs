//! Upgrades a cluster node by node to a release that stores its state in another format: nothing is
//! lost, members of both releases serve together, and a downgrade is possible until the upgrade is
//! finalized.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_ports::free_address;
use tiercel_tests::harness::{Cluster, ClusterSetup, Pki, Scratch, binary, run_bounded, wait_for};

/// Limit for building the next release.
const BUILD_LIMIT: Duration = Duration::from_secs(900);
const STEP_LIMIT: Duration = Duration::from_secs(45);

/// A cluster with alerts whose receiver is down, a silence and an acknowledgement.
struct Setup {
    cluster: Cluster,
    alerts: u64,
    _scratch: Scratch,
}

impl Setup {
    /// Starts three members with data that an upgrade must keep: an alert, an acknowledged finding
    /// and a silence.
    fn start() -> Self {
        let scratch = Scratch::new("upgrade").unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let webhook = format!("http://{}/", free_address().unwrap());
        let setup = ClusterSetup {
            members: 3,
            webhook,
            rate_per_minute: 60,
        };
        let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
        let mut setup = Self {
            cluster,
            alerts: 0,
            _scratch: scratch,
        };
        setup.alert(0);
        let incident = setup.wait_for("the alert in the history", || {
            setup
                .cluster
                .history(0)
                .ok()?
                .first()
                .map(|alert| alert["incident"].clone())
        });
        let status = json!({ "incidents": [{"id": incident}], "action": "acknowledge" });
        setup
            .cluster
            .post(0, "/api/v1/incidents/decisions", &status)
            .unwrap();
        let silence = json!({ "matchers": ["rule=Silenced"], "endsAt": "2099-01-01T00:00:00Z" });
        setup.cluster.post(0, "/api/v2/silences", &silence).unwrap();
        setup
    }

    #[track_caller]
    fn wait_for<T>(&self, what: &str, condition: impl FnMut() -> Option<T>) -> T {
        wait_for(what, STEP_LIMIT, condition).unwrap_or_else(|error| {
            let logs = (0..3).map(|position| self.cluster.node(position).daemon().log_tail());
            panic!("{error}{}", logs.collect::<String>())
        })
    }

    /// Sends a new alert to a member, and checks that every member has it and everything before.
    #[track_caller]
    fn alert(&mut self, position: usize) {
        self.alerts += 1;

        // Each alert has a host of its own, so that none opens the acknowledged incident again.
        let alert = json!({
            "hostname": format!("web-{}", self.alerts), "output": "it happened", "output_fields": {"proc.name": "cat"}, "priority": "Warning",
            "rule": format!("Rule {}", self.alerts), "source": "syscall", "tags": [], "time": "2026-11-23T10:33:53Z",
        });
        self.wait_for("an alert to be accepted", || {
            (self.cluster.post_alert(position, &alert).ok()? == 200).then_some(())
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
        let is_complete = get("/api/v1/counters")["accepted"].as_u64() >= Some(self.alerts)
            && get("/api/v1/notifications")["total"].as_u64() >= Some(self.alerts);
        // The silence and the acknowledgement do not exist yet when the first alert is checked.
        let has_decisions = len(&get("/api/v2/silences")) == 1
            && get("/api/v1/incidents?status=acknowledged")["total"] == 1;
        is_complete && (has_decisions || self.alerts == 1)
    }

    /// Installs a release on a member and checks that the cluster works.
    #[track_caller]
    fn install(&mut self, position: usize, program: &Path) {
        self.cluster
            .node_mut(position)
            .replace_program(program)
            .unwrap();
        self.cluster.wait_until_ready(position, STEP_LIMIT).unwrap();
        for member in 0..3 {
            self.alert(member);
        }
    }

    fn finalize(&self) -> anyhow::Result<Value> {
        self.cluster
            .post(0, "/api/v1/cluster/finalize-upgrade", &json!({}))
    }
}

fn build_next_release() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("support/upgrade/build.sh");
    let output = run_bounded(&mut Command::new(script), BUILD_LIMIT).unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

/// `install` restarts the member at a position with a release, and asserts that every member still
/// has all data and accepts alerts.
#[test]
fn upgrade_loses_nothing_and_can_be_undone_until_it_is_finalized() {
    let current = binary("tiercel-aggregator").unwrap();
    let next = build_next_release();
    let mut setup = Setup::start();

    // The upgrade cannot be finalized while the third member runs the old release.
    setup.install(0, &next);
    setup.install(1, &next);
    let error = format!("{:#}", setup.finalize().unwrap_err());
    assert!(error.contains("node 3 runs an older release"), "{error}");
    setup.install(2, &next);

    // Until the upgrade is finalized, a member can go back to the old release.
    setup.install(0, &current);
    setup.install(0, &next);
    let done = setup.wait_for("the upgrade to be finalized", || setup.finalize().ok());
    assert!(done.to_string().contains("format 7"), "{done}");
    setup.alert(0);

    // Finalizing has raised the data format from 6 to 7, so the old release refuses to start.
    setup.cluster.node_mut(0).replace_program(&current).unwrap();
    let ended = wait_for("the old release to exit", STEP_LIMIT, || {
        (!setup.cluster.node_mut(0).is_running()).then_some(())
    });
    ended.unwrap();
    let log = setup.cluster.node(0).daemon().log();
    let reason = "it has format 7, but this release (0.1.0) reads formats up to 6; install release 0.2.0 or a newer release";
    assert!(log.contains(reason), "{log}");
    setup.install(0, &next);
}
