//! An endless stream of encoded alerts of one host, made from the recorded alerts of ordinary work.
//!
//! The load generator shares its CPUs with the cluster that it measures. So each recorded alert is
//! encoded only once, as a template. An alert of the stream is a copy of a template in which a few
//! bytes are overwritten. All values that change keep their length.

use prost::encoding::encode_varint;
use tiercel_alert::{Alert, FieldValue, Text, Timestamp};

use super::{CLOCK_BYTES, ORDINARY_SCENARIOS, Replay, clock, count_short_lived, scenario};

/// Placeholders for the words that tell findings and origins apart. The words consist of letters,
/// because a fingerprint ignores many numbers.
const FINDING_WORD: &str = "zqzqzq";
const ORIGIN_WORD: &str = "xqxq";

/// After this many findings, the alerts get new origins, so that no incident reaches its limit.
const FINDINGS_PER_ORIGIN: u64 = 10_000;

/// In [`Mix::Day`], how often the recording is repeated with the same findings.
const REPETITIONS: u64 = 20;

/// PIDs stay between 2.1 and 3.1 million, where they have the same length in all encodings.
const FIRST_PID: u32 = 2_100_000;
const PID_SHIFTS: u64 = 900_000;
const PIDS_PER_REPLAY: u64 = 1_000;

/// The time between two alerts of a stream.
const INTERVAL_NS: u64 = 100_000;

const HOUR_NS: u64 = 3_600_000_000_000;

/// How many of the alerts of a stream are new findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Mix {
    /// Each alert is a new finding.
    NewFindings,
    /// The same work happens again and again, so most alerts are duplicates. Every twentieth
    /// repetition has other commands, which are new findings.
    Day,
}

/// The alerts of one host. The same number always gives the same alert.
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

/// The bytes of a template that hold a value which changes.
#[derive(Debug)]
struct Slot {
    range: std::ops::Range<usize>,
    value: Variable,
    notation: Notation,
}

/// A value that changes, with its value in the template.
#[derive(Debug, Clone, Copy)]
enum Variable {
    Pid(u32),
    Time(Timestamp),
    Finding,
    Origin,
}

#[derive(Debug, Clone, Copy)]
enum Notation {
    /// An unsigned number of Protocol Buffers.
    Varint,
    /// A signed number of Protocol Buffers, which stores a positive number doubled.
    SignedVarint,
    Decimal,
    Letters,
    /// The time of day with which an output begins.
    Clock,
}

impl AlertStream {
    /// Prepares the alerts of a host. `encode` must give Protocol Buffers or text such as JSON.
    pub fn new(mix: Mix, hostname: &str, encode: impl Fn(&Alert) -> Vec<u8>) -> Self {
        let now_ns = jiff::Timestamp::now().as_second().cast_unsigned() * 1_000_000_000;
        let templates = ORDINARY_SCENARIOS
            .into_iter()
            .flat_map(scenario)
            .map(|recorded| with_placeholders(recorded, hostname, Timestamp(now_ns - HOUR_NS)))
            .map(|alert| Template::new(&alert, encode(&alert)))
            .collect();
        Self { mix, templates }
    }

    /// Appends the encoded alert with this number.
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
            let value = match slot.value {
                Variable::Pid(pid) => u64::from(pid) + replay * PIDS_PER_REPLAY % PID_SHIFTS,
                Variable::Time(time) => time.0 + number * INTERVAL_NS,
                Variable::Finding => finding,
                Variable::Origin => finding / FINDINGS_PER_ORIGIN,
            };
            slot.notation.write(value, &mut alert[slot.range.clone()]);
        }
    }
}

/// Moves a recorded alert to a host and a time, and adds the placeholders to its command and to the
/// user of its origin.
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
    let marked: Text = format!("{command} {FINDING_WORD}").into();
    alert.output = alert.output.replace(&*command, &marked).into();
    alert.processes[0].command_line = marked.clone();

    for (name, value) in &mut alert.fields {
        match &**name {
            "proc.cmdline" => *value = FieldValue::Text(marked.clone()),
            "origin.user" => *value = FieldValue::Text(format!("{value}-{ORIGIN_WORD}").into()),
            _ => {}
        }
    }
    alert
}

impl Template {
    /// Finds the values that change in `bytes`, which is the encoded form of `alert`.
    fn new(alert: &Alert, bytes: Vec<u8>) -> Self {
        let mut template = Self {
            bytes,
            slots: Vec::new(),
        };
        template.add_slots(FINDING_WORD, Variable::Finding, Notation::Letters);
        template.add_slots(ORIGIN_WORD, Variable::Origin, Notation::Letters);
        template.add_slots(
            clock(alert.time),
            Variable::Time(alert.time),
            Notation::Clock,
        );
        template.add_number(alert.time.0, Variable::Time(alert.time));

        for process in &alert.processes[..count_short_lived(&alert.processes)] {
            template.add_number(process.pid.into(), Variable::Pid(process.pid));
            template.add_number(process.started_at.0, Variable::Time(process.started_at));
        }
        template
    }

    fn add_number(&mut self, number: u64, value: Variable) {
        self.add_slots(varint(number), value, Notation::Varint);
        self.add_slots(varint(number * 2), value, Notation::SignedVarint);
        self.add_slots(number.to_string(), value, Notation::Decimal);
    }

    fn add_slots(&mut self, pattern: impl AsRef<[u8]>, value: Variable, notation: Notation) {
        let pattern = pattern.as_ref();
        for (start, window) in self.bytes.windows(pattern.len()).enumerate() {
            let range = start..start + pattern.len();

            // The digits of a PID can also occur within a time, which has a slot already.
            let is_taken = |slot: &Slot| slot.range.start < range.end && start < slot.range.end;
            if window == pattern && !self.slots.iter().any(is_taken) {
                self.slots.push(Slot {
                    range,
                    value,
                    notation,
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

impl Notation {
    /// Overwrites all of `bytes` with a value.
    fn write(self, value: u64, bytes: &mut [u8]) {
        match self {
            Self::Varint => write_varint(value, bytes),
            Self::SignedVarint => write_varint(value * 2, bytes),
            Self::Decimal => write_digits(value, b"0123456789", bytes),
            Self::Letters => write_digits(value, b"ghijklmnopqrstuvwxyz", bytes),
            Self::Clock => {
                bytes.copy_from_slice(&clock(Timestamp(value)).as_bytes()[..CLOCK_BYTES])
            }
        }
    }
}

/// Overwrites a varint by another one of the same length. Each byte has seven bits of the value, and
/// its highest bit says whether another byte follows.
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
    fn each_alert_has_its_own_time_and_pid_in_all_places() {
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
            assert!(alert.output.starts_with(&clock(alert.time)), "{alert:?}");
            assert!(alert.fields.len() > 20 && alert.processes.len() > 1);
        }
        assert!(alerts.is_sorted_by(|earlier, later| earlier.time < later.time));
        assert_ne!(
            alerts[0].processes[0].pid / 1_000,
            alerts[1].processes[0].pid / 1_000
        );
    }

    #[test]
    fn mix_decides_how_many_alerts_are_new_findings() {
        let numbers = (0..1_000).chain((1_000..3_000_000).step_by(2_999));
        let new = alerts(Mix::NewFindings, numbers);
        assert_eq!(count_findings(&new), new.len());

        let day = alerts(Mix::Day, 0..3_000);
        let percent = 100 * count_findings(&day) / day.len();
        assert!((1..=5).contains(&percent), "{percent} % are new findings");
    }
}
