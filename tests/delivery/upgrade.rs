//! Upgrades and downgrades agents and aggregators under load, in both orders. The next release is
//! built from the patches in `tests/support/upgrade/next-release`, which add agent messages, a
//! field to the replicated state, and a history format.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use parking_lot::FairMutex;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scratch, WebhookReceiver, binary,
    free_address, metric_sum, post, run_with_timeout, wait_for, wait_for_success,
};
use tiercel_tls::Role;

use Release::{Current, Next};

const BUILD_TIMEOUT: Duration = Duration::from_secs(900);
const STEP_TIMEOUT: Duration = Duration::from_secs(45);

const MEMBERS: usize = 3;
const AGENTS: usize = 2;

const EVENTS_PER_BATCH: usize = 5;
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
const RULE: &str = "- {rule: Load, desc: d, source: k8s_audit, condition: ka.verb = get, output: by %ka.user.name, priority: WARNING}";

const BLOCK_MAGIC: &[u8] = b"\xf5TIERCEL";
const BLOCK_FORMAT_OFFSET: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Release {
    Current,
    Next,
}

impl Release {
    fn binary(self, name: &str) -> PathBuf {
        let suffix = if self == Next { "-next" } else { "" };
        binary(&format!("tiercel-{name}{suffix}")).unwrap()
    }
}

#[test]
fn upgrade_is_lossless_and_reversible_until_finalized() {
    build_next_release();
    let mut fleet = Fleet::start();

    // Agents first, up and then down.
    for release in [Next, Current] {
        fleet.install_agents(release);
        fleet.install_members(release);
    }

    // Aggregators first.
    for release in [Next, Current] {
        fleet.install_members(release);
        fleet.install_agents(release);
    }

    // Both at once, as with Helm. The last member holds up finalizing.
    fleet.install_member(0, Next);
    fleet.install_agents(Next);
    fleet.install_member(1, Next);
    let error = format!("{:#}", fleet.finalize().unwrap_err());
    assert!(
        error.contains("member 3 is running an older release"),
        "{error}"
    );
    fleet.install_member(2, Next);

    let response = fleet.wait_for("the upgrade to be finalized", || fleet.finalize());
    assert!(response.to_string().contains("format 8"), "{response}");
    for member in 0..MEMBERS {
        fleet.wait_for("a linearizable read", || {
            fleet.cluster.get(member, "/api/v1/config/versions")
        });
    }
    fleet.is_finalized = true;
    fleet.check_service();

    // The previous release now refuses to start, and leaves the data intact.
    let member = fleet.cluster.member_mut(0);
    member
        .replace_binary(&Current.binary("aggregator"))
        .unwrap();
    wait_for("the previous release to exit", STEP_TIMEOUT, || {
        (!member.is_running()).then_some(())
    })
    .unwrap();
    let log = member.daemon().log();
    let reason = "found format 8, but this release (0.1.0) only supports formats up to 7; install release 0.2.0 or later";
    assert!(log.contains(reason), "{}", member.daemon().log_tail());
    fleet.install_members(Next);
}

/// Builds the next release, unless the binaries under test are prebuilt.
fn build_next_release() {
    if env::var_os("TIERCEL_BIN_DIR").is_none() {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("support/upgrade/build.sh");
        let output = run_with_timeout(&mut Command::new(script), BUILD_TIMEOUT).unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// The audit events that were posted to the agents, identified by their timestamps. Unlike system
/// calls, these have an exact ground truth across restarts, because the agent confirms them.
#[derive(Default)]
struct Load {
    sent: BTreeSet<Timestamp>,
    confirmed: BTreeSet<Timestamp>,
}

impl Load {
    /// Posts events until the result is dropped. Locking it pauses the load.
    fn start(webhooks: [SocketAddr; AGENTS]) -> Arc<FairMutex<Self>> {
        let load = Arc::<FairMutex<Self>>::default();
        let weak = Arc::downgrade(&load);
        thread::spawn(move || {
            while let Some(load) = weak.upgrade() {
                for webhook in webhooks {
                    load.lock().post_batch(webhook);
                }
                thread::sleep(BATCH_INTERVAL);
            }
        });
        load
    }

    fn post_batch(&mut self, webhook: SocketAddr) {
        let now = Timestamp::now().as_microsecond();
        let times = (now..).map(|micros| Timestamp::from_microsecond(micros).unwrap());
        let times = Vec::from_iter(times.take(EVENTS_PER_BATCH));
        let events = times.iter().enumerate().map(|(user, time)| {
            json!({"kind": "Event", "verb": "get", "stageTimestamp": time.to_string(), "user": {"username": format!("user-{user}")}})
        });

        self.sent.extend(&times);
        if let Ok((200, _)) = post(webhook, "/k8s-audit", &events.collect()) {
            self.confirmed.extend(&times);
        }
    }

    /// Checks that `alerts` has every confirmed event and none that wasn't sent. Returns the number
    /// of duplicates.
    fn compare(&self, alerts: &[Value]) -> anyhow::Result<usize> {
        let times: Vec<Timestamp> = alerts
            .iter()
            .filter(|alert| alert["rule"] == "Load")
            .map(|alert| alert["time"].as_str().unwrap().parse().unwrap())
            .collect();
        let distinct = BTreeSet::from_iter(times.iter().copied());

        let missing = self.confirmed.difference(&distinct).count();
        let unexpected = distinct.difference(&self.sent).count();
        ensure!(
            missing + unexpected == 0,
            "{missing} missing, {unexpected} unexpected"
        );
        Ok(times.len() - distinct.len())
    }
}

/// Busy agents, and a cluster with a silence, an acknowledged incident, and notifications that are
/// pending because their receiver is down.
struct Fleet {
    load: Arc<FairMutex<Load>>,
    agents: Vec<Agent>,
    agent_release: Release,
    cluster: Cluster,
    member_releases: [Release; MEMBERS],
    is_finalized: bool,
    alerts_posted: u64,
    archive: WebhookReceiver,
    _scratch: Scratch,
}

impl Fleet {
    fn start() -> Self {
        let scratch = Scratch::new("upgrade").unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let archive = WebhookReceiver::start().unwrap();
        let setup = ClusterSetup {
            members: MEMBERS as u64,
            webhook_url: format!("http://{}/", free_address().unwrap()),
            rate_per_minute: 60,
        };
        let settings = json!({
            "cluster": {"checksum_interval": "1s"},
            "route": {"receiver": "up", "routes": [{"receiver": "down", "matchers": ["source = syscall"]}]},
            "receivers": [
                {"name": "up", "mode": "notify", "file": {"path": "/dev/null"}},
                {"name": "down", "webhook": {"url": setup.webhook_url}},
                {"name": "archive", "mode": "archive", "webhook": {"url": archive.url(), "batch_size": 100}},
            ],
        });
        let hosts = vec![Host::loopback(); MEMBERS];
        let cluster = Cluster::start_on(&hosts, scratch.path(), &pki, &setup, &settings).unwrap();

        let webhooks = [(); AGENTS].map(|()| free_address().unwrap());
        let agents = Vec::from_iter(webhooks.iter().enumerate().map(|(index, webhook)| {
            let name = format!("node-{index}");
            let setup = AgentSetup {
                rules: vec![scratch.write(&format!("{name}.yaml"), RULE).unwrap()],
                scope: Value::Null,
                uplink: Some((
                    cluster.ingest_addresses(),
                    pki.issue(Role::Agent, &name).unwrap(),
                )),
            };
            Agent::start_with(&scratch.join(&name), &setup, |config| {
                config["node"] = json!({"name": name});
                config["capture"] = json!({"source": "none"});
                config["kubernetes_audit"] = json!({"webhook": {"listen": webhook}});
            })
            .unwrap()
        }));

        let mut fleet = Self {
            load: Load::start(webhooks),
            agents,
            agent_release: Current,
            cluster,
            member_releases: [Current; MEMBERS],
            is_finalized: false,
            alerts_posted: 0,
            archive,
            _scratch: scratch,
        };
        let decision =
            json!({"incidents": [{"id": fleet.open_incident(0)}], "action": "acknowledge"});
        let silence = json!({"matchers": ["rule=Silenced"], "endsAt": "2099-01-01T00:00:00Z"});
        for (path, body) in [
            ("/api/v1/incidents/decisions", decision),
            ("/api/v2/silences", silence),
        ] {
            fleet.cluster.post(0, path, &body).unwrap();
        }
        fleet
    }

    #[track_caller]
    fn wait_for<T>(&self, what: &str, attempt: impl FnMut() -> anyhow::Result<T>) -> T {
        wait_for_success(what, STEP_TIMEOUT, attempt).unwrap_or_else(|error| {
            let logs = (0..MEMBERS).map(|index| self.cluster.member(index).daemon().log_tail());
            panic!("{error}{}", logs.collect::<String>())
        })
    }

    fn finalize(&self) -> anyhow::Result<Value> {
        self.cluster
            .post(0, "/api/v1/cluster/finalize-upgrade", &json!({}))
    }

    /// Replaces one agent gracefully, and the other during an outage so that it inherits a backlog.
    fn install_agents(&mut self, release: Release) {
        let program = release.binary("agent");
        self.agents[0].terminate().unwrap();
        self.agents[0].restart_with_binary(&program).unwrap();

        for index in 0..MEMBERS {
            self.cluster.member(index).daemon().pause().unwrap();
        }
        let spooled = self.agent_metric(1, "alerts_spooled_total");
        self.wait_for("a backlog", || {
            ensure!(self.agent_metric(1, "alerts_spooled_total") > spooled + 50);
            Ok(())
        });
        self.agents[1].kill().unwrap();
        for index in 0..MEMBERS {
            self.cluster.member(index).daemon().resume().unwrap();
        }
        self.agents[1].restart_with_binary(&program).unwrap();
        self.wait_for("the backlog to be recovered", || {
            ensure!(self.agent_metric(1, "spool_alerts_recovered_total") > 0);
            Ok(())
        });

        self.agent_release = release;
        self.check_phase();
        if !self.member_releases.contains(&Next) {
            assert!((0..AGENTS).all(|agent| self.agent_metric(agent, "pings_total") == 0));
        }
    }

    fn install_members(&mut self, release: Release) {
        for index in 0..MEMBERS {
            self.install_member(index, release);
        }
        self.check_phase();
    }

    fn install_member(&mut self, index: usize, release: Release) {
        let program = release.binary("aggregator");
        self.cluster
            .member_mut(index)
            .replace_binary(&program)
            .unwrap();
        self.cluster.wait_until_ready(index, STEP_TIMEOUT).unwrap();
        self.member_releases[index] = release;
        self.check_service();
    }

    /// Posts an alert from a new host to a member's HTTP input, and returns the incident's ID.
    fn open_incident(&mut self, member: usize) -> String {
        self.alerts_posted += 1;
        let name = format!("web-{}", self.alerts_posted);
        let alert = json!({
            "hostname": name, "rule": name, "output": "it happened", "priority": "Warning", "source": "syscall",
            "output_fields": {"proc.name": "cat"},
        });
        self.wait_for("an alert to be accepted", || {
            ensure!(self.cluster.post_alert(member, &alert)? == 200);
            Ok(())
        });
        self.wait_for("its incident", || {
            let found = self
                .cluster
                .get(member, &format!("/api/v1/alerts?rule={name}"))?;
            let incident = found["alerts"][0]["incident"].as_str();
            incident.map(str::to_owned).context("not found")
        })
    }

    /// Checks that every member accepts alerts, has kept its state, and uses the next release's
    /// formats if and only if the upgrade is finalized.
    fn check_service(&mut self) {
        let incidents = Vec::from_iter((0..MEMBERS).map(|member| self.open_incident(member)));

        for member in 0..MEMBERS {
            let get = |path: &str| self.cluster.get(member, path);
            self.wait_for("a member to have the state", || {
                let pending = get("/api/v1/notifications?receiver=down")?["total"].as_u64();
                ensure!(pending >= Some(self.alerts_posted));
                ensure!(get("/api/v2/silences")?.as_array().map(Vec::len) == Some(1));
                ensure!(get("/api/v1/incidents?status=acknowledged")?["total"] == 1);
                for id in &incidents {
                    let details = get(&format!("/api/v1/incidents/{id}"))?;
                    let origin = &details["incident"]["origin"]["description"];
                    let has_new_field = origin.as_str().unwrap().ends_with(" via http_input");
                    assert_eq!(has_new_field, self.is_finalized, "{origin}");
                }
                Ok(())
            });

            // A snapshot also flushes the history. The member's next release has to read both.
            let expected: &[u8] = if self.is_finalized { &[7, 8] } else { &[7] };
            self.wait_for("history blocks in the expected formats", || {
                self.cluster
                    .post(member, "/api/v1/cluster/snapshot", &json!({}))?;
                let formats = block_formats(&self.cluster.member(member).data_dir())?;
                ensure!(formats.iter().eq(expected), "found {formats:?}");
                Ok(())
            });
        }

        // Doctor compares the members' state checksums.
        let report = self.wait_for("doctor", || self.cluster.get(0, "/api/v1/cluster/doctor"));
        assert!(!report.to_string().contains("diverged"), "{report}");
    }

    /// Checks the agent protocol, and then pauses the load to account for every alert.
    fn check_phase(&self) {
        let is_uniform = self.member_releases == [self.member_releases[0]; MEMBERS];
        if is_uniform {
            self.wait_for("the expected agent messages", || self.check_messages());
        }

        let load = self.load.lock();
        for member in 0..MEMBERS {
            let duplicates = self.wait_for("a complete history", || {
                load.compare(&self.cluster.history(member)?)
            });
            assert_eq!(duplicates, 0);
        }
        let redelivered = self.wait_for("a complete archive", || {
            let batches = self.archive.deliveries().into_iter();
            let alerts = batches.flat_map(|batch| batch.body.as_array().unwrap().clone());
            load.compare(&Vec::from_iter(alerts))
        });

        // A backup names the release that wrote it, so only those of one release can be equal.
        if is_uniform {
            self.wait_for("identical replicas", || {
                let digests = (0..MEMBERS).map(|member| self.backup_digest(member));
                ensure!(digests.collect::<anyhow::Result<BTreeSet<_>>>()?.len() == 1);
                Ok(())
            });
        }
        println!(
            "agents {:?}, members {:?}: {} alerts confirmed, stored and archived ({redelivered} redelivered)",
            self.agent_release,
            self.member_releases,
            load.confirmed.len(),
        );
    }

    /// The next agent greets every member, but pings only those that have the capability.
    fn check_messages(&self) -> anyhow::Result<()> {
        let pages = (0..MEMBERS).map(|member| self.cluster.metrics(member));
        let metrics = pages.collect::<anyhow::Result<String>>()?;
        let skipped = metric_sum(&metrics, "tiercel_aggregator_ingest_unknown_messages_total");
        let greetings = metric_sum(&metrics, "tiercel_aggregator_greetings_total");

        match (self.agent_release, self.member_releases[0]) {
            (Next, Current) => ensure!(skipped >= AGENTS as u64),
            (Next, Next) => {
                ensure!(skipped == 0 && greetings >= AGENTS as u64);
                ensure!((0..AGENTS).all(|agent| self.agent_metric(agent, "pongs_total") > 0));
            }
            (Current, Next) => ensure!(skipped == 0),
            (Current, Current) => {}
        }

        let report = self.cluster.get(0, "/api/v1/cluster/doctor")?.to_string();
        let is_skewed = self.agent_release != self.member_releases[0];
        ensure!(
            report.contains("not running release") == is_skewed,
            "{report}"
        );
        Ok(())
    }

    fn agent_metric(&self, agent: usize, name: &str) -> u64 {
        let metrics = self.agents[agent].metrics().unwrap();
        metric_sum(&metrics, &format!("tiercel_agent_{name}"))
    }

    fn backup_digest(&self, member: usize) -> anyhow::Result<String> {
        let backup = self.cluster.fetch(member, "/api/v1/cluster/backup")?;
        let first_line = backup.split(|byte| *byte == b'\n').next().unwrap();
        let manifest: Value = serde_json::from_slice(first_line)?;
        Ok(manifest["sha256"].as_str().unwrap().to_owned())
    }
}

/// Returns the formats of the history blocks in a data directory.
fn block_formats(data_dir: &Path) -> anyhow::Result<BTreeSet<u8>> {
    let mut formats = BTreeSet::new();
    for entry in fs::read_dir(data_dir.join("history"))? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "alerts")
        {
            let bytes = fs::read(path)?;
            let headers = bytes
                .windows(BLOCK_FORMAT_OFFSET + 1)
                .filter(|header| header.starts_with(BLOCK_MAGIC));
            formats.extend(headers.map(|header| header[BLOCK_FORMAT_OFFSET]));
        }
    }
    Ok(formats)
}
