//! Report of completed workloads and their alerts.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use serde_json::Value;
use tiercel_tests::harness::metric_sum;

use super::workload::Outcome;

/// Counts of workloads and alerts.
#[derive(Debug, Default)]
pub struct Report {
    workloads: BTreeMap<String, Counts>,
    /// Start times of workloads, in order.
    starts: Vec<(Timestamp, String)>,
    alerts: BTreeMap<AlertKey, Alerts>,
    warnings: usize,
    evaluated: u64,
    dropped: u64,
}

/// What the alerts in one line of the report have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AlertKey {
    rule: String,
    program: String,
    workload: String,
}

/// The results of all runs of one workload.
#[derive(Debug, Default)]
struct Counts {
    done: usize,
    skipped: Option<String>,
    failed: Vec<String>,
}

#[derive(Debug)]
struct Alerts {
    count: usize,
    /// Output of the first alert.
    output: String,
}

impl Report {
    /// Adds the result of a workload.
    pub fn add_workload(&mut self, name: &str, started: Timestamp, outcome: Outcome) {
        self.starts.push((started, name.to_owned()));
        let counts = self.workloads.entry(name.to_owned()).or_default();
        match outcome {
            Outcome::Done => counts.done += 1,
            Outcome::Skipped(why) => counts.skipped = Some(why),
            Outcome::Failed(output) => counts.failed.push(output),
        }
    }

    /// Reads the event counters from the metrics of the agent.
    pub fn add_metrics(&mut self, page: &str) {
        self.evaluated = metric_sum(page, "tiercel_agent_events_evaluated_total");
        self.dropped = metric_sum(page, "tiercel_agent_events_dropped_total");
    }

    /// Adds alerts; the workload is determined by their time.
    pub fn add_alerts(&mut self, alerts: &[Value]) {
        for alert in alerts {
            let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
            let key = AlertKey {
                rule: text(&alert["rule"]),
                program: text(&alert["output_fields"]["proc.name"]),
                workload: self.workload_at(alert["time"].as_str().unwrap_or_default()),
            };
            let entry = self.alerts.entry(key).or_insert_with(|| Alerts {
                count: 0,
                output: text(&alert["output"]),
            });
            entry.count += 1;

            let priority = text(&alert["priority"]);
            if !matches!(priority.as_str(), "Notice" | "Informational" | "Debug") {
                self.warnings += 1;
            }
        }
    }

    /// Returns the number of alerts.
    pub fn alert_count(&self) -> usize {
        self.alerts.values().map(|alerts| alerts.count).sum()
    }

    /// Returns the number of alerts with the priority Warning or higher.
    pub fn warning_count(&self) -> usize {
        self.warnings
    }

    /// Returns whether at least one workload was completed.
    pub fn has_completed(&self) -> bool {
        self.workloads.values().any(|counts| counts.done > 0)
    }

    /// Returns failed workloads with their output.
    pub fn failures(&self) -> Vec<String> {
        let each = self
            .workloads
            .iter()
            .flat_map(|(name, counts)| counts.failed.iter().map(move |output| (name, output)));
        each.map(|(name, output)| format!("{name}: {output}"))
            .collect()
    }

    /// Returns the name of the workload that was running at this time, or `-`.
    fn workload_at(&self, time: &str) -> String {
        let Ok(time) = time.parse::<Timestamp>() else {
            return "-".to_owned();
        };
        let before = self.starts.partition_point(|(started, _)| *started <= time);
        before
            .checked_sub(1)
            .map_or_else(|| "-".to_owned(), |index| self.starts[index].1.clone())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, counts) in &self.workloads {
            write!(formatter, "{name:18} completed {} times", counts.done)?;
            if let Some(why) = &counts.skipped {
                write!(formatter, ", SKIPPED: {why}")?;
            }
            if let Some(output) = counts.failed.last() {
                write!(
                    formatter,
                    ", failed {} times, last: {output}",
                    counts.failed.len()
                )?;
            }
            writeln!(formatter)?;
        }

        for (key, alerts) in &self.alerts {
            writeln!(
                formatter,
                "\n{} x {}: {}, during {}\n  {}",
                alerts.count, key.rule, key.program, key.workload, alerts.output
            )?;
        }

        write!(
            formatter,
            "\n{} alerts; {} events evaluated, {} dropped",
            self.alert_count(),
            self.evaluated,
            self.dropped
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn alerts_are_counted_by_rule_program_and_workload() {
        // Two workloads start one minute apart. The second is skipped.
        let mut report = Report::default();
        report.add_workload(
            "build",
            "2026-01-01T10:00:00Z".parse().unwrap(),
            Outcome::Done,
        );
        report.add_workload(
            "backup",
            "2026-01-01T10:01:00Z".parse().unwrap(),
            Outcome::Skipped("no tar".to_owned()),
        );

        // An alert belongs to the workload that started last before it: one to `build`, two to
        // `backup`.
        let alert = |time: &str| json!({ "time": time, "rule": "A", "output": "text", "output_fields": { "proc.name": "cc" } });
        report.add_alerts(
            &[
                "2026-01-01T10:00:59.9Z",
                "2026-01-01T10:01:00Z",
                "2026-01-01T10:02:00Z",
            ]
            .map(alert),
        );

        // The report has a line `COUNT x RULE: PROGRAM, during WORKLOAD` for each group.
        let text = report.to_string();
        assert!(
            text.contains("1 x A: cc, during build") && text.contains("2 x A: cc, during backup"),
            "{text}"
        );
        assert!(
            text.contains("SKIPPED: no tar")
                && text.ends_with("3 alerts; 0 events evaluated, 0 dropped"),
            "{text}"
        );
    }
}
