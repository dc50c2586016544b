//! Falco's metrics snapshots: at an interval, an alert or a line in a file with the metrics that Falco has too.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use actix::Recipient;
use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_alert::{Alert, FieldValue, Priority, Text};
use tiercel_detection::OutputContext;

use super::process;
use super::versions::{VERSION, kernel_release};
use crate::clock::now;
use crate::config::SnapshotConfig;
use crate::health::report_problem;
use crate::internal_alert::{self, InternalAlert, number, text};

const RULE: &str = "Falco internal: metrics snapshot";

/// Metrics without their prefix `falcosecurity_`, and their keys in snapshots.
const KEYS: [(&str, &str); 13] = [
    ("falco_cpu_usage_ratio", "falco.cpu_usage_perc"),
    ("falco_duration_seconds_total", "falco.duration_sec"),
    (
        "falco_host_boot_timestamp_nanoseconds",
        "falco.host_boot_ts",
    ),
    ("falco_host_num_cpus_total", "falco.host_num_cpus"),
    ("falco_memory_rss_bytes", "falco.memory_rss"),
    ("falco_memory_vsz_bytes", "falco.memory_vsz"),
    ("falco_n_evts_total", "falco.num_evts"),
    (
        "falco_outputs_queue_num_drops_total",
        "falco.outputs_queue_num_drops",
    ),
    ("falco_start_timestamp_nanoseconds", "falco.start_ts"),
    ("scap_n_drops_buffer_total", "scap.n_drops_buffer_total"),
    (
        "scap_n_drops_full_threadtable_total",
        "falco.n_drops_full_threadtable",
    ),
    ("scap_n_drops_total", "scap.n_drops"),
    ("scap_n_evts_total", "scap.n_evts"),
];

/// Starts the thread that takes the snapshots.
///
/// # Errors
/// If it cannot be started.
pub fn start_snapshots(
    config: SnapshotConfig,
    metrics: PrometheusHandle,
    context: OutputContext,
    alerts: Recipient<InternalAlert>,
) -> std::io::Result<()> {
    let run = move || {
        let mut previous = BTreeMap::new();
        for sample in 1_u64.. {
            std::thread::sleep(config.interval);
            process::refresh();
            let mut values = values(&metrics.render());
            add_rates(&mut values, &previous, config.interval.as_secs_f64());
            let (time, mut fields) = (now(), selected(&values, &config));
            fields.extend([
                number("evt.time", time.0),
                text("evt.hostname", &context.hostname),
                text("evt.source", "syscall"),
            ]);
            fields.extend([
                text("falco.version", VERSION),
                text("falco.kernel_release", &kernel_release()),
            ]);
            let alert = internal_alert::alert(
                &context,
                RULE,
                Priority::Informational,
                "Falco metrics snapshot",
                fields,
                time,
            );
            let mut problem = config.file.as_ref().and_then(|file| {
                append(file, sample, &alert)
                    .err()
                    .map(|error| format!("failed to write {}: {error}", file.display()))
            });
            if config.as_alert && alerts.try_send(InternalAlert(Box::new(alert))).is_err() {
                problem = Some("a snapshot was dropped, because detection is busy".to_owned());
            }
            report_problem("metrics_snapshots", problem);
            previous = values;
        }
    };
    std::thread::Builder::new()
        .name("snapshots".to_owned())
        .spawn(run)
        .map(drop)
}

/// Returns the sums of the series of a Prometheus page, by key.
fn values(page: &str) -> BTreeMap<String, f64> {
    let mut values = BTreeMap::new();
    for (series, value) in page
        .lines()
        .filter_map(|line| line.strip_prefix("falcosecurity_")?.rsplit_once(' '))
    {
        let mut add = |key: String| {
            *values.entry(key).or_default() += value.parse::<f64>().unwrap_or_default()
        };
        if let Some((_, rest)) = series.split_once("rule_name=\"") {
            let name = rest.split("\",").next().unwrap_or_default();
            let words: Vec<_> = name
                .split(|c: char| !c.is_ascii_alphanumeric())
                .filter(|word| !word.is_empty())
                .collect();
            add(format!("falco.rules.{}", words.join("_")));
            add("falco.rules.matches_total".to_owned());
        } else if let Some((_, key)) = KEYS
            .iter()
            .find(|(name, _)| series.split('{').next() == Some(name))
        {
            add((*key).to_owned());
        }
    }
    values
}

fn add_rates(values: &mut BTreeMap<String, f64>, previous: &BTreeMap<String, f64>, seconds: f64) {
    let rates = [
        ("falco.num_evts", "falco.evts"),
        ("scap.n_evts", "scap.evts"),
        ("scap.n_drops", "scap.evts_drop"),
    ];
    let [_, events, drops] = rates.map(|(key, rate)| {
        let [now, before] =
            [&*values, previous].map(|values| values.get(key).copied().unwrap_or_default());
        values.extend([
            (format!("{key}_prev"), before),
            (format!("{rate}_rate_sec"), (now - before) / seconds),
        ]);
        now - before
    });
    values.insert(
        "scap.n_drops_perc".to_owned(),
        100.0 * drops / events.max(1.0),
    );
}

/// Returns the configured values, in Falco's units.
fn selected(values: &BTreeMap<String, f64>, config: &SnapshotConfig) -> Vec<(Text, FieldValue)> {
    let is_wanted = |key: &str| !config.omitted.iter().any(|prefix| key.starts_with(prefix));
    let wanted = values
        .iter()
        .filter(|(key, value)| is_wanted(key) && (config.with_zeros || **value != 0.0));
    let rounded = |value: f64| FieldValue::Float((value * 10.0).round() / 10.0);
    let field = |(key, value): (&String, &f64)| match &**key {
        "falco.cpu_usage_perc" => (key.as_str().into(), rounded(value * 100.0)),
        "falco.memory_rss" | "falco.memory_vsz" if config.in_megabytes => {
            (format!("{key}_mb").into(), rounded(value / 1_048_576.0))
        }
        "falco.memory_rss" | "falco.memory_vsz" => {
            (format!("{key}_kb").into(), rounded(value / 1024.0))
        }
        _ if key.ends_with("_rate_sec") || key.ends_with("_perc") => {
            (key.as_str().into(), rounded(*value))
        }
        _ => number(
            key,
            format!("{value:.0}").parse::<u64>().unwrap_or_default(),
        ),
    };
    wanted.map(field).collect()
}

fn append(file: &Path, sample: u64, alert: &Alert) -> anyhow::Result<()> {
    let document: serde_json::Value = serde_json::from_str(&alert.to_falco_json())?;
    let line = serde_json::json!({"sample": sample, "output_fields": document["output_fields"]});
    Ok(std::fs::File::options()
        .create(true)
        .append(true)
        .open(file)?
        .write_all(format!("{line}\n").as_bytes())?)
}
