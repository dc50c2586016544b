//! The alerts that the synthetic agent sends.

use std::ops::Range;

use prost::Message as _;
use prost::bytes::Bytes;
use tiercel_proto::envelope::Lane;
use tiercel_proto::v1;

use crate::recorded::{AlertStream, Mix};

/// Alert content and rate.
#[derive(Debug, Clone, clap::Args)]
pub struct Traffic {
    /// Number of alerts.
    #[arg(long, default_value_t = 10_000)]
    pub alerts: u64,
    /// Alerts per batch.
    #[arg(long, default_value_t = 100)]
    pub batch: u64,
    /// Maximum number of unacked alerts.
    #[arg(long, default_value_t = 2_000)]
    pub window: u64,
    /// Send alerts recorded from real agents instead of small synthetic alerts.
    #[arg(long, value_enum, conflicts_with_all = ["rules", "files"])]
    pub recorded: Option<Mix>,
    /// Number of distinct rules.
    #[arg(long, default_value_t = 10)]
    pub rules: u64,
    /// Number of distinct file paths in the alerts. Each combination of rule and path is one
    /// finding.
    #[arg(long, default_value_t = 50)]
    pub files: u64,
    /// Alerts per second; 0 for no limit.
    #[arg(long, default_value_t = 0)]
    pub rate: u64,
}

/// The lane (priority class) used for all alerts, since nearly all of them have warning priority.
pub(super) const LANE: Lane = Lane::Important;

/// Encoded size of the command line field, excluding its value.
const COMMAND_LINE_OVERHEAD_BYTES: usize = 23;

/// The encoded size of each numbered alert.
const ALERT_BYTES: usize = 512;

/// One agent's alerts.
#[derive(Debug)]
pub(super) enum Alerts {
    /// Small alerts whose rule and finding are derived from the sequence number, so tests can
    /// predict the notifications.
    Numbered {
        traffic: Traffic,
        directory: String,
    },
    Recorded(AlertStream),
}

impl Alerts {
    /// Prepares an agent's alerts. `name` gives the agent its own findings; see
    /// [`Storm::with_name`](super::Storm::with_name).
    pub(super) fn new(traffic: &Traffic, name: &str) -> Self {
        match traffic.recorded {
            Some(mix) => Self::Recorded(AlertStream::new(mix, name, |alert| {
                encode_item(alert.into())
            })),
            None => Self::Numbered {
                traffic: traffic.clone(),
                directory: name.to_owned(),
            },
        }
    }

    /// Returns the alerts for a range of sequence numbers, each encoded as an `Item`.
    pub(super) fn items(&self, sequences: Range<u64>) -> Vec<Bytes> {
        let encode = |sequence| match self {
            Self::Numbered { traffic, directory } => {
                encode_item(numbered_alert(traffic, directory, sequence))
            }
            Self::Recorded(stream) => {
                let mut bytes = Vec::new();
                stream.write(sequence, &mut bytes);
                bytes
            }
        };
        sequences.map(encode).map(Bytes::from).collect()
    }
}

pub(crate) fn encode_item(alert: v1::Alert) -> Vec<u8> {
    let kind = Some(v1::item::Kind::Alert(alert));
    v1::Item { kind }.encode_to_vec()
}

/// Encodes a number as letters, because filenames that differ only by a number count as the same
/// finding.
fn letters(number: u64) -> String {
    number
        .to_string()
        .bytes()
        .map(|digit| char::from(digit - b'0' + b'a'))
        .collect()
}

/// Builds the numbered alert for `sequence`. The result is deterministic.
fn numbered_alert(traffic: &Traffic, directory: &str, sequence: u64) -> v1::Alert {
    // Consecutive alerts cycle through the rules, advancing to the next file on each cycle. Each
    // (rule, file) pair is one finding.
    let rule = sequence % traffic.rules.max(1);
    let file = (sequence / traffic.rules.max(1)) % traffic.files.max(1);
    let path = format!("/{directory}/{}", letters(file));
    let warning = 4;
    let mut alert = v1::Alert {
        time_unix_nanos: 1_700_000_000_000_000_000 + sequence,
        rule: format!("Storm rule {rule}"),
        priority: warning,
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
        response: None,
    };

    // Zero-pad the sequence number in the command line to bring the alert up to `ALERT_BYTES`. The
    // number doesn't affect the fingerprint.
    let padding = ALERT_BYTES.saturating_sub(alert.encoded_len() + COMMAND_LINE_OVERHEAD_BYTES);
    let digits = padding.saturating_sub("storm ".len());
    alert
        .fields
        .push(field("proc.cmdline", format!("storm {sequence:0digits$}")));
    alert
}

fn field(name: &str, text: String) -> v1::Field {
    let value = v1::FieldValue {
        kind: Some(v1::field_value::Kind::Text(text)),
    };
    v1::Field {
        name: name.to_owned(),
        value: Some(value),
    }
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
            recorded: None,
            rules: 10,
            files: 1_000_000,
            rate: 0,
        };
        for sequence in [1, 1_000, 1_000_000, 10_000_000] {
            assert_eq!(
                numbered_alert(&traffic, "storm", sequence).encoded_len(),
                ALERT_BYTES
            );
        }
    }
}
