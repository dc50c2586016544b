//! Compares our alerts with Falco's, using the official Falco rules.

use tiercel_detection::RuleFile;

use super::{Score, capture_dir, captures, engine, files_with_suffix, fixture, for_each_event};

/// Every alert must match Falco's.
const MATCH_RATE_PPM_MIN: u64 = 1_000_000;

#[test]
#[ignore = "needs private data"]
fn alerts_match_falco() {
    let Some(dir) = capture_dir() else { return };
    let captures = captures(&dir);
    let Some(results) = fixture(&dir, "golden-falco-0.44.1") else {
        return;
    };
    if fixture(&dir, "../rules").is_none() {
        return;
    }

    // For each capture, compare the alert count and then each alert.
    let rules = falco_rules(&dir);
    let mut score = Score::default();
    for (name, path) in files_with_suffix(&results, ".ndjson") {
        let Some(capture) = captures.get(&name) else {
            continue;
        };
        let mut engine = engine(&rules);
        let mut alerts = Vec::new();
        for_each_event(capture, |event| engine.evaluate(event, &mut alerts));
        let expected = std::fs::read_to_string(path).unwrap();
        let expected: Vec<String> = expected.lines().map(normalize).collect();
        let actual: Vec<String> = alerts
            .iter()
            .map(|alert| normalize(&alert.to_falco_json()))
            .collect();
        score.count(
            &name,
            actual.len() == expected.len(),
            || format!("alert count for {name}"),
            || format!("{} instead of {}; {actual:?}", actual.len(), expected.len()),
        );
        for (expected, actual) in expected.iter().zip(&actual) {
            score.count(
                &name,
                expected == actual,
                || format!("alert in {name}"),
                || format!("\n{actual}\ninstead of\n{expected}"),
            );
        }
    }

    score.report("alerts", MATCH_RATE_PPM_MIN);
}

/// Sorts the keys of a JSON object.
fn normalize(line: &str) -> String {
    let mut value: serde_json::Value = serde_json::from_str(line).unwrap();
    value.sort_all_objects();
    value.to_string()
}

/// Reads Falco's three rule files in load order.
pub(super) fn falco_rules(dir: &std::path::Path) -> Vec<RuleFile> {
    let rules = dir.join("../rules");
    let names = [
        "falco_rules.yaml",
        "falco-incubating_rules.yaml",
        "falco-sandbox_rules.yaml",
    ];
    let read = |name: &str| RuleFile {
        name: name.to_owned(),
        text: std::fs::read_to_string(rules.join(name))
            .unwrap_or_else(|error| panic!("{name}: {error}")),
    };
    names.map(read).into()
}
