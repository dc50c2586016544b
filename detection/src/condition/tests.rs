//! Condition language tests.

use proptest::prelude::*;

use super::syntax::ast::Expression;
use super::*;
use crate::example::FieldMap;

/// Falco's default nesting limit, which its parser tests use.
const FALCO_DEPTH_MAX: usize = 100;

#[track_caller]
fn assert_canonical(text: &str, canonical: &str) {
    assert_eq!(parse(text, DEPTH_MAX).unwrap().to_string(), canonical);
}

#[track_caller]
fn holds(text: &str, fields: &FieldMap) -> bool {
    let mut plan = Plan::default();
    let root = compile(&parse(text, DEPTH_MAX).unwrap(), &mut plan)
        .unwrap_or_else(|error| panic!("{text}: {error}"));
    plan.holds(root, fields)
}

#[test]
fn conditions_are_displayed_in_canonical_form() {
    assert_canonical(
        "proc.name=nginx and fd.name=/etc/passwd",
        "(proc.name = nginx and fd.name = /etc/passwd)",
    );
    assert_canonical("not proc.name=nginx", "not proc.name = nginx");
    assert_canonical(
        "proc.name in ('some proc', apache)",
        "proc.name in (\"some proc\", apache)",
    );
    assert_canonical(
        "proc.aname[\"some proc\"] != nginx",
        "proc.aname[\"some proc\"] != nginx",
    );
    assert_canonical("proc.name=\"some 'proc'\"", "proc.name = \"some 'proc'\"");
    assert_canonical("a.b = \"--ends-with=\"", "a.b = \"--ends-with=\"");
    assert_canonical(
        "a.b exists and a.c in (a, b) or d.e=cat",
        "((a.b exists and a.c in (a, b)) or d.e = cat)",
    );

    // Consecutive negations cancel in pairs, but not across parentheses. `not_macro` is a macro
    // name, not a negation.
    assert_canonical(
        "not not not not not(not not(not not_macro))",
        "not not not_macro",
    );
    assert_canonical(
        "proc.name startswith oneof (a, b)",
        "proc.name startswith oneof (a, b)",
    );
    assert_canonical(
        "join(\"->\",(a.b, c.d)) = x",
        "join(\"->\", (a.b, c.d)) = x",
    );
}

#[test]
fn syntax_errors_have_an_offset_and_a_message() {
    let error = |text: &str| {
        parse(text, FALCO_DEPTH_MAX)
            .map_err(|error| (error.offset, error.message))
            .unwrap_err()
    };
    assert_eq!(error("evt.arg[] = value").0, 8);
    assert_eq!(error("evt.arg[\"x\" = value").1, "expected a ']' token");
    assert_eq!(
        error("toupper(fd.name)[x] = foo").1,
        "filter error: transformer 'toupper' does not support field arguments"
    );
    assert_eq!(
        error("fd.name = val(proc.name)[x]").1,
        "filter error: transformer 'val' does not support field arguments"
    );
    assert_eq!(
        error(&"(".repeat(100_000)).1,
        "exceeded max depth limit of 100"
    );
    assert_eq!(error("proc.name = a or (proc.name = b").0, 31);
}

#[test]
fn syntax_error_after_a_no_break_space_names_the_last_word() {
    let error = parse("proc.name = a\u{a0}and proc.pname = b", DEPTH_MAX).unwrap_err();
    assert_eq!(
        error.message,
        "unexpected token after 'and', expecting 'or', 'and'"
    );
}

#[test]
fn nesting_within_the_limit_is_accepted() {
    let nested = |depth| {
        format!(
            "{}proc.name = a{}",
            "(not ".repeat(depth),
            ")".repeat(depth)
        )
    };
    assert!(parse(&nested(DEPTH_MAX), DEPTH_MAX).is_ok());
    let error = parse(&nested(DEPTH_MAX + 1), DEPTH_MAX).unwrap_err();
    assert_eq!(error.message, "exceeded max depth limit of 1000");
}

/// The condition alternates `and` and `or`, so that its nested groups can't be flattened.
#[test]
fn conditions_of_maximum_depth_are_evaluated() {
    let open: String = (0..DEPTH_MAX)
        .map(|level| {
            if level % 2 == 0 {
                "(proc.name = a or not (proc.pname = b and "
            } else {
                ""
            }
        })
        .collect();
    let text = format!("{open}fd.name = c{}", ")".repeat(DEPTH_MAX));
    let mut condition = Condition::compile(&text, DEPTH_MAX).unwrap();
    let event = |json| FieldMap::parse(json).unwrap();
    assert!(condition.holds(&event(r#"{"proc.name":"a"}"#)));
    // 500 negations cancel each other out.
    let holds = condition.holds(&event(
        r#"{"proc.name":"x","proc.pname":"b","fd.name":"c"}"#,
    ));
    assert!(holds, "{text}");
}

#[test]
fn overlong_pmatch_path_is_rejected() {
    let text = format!("fd.name pmatch ({})", "/a".repeat(100_000));
    let error = compile(&parse(&text, DEPTH_MAX).unwrap(), &mut Plan::default()).unwrap_err();
    assert_eq!(error.message, "path is longer than 4096 bytes");
}

#[test]
fn suggests_similar_names() {
    let error = |text| compile(&parse(text, DEPTH_MAX).unwrap(), &mut Plan::default()).unwrap_err();
    assert_eq!(
        error("proc.nmae = cat").hint.as_deref(),
        Some("did you mean 'proc.name'?")
    );
    assert_eq!(
        error("evt.type = opneat").hint.as_deref(),
        Some("did you mean 'openat'?")
    );
    assert_eq!(error("evt.type = opneat").offset, 11);
}

#[test]
fn comparisons_with_missing_fields_are_false() {
    let empty = FieldMap::default();
    for test in [
        "= x",
        "!= x",
        "exists",
        "contains x",
        "in (x)",
        "< 1",
        "!= anyof (x)",
        "= val(proc.pname)",
    ] {
        assert!(!holds(&format!("proc.name {test}"), &empty), "{test}");
        assert!(
            holds(&format!("not proc.name {test}"), &empty),
            "not {test}"
        );
    }
}

#[test]
fn field_like_constant_is_not_confused_with_field() {
    let mut plan = Plan::default();
    let texts = [
        "proc.name = val(proc.pname)",
        "proc.name = \"val(proc.pname)\"",
    ];
    let roots = texts.map(|text| compile(&parse(text, DEPTH_MAX).unwrap(), &mut plan).unwrap());
    let fields = FieldMap::parse(r#"{"proc.name":"sh","proc.pname":"sh"}"#).unwrap();
    assert_eq!(roots.map(|root| plan.holds(root, &fields)), [true, false]);
}

/// A reference implementation that evaluates the syntax tree directly.
fn naive(expression: &Expression, fields: &[(&str, Option<&str>)]) -> bool {
    match expression {
        Expression::And(parts) => parts.iter().all(|part| naive(part, fields)),
        Expression::Or(parts) => parts.iter().any(|part| naive(part, fields)),
        Expression::Not(part) => !naive(part, fields),
        Expression::Expanded(_, body) => naive(body, fields),
        Expression::Macro(..) => unreachable!("no macros are generated"),
        Expression::Check(check) => {
            let left = check.left.to_string();
            let value = fields
                .iter()
                .find(|(name, _)| *name == left)
                .and_then(|(_, value)| *value);

            // Every test on a missing field is false, even `!=`.
            let Some(value) = value else { return false };
            match &check.test {
                ast::Test::Exists => true,
                ast::Test::Compare {
                    operator, right, ..
                } => {
                    let constant = right.to_string();
                    #[expect(
                        clippy::wildcard_enum_match_arm,
                        reason = "other operators are not generated"
                    )]
                    match operator {
                        ast::Operator::Equal => value == constant,
                        ast::Operator::NotEqual => value != constant,
                        ast::Operator::Contains => value.contains(&constant),
                        ast::Operator::StartsWith => value.starts_with(&constant),
                        ast::Operator::EndsWith => value.ends_with(&constant),
                        ast::Operator::In => constant
                            .trim_matches(['(', ')'])
                            .split(", ")
                            .any(|item| item == value),
                        other => unreachable!("{other:?} is not generated"),
                    }
                }
            }
        }
    }
}

const NAMES: [&str; 4] = ["proc.name", "proc.pname", "fd.name", "user.name"];

fn checks() -> impl Strategy<Value = String> {
    let field = prop::sample::select(NAMES.to_vec());
    let test = prop_oneof![
        Just("exists".to_owned()),
        "(=|!=|contains|startswith|endswith) [ab]{1,2}",
        "in \\([ab]{1,2}, [ab]{1,2}\\)",
    ];
    (field, test).prop_map(|(field, test)| format!("{field} {test}"))
}

fn conditions() -> impl Strategy<Value = String> {
    checks().prop_recursive(5, 40, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 2..4)
                .prop_map(|parts| format!("({})", parts.join(" and "))),
            prop::collection::vec(inner.clone(), 2..4)
                .prop_map(|parts| format!("({})", parts.join(" or "))),
            inner.prop_map(|part| format!("not ({part})")),
        ]
    })
}

proptest! {
    #[test]
    fn compiled_forms_agree_with_syntax_tree(
        texts in prop::collection::vec(conditions(), 1..4),
        values in prop::collection::vec(prop::option::of("[ab]{0,3}"), 4),
    ) {
        let pairs: Vec<(&str, Option<&str>)> = NAMES.into_iter().zip(values.iter().map(Option::as_deref)).collect();
        let json = pairs.iter().filter_map(|(name, value)| Some(((*name).to_owned(), (*value)?.into()))).collect();
        let fields = FieldMap::from_json(&json).unwrap();
        // Compile several conditions into one plan, so that they share tests and cached results.
        let mut plan = Plan::default();
        let trees: Vec<Expression> = texts.iter().map(|text| parse(text, DEPTH_MAX).unwrap()).collect();
        let roots: Vec<NodeId> = trees.iter().map(|tree| compile(tree, &mut plan).unwrap()).collect();
        let mut compiler = Compiler::new(Arc::new(plan), true);
        compiler.begin(None);
        let links: Vec<Link> = roots.iter().map(|root| compiler.add(*root)).collect();
        let program = compiler.finish();
        let mut memo = Memo::default();
        for _ in 0..2 {
            memo.begin(&program);
            for ((tree, root), link) in trees.iter().zip(&roots).zip(&links) {
                let expected = naive(tree, &pairs);
                prop_assert_eq!(program.plan().holds(*root, &fields), expected, "{}", tree);
                prop_assert_eq!(program.holds(*link, &fields, &mut memo), expected, "{}", tree);
            }
        }
    }

    #[test]
    fn display_round_trips(text in conditions()) {
        let printed = parse(&text, DEPTH_MAX).unwrap().to_string();
        // The parser collapses repeated negations.
        prop_assume!(!printed.contains("not not"));
        prop_assert_eq!(parse(&printed, DEPTH_MAX).unwrap().to_string(), printed);
    }
}
