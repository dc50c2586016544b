//! Tests how rules treat truncated and missing data.

use std::sync::Arc;

use self::Outcome::{Certain, Quiet, Uncertain};
use super::Engine;
use super::tests::{context, event, open, process};
use crate::condition::Memo;
use crate::event::path::GAP;
use crate::event::{Event, LINEAGE_DEPTH_MAX, Parameter, ParameterValue, Process, kinds};
use crate::field::EventView;
use crate::rule::{BUILTIN_DIRECTORY, LoadOptions, RuleFile, RuleSet};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Quiet,
    Uncertain,
    Certain,
}

fn outcome(directory: &str, definition: &str, event: &Event) -> Outcome {
    let files = [RuleFile {
        name: format!("{directory}rules.yaml"),
        text: format!("- {{{definition}, desc: d, output: o, priority: INFO}}"),
    }];
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    assert!(report.is_ok(), "{report}");

    let mut alerts = Vec::new();
    Engine::new(rules, context()).evaluate(event, &mut alerts);
    match alerts.first() {
        None => Quiet,
        Some(alert) if alert.field("evt.is_incomplete").is_some() => Uncertain,
        Some(_) => Certain,
    }
}

/// Checks each condition's outcome as a built-in rule and as a custom rule.
#[track_caller]
fn check(process: Process, parents: &[&str], cases: &[(&str, [Outcome; 2])]) {
    let event = event(kinds::EXECVE, process, parents);
    for (condition, expected) in cases {
        let rule = format!("rule: r, condition: \"evt.type = execve and ({condition})\"");
        let actual = [BUILTIN_DIRECTORY, ""].map(|directory| outcome(directory, &rule, &event));
        assert_eq!(actual, *expected, "{condition}");
    }
}

#[test]
fn padding_affects_only_tests_that_need_the_missing_arguments() {
    check(
        process("sh", "/bin/sh", &["-c", "id", &"x".repeat(4087)]),
        &["init"],
        &[
            ("proc.name = sh", [Certain; 2]),
            ("proc.args contains id", [Certain; 2]),
            ("proc.args regex '-c .*'", [Certain; 2]),
            ("proc.args[1] = id", [Certain; 2]),
            ("not proc.args startswith -v", [Certain; 2]),
            ("not proc.args regex '-c mail [a-z]+'", [Certain; 2]),
            ("not proc.args regex '.*safe'", [Uncertain; 2]),
            ("not proc.args contains safe", [Uncertain; 2]),
            ("proc.args endswith x", [Uncertain; 2]),
            ("proc.args contains evil", [Quiet; 2]),
            ("not proc.args startswith -c", [Quiet; 2]),
            ("not proc.args regex '-c id [^ ]+'", [Uncertain, Quiet]),
            (
                "not (proc.name = sh and not proc.args contains evil)",
                [Uncertain, Quiet],
            ),
        ],
    );
}

#[test]
fn padding_is_unknown_in_distant_ancestors_and_parameters() {
    let plain = || process("sh", "/bin/sh", &[]);
    let padded = || process("sh", "/bin/sh", &[&"x".repeat(4096)]);

    let mut descendant = event(kinds::EXECVE, plain(), &[]);
    descendant.lineage = [plain(), padded()].map(Arc::new).into();
    let mut exec = event(kinds::EXECVE, padded(), &["init"]);
    exec.parameters.push(Parameter {
        name: "args",
        value: ParameterValue::Text("x".into()),
    });

    for (field, event, expected) in [
        ("proc.acmdline", &descendant, Uncertain),
        ("proc.acmdline[2]", &descendant, Uncertain),
        ("proc.acmdline[1]", &descendant, Certain),
        ("proc.aname", &descendant, Certain),
        ("evt.arg.args", &exec, Uncertain),
        ("evt.args", &exec, Uncertain),
    ] {
        let rule = format!("rule: r, condition: 'evt.type = execve and not {field} contains safe'");
        assert_eq!(outcome("", &rule, event), expected, "{field}");
    }
}

#[test]
fn both_ends_of_a_truncated_path_are_known() {
    check(
        process("tool", &format!("/var{GAP}/tool"), &[]),
        &["init"],
        &[
            ("proc.exepath pmatch (/var)", [Certain; 2]),
            ("basename(proc.exepath) = tool", [Certain; 2]),
            ("not proc.exepath pmatch (/usr)", [Certain; 2]),
            ("not proc.exepath pmatch (/var/lib)", [Uncertain; 2]),
            ("proc.exepath pmatch ('/var/<cut>')", [Uncertain; 2]),
            (
                "not (proc.name = tool and not proc.exepath contains /www/)",
                [Uncertain, Quiet],
            ),
        ],
    );
}

#[test]
fn unknown_parent_is_not_exempt() {
    check(
        process("sh", "/bin/sh", &[]),
        &[],
        &[
            ("proc.name = sh", [Certain; 2]),
            ("not proc.pname = cron", [Uncertain; 2]),
            ("proc.pname != cron", [Uncertain, Quiet]),
        ],
    );
}

#[test]
fn nesting_and_fake_containers_neither_exempt_nor_prevent_a_response() {
    check(
        Process {
            container: Some(Arc::default()),
            ..process("sh", "/bin/sh", &[])
        },
        &["sh"; LINEAGE_DEPTH_MAX],
        &[
            ("not proc.aname = dpkg", [Certain; 2]),
            ("not container.name = backup", [Certain; 2]),
            ("container.name != backup", [Uncertain, Quiet]),
            (
                "not (proc.name = sh and not proc.aname = nginx)",
                [Uncertain, Quiet],
            ),
        ],
    );
}

#[test]
fn variables_beyond_the_limit_are_unknown() {
    let padding = format!("PAD={}", "x".repeat(4088));
    check(
        Process {
            environment: Arc::from(["A=1".into(), padding.into()]),
            ..process("sh", "/bin/sh", &[])
        },
        &["init"],
        &[
            ("proc.env contains PAD", [Certain; 2]),
            ("not proc.env[A] = x", [Certain; 2]),
            ("not proc.env[B] = x", [Uncertain; 2]),
            ("not proc.env contains SAFE", [Uncertain; 2]),
        ],
    );
}

#[test]
fn ordinary_reads_with_gaps_are_quiet_and_skip_the_slow_evaluation() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/rules");
    let mut files: Vec<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().extension() == Some("yaml".as_ref()))
        .map(|entry| RuleFile {
            name: format!("{BUILTIN_DIRECTORY}{}", entry.file_name().display()),
            text: std::fs::read_to_string(entry.path()).unwrap(),
        })
        .collect();
    files.sort_by(|left, right| left.name.cmp(&right.name));
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    assert!(report.is_ok(), "{report}");
    let mut engine = Engine::new(rules, context());

    let server = Process {
        container: Some(Arc::default()),
        ..process("java", "/usr/bin/java", &["-cp", &"lib.jar:".repeat(511)])
    };
    for path in ["/opt/app/lib.jar", "/etc/hosts", "/proc/self/stat"] {
        let event = open(server.clone(), &["init"], path, &[]);
        let mut alerts = Vec::new();
        engine.evaluate(&event, &mut alerts);
        assert!(alerts.is_empty(), "{alerts:?}");

        let view = EventView::new(&event, &engine.context);
        let program = &engine.rules_by_event.program;
        let mut memo = Memo::default();
        memo.begin(program);
        for entry in &engine.rules_by_event.group_for(&view).entries {
            let is_slow = program.holds(entry.relaxed_condition, &view, &mut memo);
            assert!(
                !is_slow,
                "{path}: {}",
                engine.rules.rules()[entry.rule].name
            );
        }
    }
}
