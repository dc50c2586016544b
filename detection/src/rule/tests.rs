//! Rule loading tests: YAML in, report out.

use tiercel_alert::Priority;

use super::*;
use crate::Engine;
use crate::engine::tests::context;
use crate::test_data::directory;

fn official_file(name: &str) -> Option<RuleFile> {
    let path = directory("rules")?.join(name);
    Some(RuleFile {
        name: name.to_owned(),
        text: std::fs::read_to_string(path).unwrap(),
    })
}

#[test]
fn official_rules_load_without_errors() {
    let names = [
        "falco_rules.yaml",
        "falco-incubating_rules.yaml",
        "falco-sandbox_rules.yaml",
    ];
    let Some(files) = names
        .into_iter()
        .map(official_file)
        .collect::<Option<Vec<_>>>()
    else {
        return;
    };
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    println!(
        "{} rules, {} errors, {} warnings",
        rules.rules().len(),
        report.errors().count(),
        report.warnings().count()
    );
    let errors: Vec<String> = report.errors().map(ToString::to_string).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n\n"));
    assert_eq!((report.rules_loaded, report.rules_enabled), (93, 81));
    assert!(rules.literal_paths().contains("/etc/shadow"));
    println!("{} event kinds", rules.required_kinds().len());
}

/// Returns a rule with all required keys.
fn rule(condition: &str) -> String {
    format!(
        "- rule: test_rule\n  desc: test\n  condition: {condition}\n  output: user=%user.name\n  priority: INFO\n"
    )
}

/// Loads a file and returns the rules, errors and warnings, one per line.
fn load(yaml: &str) -> String {
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: yaml.into(),
    }];
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            append_output: false,
            ..LoadOptions::default()
        },
    );
    let mut lines: Vec<String> = Vec::new();
    for rule in rules.rules() {
        let state = if rule.enabled { "" } else { " (disabled)" };
        lines.push(format!(
            "{}{state} [{:?}]: {}",
            rule.name, rule.priority, rule.condition
        ));
    }
    lines.extend(
        report
            .errors()
            .chain(report.warnings())
            .map(|diagnostic| format!("{}: {}", diagnostic.code.name(), diagnostic.message)),
    );
    lines.join("\n")
}

#[track_caller]
fn check_load(yaml: &str, expected: &str) {
    assert_eq!(load(yaml), expected.trim_end());
}

/// Adds `exception` to a rule and checks the resulting condition.
#[track_caller]
fn check_exception(condition: &str, exception: &str, expected: &str) {
    let yaml = format!(
        "{}  exceptions:\n    - name: ex\n{exception}",
        rule(condition)
    );
    check_load(&yaml, &format!("test_rule [Informational]: {expected}"));
}

#[test]
fn lists_and_macros_can_be_appended_to_after_use() {
    let lists = "- list: shells\n  items: [ash, bash]\n";
    let append = "- list: shells\n  items: [pwsh]\n  override: {items: append}\n";
    check_load(
        &format!(
            "{lists}{}{append}",
            rule("evt.type=open and proc.name in (shells)")
        ),
        "test_rule [Informational]: (evt.type = open and proc.name in (ash, bash, pwsh))",
    );
    let interactive = "- macro: interactive\n  condition: ((proc.aname=sshd and proc.name != sshd) or proc.name=login)\n";
    let macro_append =
        "- macro: interactive\n  condition: or proc.name = ssh\n  override: {condition: append}\n";
    check_load(
        &format!(
            "{interactive}{}{macro_append}",
            rule("evt.type=open and interactive")
        ),
        "test_rule [Informational]: (evt.type = open and (((proc.aname = sshd and proc.name != sshd) or proc.name = login) or proc.name = ssh))",
    );
}

#[test]
fn rules_can_be_overridden_key_by_key() {
    let close = rule("evt.type = close");

    // One override appends to the condition and replaces the priority.
    check_load(
        &format!(
            "{close}- rule: test_rule\n  condition: and proc.name = cat\n  priority: WARNING\n  override: {{condition: append, priority: replace}}\n"
        ),
        "test_rule [Warning]: (evt.type = close and proc.name = cat)",
    );

    // An override replaces the condition.
    check_load(
        &format!(
            "{close}- rule: test_rule\n  condition: evt.type = open\n  override: {{condition: replace}}\n"
        ),
        "test_rule [Informational]: evt.type = open",
    );

    // The legacy `append: true` form works, with a warning.
    check_load(
        &format!("{close}- rule: test_rule\n  condition: and proc.name = cat\n  append: true\n"),
        "test_rule [Informational]: (evt.type = close and proc.name = cat)\nLOAD_DEPRECATED_ITEM: 'append' key is deprecated. Add an 'append' entry (e.g. 'condition: append') under 'override' instead.",
    );

    // An override can enable a disabled rule.
    check_load(
        &format!("{close}  enabled: false\n"),
        "test_rule (disabled) [Informational]: evt.type = close",
    );
    check_load(
        &format!(
            "{close}  enabled: false\n- rule: test_rule\n  enabled: true\n  override: {{enabled: replace}}\n"
        ),
        "test_rule [Informational]: evt.type = close",
    );

    // `enabled` without `override` also enables the rule, with a warning.
    let toggled = load(&format!(
        "{close}  enabled: false\n- rule: test_rule\n  enabled: true\n"
    ));
    assert!(
        toggled.starts_with("test_rule [Informational]"),
        "{toggled}"
    );
    assert!(
        toggled.contains("standalone 'enabled' key usage is deprecated"),
        "{toggled}"
    );
}

#[test]
fn redefinition_keeps_original_position() {
    let second = rule("evt.type = open").replace("test_rule", "second");
    check_load(
        &format!(
            "{}{second}{}",
            rule("evt.type = close"),
            rule("evt.type = mkdir")
        ),
        "test_rule [Informational]: evt.type = mkdir\nsecond [Informational]: evt.type = open",
    );
}

#[test]
fn override_errors_match_falco() {
    let close = rule("evt.type = close");
    let item = |keys: &str| format!("{close}- rule: test_rule\n{keys}");

    for (yaml, message) in [
        (item("  priority: DEBUG\n  override: {priority: append}\n"), "Key 'priority' cannot be appended to, use 'replace' instead"),
        (item("  condition: x\n  append: true\n  override: {condition: append}\n"), "Keys 'override' and 'append: true' cannot be used together."),
        (item("  desc: d\n  override: {desc: replace, condition: append}\n"), "An append override for 'condition' was specified but 'condition' is not defined"),
        (item("  desc: d\n  priority: DEBUG\n  override: {desc: replace}\n"), "Unexpected key 'priority': no corresponding entry under 'override' is defined."),
        (item("  desc: d\n  override: {desc: extend}\n"), "Invalid override operation for key 'desc': 'extend'. Allowed values are: append replace"),
        (item("  desc: d\n  override: {enabled: replace, desc: replace}\n"), "A replace override for 'enabled' was specified but 'enabled' is not defined"),
        (item("  condition: x\n  source: k8s_audit\n  override: {condition: replace}\n"), "Rule has been re-defined with a different source"),
        ("- rule: x\n  condition: y\n  append: true\n".into(), "Rule uses 'append' or 'override.<key>: append' but no rule by that name already exists"),
        ("- rule: x\n  condition: y\n  override: {condition: replace}\n".into(), "An 'override.<key>: replace' to a rule was requested but no rule by that name already exists"),
        ("- rule: x\n  enabled: true\n".into(), "Rule has 'enabled' key but no rule by that name already exists"),
        ("- macro: m\n  condition: x\n  append: true\n".into(), "Macro uses 'append' or 'override.condition: append' but no macro by that name already exists"),
        ("- list: l\n  items: [x]\n  override: {items: append}\n".into(), "List uses 'append' or 'override.items: append' but no list by that name already exists"),
        ("- required_engine_version: seven\n".into(), "Unable to parse engine version 'seven' as a semver string. Expected \"x.y.z\" semver format."),
        ("- required_engine_version: 0.99.0\n".into(), "Rules require engine version 0.99.0, but engine version is 0.63.0"),
        ("- required_plugin_versions:\n    - {name: okta, version: 0.3.0, alternatives: [{name: json, version: 1.0.0}]}\n".into(), "Plugin requirement not satisfied, must load one of: okta (>= 0.3.0), json (>= 1.0.0)"),
        (rule("evt.type = close").replace("  desc: test\n", ""), "Item has no mapping for key 'desc'"),
        (rule("not_a_macro and evt.type = close"), "Undefined macro 'not_a_macro' used in filter."),
        (rule("evt.type = close").replace("priority: INFO", "priority: LOUD"), "Invalid priority 'LOUD'"),
        (format!("{close}  capture_duration: abc\n"), "Can't decode YAML scalar value"),
        ("text".into(), "Rules content is not yaml array of objects"),
    ] {
        let actual = load(&yaml);
        assert!(actual.contains(&format!(": {message}")), "{yaml}\n{actual}");
    }
}

#[test]
fn supported_engine_and_plugin_versions_load_cleanly() {
    check_load(
        "- required_engine_version: 26\n- required_engine_version: 0.57.0\n",
        "",
    );
    check_load(
        "- required_plugin_versions:\n    - {name: container, version: 0.4.0}\n",
        "",
    );
}

#[test]
fn exceptions_are_added_to_the_condition() {
    check_exception(
        "proc.cmdline contains curl or proc.cmdline contains wget",
        "      fields: [proc.cmdline]\n      comps: [contains]\n      values: [[curl 127.0.0.1]]\n",
        "((proc.cmdline contains curl or proc.cmdline contains wget) and not proc.cmdline contains \"curl 127.0.0.1\")\nLOAD_NO_EVTTYPE: Rule matches too many evt.type values. This has a significant performance penalty.",
    );
    check_exception(
        "evt.type = open",
        "      fields: [proc.name, fd.name]\n      comps: [startswith oneof, startswith]\n      values: [[[sshd, sudo], /etc/]]\n",
        "(evt.type = open and not (proc.name startswith oneof (sshd, sudo) and fd.name startswith /etc/))",
    );

    // `comps` defaults to `in` for a single field and `=` for a list of fields.
    check_exception(
        "evt.type = open",
        "      fields: proc.name\n      values: [cat, \"a b\"]\n",
        "(evt.type = open and not proc.name in (cat, \"a b\"))",
    );
    check_exception(
        "evt.type = open",
        "      fields: [tolower(proc.name)]\n      values: [[test]]\n",
        "(evt.type = open and not tolower(proc.name) = test)",
    );
    check_exception(
        "evt.type = open",
        "      fields: [proc.name]\n      comps: [startswith oneof]\n      values: [[sshd]]\n",
        "(evt.type = open and not proc.name startswith oneof (sshd))",
    );

    // A field name used as a value is a plain string and triggers a warning, but a transformer call
    // is evaluated.
    check_exception(
        "evt.type = open",
        "      fields: [proc.name]\n      values: [[proc.pname]]\n",
        "(evt.type = open and not proc.name = proc.pname)\nLOAD_COMPILE_CONDITION: 'proc.pname' may be a valid field misused as a const string value; to compare with a field, use val(proc.pname)",
    );
    check_exception(
        "evt.type = open",
        "      fields: [proc.name]\n      values: [[toupper(proc.pname)]]\n",
        "(evt.type = open and not proc.name = toupper(proc.pname))",
    );
}

#[test]
fn exceptions_can_be_appended_to() {
    let base = format!(
        "{}  exceptions:\n    - {{name: ex, fields: [proc.name], values: [[a]]}}\n",
        rule("evt.type = open")
    );

    // The override adds a value to the `ex` exception and defines a new exception.
    check_load(
        &format!(
            "{base}- rule: test_rule\n  exceptions:\n    - {{name: ex, values: [[b]]}}\n    - {{name: new, fields: fd.name, values: [c]}}\n  override: {{exceptions: append}}\n"
        ),
        "test_rule [Informational]: (evt.type = open and not (proc.name = a or proc.name = b) and not fd.name in (c))",
    );

    // Invalid appends are reported.
    for (exception, message) in [
        (
            "{name: ex, fields: [proc.name], values: [[b]]}",
            "Can not append exception fields/comps to existing exception, only values",
        ),
        (
            "{name: ex, value: [[b]]}",
            "Overriding/appending exception with no values",
        ),
        (
            "{name: new, values: [[b]]}",
            "Rule exception must have fields property with a list of fields",
        ),
    ] {
        let actual = load(&format!(
            "{base}- rule: test_rule\n  exceptions:\n    - {exception}\n  override: {{exceptions: append}}\n"
        ));
        assert!(actual.contains(message), "{actual}");
    }
}

#[test]
fn append_requires_condition_or_exceptions() {
    let actual = load(&format!(
        "{}- rule: test_rule\n  append: true\n",
        rule("evt.type = open")
    ));
    assert!(
        actual.contains(
            "LOAD_ERR_VALIDATE: Appended rule must have exceptions or condition property"
        ),
        "{actual}"
    );
}

#[test]
fn unused_macros_are_checked() {
    let actual = load("- macro: unused\n  condition: nowhere\n");
    assert!(
        actual.contains("LOAD_ERR_VALIDATE: Undefined macro 'nowhere' used in filter."),
        "{actual}"
    );
    assert!(actual.contains("LOAD_UNUSED_MACRO"), "{actual}");
}

#[test]
fn exceptions_are_not_validated_for_unknown_source() {
    let yaml = rule("ct.name = x")
        + "  source: elsewhere\n  exceptions:\n    - {name: ex, fields: [ct.id], values: [[a]]}\n";
    let actual = load(&yaml);
    assert!(
        actual.contains("LOAD_UNKNOWN_SOURCE: Unknown source elsewhere, skipping"),
        "{actual}"
    );
    assert!(!actual.contains("LOAD_ERR"), "{actual}");
}

#[test]
fn exception_errors_match_falco() {
    // Several cases check that a modifier such as `oneof` is only valid after a string operator
    // such as `startswith`.
    for (exception, message) in [
        (
            "fields: [proc.name], comps: [frobulate oneof], values: [[a]]",
            "'frobulate oneof' is not a supported comparison operator",
        ),
        (
            "fields: proc.name, comps: frobulate oneof, values: [a]",
            "comps must be one of",
        ),
        (
            "fields: [proc.name], comps: [in oneof], values: [[a]]",
            "'in oneof' is not a supported comparison operator",
        ),
        (
            "fields: [proc.name], comps: ['>= oneof'], values: [[a]]",
            "'>= oneof' is not a supported comparison operator",
        ),
        (
            "fields: [proc.name], comps: [oneof], values: [[a]]",
            "'oneof' is not a supported comparison operator",
        ),
        (
            "fields: [proc.nmae], values: [[a]]",
            "'proc.nmae' is not a supported filter field",
        ),
        (
            "fields: [proc.name, fd.name], comps: [=], values: []",
            "Fields and comps lists must have equal length",
        ),
        (
            "fields: [proc.name, fd.name], values: [[a]]",
            "Fields and values lists must have equal length",
        ),
    ] {
        let actual = load(&format!(
            "{}  exceptions:\n    - {{name: ex, {exception}}}\n",
            rule("evt.type = open")
        ));
        assert!(actual.contains(message), "{exception}: {actual}");
    }
}

#[test]
fn lists_expand_one_level_and_keep_their_quotes() {
    let yaml = "- list: inner\n  items: [a]\n- list: middle\n  items: [inner, b]\n- list: outer\n  items: [middle, '\"c d\"', e f]\n- list: none\n  items: []\n";
    let actual = load(&format!(
        "{yaml}{}",
        rule("evt.type = open and proc.name in (outer) and not fd.name in (x, none)")
    ));
    let expected = "test_rule [Informational]: (evt.type = open and proc.name in (inner, b, \"c d\", \"e f\") and not fd.name in (x))";
    assert_eq!(actual, expected);
}

#[test]
fn minor_problems_are_only_warnings() {
    for (yaml, warning) in [
        (
            format!("{}  typo_field: x\n", rule("evt.type = close")),
            "LOAD_UNKNOWN_KEY: Unknown key 'typo_field'",
        ),
        (rule("proc.name = cat"), "LOAD_NO_EVTTYPE"),
        (
            rule("evt.type = close and evt.dir = <"),
            "LOAD_DEPRECATED_ITEM: usage of deprecated field 'evt.dir' has been detected in the rule condition",
        ),
        (
            rule("evt.type = close").replace("%user.name", "%evt.dir"),
            "LOAD_DEPRECATED_ITEM: usage of deprecated field 'evt.dir' has been detected in the rule output",
        ),
        (
            rule("evt.type = close").replace("%user.name", "%container.info"),
            "LOAD_DEPRECATED_ITEM: %container.info is deprecated",
        ),
        (
            "- macro: test-macro\n  condition: evt.type = open\n".into(),
            "LOAD_INVALID_MACRO_NAME",
        ),
        (
            "- list: test list\n  items: [a]\n".into(),
            "LOAD_INVALID_LIST_NAME",
        ),
        (
            "- list: l\n  items: [a]\n".into(),
            "LOAD_UNUSED_LIST: List not referred to by any other rule/macro/list",
        ),
        (
            "- macro: m\n  condition: evt.type = open\n".into(),
            "LOAD_UNUSED_MACRO: Macro not referred to by any other rule/macro/list",
        ),
        ("- thing: x\n".into(), "LOAD_UNKNOWN_ITEM"),
        (
            format!("{}  source: aws_cloudtrail\n", rule("ct.name = GetObject")),
            "LOAD_UNKNOWN_SOURCE: Unknown source aws_cloudtrail, skipping",
        ),
        (
            format!(
                "{}  skip-if-unknown-filter: true\n",
                rule("evt.type = open and new.field = 1")
            ),
            "LOAD_UNKNOWN_FILTER",
        ),
    ] {
        let actual = load(&yaml);
        assert!(actual.contains(warning), "{yaml}\n{actual}");
        assert!(!actual.contains("LOAD_ERR"), "{actual}");
    }

    // A condition that never matches doesn't trigger the warning about too many event types.
    for condition in ["evt.num = 0", "evt.type = open and evt.type = close"] {
        assert!(!load(&rule(condition)).contains("LOAD_NO_EVTTYPE"));
    }

    // `warn_evttypes: false` turns that warning off.
    assert!(
        !load(&format!(
            "{}  warn_evttypes: false\n",
            rule("proc.name = cat")
        ))
        .contains("LOAD_NO_EVTTYPE")
    );
}

#[test]
fn macro_expansion_is_bounded() {
    // Each macro uses the previous macro twice, so `m59` would expand to 2^59 comparisons.
    let doubled = |level: usize| {
        format!(
            "- {{macro: m{level}, condition: m{0} or m{0}}}\n",
            level - 1
        )
    };
    let macros: String = (1..60).map(doubled).collect();
    let text = format!(
        "- {{macro: m0, condition: evt.num = 1}}\n{macros}{}",
        rule("m59")
    );
    let (rules, report) = RuleSet::load(
        &[RuleFile {
            name: "f".into(),
            text,
        }],
        &LoadOptions::default(),
    );

    assert!(rules.rules().is_empty());
    let report = report.to_string();
    // The limit is between 2^16 and 2^17 comparisons.
    assert!(report.contains("In macro 'm17'"), "{report}");
    assert!(
        report.contains("more than 100000 comparisons after expanding macros"),
        "{report}"
    );
    assert!(!report.contains("In macro 'm16'"), "{report}");
}

#[test]
fn chain_of_deeply_negated_macros_is_rejected() {
    let (open, close) = ("not (".repeat(900), ")".repeat(900));
    let negated = |level: usize| {
        format!(
            "- macro: m{level}\n  condition: {open}m{}{close}\n",
            level - 1
        )
    };
    let macros: String = (1..=300).map(negated).collect();
    let actual = load(&format!(
        "- {{macro: m0, condition: evt.num = 1}}\n{macros}{}",
        rule("m300")
    ));
    assert!(actual.contains("exceeded max depth limit"), "{actual}");
}

#[test]
fn macros_can_use_only_earlier_macros() {
    let early = "- macro: early\n  condition: late\n- macro: late\n  condition: evt.type = open\n";
    let actual = load(&format!("{early}{}", rule("early")));
    assert!(
        actual.contains("LOAD_ERR_VALIDATE: Undefined macro 'late' used in filter."),
        "{actual}"
    );
    assert!(actual.contains("macro 'early' is invalid"), "{actual}");
    let cycle = "- macro: a\n  condition: evt.type = open\n- macro: b\n  condition: a\n- macro: a\n  condition: b\n";
    let actual = load(&format!("{cycle}{}", rule("a")));
    assert!(actual.contains("reference loop in macro"), "{actual}");
}

#[test]
fn error_affects_only_its_rule() {
    let broken = rule("evt.type = open and proc.name = (").replace("test_rule", "broken");
    let actual = load(&format!("{broken}{}", rule("evt.type = close")));
    assert!(
        actual.starts_with(
            "test_rule [Informational]: evt.type = close\nLOAD_ERR_COMPILE_CONDITION: "
        ),
        "{actual}"
    );
}

#[test]
fn error_in_folded_macro_points_at_source() {
    // The typos `opneat` (line 6) and `fd.nmae` (line 16) are in conditions whose offsets shift
    // because of YAML's `>` folding and list substitution. The report must still point at the
    // original lines. Only the first error in each rule is reported, so the other typos don't
    // appear.
    let yaml = "- list: names\n  items: [aaaaaaaaaa, bbbbbbbbbb]\n- macro: opened\n  condition: >\n    evt.type in (open,\n      opneat) and proc.name in (names)\n- rule: r\n  desc: d\n  condition: opened and fd.nmae = /x\n  output: o\n  priority: INFO\n- rule: s\n  desc: d\n  condition: >\n    evt.type = open and\n    proc.name in (names) and fd.nmae = /x\n  output: o %proc.nmae\n  priority: INFO\n";
    let files = [RuleFile {
        name: "rules.yaml".into(),
        text: yaml.into(),
    }];
    let (_, report) = RuleSet::load(&files, &LoadOptions::default());
    expect_test::expect![[r#"
        rules.yaml: Invalid
        2 Errors:
        In rules content: (rules.yaml:1:1)
          In rule 'r': (rules.yaml:7:9)
            In condition expression: (rules.yaml:6:7)
        ------
              opneat) and proc.name in (names)
              ^
        ------
        LOAD_ERR_COMPILE_CONDITION (Error compiling condition): filter error: unknown event type opneat
        hint: did you mean 'openat'?
        In rules content: (rules.yaml:1:1)
          In rule 's': (rules.yaml:12:9)
            In condition expression: (rules.yaml:16:30)
        ------
            proc.name in (names) and fd.nmae = /x
                                     ^
        ------
        LOAD_ERR_COMPILE_CONDITION (Error compiling condition): filter_check called with nonexistent field fd.nmae
        hint: did you mean 'fd.name'?
        0 rules loaded, 0 enabled"#]]
    .assert_eq(&report.to_string());

    // The JSON report gives the same line for the macro error.
    let json = report.to_json();
    let error = &json["falco_load_results"][0]["errors"][0];
    assert_eq!(error["code"], "LOAD_ERR_COMPILE_CONDITION");
    assert_eq!(error["context"]["locations"][2]["position"]["line"], 6);
    assert_eq!(json["falco_load_results"][0]["successful"], false);
}

#[test]
fn output_error_points_at_source() {
    let first_error = |output: &str| {
        let files = [RuleFile {
            name: "f".into(),
            text: rule("evt.type = open").replace("user=%user.name", output),
        }];
        RuleSet::load(&files, &LoadOptions::default())
            .1
            .errors()
            .next()
            .unwrap()
            .clone()
    };
    let error = first_error("file=%fd.nmae x");
    assert_eq!(
        (
            error.code,
            error.locations[2].position.line,
            error.locations[2].position.column
        ),
        (Code::CompileOutput, 4, 16)
    );
    assert_eq!(error.message, "invalid formatting token fd.nmae");
    assert_eq!(error.hint.as_deref(), Some("did you mean '%fd.name'?"));
}

#[test]
fn yaml_error_affects_only_its_file() {
    let files = [
        RuleFile {
            name: "bad.yaml".into(),
            text: format!("{}\n- rule: [\n", rule("evt.type = open")),
        },
        RuleFile {
            name: "good.yaml".into(),
            text: rule("evt.type = close"),
        },
    ];
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    assert_eq!(rules.rules().len(), 1);
    let error = report.errors().next().unwrap();
    assert_eq!(error.code, Code::YamlParse);
    assert!(!report.is_ok());
}

#[test]
fn rules_below_the_minimum_priority_are_not_loaded() {
    let files = [RuleFile {
        name: "f".into(),
        text: rule("evt.type = open"),
    }];
    let load = |minimum_priority| {
        RuleSet::load(
            &files,
            &LoadOptions {
                minimum_priority,
                ..LoadOptions::default()
            },
        )
        .0
    };
    assert_eq!(load(Priority::Notice).rules().len(), 0);
    assert_eq!(load(Priority::Informational).rules().len(), 1);
}

#[test]
fn failed_examples_are_reported() {
    let yaml = format!(
        "{}  examples:\n    fires: [{{evt.type: openat, proc.name: cat}}, {{evt.type: openat, proc.name: dog}}]\n    quiet: [{{evt.type: openat}}]\n",
        rule("evt.type = openat and proc.name = cat")
    );
    let (rules, report) = RuleSet::load(
        &[RuleFile {
            name: "f".into(),
            text: yaml,
        }],
        &LoadOptions::default(),
    );
    assert!(report.is_ok(), "{report}");
    let (example_count, failures) = Engine::new(rules, context()).check_examples();
    assert_eq!(example_count, 3);
    let messages: Vec<String> = failures.iter().map(ToString::to_string).collect();
    assert_eq!(
        messages,
        ["f:1: rule 'test_rule' does not match example 2 in `fires`"]
    );
}

#[test]
fn error_in_an_example_does_not_disable_the_rule() {
    let actual = load(&format!(
        "{}  examples:\n    fires: [{{proc.nmae: cat}}]\n",
        rule("evt.type = open")
    ));
    assert!(actual.starts_with("test_rule [Informational]"), "{actual}");
    assert!(
        actual.contains("nonexistent field proc.nmae, did you mean proc.name?"),
        "{actual}"
    );
}

#[test]
fn builtin_rules_pass_their_examples() {
    let rules_dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("rules");
    let mut paths: Vec<_> = std::fs::read_dir(rules_dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    let file = |path: &std::path::PathBuf| RuleFile {
        name: path.file_name().unwrap().to_string_lossy().into_owned(),
        text: std::fs::read_to_string(path).unwrap(),
    };
    let files: Vec<RuleFile> = paths.iter().map(file).collect();
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    assert!(report.is_ok(), "{report}");

    let (example_count, failures) = Engine::new(rules.clone(), context()).check_examples();
    println!("{} rules, {example_count} examples", rules.rules().len());
    let failures: Vec<String> = failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    // Every rule needs at least one `fires` example and one `quiet` example.
    let untested = rules
        .rules()
        .iter()
        .filter(|rule| rule.examples.fires.is_empty() || rule.examples.quiet.is_empty());
    let untested: Vec<&str> = untested.map(|rule| &*rule.name).collect();
    assert!(
        untested.is_empty(),
        "rules missing a `fires` or `quiet` example: {untested:?}"
    );
}

#[test]
fn common_mistakes_have_a_hint() {
    let original = rule("evt.type = open");
    let exceptions = "- rule: test_rule\n  exceptions: [{name: e, values: [a]}]\n";

    for (text, expected) in [
        (
            "customRules:\n  my.yaml: |-\n    - rule: r\n".to_owned(),
            "Helm values file",
        ),
        (
            "apiVersion: v1\nkind: ConfigMap\n".to_owned(),
            "Kubernetes manifest",
        ),
        (
            "rules_files: [a.yaml]\n".to_owned(),
            "Falco configuration file",
        ),
        ("rule: r\ndesc: d\n".to_owned(), "must start with '- '"),
        (
            format!("{original}{exceptions}"),
            "add 'override: {exceptions: append}'",
        ),
        (
            format!("{original}- {{rule: test_rule, condition: and x, priority: INFO}}"),
            "append, priority: replace}'",
        ),
        (exceptions.to_owned(), "load the file that defines it first"),
    ] {
        let (_, report) = RuleSet::load(
            &[RuleFile {
                name: "rules.yaml".into(),
                text,
            }],
            &LoadOptions::default(),
        );
        assert!(
            report.errors().any(|error| error
                .hint
                .as_ref()
                .is_some_and(|hint| hint.contains(expected))),
            "{report}"
        );
    }
}

#[test]
fn evt_around_supports_only_equality() {
    for test in ["!= 5", "< 5", ">= 5", "in (5)"] {
        let expected = "LOAD_ERR_COMPILE_CONDITION: filter error: evt.around supports only '='";
        check_load(
            &rule(&format!("evt.type = open and evt.around[1] {test}")),
            expected,
        );
    }
}

#[test]
fn rejects_yaml_alias_bomb() {
    let levels: String = (1..30)
        .map(|level| format!("- &a{level} [*a{0}, *a{0}]\n", level - 1))
        .collect();
    assert!(load(&format!("- &a0 [x]\n{levels}")).starts_with("LOAD_ERR_YAML_PARSE"));
}

#[test]
fn warns_on_non_utf8_value() {
    let rule = r#"- {rule: R, desc: d, output: o, priority: INFO, condition: 'evt.type = open and fd.name contains "\xff"'}"#;
    let (_, report) = RuleSet::load(
        &[RuleFile {
            name: "a.yaml".into(),
            text: rule.into(),
        }],
        &LoadOptions::default(),
    );
    assert!(
        report.to_string().contains("contains invalid UTF-8"),
        "{report}"
    );
}
