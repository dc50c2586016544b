//! Alertmanager in its documented high-availability setup: three nodes with gossip, and producers
//! that send each alert to all of them.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::join_all;
use serde_json::{Value, json};
use tiercel_tests::harness::{Daemon, Host, Pki, free_address, get, run_bounded, wait_for};
use tiercel_tls::{ClientTls, Credentials, Role};

use super::report::{Goal, Report};

/// Name of the program and package in Debian.
const PROGRAM: &str = "prometheus-alertmanager";

/// Time limit until the nodes have found each other, which takes at least ten seconds.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

/// Number of producers that send at the same time.
const PRODUCERS: usize = 6;
/// Alerts per request, as many as Prometheus sends.
const BATCH: u64 = 64;

/// Duration of the load.
const FLOOD: Duration = Duration::from_secs(10);

/// Limit for the alerts of the load, because the nodes keep all of them in memory.
const FLOOD_ALERTS: u64 = 600_000;

/// Size of an alert.
const ALERT_BYTES: usize = 512;

#[derive(Debug, Clone, Copy)]
pub(super) enum Grouping {
    /// One group for each alert name, as in the examples of Alertmanager's documentation.
    ByName,
    /// One notification per alert, as Tiercel does by default.
    Alone,
}

/// A running cluster of Alertmanagers.
#[derive(Debug)]
pub(super) struct Alertmanagers {
    /// The process of each node, and the address of its API.
    nodes: Vec<(Daemon, SocketAddr)>,
    client: reqwest::Client,
}

/// Returns a message if Alertmanager is not installed.
pub(super) fn missing_requirement() -> Option<String> {
    let output = run_bounded(
        std::process::Command::new(PROGRAM).arg("--version"),
        SETTLE_LIMIT,
    );
    output
        .is_err()
        .then(|| format!("{PROGRAM} is missing: run `make bench-cluster`, which installs it"))
}

/// Measures the rate of accepted alerts.
pub(super) fn measure(directory: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    if let Some(why) = missing_requirement() {
        report.skip("Alertmanager", &why);
        return Ok(());
    }

    let hosts: Vec<Host> = (0..3).map(|_| Host::loopback()).collect();
    // Nothing listens here; no notification is due during the measurement.
    let webhook = format!("http://{}/hook", free_address()?);
    let alertmanagers = Alertmanagers::start(&hosts, directory, &webhook, Grouping::ByName)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    // The producers post batches to all three nodes, until the time or their share of alerts is
    // used up.
    let started_at = Instant::now();
    let producers = (0..PRODUCERS).map(async |producer| {
        let mut taken = 0;
        while started_at.elapsed() < FLOOD && taken < FLOOD_ALERTS / PRODUCERS as u64 {
            let alerts: Vec<Value> = (taken..taken + BATCH)
                .map(|number| alert(producer, number))
                .collect();
            let accepting_nodes = alertmanagers.post(&alerts).await;
            anyhow::ensure!(
                accepting_nodes == hosts.len(),
                "an Alertmanager rejected alerts"
            );
            taken += BATCH;
        }
        anyhow::Ok(taken)
    });
    let taken = runtime
        .block_on(join_all(producers))
        .into_iter()
        .sum::<anyhow::Result<u64>>()?;

    let rate = taken as f64 / started_at.elapsed().as_secs_f64();
    report.result(
        "Alertmanager: same alerts, in memory of three nodes",
        rate,
        "/s",
        Goal::None,
    );
    Ok(())
}

impl Alertmanagers {
    /// Starts one node per host and waits until they have found each other.
    pub(super) fn start(
        hosts: &[Host],
        directory: &Path,
        webhook: &str,
        grouping: Grouping,
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let config = directory.join("alertmanager.yml");
        std::fs::write(&config, configuration(webhook, grouping).to_string())?;
        let config = format!("--config.file={}", config.display());

        let mut peers: Vec<String> = Vec::new();
        let mut nodes = Vec::new();
        for (number, host) in hosts.iter().enumerate() {
            // A host with its own network can use the default ports of Alertmanager.
            let [web, gossip] = match &host.network {
                Some(_) => [9093, 9094].map(|port| SocketAddr::new(host.address, port)),
                None => [free_address()?, free_address()?],
            };
            let name = format!("alertmanager-{number}");
            let mut arguments = vec![
                config.clone(),
                format!("--storage.path={}", directory.join(&name).display()),
                format!("--web.listen-address={web}"),
                format!("--cluster.listen-address={gossip}"),
                format!("--cluster.advertise-address={gossip}"),
            ];
            arguments.extend(peers.iter().map(|peer| format!("--cluster.peer={peer}")));
            peers.push(gossip.to_string());
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

            let daemon = Daemon::start_in(
                host.network.as_deref(),
                &name,
                Path::new(PROGRAM),
                &arguments,
                directory,
            )?;
            // Wait for each node before starting the next, so that node 0 joins first. The first
            // node is the one that sends the notifications.
            wait_for("an Alertmanager", SETTLE_LIMIT, || {
                get(web, "/-/ready").ok()
            })
            .with_context(|| daemon.log_tail())?;
            nodes.push((daemon, web));
        }

        let alertmanagers = Self {
            nodes,
            client: client(directory)?,
        };
        let have_settled = || {
            let mut nodes = alertmanagers.nodes.iter();
            nodes
                .all(|(_, web)| has_settled(*web, hosts.len()))
                .then_some(())
        };
        wait_for(
            "all Alertmanagers to find each other",
            SETTLE_LIMIT,
            have_settled,
        )?;
        Ok(alertmanagers)
    }

    /// Sends alerts to all nodes; returns how many accepted them.
    pub(super) async fn post(&self, alerts: &[Value]) -> usize {
        let posts = self.nodes.iter().map(|(_, web)| {
            let request = self
                .client
                .post(format!("http://{web}/api/v2/alerts"))
                .json(alerts);
            async {
                request
                    .send()
                    .await
                    .is_ok_and(|response| response.status().is_success())
            }
        });
        join_all(posts)
            .await
            .into_iter()
            .filter(|is_taken| *is_taken)
            .count()
    }

    /// Kills the node that sends the notifications.
    pub(super) fn kill_first(&mut self) -> anyhow::Result<()> {
        self.nodes[0].0.kill()
    }
}

/// Returns an alert that is padded to the size of the alerts in Tiercel's benchmarks.
pub(super) fn alert(producer: usize, number: u64) -> Value {
    let mut alert = json!({
        "labels": {
            "alertname": format!("Storm rule {}", number % 100),
            "number": format!("{producer}/{number}"),
            "severity": "warning",
            "source": "syscall",
            "hostname": "storm",
            "user": "root",
            "tags": "storm",
        },
        "annotations": { "output": "" },
    });
    let missing = ALERT_BYTES.saturating_sub(alert.to_string().len());
    alert["annotations"]["output"] = "-".repeat(missing).into();
    alert
}

fn configuration(webhook: &str, grouping: Grouping) -> Value {
    let (group_by, group_wait) = match grouping {
        Grouping::ByName => ("alertname", "30s"),
        Grouping::Alone => ("...", "5s"),
    };
    json!({
        "route": {
            "receiver": "hook",
            "group_by": [group_by],
            "group_wait": group_wait,
            "group_interval": "5m",
            "repeat_interval": "4h",
        },
        "receivers": [{ "name": "hook", "webhook_configs": [{ "url": webhook, "send_resolved": false }] }],
    })
}

fn has_settled(web: SocketAddr, members: usize) -> bool {
    let Ok((200, status)) = get(web, "/api/v2/status") else {
        return false;
    };
    let status: Value = serde_json::from_str(&status).unwrap_or_default();
    status["cluster"]["status"] == "ready"
        && status["cluster"]["peers"].as_array().map(Vec::len) == Some(members)
}

/// Creates the HTTP client of the producers. reqwest is built without a default TLS provider, so
/// the client needs a TLS configuration even for plain HTTP.
fn client(directory: &Path) -> anyhow::Result<reqwest::Client> {
    let files = Pki::create(&directory.join("pki"))?.issue(Role::Client, "producer")?;
    let tls = ClientTls::new(&Credentials::load(files, Role::Client)?);
    let builder = reqwest::Client::builder().tls_backend_preconfigured(tls.web_config());
    builder
        .timeout(Duration::from_secs(10))
        .build()
        .context("failed to create an HTTP client")
}
