//! Generates `docs/coverage.md` from the default rules. Run with `UPDATE_EXPECT=1` after changing
//! them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

const INTRODUCTION: &str = "# Coverage of ATT&CK

The techniques of [MITRE ATT&CK](https://attack.mitre.org) that the default rules and *correlations* are tagged with. A tag means that
one way to use the technique is detected, not all of them. This page is generated from the rules.

Of the techniques that two of SigmaHQ, Elastic and Falco cover for Linux, these have no default rule. System calls do not show the
clipboard (T1115), names in DNS answers (T1568), or whether a login from outside is legitimate (T1133). They show what follows an exploit,
but not the exploit (T1203, T1212). Nothing in them separates the use of a system's API (T1106), a script that collects files (T1119) or a tool
for remote support (T1219) from ordinary work.

| technique | rules |
|---|---|
";

#[test]
fn coverage_page_is_up_to_date() {
    let mut paths: Vec<_> = fs::read_dir("rules")
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    let read = |path: &std::path::PathBuf| RuleFile {
        name: path.display().to_string(),
        text: fs::read_to_string(path).unwrap(),
    };
    let (rules, report) = RuleSet::load(
        &Vec::from_iter(paths.iter().map(read)),
        &LoadOptions::default(),
    );
    assert!(report.is_ok(), "{report}");

    // Tags that begin with `T1` are techniques of MITRE ATT&CK. Correlations are shown in italics.
    let mut techniques: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for rule in rules.rules().iter().filter(|rule| rule.enabled) {
        let emphasis = if rule.correlation.is_some() { "*" } else { "" };
        for tag in rule.tags.iter().filter(|tag| tag.starts_with("T1")) {
            techniques
                .entry(tag)
                .or_default()
                .push(format!("{emphasis}{}{emphasis}", rule.name));
        }
    }

    // The page has one row per technique, with the enabled rules that detect it.
    let mut page = INTRODUCTION.to_owned();
    for (id, names) in techniques {
        writeln!(
            page,
            "| [{id}](https://attack.mitre.org/techniques/{}/) | {} |",
            id.replace('.', "/"),
            names.join("; ")
        )
        .unwrap();
    }
    expect_test::expect_file!["../../docs/coverage.md"].assert_eq(&page);
}
