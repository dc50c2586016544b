//! Checks that an attacker can't silence a built-in rule by choosing a name or by matching a weaker
//! rule first.

#![expect(
    clippy::unwrap_used,
    reason = "tests should panic on the first failure"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use tiercel_alert::Priority;
use tiercel_detection::condition::ast::{Argument, Check, Expression, Operand};
use tiercel_detection::condition::{DEPTH_MAX, parse};
use tiercel_detection::rule::BUILTIN_DIRECTORY;
use tiercel_detection::{Engine, FieldMap, LoadOptions, OutputContext, RuleFile, RuleSet};

/// Fields that any user can set to any value.
const CHOSEN_NAMES: [&str; 7] = [
    "proc.name",
    "proc.pname",
    "proc.aname",
    "proc.exe",
    "proc.real_name",
    "proc.aexepath",
    "proc.aprogram",
];

/// Prefixes of the fields that can vouch for a name.
const EVIDENCE: [&str; 5] = [
    "proc.is_installed",
    "proc.trusted_",
    "origin.",
    "container.",
    "user.uid",
];

fn builtin_files() -> Vec<RuleFile> {
    let entries = fs::read_dir("rules").unwrap().map(Result::unwrap);
    let mut files = Vec::from_iter(entries.map(|entry| RuleFile {
        name: format!("{BUILTIN_DIRECTORY}{}", entry.file_name().display()),
        text: fs::read_to_string(entry.path()).unwrap(),
    }));
    files.sort_by(|left, right| left.name.cmp(&right.name));
    files
}

fn builtin_rules() -> RuleSet {
    RuleSet::load(&builtin_files(), &LoadOptions::default()).0
}

fn field(check: &Check) -> &str {
    match &check.left {
        Operand::Field(field) => &field.name,
        Operand::Transformer(call) => match call.arguments.first() {
            Some(Argument::Field(field)) => &field.name,
            _ => "",
        },
    }
}

/// Parses the conditions in the YAML text of one rule, correlation or macro.
fn conditions(item: &str) -> impl Iterator<Item = Expression> {
    item.split(" condition:").skip(1).map(|rest| {
        let mut lines = rest.lines();
        let mut text = lines.next().unwrap().to_owned();
        if text == " >" {
            text = lines.next().unwrap().to_owned();
            let indent = " ".repeat(text.len() - text.trim_start().len());
            text.extend(lines.take_while(|line| line.starts_with(&indent)));
        }
        parse(&text, DEPTH_MAX).unwrap()
    })
}

#[derive(Default)]
struct Macros(BTreeMap<String, Expression>);

impl Macros {
    fn requires_evidence(&self, expression: &Expression) -> bool {
        match expression {
            Expression::And(parts) => parts.iter().any(|part| self.requires_evidence(part)),
            Expression::Or(parts) => parts.iter().all(|part| self.requires_evidence(part)),
            Expression::Macro(name, _) => self.requires_evidence(&self.0[name]),
            Expression::Check(check) => EVIDENCE
                .iter()
                .any(|prefix| field(check).starts_with(prefix)),
            Expression::Not(_) | Expression::Expanded(..) => false,
        }
    }

    /// Returns the names that can make a condition false without any evidence.
    fn exempting_names<'a>(&'a self, expression: &'a Expression, is_negated: bool) -> Vec<&'a str> {
        match expression {
            _ if is_negated && self.requires_evidence(expression) => Vec::new(),
            Expression::And(parts) | Expression::Or(parts) => parts
                .iter()
                .flat_map(|part| self.exempting_names(part, is_negated))
                .collect(),
            Expression::Not(part) => self.exempting_names(part, !is_negated),
            Expression::Macro(name, _) => self.exempting_names(&self.0[name], is_negated),
            Expression::Check(check) if is_negated && CHOSEN_NAMES.contains(&field(check)) => {
                vec![field(check)]
            }
            Expression::Check(_) | Expression::Expanded(..) => Vec::new(),
        }
    }
}

/// Add to the expected list only if borrowing the name gains nothing, or the manual admits it.
#[test]
fn names_alone_exempt_nothing_new() {
    let files = builtin_files();
    let mut macros = Macros::default();
    let mut notifying = Vec::new();
    for item in files
        .iter()
        .flat_map(|file| file.text.split("\n- ").skip(1))
    {
        let (kind, name) = item.lines().next().unwrap().split_once(": ").unwrap();
        if kind == "macro" {
            macros
                .0
                .insert(name.to_owned(), conditions(item).next().unwrap());
        } else if !item.contains("priority: NOTICE") && !item.contains("priority: INFO") {
            notifying.extend(conditions(item).map(|condition| (name, condition)));
        }
    }

    let mut found = BTreeSet::new();
    for (rule, condition) in &notifying {
        let names = macros.exempting_names(condition, false);
        found.extend(names.iter().map(|name| format!("{rule}: {name}\n")));
    }
    expect_test::expect![[r#"
        Decoded file executed: proc.real_name
        Program started by a database server: proc.pname
        Python startup file changed: proc.real_name
    "#]]
    .assert_eq(&String::from_iter(found));
}

fn context() -> OutputContext {
    OutputContext::new("host".into(), jiff::tz::TimeZone::UTC)
}

fn priorities(engine: &mut Engine, event: &str) -> Vec<Priority> {
    let mut alerts = Vec::new();
    engine.evaluate_fields(&FieldMap::parse(event).unwrap(), &mut alerts);
    alerts.iter().map(|alert| alert.priority).collect()
}

#[test]
fn no_rule_for_a_file_in_etc_is_weaker_than_the_general_rule() {
    let rules = builtin_rules();
    let words = rules
        .rules()
        .iter()
        .flat_map(|rule| rule.condition.split([' ', ',', '(', ')']));
    let is_config_file = |word: &&str| word.starts_with("/etc/") && !word.contains("/.");
    let paths: BTreeSet<&str> = words.filter(is_config_file).collect();
    assert!(paths.contains("/etc/crontab"));

    let mut engine = Engine::new(rules.clone(), context());
    for path in paths {
        let event = format!(r#"{{"evt.type": "rename", "fs.path.written": "{path}"}}"#);
        assert!(
            priorities(&mut engine, &event)[0].is_at_least(Priority::Warning),
            "{path}"
        );
    }
}

#[test]
fn notice_does_not_hide_a_warning() {
    let mut engine = Engine::new(builtin_rules(), context());
    let event = r#"{"evt.type": "execve", "container.id": "0123456789ab", "proc.name": "sh",
        "proc.tty": 1, "proc.script": "/dev/shm/x"}"#;
    assert_eq!(
        priorities(&mut engine, event),
        [Priority::Notice, Priority::Warning]
    );
}
