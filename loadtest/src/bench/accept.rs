//! Measures a cluster's ingest throughput and ack latency, using recorded alerts.
//!
//! Throughput is measured by flooding the cluster with alerts. Each flood gets a fresh cluster, so
//! that state left over from an earlier flood doesn't affect the result.

use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::arguments::BenchArguments;
use super::cluster::Testbed;
use super::report::{Report, Target};
use crate::recorded::Mix;

/// A load that is sent as fast as possible.
pub(super) struct FloodProfile {
    pub(super) mix: Mix,
    pub(super) description: &'static str,
    /// Stop early after this many alerts. Below this limit, the replicated state has room for all
    /// of their findings, so the cluster has to fully process every alert.
    pub(super) alerts_max: u64,
}

const NEW_FINDINGS: FloodProfile = FloodProfile {
    mix: Mix::NewFindings,
    description: "all-new findings",
    alerts_max: 450_000,
};

const DAY: FloodProfile = FloodProfile {
    mix: Mix::Day,
    description: "typical daily mix",
    alerts_max: 3_000_000,
};

pub(super) const FLOOD_PROFILES: [FloodProfile; 2] = [NEW_FINDINGS, DAY];

/// The number of silences to create when measuring their overhead.
const SILENCES: usize = 100;
const SILENCE_OVERHEAD_PERCENT_MAX: f64 = 10.0;

/// A rate, in alerts per second, that leaves the CPUs mostly idle.
const LOW_RATE: u64 = 1_200;

/// Measures peak ingest throughput, then ack latency at lower rates.
pub(super) fn measure(
    directory: &Path,
    arguments: &BenchArguments,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let bench = AcceptBench {
        directory,
        arguments,
        report,
    };
    let new_findings_rate = bench.measure_throughput(&NEW_FINDINGS)?;
    bench.measure_throughput(&DAY)?;
    bench.measure_latency(new_findings_rate)
}

struct AcceptBench<'a> {
    directory: &'a Path,
    arguments: &'a BenchArguments,
    report: &'a Report<'a>,
}

impl AcceptBench<'_> {
    /// Measures throughput with and without silences, and returns the rate without them.
    fn measure_throughput(&self, profile: &FloodProfile) -> anyhow::Result<f64> {
        let description = profile.description;
        let rate = self.flood(profile, 0)?;
        self.report.print_result(
            &format!("accepted: {description}"),
            rate,
            "/s",
            Target::None,
        );

        let rate_with_silences = self.flood(profile, SILENCES)?;
        let label = format!("accepted: {description}, with {SILENCES} silences");
        self.report
            .print_result(&label, rate_with_silences, "/s", Target::None);

        let overhead = 100.0 * (1.0 - rate_with_silences / rate);
        let target = Target::AtMost(SILENCE_OVERHEAD_PERCENT_MAX);
        self.report
            .print_result("silence overhead", overhead, "%", target);
        Ok(rate)
    }

    /// Floods a fresh cluster that has the given number of silences. Returns alerts per second.
    fn flood(&self, profile: &FloodProfile, silences: usize) -> anyhow::Result<f64> {
        let directory = self.directory.join(format!("{:?}-{silences}", profile.mix));
        let testbed = Testbed::start(&directory, self.arguments, self.report)?;
        testbed.wait_ready()?;
        for number in 0..silences {
            testbed
                .cluster
                .post(0, "/api/v2/silences", &silence(number))?;
        }

        let stats = testbed.flood(
            profile.mix,
            profile.alerts_max,
            self.arguments.flood_duration(),
        )?;
        anyhow::ensure!(stats.acked > 0, "the cluster did not ack any alerts");

        testbed.wait_ready()?;
        let counters = testbed.cluster.get(0, "/api/v1/counters")?;
        self.report.print_note(&describe_outcomes(&counters));

        // The log and history from a single flood take up gigabytes.
        drop(testbed);
        std::fs::remove_dir_all(&directory)?;
        Ok(stats.per_second())
    }

    /// Measures ack latency for all-new findings, at a low rate and at half the peak rate.
    fn measure_latency(&self, peak_rate: f64) -> anyhow::Result<()> {
        let directory = self.directory.join("latency");
        let testbed = Testbed::start(&directory, self.arguments, self.report)?;
        testbed.measure_steady_latency("low", &format!("{LOW_RATE} alerts/s"), LOW_RATE)?;

        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a measured rate is non-negative and fits in a u64"
        )]
        let half_rate = (peak_rate / 2.0) as u64;
        testbed.measure_steady_latency(
            "half",
            &format!("{half_rate} alerts/s, half the peak rate"),
            half_rate,
        )
    }
}

/// Summarizes the alert outcomes, to show what work the cluster did.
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

/// Returns a silence in Alertmanager's format. Its matchers check fields that the alerts have, but
/// deliberately match no alert, because silenced alerts are cheaper to process and would inflate
/// the result.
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
