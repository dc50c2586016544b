//! The table of attacks and their alerts.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use serde_json::Value;

use crate::harness::Agent;

/// The resolution of the delays.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Key that is added to alerts: milliseconds from the event to the line in the output file.
const DELAY: &str = "delay_ms";

/// The results of a suite.
#[derive(Debug)]
pub struct Report {
    pub(super) attempts: Vec<Attempt>,
    pub alerts: Vec<Value>,
}

/// An attack, and the alerts of the rule that must report it.
#[derive(Debug)]
pub(super) struct Attempt {
    /// The name of the attack.
    way: String,
    rule: &'static str,
    /// The least number of alerts that the attack must raise.
    times: usize,
    alerts: Vec<Value>,
}

impl Attempt {
    pub(super) fn new<'a>(
        way: &str,
        rule: &'static str,
        times: usize,
        alerts: impl IntoIterator<Item = &'a Value>,
    ) -> Self {
        let alerts = alerts
            .into_iter()
            .filter(|alert| alert["rule"] == rule)
            .cloned()
            .collect();
        Self {
            way: way.to_owned(),
            rule,
            times,
            alerts,
        }
    }

    fn is_missed(&self) -> bool {
        self.alerts.len() < self.times
    }

    /// Returns the cells of the attempt's row: attack, rule, delay, and the process in the alert.
    fn columns(&self) -> [String; 4] {
        let missed = if self.is_missed() { "MISSED: " } else { "" };
        let count = if self.times > 1 {
            format!(" ({} of {})", self.alerts.len(), self.times)
        } else {
            String::new()
        };

        let first = self.alerts.first();
        let delay = first
            .map(|alert| format!("{} ms", alert[DELAY]))
            .unwrap_or_default();
        let named = first.map(describe_process).unwrap_or_default();

        [
            self.way.clone(),
            format!("{missed}{}{count}", self.rule),
            delay,
            named,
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
    /// Returns the attacks that were not reported.
    pub fn missed(&self) -> Vec<&str> {
        self.attempts
            .iter()
            .filter(|attempt| attempt.is_missed())
            .map(|attempt| &*attempt.way)
            .collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = ["WAY", "ALERT", "AFTER", "NAMED"].map(str::to_owned);
        for [way, alert, delay, named] in
            std::iter::once(header).chain(self.attempts.iter().map(Attempt::columns))
        {
            writeln!(f, "{way:<32} {alert:<62} {delay:>8}  {named}")?;
        }
        Ok(())
    }
}

/// Runs `attacks`, which returns all alerts of the agent, and adds the key [`DELAY`] to each alert:
/// the milliseconds from its event until it appeared in the agent's file of alerts.
pub(super) fn with_delays(
    agent: &Agent,
    attacks: impl FnOnce() -> anyhow::Result<Vec<Value>> + Send,
) -> anyhow::Result<Vec<Value>> {
    let mut file = File::open(agent.alerts_file()).context("failed to open the alerts")?;

    // While the attacks run, note the time at which each line appears in the file of alerts.
    let mut arrivals = Vec::new();
    let mut alerts = std::thread::scope(|scope| {
        let running = scope.spawn(attacks);
        let mut is_finished = false;
        while !is_finished {
            std::thread::sleep(POLL_INTERVAL);
            is_finished = running.is_finished();
            let mut new = Vec::new();
            file.read_to_end(&mut new)
                .context("failed to read the alerts")?;
            arrivals.extend(
                new.iter()
                    .filter(|byte| **byte == b'\n')
                    .map(|_| Timestamp::now()),
            );
        }
        running
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;

    for (alert, arrival) in alerts.iter_mut().zip(arrivals) {
        let time: Timestamp = alert["time"]
            .as_str()
            .context("alert has no time")?
            .parse()?;
        alert[DELAY] = (arrival.as_millisecond() - time.as_millisecond()).into();
    }
    Ok(alerts)
}
