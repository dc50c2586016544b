//! Tests of lints: YAML in, codes and positions out.

use super::*;
use crate::test_data::directory;

const UNFILTERED: &str = "1:9 LINT_UNFILTERED every open for reading is passed to the agent, which slows down all programs";

fn lints(yaml: &str) -> String {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: yaml.into(),
    }];
    let (_, report) = RuleSet::load(&files, &LoadOptions::default());
    assert!(report.is_ok(), "{report}");
    let lints = RuleSet::lint(&files, &LoadOptions::default());
    let line = |lint: &Diagnostic| {
        let position = &lint
            .locations
            .last()
            .expect("every lint has a position")
            .position;
        format!(
            "{}:{} {} {}",
            position.line,
            position.column,
            lint.code.name(),
            lint.message
        )
    };
    lints.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn check(yaml: &str, expected: &str) {
    assert_eq!(lints(yaml), expected);
}

fn rule(name: &str, condition: &str) -> String {
    format!("- rule: {name}\n  desc: x\n  condition: {condition}\n  output: x\n  priority: INFO\n")
}

#[test]
fn shadowed_rule_is_reported() {
    let wide = rule(
        "wide",
        "evt.type in (open, openat) and fd.name startswith /etc",
    );
    let narrow = |condition| format!("{wide}{}", rule("narrow", condition));
    let shadowed = "6:9 LINT_SHADOWED the rule never causes an alert: all its events also match the earlier rule 'wide'";

    // `narrow` returns a file with the rule `wide` and a later rule with this condition, and
    // `check` compares the lints of a file; `""` means none. `wide` matches every event that these
    // two conditions match. `6:9` is the line and the column of the name `narrow`.
    check(
        &narrow("evt.type = openat and fd.name startswith /etc and proc.name = cat"),
        shadowed,
    );
    check(
        &narrow(
            "evt.type in (open, openat) and proc.name = cat and not (not fd.name startswith /etc)",
        ),
        shadowed,
    );

    // With another event type or another path, the later rule is not shadowed.
    check(
        &narrow("evt.type in (openat, openat2) and fd.name startswith /etc"),
        "",
    );
    check(&narrow("evt.type = openat and fd.name startswith /usr"), "");

    // One alternative of the earlier rule is enough to shadow a rule.
    let either = format!(
        "{}{}",
        rule(
            "wide",
            "evt.type = openat and (fd.name = /a or fd.name = /b)"
        ),
        rule(
            "narrow",
            "evt.type = openat and fd.name = /b and proc.name = cat"
        )
    );
    check(&either, shadowed);
}

#[test]
fn rule_that_needs_every_open_is_reported() {
    check(
        &rule("r", "evt.type = openat and proc.name = cat"),
        UNFILTERED,
    );
    check(
        &rule(
            "r",
            "evt.type = openat and proc.name = cat and fd.name = /x",
        ),
        "",
    );
}

#[test]
fn rule_with_file_name_is_not_shadowed_by_one_without() {
    let wide = rule(
        "wide",
        "evt.type = openat and evt.is_open_write = true and proc.name = cat",
    );
    check(
        &format!(
            "{wide}{}",
            rule(
                "narrow",
                "evt.type = openat and evt.is_open_write = true and proc.name = cat and fd.name = /x"
            )
        ),
        "",
    );
}

#[test]
fn conditions_that_always_or_never_match_are_reported() {
    // A lint is written as `LINE:COLUMN CODE MESSAGE`. If two tests of a text field exclude each
    // other, the lint names them and points at one of them. `rule` returns a file with the name of
    // the rule in line 1 and its condition in line 3, and `check` compares the lints of that file;
    // `""` means none.
    check(
        &rule(
            "r",
            "evt.type = fchmod and proc.name = cat and proc.name in (dog, cow)",
        ),
        "3:56 LINT_NEVER_TRUE the rule never matches: 'proc.name = cat' and 'proc.name in (dog, cow)' exclude each other",
    );
    check(
        &rule(
            "r",
            "evt.type = openat and fd.name = /etc/x and not fd.name startswith /etc",
        ),
        "3:61 LINT_NEVER_TRUE the rule never matches: 'fd.name = /etc/x' and 'not fd.name startswith /etc' exclude each other",
    );

    // Other conditions that are never or always true are reported at the name of the rule.
    check(
        &rule(
            "r",
            "evt.type = open and (evt.type = close or evt.type = dup)",
        ),
        "1:9 LINT_NEVER_TRUE the rule never matches",
    );
    check(
        &rule("r", "evt.type = open and user.uid = 0 and not user.uid = 0"),
        "1:9 LINT_NEVER_TRUE the rule never matches",
    );

    // A rule that matches every event also gets the lint that the kernel cannot filter opens.
    check(
        &rule("r", "proc.name = cat or not proc.name = cat"),
        &format!("1:9 LINT_ALWAYS_TRUE the rule matches every event\n{UNFILTERED}"),
    );

    // These conditions are not reported: `evt.num = 0` is the usual way to never match, a process
    // has several ancestors, and different fields can have different values.
    check(&rule("r", "evt.type = dup and (evt.num = 0)"), "");
    check(
        &rule(
            "r",
            "evt.type = execve and proc.aname = sh and proc.aname = nginx",
        ),
        "",
    );
    check(
        &rule(
            "r",
            "evt.type = execve and proc.name = cat and proc.pname = dog",
        ),
        "",
    );
}

#[test]
fn exception_that_never_matches_is_reported() {
    let yaml = format!(
        "{}  exceptions:\n    - name: editors\n      fields: [proc.name, fd.name]\n      comps: [=, startswith]\n      values:\n        - [vim, /tmp]\n        - [cat, /etc]\n    - name: parents\n      fields: proc.pname\n      values: [cron]\n",
        rule("r", "evt.type = fchmod and proc.name = cat")
    );
    check(
        &yaml,
        "7:13 LINT_DEAD_EXCEPTION a value of exception 'editors' never matches: 'proc.name = vim' and 'proc.name = cat' exclude each other",
    );
}

#[test]
fn appended_or_and_impossible_event_type_are_reported() {
    let first = rule("r", "evt.type = fchmod and proc.name = cat");
    check(
        &format!(
            "{first}- rule: r\n  condition: or proc.name = dog\n  override: {{condition: append}}\n"
        ),
        &format!(
            "7:14 LINT_APPEND_OR the appended condition begins with 'or': the rule matches even if the original condition does not\n{UNFILTERED}"
        ),
    );
    check(
        &format!(
            "{first}- rule: r\n  condition: and fd.name = /x\n  override: {{condition: append}}\n"
        ),
        "",
    );
    check(
        &rule("r", "evt.type startswith opn or evt.type = close"),
        "3:14 LINT_EVENT_TYPE no event type matches 'evt.type startswith opn'",
    );
}

#[test]
fn one_official_rule_is_shadowed_and_one_is_unfiltered() {
    // These are the official rule files of Falco. The test is skipped if they are not installed.
    let Some(folder) = directory("rules") else {
        return;
    };
    let names = [
        "falco_rules.yaml",
        "falco-incubating_rules.yaml",
        "falco-sandbox_rules.yaml",
    ];
    let files = names.map(|name| RuleFile {
        name: name.to_owned(),
        text: std::fs::read_to_string(folder.join(name)).unwrap(),
    });
    let lints = RuleSet::lint(&files, &LoadOptions::default());

    // The rule about NPM is shadowed by the rule for network tools in any container. The rule about
    // exfiltration tests opens for reading without a path, so the kernel must pass all of them to
    // the agent.
    let found: Vec<_> = lints.iter().map(|lint| (lint.code, lint.rule())).collect();
    assert_eq!(
        found,
        [
            (
                Code::LintShadowed,
                Some("Network Tool Executed During NPM Package Install")
            ),
            (
                Code::LintUnfiltered,
                Some("Exfiltrating Artifacts via Kubernetes Control Plane")
            )
        ]
    );
}

/// Checks the lints, as `LINE:COLUMN CODE MESSAGE`, for a live source that captures the event types
/// in `recorded`. Also checks that the same rules get no lints for a capture file.
#[track_caller]
fn check_live(yaml: &str, recorded: &[&str], expected: &[&str]) {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: yaml.into(),
    }];
    let kinds = recorded
        .iter()
        .map(|name| crate::event::EventKind::from_name(name).expect("an event type"));
    let options = LoadOptions {
        recorded: Some(kinds.collect()),
        append_output: false,
        ..LoadOptions::default()
    };
    let (_, report) = RuleSet::load(&files, &options);
    assert!(report.is_ok(), "{report}");

    let lines = report
        .warnings()
        .filter(|warning| warning.code.name().starts_with("LINT"))
        .map(|warning| {
            let place = warning
                .locations
                .last()
                .expect("every warning has a position");
            assert!(warning.hint.is_some());
            format!(
                "{}:{} {} {}",
                place.position.line,
                place.position.column,
                warning.code.name(),
                warning.message
            )
        });
    assert_eq!(lines.collect::<Vec<_>>(), expected);

    // Without `recorded`, the events come from a capture file.
    let (_, silent) = RuleSet::load(
        &files,
        &LoadOptions {
            recorded: None,
            ..options
        },
    );
    assert!(
        silent
            .warnings()
            .all(|warning| !warning.code.name().starts_with("LINT")),
        "capture files may contain any event"
    );
}

#[test]
fn unavailable_event_types_and_fields_are_reported() {
    // The arguments of `check_live` are a rule file, the event types that the agent captures, and
    // the expected lints as `LINE:COLUMN CODE MESSAGE`. Here it captures only `open`, so a rule
    // that asks for another type is reported.
    check_live(
        &rule("r", "evt.type in (open, sendmmsg) and proc.name = cat"),
        &["open"],
        &[
            "3:33 LINT_UNRECORDED_EVENT event type 'sendmmsg' is not captured: this part of the condition never matches",
        ],
    );

    // A rule that only excludes the other type is not reported.
    check_live(
        &rule(
            "r",
            "evt.type = open and not evt.type in (sendmmsg) and evt.type != sendmmsg",
        ),
        &["open"],
        &[],
    );

    // Fields without a value are reported, both in the condition and in the output.
    check_live(
        &rule("r", "evt.type = open and k8s.rc.name = x"),
        &["open"],
        &[
            "3:34 LINT_UNFILLED_FIELD field 'k8s.rc.name' is never set: every comparison with it is false",
        ],
    );
    let printed = rule("r", "evt.type = open").replace("output: x", "output: x %k8smeta.svc.name");
    check_live(
        &printed,
        &["open"],
        &[
            "4:11 LINT_UNFILLED_FIELD field 'k8smeta.svc.name' is not available in live events: the output contains <NA>",
        ],
    );
}

#[test]
fn warning_in_a_macro_is_reported_once() {
    let sends = "- macro: sends\n  condition: (evt.type in (sendto, sendmmsg))\n";
    let yaml = format!(
        "{sends}{}{}",
        rule("a", "sends and fd.num = 1"),
        rule("b", "sends and fd.num = 2")
    );
    check_live(
        &yaml,
        &["sendto"],
        &[
            "2:36 LINT_UNRECORDED_EVENT event type 'sendmmsg' is not captured: this part of the condition never matches",
        ],
    );
    let off = rule("a", "evt.type = sendmmsg") + "  enabled: false\n";
    check_live(&off, &["sendto"], &[]);
}
