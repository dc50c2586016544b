//! Compares per-event field values with Falco's.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::Path;

use serde_json::{Map, Value};
use tiercel_detection::RuleFile;
use tiercel_detection::field::{FieldFlags, FieldRef};

use super::{Score, capture_dir, captures, engine, files_with_suffix, fixture, for_each_event};

/// Minimum match rate, in parts per million. The known differences come from Falco printing
/// uninitialized or stale memory: unset `proc.exe_ino.ctime_duration_*` fields, and the data of
/// empty reads.
const MATCH_RATE_PPM_MIN: u64 = 993_200;

/// Printed values are truncated to this length, since buffers can be long.
const SHOWN_CHARS_MAX: usize = 400;

type FieldValues = BTreeMap<u64, Map<String, Value>>;

#[test]
#[ignore = "needs private data"]
fn field_values_match_falco() {
    let Some(dir) = capture_dir() else { return };
    let captures = captures(&dir);
    let Some(results) = fixture(&dir, "golden-falco-fields") else {
        return;
    };
    let expected: Vec<(String, FieldValues)> = files_with_suffix(&results, ".ndjson.gz")
        .into_iter()
        .filter(|(name, _)| captures.contains_key(name))
        .map(|(name, path)| (name, read_falco_values(&path)))
        .collect();
    let events = expected.iter().flat_map(|(_, events)| events.values());
    let field_names: BTreeSet<&String> = events.flat_map(|fields| fields.keys()).collect();
    let mut score = Score::default();
    for (name, expected) in &expected {
        compare(&mut score, &captures[name], name, expected, &field_names);
    }
    score.report("fields", MATCH_RATE_PPM_MIN);
}

/// Scores the given fields for every event in one capture. `expected` holds Falco's values by event
/// number.
fn compare(
    score: &mut Score,
    capture: &Path,
    capture_name: &str,
    expected: &FieldValues,
    field_names: &BTreeSet<&String>,
) {
    // The values are read from the alerts of a rule that matches every event and prints all fields.
    let mut engine = engine(&[rule(field_names)]);
    let mut compared_events = 0;
    for_each_event(capture, |event| {
        let Some(expected) = expected.get(&event.number) else {
            return;
        };
        compared_events += 1;
        let mut alerts = Vec::new();
        engine.evaluate(event, &mut alerts);
        let alert = alerts.first().expect("the rule matches every event");
        let alert_json: Value = serde_json::from_str(&alert.to_falco_json()).unwrap();
        for field in field_names {
            let actual = alert_json["output_fields"]
                .get(field.as_str())
                .filter(|value| !value.is_null());
            let expected = expected.get(field.as_str());

            if actual.is_some() || expected.is_some() {
                let is_match = actual.map(normalize) == expected.map(normalize);
                score.count(
                    capture_name,
                    is_match,
                    || field.to_string(),
                    || {
                        format!(
                            "{} {}: {} instead of {}",
                            event.number,
                            event.kind.name(),
                            show(actual),
                            show(expected)
                        )
                    },
                );
            }
        }
    });

    // We must see every event that Falco reported.
    score.count(
        capture_name,
        compared_events == expected.len(),
        || "events".to_owned(),
        || format!("{compared_events} instead of {}", expected.len()),
    );
}

fn show(value: Option<&Value>) -> String {
    value.map_or("no value".to_owned(), |value| {
        value.to_string().chars().take(SHOWN_CHARS_MAX).collect()
    })
}

/// Sorts list items, because Falco prints them in hash table order.
fn normalize(value: &Value) -> Value {
    let Value::Array(items) = value else {
        return value.clone();
    };
    let mut items: Vec<String> = items.iter().map(Value::to_string).collect();
    items.sort();
    items.into()
}

/// Returns a rule that matches every event and outputs every field.
fn rule(field_names: &BTreeSet<&String>) -> RuleFile {
    let printable = field_names.iter().filter(|name| is_printable(name));
    let output: String = printable.map(|name| format!(" %{name}")).collect();
    let rule = serde_json::json!([{
        "rule": "fields", "desc": "all", "condition": "evt.num > 0", "output": output, "priority": "DEBUG",
    }]);
    RuleFile {
        name: "fields.yaml".to_owned(),
        text: rule.to_string(),
    }
}

/// Returns whether a field can be used in an output. Subnet fields such as `fd.net` are only for
/// conditions: Falco prints their type instead of a value.
fn is_printable(name: &str) -> bool {
    FieldRef::parse(name).is_ok_and(|field| !field.field().flags.has(FieldFlags::CONDITION_ONLY))
}

fn read_falco_values(path: &Path) -> FieldValues {
    let mut text = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap())
        .read_to_string(&mut text)
        .unwrap();
    let lines = text
        .lines()
        .map(|line| serde_json::from_str::<Map<String, Value>>(line).unwrap());
    lines
        .map(|fields| (fields["evt.num"].as_u64().unwrap(), fields))
        .collect()
}
