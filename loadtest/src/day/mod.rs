//! `tiercel-loadtest day`: a realistic day of alerts, with four attacks for people and tests to
//! find.
//!
//! Alerts from ordinary hosts were recorded from real agents in `dev/lab` (see
//! `lab_activities.rs`). The lab doesn't run Kubernetes or Falco, so alerts from those sources are
//! handwritten (see `activities.yaml`).
//!
//! Event timestamps span the last 24 hours, but the cluster receives the alerts within seconds.

mod generate;
mod lab_activities;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use futures::future::try_join_all;
pub use generate::generate;
use tiercel_alert::{Alert, Text};
use tiercel_certs::{Ca, Request, Validity};
use tiercel_proto::envelope::{Lane, SpoolId};
use tiercel_proto::v1;
use tiercel_proto::v1::forward_request::Kind;
use tiercel_proto::v1::forward_response::Kind as Response;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const DAY_MS: u64 = 86_400_000;

/// One alert in a generated day.
#[derive(Debug, Clone)]
pub struct DayAlert {
    pub alert: Alert,
    /// Whether the alert comes from Falco, in which case it has no process list.
    pub is_from_falco: bool,
    /// The attack that this alert belongs to, if any: 0 is a web shell, 1 a stolen key, 2 a miner
    /// in a pod, and 3 an attacker who triggers only warnings.
    pub attack: Option<usize>,
}

/// A day is sent in rounds of this many alerts. All hosts send concurrently within a round, so
/// order is preserved only per host.
const ALERTS_PER_ROUND: usize = 1_000;

/// Timeout for one round, including retries.
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments for `tiercel-loadtest day`.
#[derive(Debug, Clone, clap::Args)]
pub struct DayArguments {
    /// Ingest address (host:port) of an aggregator.
    #[arg(long)]
    aggregator: String,
    /// Hostname in the aggregator's certificate [default: host from --aggregator].
    #[arg(long)]
    server_name: Option<String>,
    /// URL of the aggregator's HTTP input, which receives the simulated Falco alerts.
    #[arg(long)]
    http_input: String,
    /// Directory containing ca.pem and ca.key, as created by `tiercel-certs init`. Used to issue a
    /// temporary certificate for each simulated host.
    #[arg(long)]
    certs: PathBuf,
    /// Seed for the first day [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Number of alerts per day.
    #[arg(long, default_value_t = 20_000)]
    alerts: usize,
    /// Number of days, each with its own attacks.
    #[arg(long, default_value_t = 1)]
    days: u64,
}

/// Sends the alerts and prints one JSON line per day with the seed and the attacked hosts.
///
/// # Errors
/// Fails if an alert is not accepted.
#[expect(clippy::print_stdout, reason = "command output")]
pub fn run(arguments: &DayArguments) -> anyhow::Result<()> {
    let first_seed = arguments
        .seed
        .unwrap_or_else(|| rand::random::<u32>().into());
    let directory = tempfile::tempdir()?;
    let mut agents = BTreeMap::new();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    for seed in first_seed..first_seed.saturating_add(arguments.days) {
        let now_ms = jiff::Timestamp::now().as_millisecond().cast_unsigned();
        let day = generate(seed, arguments.alerts, now_ms);
        for round in day.chunks(ALERTS_PER_ROUND) {
            let sending = send_round(arguments, directory.path(), &mut agents, round);
            runtime
                .block_on(async { tokio::time::timeout(ROUND_TIMEOUT, sending).await })
                .context("timed out waiting for the cluster to accept alerts")??;
        }

        // An attack can span several hosts, so report the host of its first alert. Iterate in
        // reverse because the map keeps the last entry for each key.
        let attacks: BTreeMap<_, _> = day
            .iter()
            .rev()
            .filter_map(|day_alert| Some((day_alert.attack?, &day_alert.alert.hostname)))
            .collect();
        let attacked = Vec::from_iter(attacks.values());
        let summary = serde_json::json!({"seed": seed, "alerts": day.len(), "attacked": attacked});
        println!("{summary}");
    }
    Ok(())
}

/// Sends one round of alerts. Each host's agent connects on first use.
async fn send_round(
    arguments: &DayArguments,
    directory: &Path,
    agents: &mut BTreeMap<Text, Agent>,
    round: &[DayAlert],
) -> anyhow::Result<()> {
    let (falco_alerts, agent_alerts): (Vec<_>, Vec<_>) =
        round.iter().partition(|day_alert| day_alert.is_from_falco);
    for DayAlert { alert, .. } in &agent_alerts {
        if !agents.contains_key(&alert.hostname) {
            let agent = Agent::connect(arguments, directory, &alert.hostname).await?;
            agents.insert(alert.hostname.clone(), agent);
        }
    }

    let sending = agents.iter_mut().map(|(name, agent)| {
        let alerts = agent_alerts.iter().map(|day_alert| &day_alert.alert);
        let host_alerts = alerts.filter(|alert| alert.hostname == *name);
        agent.send(host_alerts.map(Into::into).collect())
    });
    try_join_all(sending).await?;

    if !falco_alerts.is_empty() {
        post_as_falco(arguments, &falco_alerts).await?;
    }
    Ok(())
}

/// Posts alerts in Falco's format to the HTTP input, all in one request.
async fn post_as_falco(arguments: &DayArguments, alerts: &[&DayAlert]) -> anyhow::Result<()> {
    let lines: Vec<String> = alerts
        .iter()
        .map(|day_alert| day_alert.alert.to_falco_json())
        .collect();
    let tls = ClientTls::anonymous(&arguments.certs.join("ca.pem"))?.web_config();
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .build()?;

    let response = client
        .post(&arguments.http_input)
        .body(format!("[{}]", lines.join(",")))
        .send()
        .await?;
    response
        .error_for_status()
        .context("failed to post the Falco alerts")?;
    Ok(())
}

/// A simulated agent's connection to the aggregator.
struct Agent {
    requests: mpsc::Sender<v1::ForwardRequest>,
    responses: tonic::Streaming<v1::ForwardResponse>,
    spool: SpoolId,
    acked: u64,
}

impl Agent {
    /// Issues a certificate for host `name`, stores it in `directory`, and connects to the
    /// aggregator.
    async fn connect(
        arguments: &DayArguments,
        directory: &Path,
        name: &str,
    ) -> anyhow::Result<Self> {
        let validity = Validity::days(SystemTime::now(), 1);
        let request = Request {
            role: Role::Agent,
            name: name.to_owned(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            validity,
        };
        let pair =
            Ca::load(&arguments.certs)?
                .issue(&request)?
                .save(directory, Role::Agent, name)?;
        let files = TlsFiles {
            ca: arguments.certs.join("ca.pem"),
            certificate: pair.certificate,
            key: pair.key,
        };

        let tls = ClientTls::new(&Credentials::load(files, Role::Agent)?);
        let channel = tls
            .connect(&arguments.aggregator, arguments.server_name.as_deref())
            .await?;

        let (requests, receiver) = mpsc::channel(2);
        let spool = SpoolId::random();
        let hello = v1::Hello {
            spool_id: spool.0.to_vec().into(),
            generation: 1,
            ..v1::Hello::default()
        };
        requests
            .send(v1::ForwardRequest {
                kind: Some(Kind::Hello(hello)),
            })
            .await?;
        let responses = IngestClient::new(channel)
            .forward(ReceiverStream::new(receiver))
            .await?
            .into_inner();
        Ok(Self {
            requests,
            responses,
            spool,
            acked: 0,
        })
    }

    /// Sends one batch, retrying until it is acked.
    async fn send(&mut self, alerts: Vec<v1::Alert>) -> anyhow::Result<()> {
        let items: Vec<_> = alerts
            .into_iter()
            .map(|alert| v1::Item {
                kind: Some(v1::item::Kind::Alert(alert)),
            })
            .collect();
        let last = self.acked + items.len() as u64;
        let batch = v1::Batch {
            spool_id: self.spool.0.to_vec().into(),
            generation: 1,
            lane: Lane::Important.number(),
            first_sequence: self.acked + 1,
            previous_time_unix_nanos: None,
            final_sequence: None,
            items,
        };

        // Send the batch once up front, and again whenever the aggregator requests a retry.
        let mut should_send = true;
        while self.acked < last {
            if std::mem::take(&mut should_send) {
                self.requests
                    .send(v1::ForwardRequest {
                        kind: Some(Kind::Batch(batch.clone())),
                    })
                    .await?;
            }

            let Some(response) = self.responses.message().await? else {
                bail!("the aggregator closed the connection");
            };
            match response.kind {
                Some(Response::Ack(ack)) => self.acked = ack.sequence,
                Some(Response::Retry(retry)) => {
                    tokio::time::sleep(Duration::from_millis(retry.delay_millis)).await;
                    should_send = true;
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}
