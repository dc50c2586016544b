//! Damages the spool of an agent while alerts are pending. The agent reports exactly the lost
//! alerts; all others arrive once.
//!
//! The events are sent to the audit webhook of the agent, so that their number is known and no BPF
//! programs are needed.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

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

const TEST: &str = "damaged_spool_loses_only_reported_alerts";

/// Alerts in the spool when it is damaged. With [`SPOOL_BYTES`] they are in several segments.
const PENDING: u64 = 300;

/// Alerts added afterwards.
const LATER: u64 = 20;

/// Length of the request URI in an event. An alert contains the URI twice, which makes it as large
/// as a typical real alert.
const URI_BYTES: usize = 600;

const SPOOL_BYTES: &str = "1MiB";

/// Size of the disk for the spool, several times [`SPOOL_BYTES`].
const DISK_BYTES: u64 = 4 << 20;

const SETTLE_LIMIT: Duration = Duration::from_secs(60);

const RULE: &str = "
- rule: Pod created
  desc: Matches each event of the test.
  source: k8s_audit
  condition: ka.verb = create and ka.target.resource = pods
  output: Pod created | name=%ka.target.name uri=%ka.uri
  priority: WARNING
";

/// Damage to the spool while the agent is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// One bit of the oldest segment is flipped. The agent was killed.
    FlippedBit,
    /// The newest segment is truncated.
    Truncated,
    /// The oldest segment cannot be read.
    Unreadable,
    /// The disk is full until the agent has run for a while.
    FullDisk,
    /// No damage. This case follows `FullDisk`, whose agent may not have noticed the free space.
    None,
    /// All files are deleted.
    Wiped,
}

/// An agent and its cluster.
struct Setup<'a> {
    cluster: Cluster,
    agent: Agent,
    webhook: SocketAddr,
    spool: PathBuf,
    disk: Option<&'a SmallDisk>,
    /// Number of events sent to the agent.
    events: u64,
    /// Alerts reported as dropped by all runs.
    reported: u64,
}

#[test]
fn damaged_spool_loses_only_reported_alerts() {
    let scratch = Scratch::new("damaged-spool").unwrap();
    let spool = scratch.join("agent/spool");

    // If mounts are possible, the spool gets a small disk of its own, which the test can fill.
    let disk = match Network::missing_requirement() {
        None => {
            // A network without hosts is created only for its private mount namespace.
            let _lan = Network::create(0, scratch.path()).unwrap();
            Some(SmallDisk::mount(&spool, DISK_BYTES).unwrap())
        }
        Some(why) => {
            skip(TEST, &format!("full disk: {why}"));
            None
        }
    };
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();

    // The events of the test are Kubernetes audit events, which it posts to the agent. Each causes
    // one alert. The agent's other source is a recording that matches no rule, so it needs no BPF
    // programs.
    let webhook = free_address().unwrap();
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
        config["kubernetes_audit"] = json!({ "webhook": { "listen": webhook } });
        config["uplink"]["spool"]["max_size"] = SPOOL_BYTES.into();
    });
    let mut setup = Setup {
        cluster,
        agent: agent.unwrap(),
        webhook,
        spool,
        disk: disk.as_ref(),
        events: 0,
        reported: 0,
    };

    // For each damage, `run` fills the spool, damages it, and asserts which alerts are lost and
    // that the agent reports the loss. `None` follows `FullDisk`, whose agent may not have noticed
    // the free space yet.
    for damage in [
        Damage::FlippedBit,
        Damage::Truncated,
        Damage::Unreadable,
        Damage::FullDisk,
        Damage::None,
        Damage::Wiped,
    ] {
        if damage != Damage::FullDisk || disk.is_some() {
            setup.run(damage);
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

impl Setup<'_> {
    /// Damages a spool with pending alerts, and checks how many are lost and reported as lost.
    ///
    /// The events are numbered, and each causes one alert. `PENDING` events are sent before the
    /// damage, and `LATER` events after it.
    fn run(&mut self, damage: Damage) {
        // While the cluster is down, the alerts stay in the spool.
        self.cluster.node_mut(0).kill().unwrap();
        let first_event = self.events + 1;
        self.send_events(PENDING);

        // One case kills the agent, so that the damage also meets a spool without a clean shutdown.
        match damage {
            Damage::FlippedBit => self.agent.kill().unwrap(),
            Damage::Truncated
            | Damage::Unreadable
            | Damage::FullDisk
            | Damage::None
            | Damage::Wiped => {
                self.agent.terminate().unwrap();
            }
        }

        // The agent must go on spooling after the damage.
        self.damage_spool(damage);
        self.agent.restart().unwrap();
        self.send_events(LATER);
        if damage == Damage::FullDisk {
            self.disk.unwrap().free().unwrap();
        }
        self.cluster.node_mut(0).restart().unwrap();
        let reported = self.wait_until_acked();
        self.reported += reported;

        // `seen` maps the number of each event to how often the cluster has its alert. No alert
        // arrives twice, and only alerts from before the damage may be missing.
        let seen = self.seen();
        let twice: Vec<_> = seen.iter().filter(|(_, times)| **times > 1).collect();
        assert!(
            twice.is_empty(),
            "{damage:?}: counted more than once: {twice:?}"
        );
        let missing: Vec<u64> = (first_event..=self.events)
            .filter(|number| !seen.contains_key(number))
            .collect();
        println!(
            "{damage:?}: {} of {PENDING} missing, {reported} reported by the agent",
            missing.len()
        );
        assert!(
            missing.iter().all(|number| *number < first_event + PENDING),
            "{damage:?}: lost after the restart: {missing:?}"
        );

        // A flipped bit costs one alert, and a damaged segment some of the alerts.
        let expected = match damage {
            Damage::FlippedBit => 1..=1,
            Damage::Truncated | Damage::Unreadable => 1..=PENDING - 1,
            Damage::FullDisk | Damage::None => 0..=0,
            Damage::Wiped => PENDING..=PENDING,
        };
        assert!(
            expected.contains(&(missing.len() as u64)),
            "{damage:?}: {missing:?}"
        );

        // The agent reports each lost alert, except that it cannot know what deleted files
        // contained.
        let expected_reported = if damage == Damage::Wiped {
            0
        } else {
            missing.len() as u64
        };
        assert_eq!(
            reported, expected_reported,
            "{damage:?}: missing {missing:?}"
        );

        // The cluster counts the same drops. `self.reported` is their sum over all damages so far.
        let counters = self.cluster.get(0, "/api/v1/counters").unwrap();
        let dropped: u64 = counters["dropped"]
            .as_object()
            .unwrap()
            .values()
            .filter_map(Value::as_u64)
            .sum();
        assert_eq!(
            dropped, self.reported,
            "{damage:?}: cluster and agent count different drops: {counters}"
        );
    }

    /// Sends events to the agent, and waits until their alerts are in the spool.
    fn send_events(&mut self, count: u64) {
        let spooled = || {
            metric_sum(
                &self.agent.metrics().unwrap(),
                "tiercel_agent_alerts_spooled_total",
            )
        };
        let expected = spooled() + count;
        let events: Vec<Value> = (self.events + 1..=self.events + count).map(event).collect();
        let (code, answer) = post(
            self.webhook,
            "/k8s-audit",
            &json!({ "kind": "EventList", "items": events }),
        )
        .unwrap();
        assert_eq!(code, 200, "{answer}");
        wait_for("alerts to be spooled", SETTLE_LIMIT, || {
            (spooled() == expected).then_some(())
        })
        .unwrap();
        self.events += count;
    }

    /// Damages the files of the spool, or fills its disk. The agent must not be running.
    fn damage_spool(&self, damage: Damage) {
        let segments = segments(&self.spool);
        let (oldest, newest) = (segments.first().unwrap(), segments.last().unwrap());
        match damage {
            Damage::FlippedBit => {
                let mut bytes = fs::read(oldest).unwrap();
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
                fs::write(oldest, bytes).unwrap();
            }
            Damage::Truncated => {
                let file = fs::OpenOptions::new().write(true).open(newest).unwrap();
                file.set_len(file.metadata().unwrap().len() / 2).unwrap();
            }
            Damage::Unreadable => {
                // A directory in place of the segment is unreadable even for root.
                fs::remove_file(oldest).unwrap();
                fs::create_dir(oldest).unwrap();
            }
            Damage::FullDisk => self.disk.unwrap().fill().unwrap(),
            Damage::None => {}
            Damage::Wiped => {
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

    /// Waits until the spool is empty; returns the number of dropped alerts reported by this run of
    /// the agent.
    fn wait_until_acked(&self) -> u64 {
        let dropped = wait_for("the spool to be empty", SETTLE_LIMIT, || {
            let page = self.agent.metrics().ok()?;
            let sum =
                |metric: &str| metric_sum(&page, &format!("tiercel_agent_spool_alerts_{metric}"));
            (sum("pending") == 0).then(|| sum("dropped_total"))
        });
        dropped.unwrap_or_else(|error| panic!("{error}{}", self.agent.daemon().log_tail()))
    }

    /// Waits until the history has all accepted alerts, and returns how often it has each event of
    /// the test. An event is identified by the number in its pod name.
    fn seen(&self) -> BTreeMap<u64, u64> {
        let history = wait_for(
            "the history to contain all counted alerts",
            SETTLE_LIMIT,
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
        history
            .unwrap()
            .iter()
            .filter_map(number)
            .fold(BTreeMap::new(), |mut seen, number: u64| {
                *seen.entry(number).or_default() += 1;
                seen
            })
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

/// Returns the segments, oldest first. All belong to one run and one lane.
fn segments(spool: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(spool)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|file| file.is_file() && file.extension().is_some_and(|end| end == "segment"))
        .collect();
    files.sort();
    files
}

/// Returns a recording without events for the rule of the test.
fn recording() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/demo/demo.tcap")
}
