//! Checks that filters (rule conditions) match the same events as in Falco.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use serde::Deserialize;
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

use super::{Score, capture_dir, captures, engine, fixture, for_each_event};

/// Minimum match rate, in parts per million. There are two known differences. First, old captures
/// store some syscalls as generic events, which Falco doesn't match by name if the syscall now has
/// its own event type. Second, one capture has cgroup names with trailing newlines.
const MATCH_RATE_PPM_MIN: u64 = 998_900;

#[derive(Deserialize)]
struct FalcoResults {
    filters: BTreeMap<String, BTreeMap<String, Matches>>,
    /// Filters that Falco rejects, with its error codes and messages.
    #[serde(default)]
    invalid: BTreeMap<String, serde_json::Value>,
}

/// The events that a filter matched in one capture: their count, a digest of their event numbers,
/// and the first few event numbers.
#[derive(Deserialize)]
struct Matches {
    n: u64,
    sha256: String,
    first: Vec<u64>,
}

#[test]
#[ignore = "needs private data"]
fn filters_match_the_same_events_as_falco() {
    let Some(dir) = capture_dir() else { return };
    let Some(results) = fixture(&dir, "golden_filters.json") else {
        return;
    };
    let text = std::fs::read_to_string(results).unwrap();
    let results: FalcoResults = serde_json::from_str(&text).unwrap();
    let mut score = Score::default();

    // A filter that only Falco accepts counts as one difference per capture.
    let (filters, rejected): (Vec<&String>, Vec<&String>) =
        results.filters.keys().partition(|filter| is_valid(filter));
    for (filter, capture) in rejected
        .iter()
        .flat_map(|filter| results.filters[*filter].keys().map(|name| (*filter, name)))
    {
        score.count(
            capture,
            false,
            || filter.clone(),
            || "failed to load the filter".to_owned(),
        );
    }

    // A filter that Falco rejects must be rejected here too.
    for filter in results.invalid.keys() {
        score.count(
            "no capture",
            !is_valid(filter),
            || filter.clone(),
            || "Falco rejects the filter".to_owned(),
        );
    }

    // The remaining filters must match the same events as in Falco.
    let rules = rules(&filters);
    for (name, path) in captures(&dir) {
        let mut engine = engine(std::slice::from_ref(&rules));
        let mut event_numbers_by_filter: BTreeMap<usize, Vec<u64>> = BTreeMap::new();
        let mut alerts = Vec::new();
        for_each_event(&path, |event| {
            engine.evaluate(event, &mut alerts);
            for alert in alerts.drain(..) {
                event_numbers_by_filter
                    .entry(alert.rule.parse().unwrap())
                    .or_default()
                    .push(event.number);
            }
        });
        for (index, filter) in filters.iter().enumerate() {
            let expected = results.filters[*filter]
                .iter()
                .find(|(capture, _)| capture.replace('/', "_") == name);
            let Some((_, expected)) = expected else {
                continue;
            };
            let actual = event_numbers_by_filter
                .get(&index)
                .map(Vec::as_slice)
                .unwrap_or_default();
            score.count(
                &name,
                matches_falco(actual, expected),
                || filter.to_string(),
                || {
                    let first_five = &actual[..actual.len().min(5)];
                    format!(
                        "{} {first_five:?} instead of {} {:?}",
                        actual.len(),
                        expected.n,
                        expected.first
                    )
                },
            );
        }
    }

    score.report("filters", MATCH_RATE_PPM_MIN);
}

fn matches_falco(actual: &[u64], expected: &Matches) -> bool {
    let lines: Vec<String> = actual.iter().map(u64::to_string).collect();
    let digest = hex::encode(&digest(&SHA256, lines.join("\n").as_bytes()).as_ref()[..8]);
    actual.len() as u64 == expected.n && digest == expected.sha256
}

/// Returns whether a filter is a valid rule condition.
fn is_valid(filter: &String) -> bool {
    let (_, report) = RuleSet::load(&[rules(&[filter])], &LoadOptions::default());
    report.is_ok()
}

/// Returns one rule per filter, named after its index.
fn rules(filters: &[&String]) -> RuleFile {
    let rule = |(index, filter): (usize, &&String)| {
        serde_json::json!({
            "rule": index.to_string(), "desc": "a filter", "condition": filter, "output": "%evt.num",
            "priority": "DEBUG",
        })
    };
    let rules: Vec<_> = filters.iter().enumerate().map(rule).collect();
    RuleFile {
        name: "filters.yaml".to_owned(),
        text: serde_json::Value::from(rules).to_string(),
    }
}
