//! How many recorded alerts a cluster accepts per second, and how long their acks take.
//!
//! Each full load gets a new cluster, so that no load finds the state filled by an earlier one.

use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::arguments::BenchArguments;
use super::cluster::Stage;
use super::report::{Goal, Report};
use crate::recorded::Mix;

/// A load that is sent as fast as possible.
pub(super) struct FullLoad {
    pub(super) mix: Mix,
    pub(super) description: &'static str,
    /// The load ends early after this many alerts. Their findings still fit into the state, so the
    /// cluster has to do the whole work for each alert.
    pub(super) alerts_max: u64,
}

const NEW_FINDINGS: FullLoad = FullLoad {
    mix: Mix::NewFindings,
    description: "all-new findings",
    alerts_max: 600_000,
};

const DAY: FullLoad = FullLoad {
    mix: Mix::Day,
    description: "the mix of a day",
    alerts_max: 3_000_000,
};

pub(super) const LOADS: [FullLoad; 2] = [NEW_FINDINGS, DAY];

/// The number of silences whose cost is measured, and the limit for that cost in percent.
const SILENCES: usize = 100;
const SILENCES_COST_MAX: f64 = 10.0;

/// Alerts per second that leave the CPUs mostly idle.
const LOW_RATE: u64 = 1_200;

/// Measures the highest rates of accepted alerts, and then the latency of acks at lower rates.
pub(super) fn measure(
    directory: &Path,
    arguments: &BenchArguments,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let bench = Accept {
        directory,
        arguments,
        report,
    };
    let new_findings_rate = bench.rate_and_cost_of_silences(&NEW_FINDINGS)?;
    bench.rate_and_cost_of_silences(&DAY)?;
    bench.latency(new_findings_rate)
}

struct Accept<'a> {
    directory: &'a Path,
    arguments: &'a BenchArguments,
    report: &'a Report<'a>,
}

impl Accept<'_> {
    /// Measures a load without and with silences. Returns its rate without silences.
    fn rate_and_cost_of_silences(&self, load: &FullLoad) -> anyhow::Result<f64> {
        let description = load.description;
        let rate = self.flood(load, 0)?;
        self.report
            .result(&format!("accepted: {description}"), rate, "/s", Goal::None);

        let slower_rate = self.flood(load, SILENCES)?;
        let what = format!("accepted: {description}, {SILENCES} silences on fields");
        self.report.result(&what, slower_rate, "/s", Goal::None);

        let cost = 100.0 * (1.0 - slower_rate / rate);
        let goal = Goal::AtMost(SILENCES_COST_MAX);
        self.report
            .result("cost of these silences", cost, "%", goal);
        Ok(rate)
    }

    /// Sends a load to a new cluster with this many silences, and returns the alerts per second.
    fn flood(&self, load: &FullLoad, silences: usize) -> anyhow::Result<f64> {
        let directory = self.directory.join(format!("{:?}-{silences}", load.mix));
        let stage = Stage::start(&directory, self.arguments, self.report)?;
        stage.wait_ready()?;
        for number in 0..silences {
            stage
                .cluster
                .post(0, "/api/v2/silences", &silence(number))?;
        }

        let taken = stage.flood(load.mix, load.alerts_max, self.arguments.flood())?;
        anyhow::ensure!(taken.acked > 0, "the cluster has acked no alert");

        stage.wait_ready()?;
        let counters = stage.cluster.get(0, "/api/v1/counters")?;
        self.report.note(&describe_outcomes(&counters));

        // The log and the history of one load take gigabytes.
        drop(stage);
        std::fs::remove_dir_all(&directory)?;
        Ok(taken.per_second())
    }

    /// Measures the latency of acks for all-new findings: at a low rate, and at half of the highest.
    fn latency(&self, highest_rate: f64) -> anyhow::Result<()> {
        let directory = self.directory.join("latency");
        let stage = Stage::start(&directory, self.arguments, self.report)?;
        stage.steady("low", &format!("{LOW_RATE} alerts/s"), LOW_RATE)?;

        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a rate that was measured"
        )]
        let half = (highest_rate / 2.0) as u64;
        stage.steady(
            "half",
            &format!("{half} alerts/s, half of the highest rate"),
            half,
        )
    }
}

/// Says what has become of the alerts, so that a reader sees which work the cluster has done.
fn describe_outcomes(counters: &Value) -> String {
    let mut text = format!(
        "{} alerts: {} notified",
        counters["accepted"], counters["notified"]
    );
    for (outcome, count) in counters["suppressed"].as_object().into_iter().flatten() {
        if count != 0 {
            text += &format!(", {count} {outcome}");
        }
    }
    text
}

/// Returns a silence in the format of Alertmanager. It tests fields that the alerts have, but it
/// matches no alert: a silenced alert would be less work for the cluster.
fn silence(number: usize) -> Value {
    let equal = |name, value: &str| json!({ "name": name, "value": value, "isRegex": false });
    let pattern = |name, value: &str| json!({ "name": name, "value": value, "isRegex": true });
    let matchers = match number % 4 {
        0 => [
            equal("origin.kind", "job"),
            equal("origin.name", &format!("/usr/local/sbin/job-{number}")),
        ],
        1 => [
            equal("user.loginname", "alice"),
            equal("origin.address", &format!("203.0.113.{number}")),
        ],
        2 => [
            equal("user.name", "root"),
            equal("proc.exepath", &format!("/opt/tool-{number}/bin/tool")),
        ],
        _ => [
            equal("proc.name", "tar"),
            pattern("fd.name", &format!("/srv/data-{number}/.*")),
        ],
    };

    let now = Timestamp::now();
    json!({
        "matchers": matchers,
        "startsAt": now.to_string(),
        "endsAt": (now + SignedDuration::from_hours(1)).to_string(),
        "createdBy": "benchmark",
        "comment": "benchmark",
    })
}
