//! Measures alert delays and formats attack results as a table.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use serde_json::Value;

use crate::harness::Agent;

/// Determines the resolution of the measured delays.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The key that [`measure_delays`] adds to each alert. Its value is the time in milliseconds from
/// the event until the alert appeared in the output file.
const DELAY_KEY: &str = "delay_ms";

/// The results of a suite.
#[derive(Debug)]
pub struct Report {
    pub(super) results: Vec<AttackResult>,
    pub alerts: Vec<Value>,
}

/// An attack and the alerts that its expected rule raised.
#[derive(Debug)]
pub(super) struct AttackResult {
    attack: String,
    rule: &'static str,
    alerts_min: usize,
    alerts: Vec<Value>,
}

impl AttackResult {
    pub(super) fn new<'a>(
        attack: &str,
        rule: &'static str,
        alerts_min: usize,
        alerts: impl IntoIterator<Item = &'a Value>,
    ) -> Self {
        let alerts = alerts
            .into_iter()
            .filter(|alert| alert["rule"] == rule)
            .cloned()
            .collect();
        Self {
            attack: attack.to_owned(),
            rule,
            alerts_min,
            alerts,
        }
    }

    fn is_missed(&self) -> bool {
        self.alerts.len() < self.alerts_min
    }

    /// Returns this result's table cells: attack, rule, delay and process.
    fn columns(&self) -> [String; 4] {
        let missed = if self.is_missed() { "MISSED: " } else { "" };
        let count = if self.alerts_min > 1 {
            format!(" ({} of {})", self.alerts.len(), self.alerts_min)
        } else {
            String::new()
        };

        let first = self.alerts.first();
        let delay = first
            .map(|alert| format!("{} ms", alert[DELAY_KEY]))
            .unwrap_or_default();
        let process = first.map(describe_process).unwrap_or_default();

        [
            self.attack.clone(),
            format!("{missed}{}{count}", self.rule),
            delay,
            process,
        ]
    }
}

fn describe_process(alert: &Value) -> String {
    let fields = &alert["output_fields"];
    let name = fields["proc.name"].as_str().unwrap_or("?");
    let user = fields["user.name"].as_str().unwrap_or("?");
    format!("{name} (process {}, user {user})", fields["proc.pid"])
}

impl Report {
    /// Returns the names of the attacks that weren't detected.
    pub fn missed(&self) -> Vec<&str> {
        self.results
            .iter()
            .filter(|result| result.is_missed())
            .map(|result| &*result.attack)
            .collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = ["ATTACK", "ALERT", "DELAY", "PROCESS"].map(str::to_owned);
        for [attack, alert, delay, process] in
            std::iter::once(header).chain(self.results.iter().map(AttackResult::columns))
        {
            writeln!(f, "{attack:<32} {alert:<62} {delay:>8}  {process}")?;
        }
        Ok(())
    }
}

/// Calls `run_attacks`, which must return all of the agent's alerts, and adds each alert's delay
/// under [`DELAY_KEY`].
pub(super) fn measure_delays(
    agent: &Agent,
    run_attacks: impl FnOnce() -> anyhow::Result<Vec<Value>> + Send,
) -> anyhow::Result<Vec<Value>> {
    let mut file = File::open(agent.alerts_file()).context("failed to open the alerts file")?;

    // While the attacks run, record when each line appears in the alerts file.
    let mut arrivals = Vec::new();
    let mut alerts = std::thread::scope(|scope| {
        let attack_thread = scope.spawn(run_attacks);
        let mut is_finished = false;
        while !is_finished {
            std::thread::sleep(POLL_INTERVAL);
            is_finished = attack_thread.is_finished();
            let mut appended = Vec::new();
            file.read_to_end(&mut appended)
                .context("failed to read the alerts file")?;
            arrivals.extend(
                appended
                    .iter()
                    .filter(|byte| **byte == b'\n')
                    .map(|_| Timestamp::now()),
            );
        }
        attack_thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;

    for (alert, arrival) in alerts.iter_mut().zip(arrivals) {
        let time: Timestamp = alert["time"]
            .as_str()
            .context("alert has no time")?
            .parse()?;
        alert[DELAY_KEY] = (arrival.as_millisecond() - time.as_millisecond()).into();
    }
    Ok(alerts)
}
