//! Alerts raised by real agents in `dev/lab`, complete with fields and process ancestry.
//! `make lab-record` writes them to `alerts.jsonl`.
//!
//! [`Replay`] rewrites a recorded alert's host, time and PID. [`AlertStream`] does the same for
//! encoded alerts, fast enough for benchmarks.

mod stream;

use std::sync::LazyLock;

use jiff::SignedDuration;
use serde::Deserialize;
use serde_json::Value;
use tiercel_alert::{Alert, FieldValue, ProcessSummary, Text, Timestamp};

pub use stream::{AlertStream, Mix};

/// Scenarios that represent routine work. The rest are attacks.
const BENIGN_SCENARIOS: [&str; 5] = ["administration", "backup", "deployment", "timer", "tmux"];

/// The lab has one host of each kind, such as `web-1`.
const HOST_KINDS: [&str; 3] = ["web", "db", "app"];

const INIT_PID: u32 = 1;

/// Length of the timestamp that starts an alert's output, such as `09:41:55.143769669`.
const TIME_OF_DAY_BYTES: usize = 18;

static RECORDING: LazyLock<Vec<(String, Alert)>> = LazyLock::new(|| {
    include_str!("alerts.jsonl")
        .lines()
        .map(|line| parse(line).expect("the recording is validated by tests"))
        .collect()
});

/// A line of `alerts.jsonl`.
#[derive(Deserialize)]
struct Line {
    scenario: String,
    /// The alert in Falco's format.
    alert: Value,
    /// The alerting process, followed by its ancestors from the parent up.
    processes: Vec<RecordedProcess>,
}

#[derive(Deserialize)]
struct RecordedProcess {
    pid: u32,
    started: String,
    exe: Text,
    command: Text,
    user: Text,
}

/// Where and when to replay recorded alerts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replay {
    /// The hostname suffix. For example, 4 replays alerts from `web-1` on `web-4`.
    pub(crate) host_number: u32,
    /// A reference time in the recording. An alert recorded at this time is replayed at
    /// `starts_at`.
    pub(crate) recorded_at: Timestamp,
    pub(crate) starts_at: Timestamp,
    /// Start time of init and the services, shared by all replays on a host.
    pub(crate) booted_at: Timestamp,
    /// Added to every PID except those of init and the services.
    pub(crate) pid_offset: u32,
}

/// Returns the alerts for a scenario in `dev/lab/scenarios`, oldest first.
pub fn scenario(name: &str) -> impl Iterator<Item = &'static Alert> {
    RECORDING
        .iter()
        .filter(move |(scenario, _)| scenario == name)
        .map(|(_, alert)| alert)
}

fn parse(line: &str) -> anyhow::Result<(String, Alert)> {
    let line: Line = serde_json::from_str(line)?;
    let mut alert = Alert::from_falco_value(&line.alert)?;
    for process in line.processes {
        let started: jiff::Timestamp = process.started.parse()?;
        alert.processes.push(ProcessSummary {
            pid: process.pid,
            started_at: Timestamp(started.as_nanosecond().try_into()?),
            exe_path: process.exe,
            command_line: process.command,
            user: process.user,
            tree: None,
        });
    }
    Ok((line.scenario, alert))
}

impl Replay {
    /// Rewrites a recorded alert for this replay.
    pub(crate) fn apply(&self, recorded: &Alert) -> Alert {
        let mut alert = recorded.clone();
        alert.time = self.shift_time(recorded.time);
        alert.hostname = self.rename_hosts(&recorded.hostname);
        self.rewrite_processes(&mut alert.processes);

        let pid = alert.processes[0].pid;
        for (name, value) in &mut alert.fields {
            *value = match (&**name, &*value) {
                ("evt.time", _) => FieldValue::Unsigned(alert.time.0),
                ("proc.pid", _) => FieldValue::Signed(pid.into()),
                ("correlation.steps", FieldValue::List(steps)) => {
                    FieldValue::List(steps.iter().map(|step| self.shift_step(step)).collect())
                }
                (_, FieldValue::Text(text)) => FieldValue::Text(self.rename_hosts(text)),
                _ => continue,
            };
        }

        let recorded_pid = format!(" pid={} ", recorded.processes[0].pid);
        let (_, message) = tiercel_alert::split_at_boundary(&recorded.output, TIME_OF_DAY_BYTES);
        let message = message.replace(&recorded_pid, &format!(" pid={pid} "));
        alert.output = self.rename_hosts(&format!("{}{message}", time_of_day(alert.time)));
        alert
    }

    fn rewrite_processes(&self, processes: &mut [ProcessSummary]) {
        let (short_lived, services) = processes.split_at_mut(count_short_lived(processes));
        for service in services {
            service.started_at = self.booted_at;
        }
        for process in &mut *short_lived {
            process.pid += self.pid_offset;
            process.started_at = self.shift_time(process.started_at);
            process.command_line = self.rename_hosts(&process.command_line);
        }

        // A process tree is rooted at a service's child. The tree's key is that child's PID and
        // start time. The time is in clock ticks since boot.
        let root = &short_lived[short_lived.len() - 1];
        let ticks = root.started_at.0.saturating_sub(self.booted_at.0) / 10_000_000;
        short_lived[0].tree = Some(format!("{}:{ticks}", root.pid).into());
    }

    fn shift_time(&self, time: Timestamp) -> Timestamp {
        Timestamp(time.0 + self.starts_at.0 - self.recorded_at.0)
    }

    /// Shifts the timestamp at the start of a correlation step.
    fn shift_step(&self, step: &FieldValue) -> FieldValue {
        let text = step.to_string();
        let (time, rest) = text
            .split_once(' ')
            .expect("a step starts with a timestamp");
        let time: jiff::Timestamp = time.parse().expect("a step starts with a timestamp");

        let shift_ns = self.starts_at.0.cast_signed() - self.recorded_at.0.cast_signed();
        let shifted = time + SignedDuration::from_nanos(shift_ns);
        FieldValue::Text(format!("{shifted:.3} {rest}").into())
    }

    /// Replaces the lab's hostnames in `text`.
    fn rename_hosts(&self, text: &str) -> Text {
        let mut text = text.to_owned();
        for kind in HOST_KINDS {
            text = text.replace(
                &format!("{kind}-1"),
                &format!("{kind}-{}", self.host_number),
            );
        }
        text.into()
    }
}

/// Counts an alert's short-lived processes: all of them except init and the service (init's child).
/// The alerting process itself is always counted.
fn count_short_lived(processes: &[ProcessSummary]) -> usize {
    match processes.iter().position(|process| process.pid == INIT_PID) {
        Some(init) => init.saturating_sub(1).max(1),
        None => processes.len(),
    }
}

/// Formats the UTC time of day as it appears at the start of an alert's output.
fn time_of_day(time: Timestamp) -> String {
    let seconds = time.0 / 1_000_000_000;
    format!(
        "{:02}:{:02}:{:02}.{:09}",
        seconds / 3600 % 24,
        seconds / 60 % 60,
        seconds % 60,
        time.0 % 1_000_000_000
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_changes_host_time_and_pid_everywhere() {
        let recorded = scenario("web-shell")
            .find(|alert| alert.output.contains("deploy@db-1"))
            .unwrap();
        let replay = Replay {
            host_number: 4,
            recorded_at: recorded.time,
            starts_at: Timestamp(1_800_000_000_000_000_007),
            booted_at: Timestamp(1),
            pid_offset: 5_000,
        };

        let alert = replay.apply(recorded);

        let pid = recorded.processes[0].pid + 5_000;
        assert_eq!(&*alert.hostname, "web-4");
        assert_eq!(
            alert.field("proc.pid"),
            Some(&FieldValue::Signed(pid.into()))
        );
        assert!(alert.output.starts_with("08:00:00.000000007: "));
        assert!(alert.output.contains(&format!(" pid={pid} ")));
        assert!(!format!("{alert:?}").contains("db-1"));
        assert_eq!(alert.processes.last().unwrap().pid, INIT_PID);
    }
}
