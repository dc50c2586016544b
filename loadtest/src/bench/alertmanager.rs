//! Runs and benchmarks Alertmanager in its documented high-availability setup: three nodes with
//! gossip, and producers that send each alert to all of them.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::join_all;
use prost::bytes::Bytes;
use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, FieldValue};
use tiercel_tests::harness::{Daemon, Host, Pki, free_address, get, run_with_timeout, watch_for};
use tiercel_tls::{ClientTls, Credentials, Role};

use super::accept::FLOOD_PROFILES;
use super::load::FLOOD_AGENTS;
use super::report::{Report, Target};
use crate::recorded::{AlertStream, Mix};

/// The binary and package name on Debian.
const PROGRAM: &str = "prometheus-alertmanager";

/// The timeout for peer discovery, which takes at least ten seconds.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Alerts per request, matching Prometheus's batch size.
const BATCH_SIZE: u64 = 64;

/// The size to which [`numbered_alert`] pads each alert.
const ALERT_BYTES: usize = 512;

/// The fields that vary between recorded alerts with the same finding.
const VOLATILE_FIELDS: [&str; 2] = ["evt.time", "proc.pid"];

#[derive(Debug, Clone, Copy)]
pub(super) enum Grouping {
    /// One group per alert name, as in the Alertmanager documentation's examples.
    ByName,
    /// One notification per alert, as Tiercel does by default.
    PerAlert,
}

/// A running Alertmanager cluster.
#[derive(Debug)]
pub(super) struct Alertmanagers {
    /// Each node's process and API address.
    nodes: Vec<(Daemon, SocketAddr)>,
    client: reqwest::Client,
}

/// Returns a message if Alertmanager is not installed.
pub(super) fn missing_requirement() -> Option<String> {
    let output = run_with_timeout(
        std::process::Command::new(PROGRAM).arg("--version"),
        SETTLE_TIMEOUT,
    );
    output
        .is_err()
        .then(|| format!("{PROGRAM} is not installed; run `make bench-cluster` to install it"))
}

/// Measures ingest throughput under the same loads as the `accept` benchmark.
pub(super) fn measure(
    directory: &Path,
    duration: Duration,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    if let Some(reason) = missing_requirement() {
        report.skip("Alertmanager", &reason);
        return Ok(());
    }

    for profile in FLOOD_PROFILES {
        let directory = directory.join(format!("{:?}", profile.mix));
        let rate = flood(&directory, profile.mix, profile.alerts_max, duration)?;
        let label = format!(
            "Alertmanager (three nodes, in memory): {}",
            profile.description
        );
        report.print_result(&label, rate, "/s", Target::None);
    }
    Ok(())
}

/// Floods a fresh cluster with recorded alerts. Returns alerts per second.
fn flood(directory: &Path, mix: Mix, alerts_max: u64, duration: Duration) -> anyhow::Result<f64> {
    let hosts: Vec<Host> = (0..3).map(|_| Host::loopback()).collect();
    // Nothing listens here; no notification is due during the measurement.
    let webhook = format!("http://{}/hook", free_address()?);
    let alertmanagers = Alertmanagers::start(&hosts, directory, &webhook, Grouping::ByName)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let streams: Vec<AlertStream> = (1..=FLOOD_AGENTS)
        .map(|number| AlertStream::new(mix, &format!("flood-{number}"), encode))
        .collect();

    // Each producer posts batches to all three nodes until it runs out of time or alerts.
    let started_at = Instant::now();
    let producers = streams.iter().map(async |stream| {
        let mut sent = 0;
        while started_at.elapsed() < duration && sent < alerts_max / FLOOD_AGENTS as u64 {
            let accepting_nodes = alertmanagers.post_json(batch(stream, sent)).await;
            anyhow::ensure!(
                accepting_nodes == hosts.len(),
                "an Alertmanager rejected alerts"
            );
            sent += BATCH_SIZE;
        }
        anyhow::Ok(sent)
    });
    let total = runtime
        .block_on(join_all(producers))
        .into_iter()
        .sum::<anyhow::Result<u64>>()?;

    Ok(total as f64 / started_at.elapsed().as_secs_f64())
}

/// Returns the JSON body for one batch, starting at alert number `first`.
fn batch(stream: &AlertStream, first: u64) -> Bytes {
    let mut json = Vec::new();
    for number in first..first + BATCH_SIZE {
        json.push(if number == first { b'[' } else { b',' });
        stream.write(number, &mut json);
    }
    json.push(b']');
    json.into()
}

/// Encodes an alert for Alertmanager. The fields that identify a finding become labels, so that
/// both systems deduplicate the same way. Everything else becomes an annotation.
fn encode(alert: &Alert) -> Vec<u8> {
    let mut labels = Map::new();
    labels.insert("alertname".into(), json!(alert.rule));
    labels.insert("priority".into(), json!(alert.priority.name()));
    labels.insert("source".into(), json!(alert.source));
    labels.insert("hostname".into(), json!(alert.hostname));

    let mut annotations = Map::new();
    annotations.insert("output".into(), json!(alert.output));
    annotations.insert("tags".into(), json!(alert.tags.join(",")));
    annotations.insert(
        "processes".into(),
        json!(json!(alert.processes).to_string()),
    );

    for (name, value) in &alert.fields {
        // Alertmanager doesn't support empty label values, and restricts the characters in names.
        let text = value.to_string();
        if *value == FieldValue::Missing || text.is_empty() {
            continue;
        }
        let key = name.replace(|character: char| !character.is_ascii_alphanumeric(), "_");

        if VOLATILE_FIELDS.contains(&&**name) {
            annotations.insert(key, text.into());
        } else {
            labels.insert(key, text.into());
        }
    }

    let alert = json!({ "labels": labels, "annotations": annotations });
    alert.to_string().into_bytes()
}

impl Alertmanagers {
    /// Starts one node per host and waits for the cluster to form.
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
            // A host with its own network can use Alertmanager's default ports.
            let [web, gossip] = match &host.network_namespace {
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
                host.network_namespace.as_deref(),
                &name,
                Path::new(PROGRAM),
                &arguments,
                directory,
            )?;
            // Wait for each node before starting the next, so that node 0 joins first. The first
            // node is the one that sends the notifications.
            watch_for("an Alertmanager", SETTLE_TIMEOUT, || {
                get(web, "/-/ready").ok()
            })
            .with_context(|| daemon.log_tail())?;
            nodes.push((daemon, web));
        }

        let alertmanagers = Self {
            nodes,
            client: client(directory)?,
        };
        let all_settled = || {
            let mut nodes = alertmanagers.nodes.iter();
            nodes
                .all(|(_, web)| has_settled(*web, hosts.len()))
                .then_some(())
        };
        watch_for(
            "all Alertmanagers to find each other",
            SETTLE_TIMEOUT,
            all_settled,
        )?;
        Ok(alertmanagers)
    }

    /// Sends alerts to all nodes and returns the number of nodes that accepted them.
    pub(super) async fn post(&self, alerts: &[Value]) -> usize {
        self.post_json(json!(alerts).to_string().into()).await
    }

    async fn post_json(&self, body: Bytes) -> usize {
        let posts = self.nodes.iter().map(|(_, web)| {
            let request = self
                .client
                .post(format!("http://{web}/api/v2/alerts"))
                .header("content-type", "application/json")
                .body(body.clone());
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
            .filter(|accepted| *accepted)
            .count()
    }

    /// Kills the node that sends the notifications.
    pub(super) fn kill_first(&mut self) -> anyhow::Result<()> {
        self.nodes[0].0.kill()
    }
}

/// Returns a synthetic alert, padded to the same size as the alerts sent to Tiercel.
pub(super) fn numbered_alert(producer: usize, number: u64) -> Value {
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
    let padding = ALERT_BYTES.saturating_sub(alert.to_string().len());
    alert["annotations"]["output"] = "-".repeat(padding).into();
    alert
}

fn configuration(webhook: &str, grouping: Grouping) -> Value {
    let (group_by, group_wait) = match grouping {
        Grouping::ByName => ("alertname", "30s"),
        Grouping::PerAlert => ("...", "5s"),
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

fn has_settled(web: SocketAddr, node_count: usize) -> bool {
    let Ok((200, status)) = get(web, "/api/v2/status") else {
        return false;
    };
    let status: Value = serde_json::from_str(&status).unwrap_or_default();
    status["cluster"]["status"] == "ready"
        && status["cluster"]["peers"].as_array().map(Vec::len) == Some(node_count)
}

/// Creates the producers' HTTP client. reqwest is built without a default TLS provider, so the
/// client needs a TLS configuration even for plain HTTP.
fn client(directory: &Path) -> anyhow::Result<reqwest::Client> {
    let files = Pki::create(&directory.join("pki"))?.issue(Role::Client, "producer")?;
    let tls = ClientTls::new(&Credentials::load(files, Role::Client)?);
    let builder = reqwest::Client::builder().tls_backend_preconfigured(tls.web_config());
    builder
        .timeout(Duration::from_secs(10))
        .build()
        .context("failed to create an HTTP client")
}
