//! Lint tests. Expected lints are written as `LINE:COLUMN CODE MESSAGE`.

use super::*;
use crate::test_data::directory;

const UNFILTERED: &str = "1:9 LINT_UNFILTERED every file opened for reading is reported to the agent, which slows down all programs";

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
    let shadowed = "6:9 LINT_SHADOWED the rule never alerts because the earlier rule 'wide' matches all of its events";

    // `wide` matches every event that these two conditions match.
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

    // A rule with a different event type or path isn't shadowed.
    check(
        &narrow("evt.type in (openat, openat2) and fd.name startswith /etc"),
        "",
    );
    check(&narrow("evt.type = openat and fd.name startswith /usr"), "");

    // A single `or` branch in the earlier rule is enough to shadow the later rule.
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
fn unfiltered_open_rule_is_reported() {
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

    // The kernel applies only four tests, and the path must be one of them.
    let in_container = "evt.type = openat and evt.is_open_read = true and fd.typechar = f \
        and not evt.failed = true and container.id != host and fd.name = /x";
    check(&rule("r", in_container), "");
}

#[test]
fn shadowing_is_not_reported_if_only_the_later_rule_uses_fd_name() {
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
    // When two comparisons on a string field are mutually exclusive, the lint names both and points
    // at one of them.
    check(
        &rule(
            "r",
            "evt.type = fchmod and proc.name = cat and proc.name in (dog, cow)",
        ),
        "3:56 LINT_NEVER_TRUE the rule never matches: 'proc.name = cat' and 'proc.name in (dog, cow)' are mutually exclusive",
    );
    check(
        &rule(
            "r",
            "evt.type = openat and fd.name = /etc/x and not fd.name startswith /etc",
        ),
        "3:61 LINT_NEVER_TRUE the rule never matches: 'fd.name = /etc/x' and 'not fd.name startswith /etc' are mutually exclusive",
    );

    // Other conditions that never match are reported at the rule's name.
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

    // A rule that matches every event also defeats kernel filtering.
    check(
        &rule("r", "proc.name = cat or not proc.name = cat"),
        &format!("1:9 LINT_ALWAYS_TRUE the rule matches every event\n{UNFILTERED}"),
    );

    // No false positives: `evt.num = 0` is the idiom for never matching, a process has multiple
    // ancestors, and different fields can have different values.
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
        "7:13 LINT_DEAD_EXCEPTION a value in exception 'editors' never matches: 'proc.name = vim' and 'proc.name = cat' are mutually exclusive",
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
            "7:14 LINT_APPEND_OR the appended condition starts with 'or', so the rule can match even when the original condition does not\n{UNFILTERED}"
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
    // Skip the test if Falco's official rules aren't installed.
    let Some(rules_dir) = directory("rules") else {
        return;
    };
    let names = [
        "falco_rules.yaml",
        "falco-incubating_rules.yaml",
        "falco-sandbox_rules.yaml",
    ];
    let files = names.map(|name| RuleFile {
        name: name.to_owned(),
        text: std::fs::read_to_string(rules_dir.join(name)).unwrap(),
    });
    let lints = RuleSet::lint(&files, &LoadOptions::default());

    // The NPM rule is shadowed by the rule for network tools in any container. The exfiltration
    // rule matches file reads without constraining the path, so the kernel can't filter them.
    let actual: Vec<_> = lints.iter().map(|lint| (lint.code, lint.rule())).collect();
    assert_eq!(
        actual,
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

/// Checks the lints for a live source that captures only the `captured` event types, and that the
/// same rules produce no lints for a capture file.
#[track_caller]
fn check_live(yaml: &str, captured: &[&str], expected: &[&str]) {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: yaml.into(),
    }];
    let kinds = captured
        .iter()
        .map(|name| crate::event::EventKind::from_name(name).expect("valid event type"));
    let options = LoadOptions {
        captured_kinds: Some(kinds.collect()),
        append_output: false,
        ..LoadOptions::default()
    };
    let (_, report) = RuleSet::load(&files, &options);
    assert!(report.is_ok(), "{report}");

    let lines = report
        .warnings()
        .filter(|warning| warning.code.name().starts_with("LINT"))
        .map(|warning| {
            let location = warning
                .locations
                .last()
                .expect("every warning has a position");
            assert!(warning.hint.is_some());
            format!(
                "{}:{} {} {}",
                location.position.line,
                location.position.column,
                warning.code.name(),
                warning.message
            )
        });
    assert_eq!(lines.collect::<Vec<_>>(), expected);

    // Without `captured_kinds`, the source is a capture file.
    let (_, replay_report) = RuleSet::load(
        &files,
        &LoadOptions {
            captured_kinds: None,
            ..options
        },
    );
    assert!(
        replay_report
            .warnings()
            .all(|warning| !warning.code.name().starts_with("LINT")),
        "capture files may contain any event"
    );
}

#[test]
fn unavailable_event_types_and_fields_are_reported() {
    // Only `open` is captured, so a rule that needs another event type is reported.
    check_live(
        &rule("r", "evt.type in (open, sendmmsg) and proc.name = cat"),
        &["open"],
        &[
            "3:33 LINT_EVENT_NOT_CAPTURED event type 'sendmmsg' is not captured: this part of the condition never matches",
        ],
    );

    // A rule that mentions an uncaptured event type only to exclude it is not reported.
    check_live(
        &rule(
            "r",
            "evt.type = open and not evt.type in (sendmmsg) and evt.type != sendmmsg",
        ),
        &["open"],
        &[],
    );

    // Fields that are never set are reported in both conditions and outputs.
    check_live(
        &rule("r", "evt.type = open and k8s.rc.name = x"),
        &["open"],
        &[
            "3:34 LINT_FIELD_NOT_SET field 'k8s.rc.name' is never set: comparisons with it are always false",
        ],
    );
    let in_output =
        rule("r", "evt.type = open").replace("output: x", "output: x %k8smeta.svc.name");
    check_live(
        &in_output,
        &["open"],
        &[
            "4:11 LINT_FIELD_NOT_SET field 'k8smeta.svc.name' is not available in live events: the output will show <NA>",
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
            "2:36 LINT_EVENT_NOT_CAPTURED event type 'sendmmsg' is not captured: this part of the condition never matches",
        ],
    );
    let disabled = rule("a", "evt.type = sendmmsg") + "  enabled: false\n";
    check_live(&disabled, &["sendto"], &[]);
}

#[test]
fn parameters_and_calls_that_are_not_captured_are_reported() {
    let captured = ["clone", "fcntl", "io_uring_setup", "open", "prctl"];
    for (condition, warning) in [
        (
            "evt.type = clone and evt.rawarg.vm_rss > 1",
            "3:35 LINT_FIELD_NOT_SET parameter 'vm_rss' of 'clone' is not captured: comparisons with it are always false",
        ),
        (
            "evt.type = clone and evt.arg[7] = 1",
            "3:35 LINT_FIELD_NOT_SET parameter 'fdlimit' of 'clone' is not captured: comparisons with it are always false",
        ),
        (
            "evt.type = open or (evt.type = io_uring_setup and evt.arg.flags != 0)",
            "3:64 LINT_FIELD_NOT_SET parameter 'flags' of 'io_uring_setup' is not captured: comparisons with it are always false",
        ),
        (
            "evt.type = clone and evt.res = EPERM",
            "3:45 LINT_EVENT_NOT_CAPTURED only successful forks are captured, and only in the parent: this part of the condition never matches",
        ),
        (
            "evt.type = clone and evt.rawres = 0",
            "3:48 LINT_EVENT_NOT_CAPTURED only successful forks are captured, and only in the parent: this part of the condition never matches",
        ),
        (
            "evt.type = prctl and evt.arg.option in (PR_SET_NAME, PR_SET_MM)",
            "3:67 LINT_EVENT_NOT_CAPTURED this prctl option is not captured: this part of the condition never matches",
        ),
        (
            "evt.type = fcntl and evt.arg.cmd contains SETFL",
            "3:56 LINT_EVENT_NOT_CAPTURED this fcntl command is not captured: this part of the condition never matches",
        ),
    ] {
        check_live(&rule("r", condition), &captured, &[warning]);
    }

    for condition in [
        "evt.type = clone and evt.arg.flags contains CLONE_NEWUSER and not evt.failed = true",
        "evt.type in (open, io_uring_setup) and evt.arg.flags contains O_CREAT",
        "evt.type in (open, clone) and evt.res = EPERM",
        "evt.type = fcntl and evt.arg.cmd contains DUPFD",
    ] {
        check_live(&rule("r", condition), &captured, &[]);
    }
}
