//! Builds the contents of a policy report, in which each alert is an entry in `results`. Names,
//! `result` values and severities match falcosidekick's.

use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, Priority};

use crate::message::shorten;
use crate::receivers::batches::Item;

/// The size limit for a report's results. etcd limits the whole object to 1.5 MiB.
const RESULTS_BYTES_MAX: usize = 1_000_000;

/// Per-result limits, so that one long command line can't evict every other result.
const MESSAGE_CHARS_MAX: usize = 2_000;
const PROPERTY_CHARS_MAX: usize = 256;
const PROPERTIES_MAX: usize = 50;

/// Identifies a result's finding, so that a later alert can replace the result.
const FINGERPRINT_PROPERTY: &str = "tiercel.fingerprint";

/// Returns the alert's namespace if it is a valid DNS label.
pub(super) fn namespace(alert: &Alert) -> Option<String> {
    let name = truncated_field(alert, "k8s.ns.name")
        .or_else(|| truncated_field(alert, "ka.target.namespace"))?;
    let is_valid = |part: &str| {
        part.bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    let is_label = name.len() <= 63
        && !name.starts_with('-')
        && !name.ends_with('-')
        && name.split('-').all(is_valid);
    is_label.then_some(name)
}

/// Adds alerts to a report and recomputes its summary.
pub(super) fn add_results(report: &mut Value, items: &[&Item], results_max: usize) {
    let mut results = report["results"]
        .as_array_mut()
        .map(std::mem::take)
        .unwrap_or_default();
    for item in items {
        // Replace any earlier result for the same finding.
        results.retain(|result| result["properties"][FINGERPRINT_PROPERTY] != item.key);
        results.push(result_entry(item));
    }

    // Keep the newest results that fit within both limits.
    let mut bytes = 0;
    let kept = results.iter().rev().take(results_max).take_while(|result| {
        bytes += stored_size(result);
        bytes <= RESULTS_BYTES_MAX
    });
    let excess = results.len() - kept.count();
    results.drain(..excess);

    report["summary"] = ["pass", "fail", "warn", "error", "skip"]
        .into_iter()
        .map(|name| {
            let matching = results.iter().filter(|result| result["result"] == name);
            (name, matching.count())
        })
        .collect();
    report["results"] = results.into();
}

/// Returns a result's size in etcd. The API server escapes some characters (`<` becomes `\u003c`),
/// adding up to five bytes each.
fn stored_size(result: &Value) -> usize {
    let text = result.to_string();
    let escaped = text
        .matches(['<', '>', '&', '\u{2028}', '\u{2029}'])
        .count();
    text.len() + 5 * escaped
}

/// Converts an alert to a `results` entry.
fn result_entry(item: &Item) -> Value {
    let alert = &*item.alert;
    let (result, severity) = match alert.priority {
        Priority::Debug | Priority::Informational => ("skip", "info"),
        Priority::Notice => ("skip", "low"),
        Priority::Warning => ("warn", "medium"),
        Priority::Error => ("fail", "high"),
        Priority::Critical | Priority::Alert | Priority::Emergency => ("fail", "critical"),
    };

    // Non-empty output fields become properties.
    let property = |name: &str| {
        Some((
            shorten(name, PROPERTY_CHARS_MAX),
            truncated_field(alert, name)?.into(),
        ))
    };
    let fields = alert.fields.iter().filter_map(|(name, _)| property(name));
    let mut properties: Map<String, Value> = fields.take(PROPERTIES_MAX).collect();
    properties.insert("hostname".to_owned(), (*alert.hostname).into());
    properties.insert(FINGERPRINT_PROPERTY.to_owned(), item.key.as_str().into());

    let pod = truncated_field(alert, "k8s.pod.name").zip(namespace(alert));
    let pod =
        pod.map(|(name, namespace)| json!({"apiVersion": "v1", "kind": "Pod", "name": name, "namespace": namespace}));

    json!({
        "source": "Falco",
        "category": "SI - System and Information Integrity",
        "policy": &*alert.source,
        "rule": &*alert.rule,
        "result": result,
        "severity": severity,
        "message": shorten(&alert.output, MESSAGE_CHARS_MAX),
        "timestamp": {"seconds": alert.time.0 / 1_000_000_000, "nanos": alert.time.0 % 1_000_000_000},
        "properties": properties,
        "resources": Vec::from_iter(pod),
    })
}

fn truncated_field(alert: &Alert, field: &str) -> Option<String> {
    Some(shorten(
        &alert.field(field)?.to_strings().join(","),
        PROPERTY_CHARS_MAX,
    ))
    .filter(|text| !text.is_empty())
}
