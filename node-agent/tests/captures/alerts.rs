//! Alerts of the official Falco rules, compared with those of Falco.

use tiercel_detection::RuleFile;

use super::{Score, captures, each_event, engine, files, folder, part};

/// All alerts must be equal.
const FLOOR_PPM: u64 = 1_000_000;

#[test]
#[ignore = "needs private data"]
fn alerts_are_identical_to_falco() {
    // The test is skipped without the captures, Falco's alerts for them, or Falco's rules.
    let Some(folder) = folder() else { return };
    let captures = captures(&folder);
    let Some(results) = part(&folder, "golden-falco-0.44.1") else {
        return;
    };
    if part(&folder, "../rules").is_none() {
        return;
    }

    // For each capture, compare the number of alerts, and then each alert with Falco's.
    // `score.count` takes the capture, whether the results are equal, and two texts for a
    // difference: its kind and an example.
    let rules = falco_rules(&folder);
    let mut score = Score::default();
    for (name, path) in files(&results, ".ndjson") {
        let Some(capture) = captures.get(&name) else {
            continue;
        };
        let mut engine = engine(&rules);
        let mut alerts = Vec::new();
        each_event(capture, |event| engine.evaluate(event, &mut alerts));
        let expected = std::fs::read_to_string(path).unwrap();
        let expected: Vec<String> = expected.lines().map(normalize).collect();
        let found: Vec<String> = alerts
            .iter()
            .map(|alert| normalize(&alert.to_falco_json()))
            .collect();
        score.count(
            &name,
            found.len() == expected.len(),
            || format!("number of alerts of {name}"),
            || format!("{} instead of {}; {found:?}", found.len(), expected.len()),
        );
        for (expected, found) in expected.iter().zip(&found) {
            score.count(
                &name,
                expected == found,
                || format!("alert of {name}"),
                || format!("\n{found}\ninstead of\n{expected}"),
            );
        }
    }

    // Fails if the share of equal results is below `FLOOR_PPM`.
    score.report("alerts", FLOOR_PPM);
}

/// Sorts the keys of a JSON object.
fn normalize(line: &str) -> String {
    let mut value: serde_json::Value = serde_json::from_str(line).unwrap();
    value.sort_all_objects();
    value.to_string()
}

/// Reads the three rule files of Falco in its loading order.
pub(super) fn falco_rules(folder: &std::path::Path) -> Vec<RuleFile> {
    let rules = folder.join("../rules");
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
