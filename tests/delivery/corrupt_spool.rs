//! Corrupts an agent's spool while alerts are pending. The agent must report exactly how many
//! alerts were lost, unless the whole spool was deleted. All other alerts must arrive exactly once.
//!
//! Events are posted to the agent's audit webhook, so the event count is known and no BPF programs
//! are needed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Network, Pki, Scratch, SmallDisk, WebhookReceiver,
    free_address, metric_sum, post, skip, wait_for,
};
use tiercel_tls::Role;

const TEST: &str = "corrupt_spool_loses_only_reported_alerts";

/// Number of alerts in the spool when it is corrupted. Given [`SPOOL_BYTES`], they span several
/// segments.
const ALERTS_BEFORE_FAULT: u64 = 300;

/// Number of alerts added after the spool is corrupted.
const ALERTS_AFTER_FAULT: u64 = 20;

/// Length of each event's request URI. An alert contains the URI twice, which makes it about the
/// size of a real alert.
const URI_BYTES: usize = 600;

const SPOOL_BYTES: &str = "1MiB";

/// Size of the spool's disk, several times [`SPOOL_BYTES`].
const DISK_BYTES: u64 = 4 << 20;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

const RULE: &str = "
- rule: Pod created
  desc: Matches every test event.
  source: k8s_audit
  condition: ka.verb = create and ka.target.resource = pods
  output: Pod created | name=%ka.target.name uri=%ka.uri
  priority: WARNING
";

/// A fault that is injected into the spool while the agent is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The agent is killed, and one bit in the oldest segment is flipped.
    FlippedBit,
    /// The newest segment is truncated.
    Truncated,
    /// The oldest segment cannot be read.
    Unreadable,
    /// The disk is full until the agent has run for a while.
    FullDisk,
    /// No fault. Checks that the spool works normally after the `FullDisk` case, which can finish
    /// before the agent notices that disk space was freed.
    None,
    /// All files are deleted.
    Wiped,
}

/// An agent and its cluster.
struct Fixture<'a> {
    cluster: Cluster,
    agent: Agent,
    audit_webhook: SocketAddr,
    spool: PathBuf,
    disk: Option<&'a SmallDisk>,
    /// Number of events sent to the agent.
    events_sent: u64,
    /// Total number of alerts that the agent reported as dropped, across all of its restarts.
    reported_drops: u64,
}

#[test]
fn corrupt_spool_loses_only_reported_alerts() {
    let scratch = Scratch::new("corrupt-spool").unwrap();
    let spool = scratch.join("agent/spool");

    // If we can mount filesystems, give the spool its own small disk that the test can fill.
    let disk = match Network::missing_requirement() {
        None => {
            // The empty network is only needed for its private mount namespace.
            let _lan = Network::create(0, scratch.path()).unwrap();
            Some(SmallDisk::mount(&spool, DISK_BYTES).unwrap())
        }
        Some(reason) => {
            skip(TEST, &format!("full disk: {reason}"));
            None
        }
    };
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();

    // Each posted Kubernetes audit event triggers one alert. The agent's only other source is a
    // recording that matches no rules, so it needs no BPF programs.
    let audit_webhook = free_address().unwrap();
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules: vec![scratch.write("pods.yaml", RULE).unwrap()],
        scope: Value::Null,
        uplink,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["capture"] = json!({ "source": "recording", "recording": recording() });
        config["kubernetes_audit"] = json!({ "webhook": { "listen": audit_webhook } });
        config["uplink"]["spool"]["max_size"] = SPOOL_BYTES.into();
    });
    let mut fixture = Fixture {
        cluster,
        agent: agent.unwrap(),
        audit_webhook,
        spool,
        disk: disk.as_ref(),
        events_sent: 0,
        reported_drops: 0,
    };

    for fault in [
        Fault::FlippedBit,
        Fault::Truncated,
        Fault::Unreadable,
        Fault::FullDisk,
        Fault::None,
        Fault::Wiped,
    ] {
        if fault != Fault::FullDisk || disk.is_some() {
            fixture.check_fault(fault);
        }
    }

    // A notification may be repeated only if it is marked as a possible duplicate.
    let mut received = BTreeSet::new();
    for delivery in receiver.deliveries() {
        let is_marked = delivery.header("x-possible-duplicate") == Some("true");
        let is_new = received.insert(delivery.header("webhook-id").unwrap().to_owned());
        assert!(is_new || is_marked, "notified twice: {delivery:?}");
    }
}

impl Fixture<'_> {
    /// Injects `fault` into a spool with pending alerts, then checks how many are lost and how many
    /// are reported as lost.
    ///
    /// Events are numbered, and each triggers one alert.
    fn check_fault(&mut self, fault: Fault) {
        // Alerts accumulate in the spool while the cluster is down.
        self.cluster.member_mut(0).kill().unwrap();
        let first_event = self.events_sent + 1;
        let code = self.send_events(ALERTS_BEFORE_FAULT);
        let may_avoid_disk = fault == Fault::None && self.disk.is_some();
        assert!(code == 200 || (code == 429 && may_avoid_disk), "{code}");

        // One case kills the agent, to also cover corruption after an unclean shutdown.
        match fault {
            Fault::FlippedBit => self.agent.kill().unwrap(),
            Fault::Truncated | Fault::Unreadable | Fault::FullDisk | Fault::None | Fault::Wiped => {
                self.agent.terminate().unwrap();
            }
        }

        // The agent must keep spooling after the corruption.
        self.inject_fault(fault);
        self.agent.restart().unwrap();
        let code = self.send_events(ALERTS_AFTER_FAULT);
        if fault == Fault::FullDisk {
            assert_eq!(code, 429, "the alerts are only in memory");
            self.disk.unwrap().free().unwrap();
        } else {
            assert_eq!(code, 200);
        }
        self.cluster.member_mut(0).restart().unwrap();
        let reported = self.wait_until_acked();
        self.reported_drops += reported;

        // No alert arrives twice, and only alerts spooled before the fault may be missing.
        let alert_counts = self.alert_counts_by_event();
        let duplicates: Vec<_> = alert_counts
            .iter()
            .filter(|(_, times)| **times > 1)
            .collect();
        assert!(
            duplicates.is_empty(),
            "{fault:?}: counted more than once: {duplicates:?}"
        );
        let missing: Vec<u64> = (first_event..=self.events_sent)
            .filter(|number| !alert_counts.contains_key(number))
            .collect();
        println!(
            "{fault:?}: {} of {ALERTS_BEFORE_FAULT} missing, {reported} reported by the agent",
            missing.len()
        );
        assert!(
            missing
                .iter()
                .all(|number| *number < first_event + ALERTS_BEFORE_FAULT),
            "{fault:?}: lost after the restart: {missing:?}"
        );

        // A flipped bit loses one alert. A truncated or unreadable segment loses some, but not all.
        let expected = match fault {
            Fault::FlippedBit => 1..=1,
            Fault::Truncated | Fault::Unreadable => 1..=ALERTS_BEFORE_FAULT - 1,
            Fault::FullDisk | Fault::None => 0..=0,
            Fault::Wiped => ALERTS_BEFORE_FAULT..=ALERTS_BEFORE_FAULT,
        };
        assert!(
            expected.contains(&(missing.len() as u64)),
            "{fault:?}: {missing:?}"
        );

        // The agent reports every lost alert, unless the spool was wiped and no record of the
        // alerts remains.
        let expected_reported = if fault == Fault::Wiped {
            0
        } else {
            missing.len() as u64
        };
        assert_eq!(
            reported, expected_reported,
            "{fault:?}: missing {missing:?}"
        );

        // The cluster's drop count must match the agent's running total.
        let counters = self.cluster.get(0, "/api/v1/counters").unwrap();
        let dropped: u64 = counters["dropped"]
            .as_object()
            .unwrap()
            .values()
            .filter_map(Value::as_u64)
            .sum();
        assert_eq!(
            dropped, self.reported_drops,
            "{fault:?}: cluster and agent drop counts differ: {counters}"
        );
    }

    /// Sends events to the agent, waits until their alerts are spooled, and returns the status.
    fn send_events(&mut self, count: u64) -> u16 {
        let spooled = || {
            metric_sum(
                &self.agent.metrics().unwrap(),
                "tiercel_agent_alerts_spooled_total",
            )
        };
        let expected = spooled() + count;
        let events: Vec<Value> = (self.events_sent + 1..=self.events_sent + count)
            .map(event)
            .collect();
        let (code, _) = post(
            self.audit_webhook,
            "/k8s-audit",
            &json!({ "kind": "EventList", "items": events }),
        )
        .unwrap();
        wait_for("alerts to be spooled", SETTLE_TIMEOUT, || {
            (spooled() == expected).then_some(())
        })
        .unwrap();
        self.events_sent += count;
        code
    }

    /// Corrupts the spool's files or fills its disk. The agent must not be running.
    fn inject_fault(&self, fault: Fault) {
        let segments = segments(&self.spool);
        let (oldest, newest) = (segments.first().unwrap(), segments.last().unwrap());
        match fault {
            Fault::FlippedBit => {
                let mut bytes = fs::read(oldest).unwrap();
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
                fs::write(oldest, bytes).unwrap();
            }
            Fault::Truncated => {
                let file = fs::OpenOptions::new().write(true).open(newest).unwrap();
                file.set_len(file.metadata().unwrap().len() / 2).unwrap();
            }
            Fault::Unreadable => {
                // A directory in place of the segment is unreadable even for root.
                fs::remove_file(oldest).unwrap();
                fs::create_dir(oldest).unwrap();
            }
            Fault::FullDisk => self.disk.unwrap().fill().unwrap(),
            Fault::None => {}
            Fault::Wiped => {
                for entry in fs::read_dir(&self.spool)
                    .unwrap()
                    .map(|entry| entry.unwrap().path())
                {
                    if entry.is_dir() {
                        fs::remove_dir(entry)
                    } else {
                        fs::remove_file(entry)
                    }
                    .unwrap();
                }
            }
        }
    }

    /// Waits until the spool is empty, and returns the number of alerts that the agent has reported
    /// as dropped since it last started.
    fn wait_until_acked(&self) -> u64 {
        let dropped = wait_for("the spool to be empty", SETTLE_TIMEOUT, || {
            let metrics = self.agent.metrics().ok()?;
            let sum = |metric: &str| {
                metric_sum(&metrics, &format!("tiercel_agent_spool_alerts_{metric}"))
            };
            (sum("pending") == 0).then(|| sum("dropped_total"))
        });
        dropped.unwrap_or_else(|error| panic!("{error}{}", self.agent.daemon().log_tail()))
    }

    /// Waits until the history contains all accepted alerts, then counts the alerts for each event.
    /// Events are identified by the number in their pod name.
    fn alert_counts_by_event(&self) -> BTreeMap<u64, u64> {
        let history = wait_for(
            "the history to contain all accepted alerts",
            SETTLE_TIMEOUT,
            || {
                let accepted =
                    self.cluster.get(0, "/api/v1/counters").ok()?["accepted"].as_u64()?;
                self.cluster
                    .history(0)
                    .ok()
                    .filter(|history| history.len() as u64 >= accepted)
            },
        );
        let number = |alert: &Value| {
            alert["output_fields"]["ka.target.name"]
                .as_str()?
                .strip_prefix("pod-")?
                .parse()
                .ok()
        };
        history.unwrap().iter().filter_map(number).fold(
            BTreeMap::new(),
            |mut counts, number: u64| {
                *counts.entry(number).or_default() += 1;
                counts
            },
        )
    }
}

fn event(number: u64) -> Value {
    json!({
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "auditID": number.to_string(),
        "stage": "ResponseComplete",
        "stageTimestamp": "2026-03-01T10:00:00.5Z",
        "verb": "create",
        "requestURI": format!("/{}", "x".repeat(URI_BYTES)),
        "objectRef": { "resource": "pods", "name": format!("pod-{number}") },
    })
}

/// Returns the spool's segment files, oldest first. Sorting by name is enough, because they all
/// belong to the same agent run and priority lane.
fn segments(spool: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(spool)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|file| file.is_file() && file.extension().is_some_and(|ext| ext == "segment"))
        .collect();
    files.sort();
    files
}

/// Returns a recording with no events that match the test's rule.
fn recording() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("support/shadow.tcap")
}
