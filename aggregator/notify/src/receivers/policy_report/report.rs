//! The content of a report. Names, results and severities are those of falcosidekick.

use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, Priority};

use crate::message::shorten;
use crate::receivers::batches::Item;

/// etcd stores objects of up to 1.5 MiB.
const RESULTS_BYTES_MAX: usize = 1_000_000;

/// Limits for the texts of a result, so that one long command line cannot push all other results
/// out of the report.
const MESSAGE_CHARS_MAX: usize = 2_000;
const PROPERTY_CHARS_MAX: usize = 256;
const PROPERTIES_MAX: usize = 50;

/// The property that identifies the finding of a result, so that a later alert can replace that
/// result.
const FINGERPRINT: &str = "tiercel.fingerprint";

/// Returns the namespace of an alert, if it is a valid name.
pub(super) fn namespace(alert: &Alert) -> Option<String> {
    let name = text(alert, "k8s.ns.name").or_else(|| text(alert, "ka.target.namespace"))?;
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

/// Adds the results of alerts to a report, and counts all results again.
pub(super) fn add(report: &mut Value, items: &[&Item], results_max: usize) {
    let mut results = report["results"]
        .as_array_mut()
        .map(std::mem::take)
        .unwrap_or_default();
    for item in items {
        // An alert replaces the earlier result of the same finding. The `key` of an item is the
        // fingerprint of its finding.
        results.retain(|result| result["properties"][FINGERPRINT] != item.key);
        results.push(result(item));
    }

    // The newest results are kept, as many as both limits allow.
    let mut bytes = 0;
    let kept = results.iter().rev().take(results_max).take_while(|result| {
        bytes += stored_size(result);
        bytes <= RESULTS_BYTES_MAX
    });
    let surplus = results.len() - kept.count();
    results.drain(..surplus);

    // The summary counts the results by their verdict, which is in their key `result`.
    report["summary"] = ["pass", "fail", "warn", "error", "skip"]
        .into_iter()
        .map(|name| {
            let with_name = results.iter().filter(|result| result["result"] == name);
            (name, with_name.count())
        })
        .collect();
    report["results"] = results.into();
}

/// Returns the size of a result in etcd. The API server escapes some characters, such as `<` to
/// `\u003c`, which adds up to five bytes to each.
fn stored_size(result: &Value) -> usize {
    let text = result.to_string();
    let escaped = text
        .matches(['<', '>', '&', '\u{2028}', '\u{2029}'])
        .count();
    text.len() + 5 * escaped
}

/// Converts an alert to an entry of `results`.
fn result(item: &Item) -> Value {
    let alert = &*item.alert;
    let (result, severity) = match alert.priority {
        Priority::Debug | Priority::Informational => ("skip", "info"),
        Priority::Notice => ("skip", "low"),
        Priority::Warning => ("warn", "medium"),
        Priority::Error => ("fail", "high"),
        Priority::Critical | Priority::Alert | Priority::Emergency => ("fail", "critical"),
    };

    // Output fields with a value become properties. `text` returns the shortened value of a field.
    let property =
        |name: &str| Some((shorten(name, PROPERTY_CHARS_MAX), text(alert, name)?.into()));
    let fields = alert.fields.iter().filter_map(|(name, _)| property(name));
    let mut properties: Map<String, Value> = fields.take(PROPERTIES_MAX).collect();
    properties.insert("hostname".to_owned(), (*alert.hostname).into());
    properties.insert(FINGERPRINT.to_owned(), item.key.as_str().into());

    let pod = text(alert, "k8s.pod.name").zip(namespace(alert));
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

fn text(alert: &Alert, field: &str) -> Option<String> {
    Some(shorten(
        &alert.field(field)?.texts().join(","),
        PROPERTY_CHARS_MAX,
    ))
    .filter(|text| !text.is_empty())
}
