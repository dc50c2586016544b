//! The alerts that real agents have raised in the lab of `dev/lab`, with all their fields and
//! ancestors. `make lab-record` writes them to `alerts.jsonl`.
//!
//! [`Replay`] moves a recorded alert to another host, time and PID. [`AlertStream`] does the same
//! for encoded alerts, fast enough for benchmarks.

mod stream;

use std::sync::LazyLock;

use jiff::SignedDuration;
use serde::Deserialize;
use serde_json::Value;
use tiercel_alert::{Alert, FieldValue, ProcessSummary, Text, Timestamp};

pub use stream::{AlertStream, Mix};

/// The scenarios that are ordinary work. The others are intrusions.
const ORDINARY_SCENARIOS: [&str; 5] = ["administration", "backup", "deployment", "timer", "tmux"];

/// The kinds of hosts in the lab. The lab has one host of each kind, such as `web-1`.
const HOST_KINDS: [&str; 3] = ["web", "db", "app"];

const INIT_PID: u32 = 1;

/// The length of the time of day with which an output begins, as in `09:41:55.143769669`.
const CLOCK_BYTES: usize = 18;

static RECORDING: LazyLock<Vec<(String, Alert)>> = LazyLock::new(|| {
    include_str!("alerts.jsonl")
        .lines()
        .map(|line| parse(line).expect("the tests read the recording"))
        .collect()
});

/// A line of `alerts.jsonl`.
#[derive(Deserialize)]
struct Line {
    scenario: String,
    /// The alert in the format of Falco.
    alert: Value,
    /// The process of the alert and its ancestors, parent first.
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

/// Where and when recorded alerts happen again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replay {
    /// With the number 4, the alerts of `web-1` happen on `web-4`, and so on.
    pub(crate) host_number: u32,
    /// The time in the recording that is moved to `starts_at`.
    pub(crate) recorded_at: Timestamp,
    pub(crate) starts_at: Timestamp,
    /// The start time of init and of the services, which all replays on a host share.
    pub(crate) booted_at: Timestamp,
    /// What is added to the IDs of all other processes.
    pub(crate) pid_offset: u32,
}

/// Returns the alerts of a scenario in `dev/lab/scenarios`, the oldest first.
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
    /// Returns a recorded alert as it happens in this replay.
    pub(crate) fn apply(&self, recorded: &Alert) -> Alert {
        let mut alert = recorded.clone();
        alert.time = self.moved(recorded.time);
        alert.hostname = self.renamed(&recorded.hostname);
        self.move_processes(&mut alert.processes);

        let pid = alert.processes[0].pid;
        for (name, value) in &mut alert.fields {
            *value = match (&**name, &*value) {
                ("evt.time", _) => FieldValue::Unsigned(alert.time.0),
                ("proc.pid", _) => FieldValue::Signed(pid.into()),
                ("correlation.steps", FieldValue::List(steps)) => {
                    FieldValue::List(steps.iter().map(|step| self.moved_step(step)).collect())
                }
                (_, FieldValue::Text(text)) => FieldValue::Text(self.renamed(text)),
                _ => continue,
            };
        }

        let recorded_pid = format!(" pid={} ", recorded.processes[0].pid);
        let message =
            recorded.output[CLOCK_BYTES..].replace(&recorded_pid, &format!(" pid={pid} "));
        alert.output = self.renamed(&format!("{}{message}", clock(alert.time)));
        alert
    }

    fn move_processes(&self, processes: &mut [ProcessSummary]) {
        let (short_lived, services) = processes.split_at_mut(count_short_lived(processes));
        for service in services {
            service.started_at = self.booted_at;
        }
        for process in &mut *short_lived {
            process.pid += self.pid_offset;
            process.started_at = self.moved(process.started_at);
            process.command_line = self.renamed(&process.command_line);
        }

        // A process tree begins with the child of a service. The key of the tree is the PID of that
        // child and its start time, in clock ticks since boot.
        let first = &short_lived[short_lived.len() - 1];
        let ticks = first.started_at.0.saturating_sub(self.booted_at.0) / 10_000_000;
        short_lived[0].tree = Some(format!("{}:{ticks}", first.pid).into());
    }

    fn moved(&self, time: Timestamp) -> Timestamp {
        Timestamp(time.0 + self.starts_at.0 - self.recorded_at.0)
    }

    /// Takes the text of one step of a correlation, which begins with a time, and moves that time
    /// from the recording to this replay.
    fn moved_step(&self, step: &FieldValue) -> FieldValue {
        let text = step.to_string();
        let (time, rest) = text.split_once(' ').expect("a step begins with its time");
        let time: jiff::Timestamp = time.parse().expect("a step begins with its time");

        let shift_ns = self.starts_at.0.cast_signed() - self.recorded_at.0.cast_signed();
        let moved = time + SignedDuration::from_nanos(shift_ns);
        FieldValue::Text(format!("{moved:.3} {rest}").into())
    }

    /// Replaces the names of the hosts of the lab in a text.
    fn renamed(&self, text: &str) -> Text {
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

/// Returns how many processes of an alert are neither init nor an ancestor that init has started.
fn count_short_lived(processes: &[ProcessSummary]) -> usize {
    match processes.iter().position(|process| process.pid == INIT_PID) {
        Some(init) => init.saturating_sub(1).max(1),
        None => processes.len(),
    }
}

/// Returns the time of day in UTC, as an output begins with it.
fn clock(time: Timestamp) -> String {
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
