//! Property test: the optimized engine matches the same rules as direct evaluation of their
//! conditions.
//!
//! Run `PROPTEST_CASES=4000 cargo nextest run -p tiercel-detection equivalence` to check millions
//! of rule-event pairs.

use std::fmt::Write as _;

use proptest::prelude::*;

use super::tests::context;
use super::*;
use crate::rule::{LoadOptions, RuleFile};

const KINDS: [&str; 4] = ["openat", "open", "execve", "connect"];

/// Fields with a few values each, so that rules and events often match.
const STRING_FIELDS: [(&str, [&str; 6]); 5] = [
    ("proc.name", ["cat", "bash", "sh", "nginx", "ba", "c"]),
    ("proc.pname", ["cat", "bash", "sh", "nginx", "ba", "c"]),
    (
        "fd.name",
        ["/etc/shadow", "/etc", "/e", "/tmp/x", "/etc/passwd", "x"],
    ),
    (
        "proc.cmdline",
        ["cat /etc/shadow", "bash -c x", "/etc", "-c", "sh", "x"],
    ),
    ("proc.aname", ["cat", "bash", "sh", "nginx", "init", "c"]),
];

fn field_and_values() -> impl Strategy<Value = (String, Vec<String>)> {
    (
        0..STRING_FIELDS.len(),
        prop::collection::vec(0..6_usize, 1..5),
    )
        .prop_map(|(field, picks)| {
            let (name, values) = STRING_FIELDS[field];
            (
                name.to_owned(),
                picks
                    .into_iter()
                    .map(|pick| values[pick].to_owned())
                    .collect(),
            )
        })
}

/// Generates a random field check, such as `proc.name = "cat"`.
fn check() -> impl Strategy<Value = String> {
    let scalar_operator = prop::sample::select(vec![
        "=",
        "!=",
        "startswith",
        "endswith",
        "contains",
        "icontains",
        "glob",
    ]);
    let list_operator = prop::sample::select(vec![
        "in",
        "pmatch",
        "startswith anyof",
        "contains oneof",
        "= allof",
    ]);

    prop_oneof![
        6 => (field_and_values(), scalar_operator).prop_map(|((name, values), operator)| format!("{name} {operator} \"{}\"", values[0])),
        4 => (field_and_values(), list_operator).prop_map(|((name, values), operator)| {
            let quoted: Vec<String> = values.iter().map(|value| format!("\"{value}\"")).collect();
            format!("{name} {operator} ({})", quoted.join(", "))
        }),
        1 => field_and_values().prop_map(|(name, _)| format!("{name} exists")),
        1 => Just("proc.name = val(proc.pname)".to_owned()),
        1 => prop::sample::select(vec![">= 0", "= -1", "!= -1", "in (-1, 1)"]).prop_map(|test| format!("fd.num {test}")),
        1 => any::<bool>().prop_map(|writes| format!("evt.is_open_write = {writes}")),
        2 => prop::sample::select(KINDS.to_vec()).prop_map(|kind| format!("evt.type = {kind}")),
        1 => prop::sample::select(KINDS.to_vec()).prop_map(|kind| format!("evt.type != {kind}")),
        1 => Just("evt.type in (openat, execve)".to_owned()),
    ]
}

fn condition() -> impl Strategy<Value = String> {
    check().prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 2..4)
                .prop_map(|parts| format!("({})", parts.join(" and "))),
            prop::collection::vec(inner.clone(), 2..4)
                .prop_map(|parts| format!("({})", parts.join(" or "))),
            inner.prop_map(|part| format!("not ({part})")),
        ]
    })
}

/// Generates a rule's condition as a conjunction. Most real rules take this form, and it is the
/// only one that the engine indexes.
fn rule() -> impl Strategy<Value = String> {
    prop::collection::vec(condition(), 1..5).prop_map(|parts| parts.join(" and "))
}

/// Generates a random event from the values used in conditions. Most fields may be missing.
fn event() -> impl Strategy<Value = FieldMap> {
    let text = |values: [&'static str; 6]| {
        prop::option::weighted(0.85, prop::sample::select(values.to_vec()))
    };
    let texts = STRING_FIELDS.map(|(_, values)| text(values));
    let kind = prop::option::weighted(0.9, prop::sample::select(KINDS.to_vec()));
    (kind, texts, prop::option::of(-1..2_i64), any::<bool>()).prop_map(
        |(kind, texts, number, writes)| {
            let mut map = serde_json::Map::new();
            for ((name, values), text) in STRING_FIELDS.iter().zip(texts) {
                let Some(text) = text else { continue };
                // Give `proc.aname` two values, to check that conditions test every ancestor.
                let value = if *name == "proc.aname" {
                    serde_json::json!([values[4], text])
                } else {
                    text.into()
                };
                map.insert((*name).to_owned(), value);
            }
            map.extend(kind.map(|kind| ("evt.type".to_owned(), kind.into())));
            map.extend(number.map(|number| ("fd.num".to_owned(), number.into())));
            map.insert("evt.is_open_write".to_owned(), writes.into());
            FieldMap::from_json(&map).expect("all fields should be known")
        },
    )
}

fn load(conditions: &[String], matching: Matching) -> RuleSet {
    let mut text = String::new();
    for (number, condition) in conditions.iter().enumerate() {
        writeln!(
            text,
            "- {{rule: r{number}, desc: x, priority: INFO, output: x, condition: '{condition}'}}"
        )
        .expect("writing to a String cannot fail");
    }
    let options = LoadOptions {
        matching,
        append_output: false,
        ..LoadOptions::default()
    };
    let (rules, report) = RuleSet::load(
        &[RuleFile {
            name: "generated".into(),
            text,
        }],
        &options,
    );
    assert!(report.is_ok(), "{report}");
    rules
}

fn fired_rules(rules: &RuleSet, events: &[FieldMap]) -> Vec<Vec<String>> {
    let mut engine = Engine::new(rules.clone(), context());
    let evaluate = |event: &FieldMap| {
        let mut alerts = Vec::new();
        engine.evaluate_fields(event, &mut alerts);
        // Vary the order in which the checks are evaluated from one event to the next.
        engine.reorder();
        alerts.iter().map(|alert| alert.rule.to_string()).collect()
    };
    events.iter().map(evaluate).collect()
}

fn expected(rules: &RuleSet, event: &FieldMap) -> Vec<String> {
    let candidates = rules
        .rules()
        .iter()
        .filter(|rule| event.kind().is_none_or(|kind| rule.kinds.contains(kind)));
    let matching = candidates.filter(|rule| rules.plan().holds(rule.conditions[0].root, event));
    let limit = if rules.matching() == Matching::First {
        1
    } else {
        usize::MAX
    };
    matching
        .take(limit)
        .map(|rule| rule.name.to_string())
        .collect()
}

proptest! {
    #[test]
    fn engine_matches_the_same_rules_as_direct_evaluation(
        conditions in prop::collection::vec(rule(), 1..24),
        events in prop::collection::vec(event(), 12),
        all in any::<bool>(),
    ) {
        let rules = load(&conditions, if all { Matching::All } else { Matching::First });
        for (found, event) in fired_rules(&rules, &events).iter().zip(&events) {
            prop_assert_eq!(found, &expected(&rules, event), "{:?}", event);
        }
    }
}
