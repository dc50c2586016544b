//! Falco-compatible metrics snapshots, emitted periodically as alerts or appended to a file.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use actix::Recipient;
use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};
use tiercel_detection::OutputContext;
use tiercel_disk::{Access, OUTPUT_FILE_MODE, open_or_create};

use super::process;
use super::versions::{VERSION, kernel_release};
use crate::config::SnapshotConfig;
use crate::messages::InternalAlert;

/// Maps metric names, without the `falcosecurity_` prefix, to snapshot keys.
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
/// If the thread cannot be started.
pub fn start_snapshots(
    config: SnapshotConfig,
    metrics: PrometheusHandle,
    context: OutputContext,
    alerts: Recipient<InternalAlert>,
) -> std::io::Result<()> {
    let run = move || take_snapshots(&config, &metrics, &context, &alerts);
    std::thread::Builder::new()
        .name("snapshots".to_owned())
        .spawn(run)
        .map(drop)
}

/// Takes a snapshot at each interval, for as long as the agent runs.
fn take_snapshots(
    config: &SnapshotConfig,
    metrics: &PrometheusHandle,
    context: &OutputContext,
    alerts: &Recipient<InternalAlert>,
) {
    let mut previous = BTreeMap::new();
    for sample in 1_u64..=u64::MAX {
        std::thread::sleep(config.interval);

        process::refresh();
        let mut values = parse_metrics(&metrics.render());
        add_rates(&mut values, &previous, config.interval.as_secs_f64());
        let alert = snapshot_alert(&values, config, context);

        let mut problem = None;
        if let Some(file) = &config.file
            && let Err(error) = append(file, sample, &alert)
        {
            problem = Some(format!("failed to write {}: {error}", file.display()));
        }
        if config.as_alert && alerts.try_send(InternalAlert(Box::new(alert))).is_err() {
            problem = Some("dropped a snapshot because detection is busy".to_owned());
        }
        report_problem(Check::MetricsSnapshots, problem);
        previous = values;
    }
}

fn snapshot_alert(
    values: &BTreeMap<String, f64>,
    config: &SnapshotConfig,
    context: &OutputContext,
) -> Alert {
    let time = now();
    let rule = InternalRule::MetricsSnapshot;
    let mut fields = select_fields(values, config);
    fields.extend([
        number("evt.time", time.0),
        text("evt.hostname", &context.hostname),
        text("evt.source", "syscall"),
        text("falco.version", VERSION),
        text("falco.kernel_release", &kernel_release()),
    ]);
    internal_alert::alert(
        context,
        rule,
        Priority::Informational,
        "Falco metrics snapshot",
        fields,
        time,
    )
}

/// Parses Prometheus text output into values by snapshot key, summing series that share a key.
fn parse_metrics(page: &str) -> BTreeMap<String, f64> {
    let samples = page
        .lines()
        .filter_map(|line| line.strip_prefix("falcosecurity_")?.rsplit_once(' '));

    let mut values = BTreeMap::new();
    for (series, value) in samples {
        let value = value.parse::<f64>().unwrap_or_default();
        for key in snapshot_keys(series) {
            *values.entry(key).or_default() += value;
        }
    }
    values
}

/// Returns the snapshot keys that a series such as `name{label="value"}` contributes to.
fn snapshot_keys(series: &str) -> Vec<String> {
    if let Some((_, rest)) = series.split_once("rule_name=\"") {
        let rule = rest.split("\",").next().unwrap_or_default();
        let words: Vec<_> = rule
            .split(|c: char| !c.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();
        return vec![
            format!("falco.rules.{}", words.join("_")),
            "falco.rules.matches_total".to_owned(),
        ];
    }

    let metric = series.split('{').next();
    match KEYS.iter().find(|(name, _)| metric == Some(name)) {
        Some((_, key)) => vec![(*key).to_owned()],
        None => Vec::new(),
    }
}

/// Adds the event and drop rates over the `seconds` since the previous snapshot.
fn add_rates(values: &mut BTreeMap<String, f64>, previous: &BTreeMap<String, f64>, seconds: f64) {
    add_rate(values, previous, seconds, "falco.num_evts", "falco.evts");
    let events = add_rate(values, previous, seconds, "scap.n_evts", "scap.evts");
    let drops = add_rate(values, previous, seconds, "scap.n_drops", "scap.evts_drop");
    values.insert(
        "scap.n_drops_perc".to_owned(),
        100.0 * drops / events.max(1.0),
    );
}

/// Adds a counter's previous value and rate, and returns its increase.
fn add_rate(
    values: &mut BTreeMap<String, f64>,
    previous: &BTreeMap<String, f64>,
    seconds: f64,
    key: &str,
    rate_key: &str,
) -> f64 {
    let before = previous.get(key).copied().unwrap_or_default();
    let increase = values.get(key).copied().unwrap_or_default() - before;
    values.insert(format!("{key}_prev"), before);
    values.insert(format!("{rate_key}_rate_sec"), increase / seconds);
    increase
}

/// Returns the values that `config` selects, converted to Falco's units.
fn select_fields(
    values: &BTreeMap<String, f64>,
    config: &SnapshotConfig,
) -> Vec<(Text, FieldValue)> {
    let is_included = |key: &str| {
        !config
            .omitted_prefixes
            .iter()
            .any(|prefix| key.starts_with(prefix))
    };
    let entries = values
        .iter()
        .filter(|(key, value)| is_included(key) && (config.include_zeros || **value != 0.0));
    entries
        .map(|(key, value)| to_falco_field(key, *value, config))
        .collect()
}

/// Converts a value to the unit and precision that Falco uses for `key`.
fn to_falco_field(key: &str, value: f64, config: &SnapshotConfig) -> (Text, FieldValue) {
    let rounded = |value: f64| FieldValue::Float((value * 10.0).round() / 10.0);
    match key {
        "falco.cpu_usage_perc" => (key.into(), rounded(value * 100.0)),
        "falco.memory_rss" | "falco.memory_vsz" if config.memory_in_megabytes => {
            (format!("{key}_mb").into(), rounded(value / 1_048_576.0))
        }
        "falco.memory_rss" | "falco.memory_vsz" => {
            (format!("{key}_kb").into(), rounded(value / 1024.0))
        }
        _ if key.ends_with("_rate_sec") || key.ends_with("_perc") => (key.into(), rounded(value)),
        _ => number(
            key,
            format!("{value:.0}").parse::<u64>().unwrap_or_default(),
        ),
    }
}

fn append(file: &Path, sample: u64, alert: &Alert) -> anyhow::Result<()> {
    let document = alert.to_falco_value();
    let line = serde_json::json!({"sample": sample, "output_fields": document["output_fields"]});

    let mut file = open_or_create(file, Access::Append, OUTPUT_FILE_MODE)?;
    file.write_all(format!("{line}\n").as_bytes())?;
    Ok(())
}
