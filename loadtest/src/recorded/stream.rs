//! An endless stream of encoded alerts for one host, based on the benign recorded scenarios.
//!
//! The load generator shares CPUs with the cluster under test, so each recorded alert is encoded
//! only once, as a template. Generating an alert copies a template and patches a few bytes. Patched
//! values never change length.

use prost::encoding::encode_varint;
use tiercel_alert::{Alert, FieldValue, Text, Timestamp};

use super::{
    BENIGN_SCENARIOS, Replay, TIME_OF_DAY_BYTES, count_short_lived, scenario, time_of_day,
};

/// Placeholders in each template's command line and origin user. Overwriting them gives an alert a
/// different finding or origin. They are overwritten with letters, because fingerprints ignore many
/// kinds of numbers.
const FINDING_PLACEHOLDER: &str = "zqzqzq";
const ORIGIN_PLACEHOLDER: &str = "xqxq";

/// Switch to new origins after this many findings, so that no incident reaches its finding limit.
const FINDINGS_PER_ORIGIN: u64 = 10_000;

/// How many times [`Mix::Day`] repeats the recording with the same findings.
const REPETITIONS: u64 = 20;

/// PIDs stay between 2.1 and 3.1 million, so that their encoded length never changes.
const FIRST_PID: u32 = 2_100_000;
const PID_OFFSET_RANGE: u64 = 900_000;
const PIDS_PER_REPLAY: u64 = 1_000;

/// Time between consecutive alerts.
const INTERVAL_NS: u64 = 100_000;

const HOUR_NS: u64 = 3_600_000_000_000;

/// The proportion of alerts that are new findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Mix {
    /// Each alert is a new finding.
    NewFindings,
    /// The recorded commands repeat, so most alerts are duplicates. The command lines change every
    /// 20 repetitions, creating new findings.
    Day,
}

/// One host's alerts. Each alert is determined by its number.
#[derive(Debug)]
pub struct AlertStream {
    mix: Mix,
    templates: Vec<Template>,
}

#[derive(Debug)]
struct Template {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

/// A byte range in a template that holds a variable.
#[derive(Debug)]
struct Slot {
    range: std::ops::Range<usize>,
    variable: Variable,
    encoding: Encoding,
}

/// A value that varies between alerts, with its base value from the template.
#[derive(Debug, Clone, Copy)]
enum Variable {
    Pid(u32),
    Time(Timestamp),
    Finding,
    Origin,
}

#[derive(Debug, Clone, Copy)]
enum Encoding {
    /// An unsigned protobuf varint.
    Varint,
    /// A ZigZag-encoded protobuf varint, which doubles positive values.
    SignedVarint,
    Decimal,
    Letters,
    /// The time of day at the start of an alert's output.
    TimeOfDay,
}

impl AlertStream {
    /// Builds the templates for a host. `encode` must produce protobuf or a text format such as
    /// JSON.
    pub fn new(mix: Mix, hostname: &str, encode: impl Fn(&Alert) -> Vec<u8>) -> Self {
        let now_ns = jiff::Timestamp::now().as_second().cast_unsigned() * 1_000_000_000;
        let templates = BENIGN_SCENARIOS
            .into_iter()
            .flat_map(scenario)
            .map(|recorded| with_placeholders(recorded, hostname, Timestamp(now_ns - HOUR_NS)))
            .map(|alert| Template::new(&alert, encode(&alert)))
            .collect();
        Self { mix, templates }
    }

    /// Appends alert `number` to `output`.
    pub fn write(&self, number: u64, output: &mut Vec<u8>) {
        let count = self.templates.len() as u64;
        let replay = number / count;
        let template = &self.templates[usize::try_from(number % count).unwrap_or_default()];
        let finding = match self.mix {
            Mix::NewFindings => number,
            Mix::Day => replay / REPETITIONS,
        };

        let start = output.len();
        output.extend_from_slice(&template.bytes);
        let alert = &mut output[start..];

        for slot in &template.slots {
            let value = match slot.variable {
                Variable::Pid(pid) => u64::from(pid) + replay * PIDS_PER_REPLAY % PID_OFFSET_RANGE,
                Variable::Time(time) => time.0 + number * INTERVAL_NS,
                Variable::Finding => finding,
                Variable::Origin => finding / FINDINGS_PER_ORIGIN,
            };
            slot.encoding.write(value, &mut alert[slot.range.clone()]);
        }
    }
}

/// Rewrites a recorded alert's host and time, and adds placeholders to its command line and origin
/// user.
fn with_placeholders(recorded: &Alert, hostname: &str, time: Timestamp) -> Alert {
    let replay = Replay {
        host_number: 1,
        recorded_at: recorded.time,
        starts_at: time,
        booted_at: Timestamp(time.0 - HOUR_NS),
        pid_offset: FIRST_PID,
    };
    let mut alert = replay.apply(recorded);
    alert.hostname = hostname.into();

    let command = alert.processes[0].command_line.clone();
    let marked_command: Text = format!("{command} {FINDING_PLACEHOLDER}").into();
    alert.output = alert.output.replace(&*command, &marked_command).into();
    alert.processes[0].command_line = marked_command.clone();

    for (name, value) in &mut alert.fields {
        match &**name {
            "proc.cmdline" => *value = FieldValue::Text(marked_command.clone()),
            "origin.user" => {
                *value = FieldValue::Text(format!("{value}-{ORIGIN_PLACEHOLDER}").into())
            }
            _ => {}
        }
    }
    alert
}

impl Template {
    /// Locates the variables in `bytes`, the encoded form of `alert`.
    fn new(alert: &Alert, bytes: Vec<u8>) -> Self {
        let mut template = Self {
            bytes,
            slots: Vec::new(),
        };
        template.add_slots(FINDING_PLACEHOLDER, Variable::Finding, Encoding::Letters);
        template.add_slots(ORIGIN_PLACEHOLDER, Variable::Origin, Encoding::Letters);
        template.add_slots(
            time_of_day(alert.time),
            Variable::Time(alert.time),
            Encoding::TimeOfDay,
        );
        template.add_number(alert.time.0, Variable::Time(alert.time));

        for process in &alert.processes[..count_short_lived(&alert.processes)] {
            template.add_number(process.pid.into(), Variable::Pid(process.pid));
            template.add_number(process.started_at.0, Variable::Time(process.started_at));
        }
        template
    }

    fn add_number(&mut self, number: u64, variable: Variable) {
        self.add_slots(varint(number), variable, Encoding::Varint);
        self.add_slots(varint(number * 2), variable, Encoding::SignedVarint);
        self.add_slots(number.to_string(), variable, Encoding::Decimal);
    }

    fn add_slots(&mut self, pattern: impl AsRef<[u8]>, variable: Variable, encoding: Encoding) {
        let pattern = pattern.as_ref();
        for (start, window) in self.bytes.windows(pattern.len()).enumerate() {
            let range = start..start + pattern.len();

            // A PID's digits can also appear inside a timestamp, which already has a slot.
            let overlaps = |slot: &Slot| slot.range.start < range.end && start < slot.range.end;
            if window == pattern && !self.slots.iter().any(overlaps) {
                self.slots.push(Slot {
                    range,
                    variable,
                    encoding,
                });
            }
        }
    }
}

fn varint(number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_varint(number, &mut bytes);
    bytes
}

impl Encoding {
    /// Overwrites all of `bytes` with a value.
    fn write(self, value: u64, bytes: &mut [u8]) {
        match self {
            Self::Varint => write_varint(value, bytes),
            Self::SignedVarint => write_varint(value * 2, bytes),
            Self::Decimal => write_digits(value, b"0123456789", bytes),
            Self::Letters => write_digits(value, b"ghijklmnopqrstuvwxyz", bytes),
            Self::TimeOfDay => bytes
                .copy_from_slice(&time_of_day(Timestamp(value)).as_bytes()[..TIME_OF_DAY_BYTES]),
        }
    }
}

/// Overwrites a varint in place, keeping its length. Each byte holds seven value bits and a
/// continuation bit.
fn write_varint(mut value: u64, bytes: &mut [u8]) {
    for byte in bytes {
        *byte = *byte & 0x80 | value.to_le_bytes()[0] & 0x7f;
        value >>= 7;
    }
}

fn write_digits(mut value: u64, digits: &[u8], bytes: &mut [u8]) {
    let base = digits.len() as u64;
    for byte in bytes.iter_mut().rev() {
        *byte = digits[usize::try_from(value % base).unwrap_or_default()];
        value /= base;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;
    use tiercel_proto::v1;

    use super::*;

    fn alerts(mix: Mix, numbers: impl Iterator<Item = u64>) -> Vec<Alert> {
        let stream = AlertStream::new(mix, "web-7", |alert| v1::Alert::from(alert).encode_to_vec());
        let decode = |number| {
            let mut bytes = Vec::new();
            stream.write(number, &mut bytes);
            Alert::try_from(v1::Alert::decode(&*bytes).unwrap()).unwrap()
        };
        numbers.map(decode).collect()
    }

    fn count_findings(alerts: &[Alert]) -> usize {
        let fingerprints = alerts
            .iter()
            .map(|alert| alert.identity("agent", "web-7").fingerprint);
        BTreeSet::from_iter(fingerprints).len()
    }

    #[test]
    fn time_and_pid_are_patched_everywhere() {
        let alerts = alerts(Mix::Day, (0..3_000_000).step_by(10_007));

        for alert in &alerts {
            let pid = alert.processes[0].pid;
            assert_eq!(
                alert.field("proc.pid"),
                Some(&FieldValue::Signed(pid.into()))
            );
            assert_eq!(
                alert.field("evt.time"),
                Some(&FieldValue::Unsigned(alert.time.0))
            );
            assert!(alert.output.contains(&format!(" pid={pid} ")), "{alert:?}");
            assert!(
                alert.output.starts_with(&time_of_day(alert.time)),
                "{alert:?}"
            );
            assert!(alert.fields.len() > 20 && alert.processes.len() > 1);
        }
        assert!(alerts.is_sorted_by(|earlier, later| earlier.time < later.time));
        assert_ne!(
            alerts[0].processes[0].pid / 1_000,
            alerts[1].processes[0].pid / 1_000
        );
    }

    #[test]
    fn mix_controls_new_finding_ratio() {
        let numbers = (0..1_000).chain((1_000..3_000_000).step_by(2_999));
        let new = alerts(Mix::NewFindings, numbers);
        assert_eq!(count_findings(&new), new.len());

        let day = alerts(Mix::Day, 0..3_000);
        let percent = 100 * count_findings(&day) / day.len();
        assert!((1..=5).contains(&percent), "{percent}% are new findings");
    }
}
