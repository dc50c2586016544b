//! Tests for error positions.

use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

/// Checks that the error points at the start of the word `wrong`.
#[track_caller]
fn assert_error_position(yaml: &str) {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: yaml.into(),
    }];
    let (_, report) = RuleSet::load(&files, &LoadOptions::default());
    let error = report
        .errors()
        .next()
        .unwrap_or_else(|| panic!("expected an error in\n{yaml}"));
    let position = &error.locations.last().unwrap().position;
    let offset = yaml.find("wrong").unwrap();
    let line = yaml[..offset].matches('\n').count() + 1;
    let column = yaml[..offset].lines().last().unwrap().chars().count() + 1;
    assert_eq!(
        (position.line, position.column),
        (line, column),
        "{report}\n{yaml}"
    );
    let (text, caret) = error.snippet.trim_end().split_once('\n').unwrap();
    let caret_column = caret.find('^').unwrap();
    let marked: String = text.chars().skip(caret_column).take(5).collect();
    assert_eq!(marked, "wrong", "{report}");
}

fn rule(condition: &str) -> String {
    format!(
        "- rule: r\n  desc: d\n  condition: {condition}\n  output: o\n  priority: INFO\n\
         - macro: unused\n  condition: evt.type = open\n"
    )
}

#[test]
fn compat_errors_point_at_source() {
    for condition in [
        "evt.type = open and wrong.field = x",
        "evt.type = open and wrong",
        "  evt.type = open and proc.name = ä and wrong",
        "\"evt.type = open and proc.name = \\\"a b\\\" and wrong\"",
        "\"evt.type = open and proc.name = \\x41 and\\n wrong\"",
        "'evt.type = open and proc.name = ''a b'' and wrong'",
        ">\n    evt.type = open\n    and proc.name = x and\n    wrong.field = y",
        ">-\n    evt.type = open\n\n    and wrong.field = y\n    and proc.name = x",
        "|\n    evt.type = open\n      and wrong.field = y",
        "|2-\n    evt.type = open\n      and wrong.field = y",
        "evt.type = open\n    and proc.name = x\n    and wrong.field = y",
        "evt.type = open and proc.num > wrong",
        "evt.type = open and (proc.name = x wrong)",
        "evt.type = open and fd.num = wrong",
        "evt.type = open and evt.type in (open, wrong)",
        "evt.type = open and tolower(wrong.field) = x",
        "evt.type = open and proc.name = val(wrong.field)",
    ] {
        assert_error_position(&rule(condition));
    }
}

#[test]
fn compat_macro_errors_point_into_macro() {
    let rule_using_macro = rule("evt.type = open and m and proc.name = x");
    for condition in [
        "proc.name = a and wrong.field = x",
        ">\n    proc.name = a\n    and wrong.field = x",
        "wrong",
    ] {
        assert_error_position(&format!(
            "- macro: m\n  condition: {condition}\n{rule_using_macro}"
        ));
    }
    // The error is in a nested macro.
    let inner = "- macro: n\n  condition: proc.name = a and wrong.field = x\n- macro: m\n  condition: (n or proc.name = b)\n";
    assert_error_position(&format!("{inner}{rule_using_macro}"));
}

#[test]
fn compat_error_positions_survive_lists_appends_and_exceptions() {
    let list = "- list: names\n  items: [a, b, c, d, e, f, g]\n";
    assert_error_position(&format!(
        "{list}{}",
        rule("evt.type = open and proc.name in (names) and wrong.field = x")
    ));
    let append = "- rule: r\n  condition: and wrong.field = x\n  override: {condition: append}\n";
    assert_error_position(&format!("{}{append}", rule("evt.type = open")));
    let with_exception = rule("evt.type = open and wrong.field = x").replace(
        "  priority: INFO\n",
        "  priority: INFO\n  exceptions:\n    - {name: e, fields: [proc.name], values: [[a]]}\n",
    );
    assert_error_position(&with_exception);
}
