//! End-to-end tests for search and route conditions.

use proptest::prelude::*;

use super::*;
use crate::condition::{DEPTH_MAX, ast, parse};

#[track_caller]
fn matches_sample_alert(text: &str) -> bool {
    let alert = r#"{"output": "Terminal shell in web-1 (file=/etc/shadow)", "priority": "Warning", "rule": "Terminal shell",
        "hostname": "web-2", "tags": ["container", "T1059", "mitre_execution"], "output_fields": {"proc.name": "sh",
        "proc.pid": 42, "fd.sip": "10.0.0.1", "fd.sport": "443", "fd.name": null, "container.id": "<NA>",
        "evt.is_open_write": true, "ct.name": "GetObject", "ct.size": 900}}"#;
    let lists = Lists::from([(
        "shells".to_owned(),
        vec!["sh".to_owned(), "bash".to_owned()],
    )]);
    let condition =
        SearchCondition::with_lists(text, &lists).unwrap_or_else(|error| panic!("{text}: {error}"));
    condition.matches_alert(&Alert::from_falco_json(alert).unwrap())
}

#[test]
fn operators_match_across_line_breaks() {
    let alert = r#"{"output": "x", "priority": "Warning", "rule": "x",
        "output_fields": {"proc.cmdline": "sh -c true\ncat /etc/gshadow\ntrue", "ct.name": "a\nb"}}"#;
    let alert = Alert::from_falco_json(alert).unwrap();
    for text in [
        "proc.cmdline regex '.*/etc/gshadow.*'",
        "toupper(proc.cmdline) regex 'SH .*GSHADOW[^/]*'",
        "proc.cmdline regex anyof ('x', '.*gshadow.*')",
        "proc.cmdline glob '*gshadow*'",
        "proc.cmdline iglob '*TRUE?CAT*'",
        "ct.name regex 'a.b'",
        "not proc.cmdline regex 'cat /etc/gshadow'",
    ] {
        assert!(
            SearchCondition::parse(text).unwrap().matches_alert(&alert),
            "{text}"
        );
    }
}

#[test]
fn searches_match_properties_and_free_text() {
    for text in [
        "priority <= warning",
        "priority >= warning and priority < notice",
        "priority = WARNING",
        "priority in (warning, error)",
        "priority != error",
        "rule = 'Terminal shell'",
        "tolower(rule) startswith terminal",
        "tags = container",
        "tags in (T1059, x)",
        "tags != host",
        "not tags = host",
        "proc.pid > 41 and proc.name = sh",
        "fd.sip = 10.0.0.1",
        "ct.name = GetObject",
        "ct.size > 50",
        "ct.size = 900",
        "not ct.region exists",
        "shadow",
        "SHELL and not passwd",
        "/etc/shadow",
        "web-1",
        "\"shell in\"",
        "(\"shell in\" or rule = x) and proc.name exists",
        "tactic = execution",
        "proc.name in (zsh, shells) and not proc.name in (zsh)",
        "fd.sport in (80, 443) and fd.sip != 10.1.2.4",
        "evt.is_open_write = true and not proc.pname = sshd",
    ] {
        assert!(matches_sample_alert(text), "{text}");
    }

    // These don't match. Note that null and `<NA>` both count as missing, and any comparison with a
    // missing field is false, even `!=`.
    for text in [
        "priority < warning",
        "priority > warning",
        "tags != container",
        "hostname = web-1",
        "fd.name exists or container.id exists",
        "proc.name = shells",
        "proc.pname != x",
        "ct.size < 100",
        "ct.name > 1",
        "passwd",
        "proc.pid = 43",
    ] {
        assert!(!matches_sample_alert(text), "{text}");
    }
}

#[test]
fn errors_include_kind_offset_and_suggestion() {
    let error = |text: &str| {
        let error = SearchCondition::parse(text).unwrap_err();
        (error.kind, error.offset, error.suggestion)
    };
    use SearchErrorKind::{InvalidValue, Syntax, UnknownField};
    assert_eq!(
        error("rule = x and proc.nmae = y"),
        (UnknownField, 13, Some("proc.name"))
    );
    assert_eq!(
        error("namespace = shop"),
        (UnknownField, 0, Some("k8s.ns.name"))
    );
    assert_eq!(
        error("outcom = silenced"),
        (UnknownField, 0, Some("outcome"))
    );
    assert_eq!(error("priority <= loud"), (InvalidValue, 12, None));
    assert_eq!(error("proc.pid = x"), (InvalidValue, 11, None));
    assert_eq!(error("fd.sip contains 1"), (InvalidValue, 0, None));
    assert_eq!(error("rule"), (Syntax, 4, None));
    assert_eq!(error("rule = "), (Syntax, 7, None));
    assert_eq!(error("shell and"), (Syntax, 9, None));
    assert_eq!(error("\"shell"), (Syntax, 0, None));
    assert_eq!(error(""), (Syntax, 0, None));

    // A search that is nested too deeply or is too long is rejected.
    assert_eq!(error(&"(".repeat(5_000)).0, Syntax);
    assert_eq!(error(&"x".repeat(10_000)).0, Syntax);
    assert_eq!(error(&"€".repeat(10_000)), (Syntax, 8_190, None));
}

proptest! {
    #[test]
    fn quoting_round_trips(text in "[^\0]{0,20}") {
        let parsed = parse(&format!("proc.name = {}", quote(&text)), DEPTH_MAX).unwrap();
        let Expression::Check(check) = parsed else { panic!("{parsed}") };
        let ast::Test::Compare { right: ast::Right::Literal(literal), .. } = check.test else { panic!("{text}") };
        prop_assert_eq!(literal.text(), text);
    }
}
