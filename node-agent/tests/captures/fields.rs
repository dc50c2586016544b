//! Field values of single events, compared with those of Falco.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::Path;

use serde_json::{Map, Value};
use tiercel_detection::RuleFile;
use tiercel_detection::field::{FieldFlags, FieldRef};

use super::{Score, captures, each_event, engine, files, folder, part};

/// Minimum share of values that must equal Falco's, in parts per million. The known differences
/// arise where Falco prints uninitialised or stale memory: `proc.exe_ino.ctime_duration_*` without
/// a value, and the data of reads that returned nothing.
const FLOOR_PPM: u64 = 993_200;

/// Limit for the values in messages; buffers may be long.
const SHOWN_CHARS_MAX: usize = 400;

type FieldValues = BTreeMap<u64, Map<String, Value>>;

#[test]
#[ignore = "needs private data"]
fn fields_have_the_same_values_as_in_falco() {
    let Some(folder) = folder() else { return };
    let captures = captures(&folder);
    let Some(results) = part(&folder, "golden-falco-fields") else {
        return;
    };
    let expected: Vec<(String, FieldValues)> = files(&results, ".ndjson.gz")
        .into_iter()
        .filter(|(name, _)| captures.contains_key(name))
        .map(|(name, path)| (name, read(&path)))
        .collect();
    let events = expected.iter().flat_map(|(_, events)| events.values());
    let names: BTreeSet<&String> = events.flat_map(|fields| fields.keys()).collect();
    let mut score = Score::default();
    for (name, expected) in &expected {
        compare(&mut score, &captures[name], name, expected, &names);
    }
    score.report("fields", FLOOR_PPM);
}

/// Compares the fields in `names` with Falco's values for each event of one capture, and counts the
/// results in `score`. `name` is the name of the capture, and `expected` has Falco's values by
/// event number.
fn compare(
    score: &mut Score,
    capture: &Path,
    name: &str,
    expected: &FieldValues,
    names: &BTreeSet<&String>,
) {
    // The values are read from the alerts of a rule that matches every event and prints all fields.
    let mut engine = engine(&[rule(names)]);
    let mut compared_events = 0;
    each_event(capture, |event| {
        let Some(expected) = expected.get(&event.number) else {
            return;
        };
        compared_events += 1;
        let mut alerts = Vec::new();
        engine.evaluate(event, &mut alerts);
        let alert = alerts.first().expect("the rule matches every event");
        let found: Value = serde_json::from_str(&alert.to_falco_json()).unwrap();
        for field in names {
            let found = found["output_fields"]
                .get(field.as_str())
                .filter(|value| !value.is_null());
            let expected = expected.get(field.as_str());

            // `score.count` takes the capture, whether the results are equal, and two texts for a
            // difference: its kind and an example.
            if found.is_some() || expected.is_some() {
                let same = found.map(normalize) == expected.map(normalize);
                score.count(
                    name,
                    same,
                    || field.to_string(),
                    || {
                        format!(
                            "{} {}: {} instead of {}",
                            event.number,
                            event.kind.name(),
                            show(found),
                            show(expected)
                        )
                    },
                );
            }
        }
    });

    // Each event that Falco has reported must also have been read here.
    score.count(
        name,
        compared_events == expected.len(),
        || "events".to_owned(),
        || format!("{compared_events} instead of {}", expected.len()),
    );
}

fn show(value: Option<&Value>) -> String {
    value.map_or("nothing".to_owned(), |value| {
        value.to_string().chars().take(SHOWN_CHARS_MAX).collect()
    })
}

/// Sorts the items of a list, because Falco prints them in the arbitrary order of a hash table.
fn normalize(value: &Value) -> Value {
    let Value::Array(items) = value else {
        return value.clone();
    };
    let mut items: Vec<String> = items.iter().map(Value::to_string).collect();
    items.sort();
    items.into()
}

/// Returns a rule that matches every event and outputs every field.
fn rule(names: &BTreeSet<&String>) -> RuleFile {
    let printed = names.iter().filter(|name| is_printable(name));
    let output: String = printed.map(|name| format!(" %{name}")).collect();
    let rule = serde_json::json!([{
        "rule": "fields", "desc": "all", "condition": "evt.num > 0", "output": output, "priority": "DEBUG",
    }]);
    RuleFile {
        name: "fields.yaml".to_owned(),
        text: rule.to_string(),
    }
}

/// Returns whether a field can be used in an output. Network fields are only for conditions: Falco
/// prints their type instead of a value.
fn is_printable(name: &str) -> bool {
    FieldRef::parse(name).is_ok_and(|field| !field.field().flags.has(FieldFlags::FILTER_ONLY))
}

fn read(path: &Path) -> FieldValues {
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
