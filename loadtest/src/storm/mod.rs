//! `tiercel-loadtest storm`: a synthetic agent that sends alerts over gRPC and counts acks.
//!
//! The content of each alert is derived from its sequence, so that a retransmission is identical, and the history can
//! be compared with what was sent.

mod send_window;
mod sender;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use prost::Message as _;
use tiercel_proto::envelope::{Lane, SpoolId};
use tiercel_proto::v1;
use tiercel_tls::{Credentials, Role, TlsFiles};

pub use send_window::{Counters, SendWindow};
pub use sender::{Storm, Wait};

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

/// Content and rate of the alerts.
#[derive(Debug, Clone, clap::Args)]
pub struct Traffic {
    /// Number of alerts.
    #[arg(long, default_value_t = 10_000)]
    pub alerts: u64,
    /// Alerts per batch.
    #[arg(long, default_value_t = 100)]
    pub batch: u64,
    /// Maximum number of alerts without ack.
    #[arg(long, default_value_t = 2_000)]
    pub window: u64,
    /// Number of distinct rules.
    #[arg(long, default_value_t = 10)]
    pub rules: u64,
    /// Number of distinct files; the number of distinct findings is rules times files.
    #[arg(long, default_value_t = 50)]
    pub files: u64,
    /// Alerts per second; 0 for no limit.
    #[arg(long, default_value_t = 0)]
    pub rate: u64,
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

/// Lane of the alerts, which have priority warning.
const LANE: Lane = Lane::Important;

/// Size of the command line field without its text.
const COMMAND_LINE_OVERHEAD_BYTES: usize = 23;

/// Encoded size of an alert, like that of a typical real one; the number in the command line is padded. It is not part of
/// the fingerprint.
const ALERT_BYTES: usize = 512;

/// Writes a number in letters. A file whose name is a number is not a finding of its own.
fn letters(number: u64) -> String {
    number
        .to_string()
        .bytes()
        .map(|digit| char::from(digit - b'0' + b'a'))
        .collect()
}

fn alert(traffic: &Traffic, directory: &str, sequence: u64) -> v1::Alert {
    let rule = sequence % traffic.rules.max(1);
    let file = (sequence / traffic.rules.max(1)) % traffic.files.max(1);
    let text = |value: String| {
        Some(v1::FieldValue {
            kind: Some(v1::field_value::Kind::Text(value)),
        })
    };
    let field = |name: &str, value: String| v1::Field {
        name: name.to_owned(),
        value: text(value),
    };
    let path = format!("/{directory}/{}", letters(file));
    let mut alert = v1::Alert {
        time_unix_nanos: 1_700_000_000_000_000_000 + sequence,
        rule: format!("Storm rule {rule}"),
        priority: 4,
        source: "syscall".to_owned(),
        hostname: "storm".to_owned(),
        output: format!("Warning Storm | file={path} number={sequence}"),
        fields: vec![
            field("fd.name", path),
            field("proc.name", "storm".to_owned()),
            field("user.name", "root".to_owned()),
        ],
        tags: vec!["storm".to_owned()],
        processes: Vec::new(),
    };
    let missing = ALERT_BYTES.saturating_sub(alert.encoded_len() + COMMAND_LINE_OVERHEAD_BYTES);
    let digits = missing.saturating_sub("storm ".len());
    alert
        .fields
        .push(field("proc.cmdline", format!("storm {sequence:0digits$}")));
    alert
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_have_constant_size() {
        let traffic = Traffic {
            alerts: 0,
            batch: 0,
            window: 0,
            rules: 10,
            files: 1_000_000,
            rate: 0,
        };
        for sequence in [1, 1_000, 1_000_000, 10_000_000] {
            assert_eq!(
                alert(&traffic, "storm", sequence).encoded_len(),
                ALERT_BYTES
            );
        }
    }
}
