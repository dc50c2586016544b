//! `tiercel-loadtest storm`: a synthetic agent that sends alerts over gRPC and counts acks.
//!
//! Each alert's content is derived from its sequence number, so retransmissions are identical and
//! the cluster's alert history can be compared with what was sent.

mod encoded;
mod send_window;
mod sender;
mod traffic;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use tiercel_proto::envelope::SpoolId;
use tiercel_tls::{Credentials, Role, TlsFiles};

pub(crate) use encoded::{EncodedBatch, EncodedRequest, forward};
pub use send_window::{Counters, SendWindow};
pub use sender::{AckWait, Storm};
pub use traffic::Traffic;
pub(crate) use traffic::encode_item;

/// Arguments for `tiercel-loadtest storm`.
#[derive(Debug, Clone, clap::Args)]
pub struct StormArguments {
    /// Ingest address (host:port) of an aggregator; can be repeated.
    #[arg(long = "aggregator", required = true)]
    pub aggregators: Vec<String>,
    /// Hostname in the aggregators' certificates [default: host from --aggregator].
    #[arg(long)]
    pub server_name: Option<String>,
    /// CA certificate (PEM).
    #[arg(long)]
    pub ca: PathBuf,
    /// Certificate with the `agent` role (PEM).
    #[arg(long)]
    pub certificate: PathBuf,
    /// Private key for the certificate (PEM).
    #[arg(long)]
    pub key: PathBuf,
    /// The content and rate of the alerts.
    #[command(flatten)]
    pub traffic: Traffic,
    /// Stop after this many seconds.
    #[arg(long, default_value_t = 120)]
    pub timeout: u64,
}

/// Sends the alerts, printing `acked N` as progress and the final counters as one JSON line.
///
/// # Errors
/// Fails if the TLS files cannot be read, or if any alerts are still unacked at the timeout.
pub fn run(arguments: &StormArguments) -> anyhow::Result<()> {
    let StormArguments {
        aggregators,
        server_name,
        ca,
        certificate,
        key,
        traffic,
        timeout,
    } = arguments.clone();
    let files = TlsFiles {
        ca,
        certificate,
        key,
    };
    let credentials =
        Credentials::load(files, Role::Agent).context("failed to load the certificate")?;

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let storm = Storm::new(
        aggregators,
        server_name,
        &credentials,
        SpoolId::random(),
        traffic,
    );

    let counters = runtime.block_on(storm.run(Duration::from_secs(timeout), print_progress));
    #[expect(clippy::print_stdout, reason = "command output")]
    {
        println!("{}", serde_json::to_string(&counters)?);
    }
    anyhow::ensure!(
        counters.acked == counters.alerts,
        "{} of {} alerts were not acked",
        counters.alerts - counters.acked,
        counters.alerts
    );
    Ok(())
}

#[expect(clippy::print_stdout, reason = "tests wait for this progress output")]
fn print_progress(acked: u64) {
    println!("acked {acked}");
}
