//! `tiercel-loadtest storm`: a synthetic agent that sends alerts over gRPC and counts acks.
//!
//! The content of each alert is derived from its sequence, so that a retransmission is identical,
//! and the history can be compared with what was sent.

mod encoded;
mod send_window;
mod sender;
mod traffic;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use tiercel_proto::envelope::SpoolId;
use tiercel_tls::{Credentials, Role, TlsFiles};

pub use send_window::{Counters, SendWindow};
pub use sender::{Storm, Wait};
pub use traffic::Traffic;

/// Arguments of `tiercel-loadtest storm`.
#[derive(Debug, Clone, clap::Args)]
pub struct StormArguments {
    /// Ingest address (host:port) of an aggregator; can be repeated.
    #[arg(long = "aggregator", required = true)]
    pub aggregators: Vec<String>,
    /// Host name in the certificates of the aggregators [default: host of the address].
    #[arg(long)]
    pub server_name: Option<String>,
    /// CA certificate (PEM).
    #[arg(long)]
    pub ca: PathBuf,
    /// Certificate with role agent (PEM).
    #[arg(long)]
    pub certificate: PathBuf,
    /// Private key of the certificate (PEM).
    #[arg(long)]
    pub key: PathBuf,
    /// Content and rate.
    #[command(flatten)]
    pub traffic: Traffic,
    /// Stop after this number of seconds.
    #[arg(long, default_value_t = 120)]
    pub timeout: u64,
}

/// Sends the alerts, prints `acked N` as progress, and the counters as one line of JSON at the end.
///
/// # Errors
/// Fails if the files cannot be read, or if not all alerts are acked before the timeout.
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

    let sums = runtime.block_on(storm.run(Duration::from_secs(timeout), announce));
    #[expect(clippy::print_stdout, reason = "the result of the command")]
    {
        println!("{}", serde_json::to_string(&sums)?);
    }
    anyhow::ensure!(
        sums.acked == sums.alerts,
        "{} of {} alerts were not acked",
        sums.alerts - sums.acked,
        sums.alerts
    );
    Ok(())
}

#[expect(clippy::print_stdout, reason = "progress, which tests wait for")]
fn announce(acked: u64) {
    println!("acked {acked}");
}
