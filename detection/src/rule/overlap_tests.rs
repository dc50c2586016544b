//! Tests of the built-in rules beside the official rules of Falco and the files of a user.

use super::*;
use crate::engine::tests::context;
use crate::test_data::directory;
use crate::{Engine, FieldMap};

const OURS: &str = "Sensitive file read by unexpected program";
const FALCOS: &str = "Read sensitive file untrusted";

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

/// Returns the rules that report it when a program reads a file.
fn rules_for_read(rules: &RuleSet, program: &str, path: &str) -> Vec<String> {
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
fn rule_of_falco_keeps_its_alerts_and_ours_adds_what_it_cannot_see() {
    let Some(official) = official_files() else {
        return;
    };

    for matching in [Matching::First, Matching::All] {
        let rules = load(&[builtin_files(), official.clone()].concat(), matching);
        assert_eq!(rules_for_read(&rules, "cat", "/etc/shadow"), [FALCOS]);
        assert_eq!(rules_for_read(&rules, "cat", "/etc/gshadow"), [OURS]);
        assert_eq!(Engine::new(rules, context()).check_examples().1, []);
    }
}

#[test]
fn exception_for_a_rule_of_falco_does_not_come_back_as_ours() {
    let Some(official) = official_files() else {
        return;
    };

    for (exception, for_other_programs) in [
        (
            "- macro: user_known_read_sensitive_files_activities\n  condition: proc.name = backup",
            &[FALCOS][..],
        ),
        (
            "- list: read_sensitive_file_binaries\n  items: [backup]\n  override: {items: append}",
            &[FALCOS],
        ),
        (
            "- rule: Read sensitive file untrusted\n  override: {exceptions: append}\n  \
             exceptions: [{name: backup, fields: [proc.name], values: [[backup]]}]",
            &[FALCOS],
        ),
        (
            "- rule: Read sensitive file untrusted\n  enabled: false\n  override: {enabled: replace}",
            &[],
        ),
    ] {
        let own = vec![file("own.yaml", exception)];
        let rules = load(
            &[builtin_files(), official.clone(), own].concat(),
            Matching::First,
        );

        let for_backup = rules_for_read(&rules, "backup", "/etc/shadow");
        assert_eq!(for_backup, [""; 0], "{exception}");
        assert_eq!(
            rules_for_read(&rules, "cat", "/etc/shadow"),
            for_other_programs
        );
    }
}

#[test]
fn overlapping_rule_that_is_less_severe_does_not_replace_our_alert() {
    let Some(official) = official_files() else {
        return;
    };
    let raised = format!("- {{rule: {OURS}, priority: CRITICAL, override: {{priority: replace}}}}");
    let exempted =
        "- {macro: user_known_read_sensitive_files_activities, condition: proc.name = backup}";
    let own = vec![file("own.yaml", &[&raised, exempted].join("\n"))];

    let rules = load(&[builtin_files(), official, own].concat(), Matching::First);
    assert_eq!(rules_for_read(&rules, "cat", "/etc/shadow"), [FALCOS, OURS]);
    assert_eq!(rules_for_read(&rules, "backup", "/etc/shadow"), [""; 0]);
}

#[test]
fn official_files_have_every_overlapping_rule_and_change_no_builtin_rule() {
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

    // If the built-in and the official files had a macro or a list with the same name, loading them
    // together could change the conditions of their rules.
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
fn own_rule_with_common_macros_hides_only_a_builtin_rule_that_is_not_more_severe() {
    for (priority, expected) in [("WARNING", &["Own"][..]), ("NOTICE", &["Own", OURS])] {
        let own = format!(
            "- rule: Own\n  desc: d\n  output: o\n  priority: {priority}\n  \
             condition: (open_read or spawned_process) and not container and fd.name = /etc/shadow"
        );
        let files = [builtin_files(), vec![file("own.yaml", &own)]].concat();

        let rules = load(&files, Matching::First);
        assert_eq!(rules_for_read(&rules, "cat", "/etc/shadow"), expected);
    }
}

#[test]
fn builtin_warning_does_not_hide_a_builtin_error() {
    let raised = "- rule: User keys or cloud credentials read by unexpected program\n  \
        override: {condition: replace, priority: replace}\n  condition: open_read\n  priority: ERROR";
    let files = [builtin_files(), vec![file("own.yaml", raised)]].concat();

    let reported = rules_for_read(&load(&files, Matching::First), "cat", "/etc/shadow");
    assert_eq!(reported.len(), 2, "{reported:?}");
}

#[test]
fn list_or_macro_that_replaces_a_builtin_one_by_accident_gets_a_warning() {
    let own = "- {list: shells, items: [sh]}
- {macro: in_container, condition: container.id != host}
- {list: interpreters, items: [perl], override: {items: replace}}
- {macro: spawned_process, condition: evt.type = execve}";
    let official = official_files().unwrap_or_default();
    let files = [builtin_files(), official, vec![file("own.yaml", own)]].concat();

    let (_, report) = RuleSet::load(&files, &LoadOptions::default());
    let clashes = report
        .warnings()
        .filter(|it| it.code == Code::ReplacesBuiltin);
    let names = Vec::from_iter(clashes.map(|it| it.message.split(' ').next().unwrap()));
    assert_eq!(names, ["'shells'", "'in_container'"]);
}
