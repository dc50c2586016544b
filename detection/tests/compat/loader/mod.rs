//! Checks that rule files load the same way as in Falco.

mod config_overrides;
mod exceptions;
mod rules;

use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

/// Returns the YAML for a rule with all required keys, followed by `extra_keys`.
fn rule_with(condition: &str, extra_keys: &str) -> String {
    let keys: String = extra_keys
        .lines()
        .map(|line| format!("  {line}\n"))
        .collect();
    format!(
        "- rule: test_rule\n  desc: legit rule description\n  condition: {condition}\n  \
         output: user=%user.name command=%proc.cmdline file=%fd.name\n  priority: INFO\n{keys}"
    )
}

fn rule(condition: &str) -> String {
    rule_with(condition, "")
}

fn rule_with_exception(condition: &str, exception: &str) -> String {
    rule_with(
        condition,
        &format!("exceptions:\n- {{name: test_exception, {exception}}}"),
    )
}

fn rule_override(keys: &str) -> String {
    let keys: String = keys.lines().map(|line| format!("  {line}\n")).collect();
    format!("- rule: test_rule\n{keys}")
}

/// Loads a file and renders each rule's condition and metadata, followed by any errors and
/// warnings.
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
    let mut text = format!("enabled {}\n", report.rules_enabled);
    for rule in rules.rules() {
        text.push_str(&format!("cond => {}\n", rule.condition));
        text.push_str(&format!(
            "{} / {} / {}\n",
            rule.description,
            rule.output,
            rule.priority.name()
        ));
    }
    for diagnostic in report.errors().chain(report.warnings()) {
        text.push_str(&format!(
            "{}: {}\n{}\n",
            diagnostic.code.name(),
            diagnostic.message,
            diagnostic.snippet
        ));
    }
    text
}

/// Runs `(name, YAML, expected substrings)` cases. A substring prefixed with `!` must be absent
/// from the result.
#[track_caller]
fn check(cases: &[(&str, String, &[&str])]) {
    let failures: Vec<String> = cases
        .iter()
        .filter_map(|(name, yaml, expected)| {
            let actual = load(yaml);
            let unmet: Vec<&&str> = expected
                .iter()
                .filter(|part| match part.strip_prefix('!') {
                    Some(part) => actual.contains(part),
                    None => !actual.contains(**part),
                })
                .collect();
            (!unmet.is_empty()).then(|| format!("{name}: expected {unmet:?}\n{yaml}---\n{actual}"))
        })
        .collect();
    println!("passed {} of {}", cases.len() - failures.len(), cases.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

const OPENS: &str = "evt.type in (open,openat)";
const UNDEFINED_MACRO_ERROR: &str = "but no macro by that name already exists";

#[test]
fn compat_list_and_macro_overrides() {
    let shells = "- list: shells\n  items: [ash, bash]\n";
    let base_list = "- list: L\n  items: [blkid]\n";

    let rule_using_list = || rule("evt.type = execve and proc.name in (L)");
    let macro_item = |text: &str, keys: &str| format!("- macro: m\n  condition: {text}\n{keys}");
    let append = "  override: {condition: append}\n";
    let replace = "  override: {condition: replace}\n";

    check(&[
        (
            "append after use",
            format!(
                "{shells}{}- list: shells\n  items: [pwsh]\n  override: {{items: append}}\n",
                rule("evt.type=open and proc.name in (shells)")
            ),
            &["cond => (evt.type = open and proc.name in (ash, bash, pwsh))"],
        ),
        (
            "append to a macro after use",
            format!(
                "{}{}{}",
                macro_item("(proc.aname=sshd and proc.name != sshd)", ""),
                rule("evt.type=open and m"),
                macro_item("or proc.name = ssh", append)
            ),
            &[
                "cond => (evt.type = open and ((proc.aname = sshd and proc.name != sshd) or proc.name = ssh))",
            ],
        ),
        (
            "append to an undefined macro",
            macro_item("evt.type = open", append),
            &[UNDEFINED_MACRO_ERROR],
        ),
        (
            "append: true on an undefined macro",
            macro_item("evt.type = open", "  append: true\n"),
            &[UNDEFINED_MACRO_ERROR],
        ),
        // Unlike an append, a replacement doesn't need an earlier definition. Here, the replacement
        // comes first and is overwritten by the regular definition.
        (
            "replace an undefined macro",
            format!(
                "{}{}{}",
                macro_item("or evt.type = openat2", replace),
                macro_item(OPENS, ""),
                rule("m")
            ),
            &["cond => evt.type in (open, openat)"],
        ),
        (
            "append to a macro",
            format!(
                "{}{}{}",
                macro_item(OPENS, ""),
                macro_item("or evt.type = openat2", append),
                rule("m")
            ),
            &[
                "cond => (evt.type in (open, openat) or evt.type = openat2)",
                "!LOAD_DEPRECATED_ITEM",
            ],
        ),
        (
            "append: true on a macro",
            format!(
                "{}{}{}",
                macro_item(OPENS, ""),
                macro_item("or evt.type = openat2", "  append: true\n"),
                rule("m")
            ),
            &[
                "cond => (evt.type in (open, openat) or evt.type = openat2)",
                "LOAD_DEPRECATED_ITEM",
            ],
        ),
        (
            "unknown key in a list",
            format!(
                "- list: L\n  items: [a]\n  override_written_wrong: {{items: append}}\n{base_list}{}",
                rule_using_list()
            ),
            &[
                "cond => (evt.type = execve and proc.name in (blkid))",
                "LOAD_UNKNOWN_KEY",
            ],
        ),
        (
            "append to an undefined list",
            "- list: L\n  items: [a]\n  override: {items: append}\n".into(),
            &["but no list by that name already exists"],
        ),
        (
            "replace an undefined list",
            format!(
                "- list: L\n  items: [a]\n  override: {{items: replace}}\n{base_list}{}",
                rule_using_list()
            ),
            &["cond => (evt.type = execve and proc.name in (blkid))"],
        ),
        (
            "append to a list",
            format!(
                "{base_list}- list: L\n  items: [a, b]\n  override: {{items: append}}\n{}",
                rule_using_list()
            ),
            &["proc.name in (blkid, a, b))"],
        ),
        (
            "unused list",
            "- list: l\n  items: [x, \"escaped val\"]\n".into(),
            &["LOAD_UNUSED_LIST"],
        ),
        (
            "invalid macro name",
            "- macro: test-macro\n  condition: evt.type = close\n".into(),
            &["LOAD_INVALID_MACRO_NAME"],
        ),
        (
            "invalid list name",
            format!(
                "- list: test list\n  items: [open, openat]\n{}",
                rule("evt.type in (test list)")
            ),
            &[
                "LOAD_INVALID_LIST_NAME",
                "cond => evt.type in (open, openat)",
            ],
        ),
        (
            "unknown keys",
            format!(
                "{base_list}  typo: x\n{}  typo: x\n",
                macro_item("evt.type = open", "")
            ),
            &["Unknown key 'typo'"],
        ),
        (
            "rule key in a list",
            format!("{base_list}  priority: INFO\n"),
            &["Unknown key 'priority'"],
        ),
        (
            "empty list removes an adjacent comma",
            format!(
                "- list: none\n  items: []\n{}",
                rule("evt.type in (open, none, close)")
            ),
            &["cond => evt.type in (open, close)"],
        ),
        (
            "three levels of lists",
            format!(
                "- list: a\n  items: [x]\n- list: b\n  items: [a]\n- list: c\n  items: [b]\n{}",
                rule("evt.type = open and proc.name in (c)")
            ),
            // As in Falco, only one level is resolved: `c` gets the items of `b` as written.
            &["proc.name in (a))"],
        ),
        (
            "undefined macro",
            rule("evt.type = open and nothing"),
            &["Undefined macro 'nothing' used in filter."],
        ),
        (
            "forward reference in a macro",
            format!(
                "- macro: m\n  condition: n\n- macro: n\n  condition: evt.type = open\n{}",
                rule("m")
            ),
            &["Undefined macro 'n' used in filter."],
        ),
    ]);
}
