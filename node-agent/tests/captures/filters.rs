//! Events matched by filters, compared with those of Falco.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use serde::Deserialize;
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

use super::{Score, captures, each_event, engine, folder, part};

/// Minimum share of results that must equal Falco's, in parts per million. There are two known
/// differences. First, old captures store some system calls as generic events; Falco does not match
/// these by name if the call now has its own event type. Second, one capture has cgroups that end
/// with line feeds.
const FLOOR_PPM: u64 = 998_900;

#[derive(Deserialize)]
struct FalcoResults {
    filters: BTreeMap<String, BTreeMap<String, Matches>>,
    /// Filters that Falco rejects, with its error codes and messages.
    #[serde(default)]
    invalid: BTreeMap<String, serde_json::Value>,
}

/// The events of one capture that a filter matched.
#[derive(Deserialize)]
struct Matches {
    n: u64,
    sha256: String,
    first: Vec<u64>,
}

/// A filter is the condition of a rule. `results` has, for each filter and capture, the number of
/// events that Falco has matched and a digest of their event numbers. `same` compares both, and
/// `loads` says whether Tiercel accepts a filter.
#[test]
#[ignore = "needs private data"]
fn filters_match_the_same_events_as_falco() {
    let Some(folder) = folder() else { return };
    let Some(results) = part(&folder, "golden_filters.json") else {
        return;
    };
    let text = std::fs::read_to_string(results).unwrap();
    let results: FalcoResults = serde_json::from_str(&text).unwrap();
    let mut score = Score::default();

    // A filter that Falco accepts but Tiercel rejects counts as a difference for each of its
    // captures. `score.count` takes the capture, whether the results are equal, and two texts for a
    // difference: its kind and an example.
    let (filters, rejected): (Vec<&String>, Vec<&String>) =
        results.filters.keys().partition(|filter| loads(filter));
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
            !loads(filter),
            || filter.clone(),
            || "Falco rejects the filter".to_owned(),
        );
    }

    // Each filter that loads must match the same events as in Falco. To test that, it becomes a
    // rule that is named after its index in `filters`.
    let rules = rules(&filters);
    for (name, path) in captures(&folder) {
        let mut engine = engine(std::slice::from_ref(&rules));
        let mut event_numbers_by_filter: BTreeMap<usize, Vec<u64>> = BTreeMap::new();
        let mut alerts = Vec::new();
        each_event(&path, |event| {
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
            let found = event_numbers_by_filter
                .get(&index)
                .map(Vec::as_slice)
                .unwrap_or_default();
            score.count(
                &name,
                same(found, expected),
                || filter.to_string(),
                || {
                    // Shows the number of matching events and the first of them, for both sides.
                    let first_five = &found[..found.len().min(5)];
                    format!(
                        "{} {first_five:?} instead of {} {:?}",
                        found.len(),
                        expected.n,
                        expected.first
                    )
                },
            );
        }
    }

    // Fails if the share of equal results is below `FLOOR_PPM`.
    score.report("filters", FLOOR_PPM);
}

fn same(found: &[u64], expected: &Matches) -> bool {
    let lines: Vec<String> = found.iter().map(u64::to_string).collect();
    let digest = hex::encode(&digest(&SHA256, lines.join("\n").as_bytes()).as_ref()[..8]);
    found.len() as u64 == expected.n && digest == expected.sha256
}

/// Returns whether a filter is valid as the condition of a rule.
fn loads(filter: &String) -> bool {
    let (_, report) = RuleSet::load(&[rules(&[filter])], &LoadOptions::default());
    report.is_ok()
}

/// Returns one rule for each filter, named after its position.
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
