//! Tests for loading the built-in rules alongside Falco's official rules and user files.

use super::*;
use crate::engine::tests::context;
use crate::test_data::directory;
use crate::{Engine, FieldMap};

const BUILTIN_RULE: &str = "Sensitive file read by unexpected program";
const FALCO_RULE: &str = "Read sensitive file untrusted";

fn file(name: &str, text: &str) -> RuleFile {
    RuleFile {
        name: name.to_owned(),
        text: text.to_owned(),
    }
}

fn builtin_files() -> Vec<RuleFile> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir("rules").unwrap().map(Result::unwrap) {
        let name = format!("{BUILTIN_DIRECTORY}{}", entry.file_name().display());
        files.push(file(&name, &std::fs::read_to_string(entry.path()).unwrap()));
    }
    files.sort_by(|left, right| left.name.cmp(&right.name));
    files
}

fn official_files() -> Option<Vec<RuleFile>> {
    let directory = directory("rules")?;
    let read = |name| {
        file(
            name,
            &std::fs::read_to_string(directory.join(name)).unwrap(),
        )
    };
    let names = [
        "falco_rules.yaml",
        "falco-incubating_rules.yaml",
        "falco-sandbox_rules.yaml",
    ];
    Some(names.map(read).into())
}

fn load(files: &[RuleFile], matching: Matching) -> RuleSet {
    let options = LoadOptions {
        matching,
        ..LoadOptions::default()
    };
    let (rules, report) = RuleSet::load(files, &options);
    assert!(report.is_ok(), "{report}");
    rules
}

/// Returns the rules that fire when `program` reads `path`.
fn rules_fired_by_read(rules: &RuleSet, program: &str, path: &str) -> Vec<String> {
    let event = serde_json::json!({
        "evt.type": "openat", "evt.is_open_read": true, "fd.typechar": "f", "fd.num": 3,
        "fd.name": path, "proc.name": program, "proc.exepath": format!("/usr/bin/{program}"),
        "container.id": "host",
    });

    let mut alerts = Vec::new();
    let mut engine = Engine::new(rules.clone(), context());
    engine.evaluate_fields(&FieldMap::parse(&event.to_string()).unwrap(), &mut alerts);
    alerts.iter().map(|alert| alert.rule.to_string()).collect()
}

#[test]
fn builtin_rule_reports_only_what_falco_rule_misses() {
    let Some(official) = official_files() else {
        return;
    };

    for matching in [Matching::First, Matching::All] {
        let rules = load(&[builtin_files(), official.clone()].concat(), matching);
        assert_eq!(
            rules_fired_by_read(&rules, "cat", "/etc/shadow"),
            [FALCO_RULE]
        );
        assert_eq!(
            rules_fired_by_read(&rules, "cat", "/etc/gshadow"),
            [BUILTIN_RULE]
        );
        assert_eq!(Engine::new(rules, context()).check_examples().1, []);
    }
}

#[test]
fn falco_rule_exception_also_suppresses_builtin_rule() {
    let Some(official) = official_files() else {
        return;
    };

    for (exception, expected_for_cat) in [
        (
            "- macro: user_known_read_sensitive_files_activities\n  condition: proc.name = backup",
            &[FALCO_RULE][..],
        ),
        (
            "- list: read_sensitive_file_binaries\n  items: [backup]\n  override: {items: append}",
            &[FALCO_RULE],
        ),
        (
            "- rule: Read sensitive file untrusted\n  override: {exceptions: append}\n  \
             exceptions: [{name: backup, fields: [proc.name], values: [[backup]]}]",
            &[FALCO_RULE],
        ),
        (
            "- rule: Read sensitive file untrusted\n  enabled: false\n  override: {enabled: replace}",
            &[],
        ),
    ] {
        let user_files = vec![file("custom.yaml", exception)];
        let rules = load(
            &[builtin_files(), official.clone(), user_files].concat(),
            Matching::First,
        );

        let fired_for_backup = rules_fired_by_read(&rules, "backup", "/etc/shadow");
        assert_eq!(fired_for_backup, [""; 0], "{exception}");
        assert_eq!(
            rules_fired_by_read(&rules, "cat", "/etc/shadow"),
            expected_for_cat
        );
    }
}

#[test]
fn less_severe_overlapping_rule_does_not_suppress_builtin_rule() {
    let Some(official) = official_files() else {
        return;
    };
    let rule_override =
        format!("- {{rule: {BUILTIN_RULE}, priority: CRITICAL, override: {{priority: replace}}}}");
    let exception =
        "- {macro: user_known_read_sensitive_files_activities, condition: proc.name = backup}";
    let user_files = vec![file("custom.yaml", &[&rule_override, exception].join("\n"))];

    let rules = load(
        &[builtin_files(), official, user_files].concat(),
        Matching::First,
    );
    assert_eq!(
        rules_fired_by_read(&rules, "cat", "/etc/shadow"),
        [FALCO_RULE, BUILTIN_RULE]
    );
    assert_eq!(
        rules_fired_by_read(&rules, "backup", "/etc/shadow"),
        [""; 0]
    );
}

#[test]
fn official_files_define_all_overlapping_rules_without_conflicts() {
    let Some(official) = official_files() else {
        return;
    };

    let mut merged = file::merge::MergedItems::new(false);
    for file in builtin_files().iter().chain(&official) {
        merged.add_file(&file.name, &file.text);
    }
    let overlaps = Vec::from_iter(merged.rules.iter().flat_map(|rule| &rule.overlaps));
    assert!(!overlaps.is_empty());
    for overlap in overlaps {
        assert!(merged.names.rules.contains_key(overlap), "{overlap}");
    }

    // If the built-in and official files shared a macro or list name, loading them together could
    // change some rules' conditions.
    let conditions = |files: &[RuleFile]| {
        let rules = load(files, Matching::First);
        Vec::from_iter(rules.rules().iter().map(|rule| rule.condition.clone()))
    };
    let together = conditions(&[builtin_files(), official.clone()].concat());
    let alone = [conditions(&official), conditions(&builtin_files())].concat();
    assert_eq!(together.len(), alone.len());
    for (together, alone) in together.iter().zip(&alone) {
        assert_eq!(together, alone);
    }
}

#[test]
fn user_rule_hides_builtin_rule_unless_less_severe() {
    for (priority, expected) in [
        ("WARNING", &["Custom"][..]),
        ("NOTICE", &["Custom", BUILTIN_RULE]),
    ] {
        let user_rule = format!(
            "- rule: Custom\n  desc: d\n  output: o\n  priority: {priority}\n  \
             condition: (open_read or spawned_process) and not container and fd.name = /etc/shadow"
        );
        let files = [builtin_files(), vec![file("custom.yaml", &user_rule)]].concat();

        let rules = load(&files, Matching::First);
        assert_eq!(rules_fired_by_read(&rules, "cat", "/etc/shadow"), expected);
    }
}

#[test]
fn builtin_warning_does_not_hide_a_builtin_error() {
    let rule_override = "- rule: User keys or cloud credentials read by unexpected program\n  \
        override: {condition: replace, priority: replace}\n  condition: open_read\n  priority: ERROR";
    let files = [builtin_files(), vec![file("custom.yaml", rule_override)]].concat();

    let fired = rules_fired_by_read(&load(&files, Matching::First), "cat", "/etc/shadow");
    assert_eq!(fired.len(), 2, "{fired:?}");
}

#[test]
fn warns_on_accidental_replacement_of_builtin_list_or_macro() {
    let user_items = "- {list: shells, items: [sh]}
- {macro: in_container, condition: container.id != host}
- {list: interpreters, items: [perl], override: {items: replace}}
- {macro: spawned_process, condition: evt.type = execve}";
    let official = official_files().unwrap_or_default();
    let files = [
        builtin_files(),
        official,
        vec![file("custom.yaml", user_items)],
    ]
    .concat();

    let (_, report) = RuleSet::load(&files, &LoadOptions::default());
    let collisions = report
        .warnings()
        .filter(|warning| warning.code == Code::ReplacesBuiltin);
    let names =
        Vec::from_iter(collisions.map(|warning| warning.message.split(' ').next().unwrap()));
    assert_eq!(names, ["'shells'", "'in_container'"]);
}
