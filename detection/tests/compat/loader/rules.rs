//! Tests for rules and rule overrides.

use super::{check, rule, rule_override, rule_with};

#[test]
fn compat_rule_overrides() {
    let open = || rule("evt.type=open");
    let undefined_rule_error = "but no rule by that name already exists";
    let k8s = || {
        rule_with("ka.verb = get", "source: k8s_audit").replace(
            "%user.name command=%proc.cmdline file=%fd.name",
            "%ka.user.name",
        )
    };

    check(&[
        (
            "append to three keys",
            open()
                + &rule_override(
                    "desc: with append\ncondition: and proc.name = cat\noutput: proc=%proc.name\noverride: {desc: append, condition: append, output: append}",
                ),
            &[
                "cond => (evt.type = open and proc.name = cat)",
                "legit rule description with append / user=%user.name command=%proc.cmdline file=%fd.name proc=%proc.name /",
                "!LOAD_DEPRECATED_ITEM",
            ],
        ),
        (
            "append: true",
            open() + &rule_override("condition: and proc.name = cat\nappend: true"),
            &[
                "cond => (evt.type = open and proc.name = cat)",
                "LOAD_DEPRECATED_ITEM",
            ],
        ),
        (
            "replace two keys",
            open()
                + &rule_override(
                    "desc: other\ncondition: evt.type = close\noverride: {desc: replace, condition: replace}",
                ),
            &["cond => evt.type = close", "other / user="],
        ),
        (
            "append and replace",
            rule("evt.type = close")
                + &rule_override(
                    "desc: d\ncondition: and proc.name = cat\npriority: WARNING\noverride: {desc: replace, condition: append, priority: replace}",
                ),
            &[
                "cond => (evt.type = close and proc.name = cat)",
                "/ Warning",
            ],
        ),
        (
            "append a priority",
            open() + &rule_override("priority: WARNING\noverride:\n  priority: append"),
            &[
                "Key 'priority' cannot be appended to, use 'replace' instead",
                "priority: append",
            ],
        ),
        (
            "override and append",
            open()
                + &rule_override(
                    "condition: and proc.name = cat\nappend: true\noverride: {condition: append}",
                ),
            &[
                "Keys 'override' and 'append: true' cannot be used together",
                "LOAD_DEPRECATED_ITEM",
            ],
        ),
        (
            "append to an undefined rule",
            rule_override("condition: and proc.name = cat\noverride: {condition: append}"),
            &[undefined_rule_error, "override.<key>: append"],
        ),
        (
            "replace an undefined rule",
            rule_override("condition: evt.type = open\noverride: {condition: replace}"),
            &[undefined_rule_error, "override.<key>: replace"],
        ),
        (
            "append: true on an undefined rule",
            rule_override("condition: and proc.name = cat\nappend: true"),
            &[undefined_rule_error],
        ),
        (
            "override entry without a key",
            open() + &rule_override("desc: d\noverride: {desc: replace, condition: append}"),
            &["An append override for 'condition' was specified but 'condition' is not defined"],
        ),
        (
            "key without an override entry",
            open()
                + &rule_override(
                    "desc: d\ncondition: and proc.name = cat\npriority: INFO\noverride: {desc: replace, condition: append}",
                ),
            &["Unexpected key 'priority'"],
        ),
        (
            "enabled override without a value",
            open() + &rule_override("desc: d\noverride: {desc: replace, enabled: replace}"),
            &["'enabled' was specified but 'enabled' is not defined"],
        ),
        (
            "enabled by an override",
            rule_with("evt.type=open", "enabled: false")
                + &rule_override(
                    "desc: d\ncondition: and proc.name = cat\nenabled: true\noverride: {desc: replace, condition: append, enabled: replace}",
                ),
            &["enabled 1", "!LOAD_"],
        ),
        (
            "disabled",
            rule_with("evt.type=open", "enabled: false"),
            &["enabled 0", "!LOAD_"],
        ),
        (
            "standalone enabled key",
            rule_with("evt.type=open", "enabled: false") + &rule_override("enabled: true"),
            &["enabled 1", "LOAD_DEPRECATED_ITEM"],
        ),
        (
            "append does not enable",
            rule_with("evt.type=open", "enabled: false")
                + &rule_override("condition: and proc.name = cat\nappend: true\nenabled: true"),
            &["enabled 0"],
        ),
        (
            "redefinition",
            rule_with("evt.type = close", "enabled: false")
                + &rule("proc.name = cat").replace("INFO", "WARNING"),
            &["enabled 1", "cond => proc.name = cat", "/ Warning"],
        ),
        (
            "one event type",
            rule("evt.type = close"),
            &["!LOAD_NO_EVTTYPE"],
        ),
        (
            "all event types",
            rule("proc.name = cat"),
            &["LOAD_NO_EVTTYPE: Rule matches too many evt.type values"],
        ),
        (
            "warning disabled",
            rule_with("proc.name = cat", "warn_evttypes: false"),
            &["!LOAD_"],
        ),
        (
            "never-true condition",
            rule("evt.num = 0"),
            &["!LOAD_", "enabled 1"],
        ),
        (
            "no possible event type",
            rule("evt.type = open and evt.type = close"),
            &["!LOAD_NO_EVTTYPE"],
        ),
        (
            "never-true macro",
            format!(
                "- macro: never_true\n  condition: (evt.num=0)\n- macro: known\n  condition: (never_true)\n{}{}",
                rule("evt.type = open and not known"),
                rule("never_true").replace("test_rule", "other")
            ),
            &["!LOAD_NO_EVTTYPE", "enabled 2"],
        ),
        (
            "redefinition with a different source",
            k8s() + &rule_with("evt.type = open", "source: syscall"),
            &["Rule has been re-defined with a different source"],
        ),
        (
            "append with a different source",
            k8s() + &rule_override("condition: and ka.verb = list\nsource: syscall\nappend: true"),
            &["Rule has been re-defined with a different source"],
        ),
        (
            "override with a different source",
            k8s()
                + &rule_override(
                    "condition: evt.type = open\nsource: syscall\noverride: {condition: replace}",
                ),
            &["Rule has been re-defined with a different source"],
        ),
        (
            "append with no source",
            k8s() + &rule_override("condition: and ka.verb = list\nsource:\nappend: true"),
            &["!different source", "!LOAD_ERR"],
        ),
        (
            "append with an empty source",
            k8s() + &rule_override("condition: and ka.verb = list\nsource: \"\"\nappend: true"),
            &["!different source", "!LOAD_ERR"],
        ),
        (
            "an unknown key",
            rule_with("evt.type = open", "typo_field: x"),
            &["Unknown key 'typo_field'"],
        ),
        (
            "a deprecated field in an output",
            rule("evt.type = open").replace("output: ", "output: evt.dir=%evt.dir "),
            &[
                "usage of deprecated field 'evt.dir' has been detected in the rule output",
                "enabled 1",
            ],
        ),
        (
            "a deprecated field in a folded condition",
            rule(">\n    evt.type = close and\n    evt.dir = <"),
            &["LOAD_DEPRECATED_ITEM", "evt.dir = <", "!condition: >"],
        ),
        (
            "capture",
            rule_with("evt.type = open", "capture: true\ncapture_duration: 10000"),
            &["!LOAD_", "enabled 1"],
        ),
        (
            "capture replaced",
            rule_with("evt.type = open", "capture: true")
                + &rule_override(
                    "capture: false\ncapture_duration: 1\noverride: {capture: replace, capture_duration: replace}",
                ),
            &["!LOAD_"],
        ),
        (
            "non-numeric capture duration",
            rule_with("evt.type = open", "capture_duration: \"not_a_number\""),
            &["LOAD_ERR_YAML_VALIDATE"],
        ),
        (
            "capture as a string",
            rule_with("evt.type = open", "capture: \"yes\""),
            &["!LOAD_ERR", "enabled 1"],
        ),
        (
            "tags and warnings replaced",
            open()
                + &rule_override(
                    "tags: [a]\nwarn_evttypes: false\nskip-if-unknown-filter: true\noverride: {tags: replace, warn_evttypes: replace, skip-if-unknown-filter: replace}",
                ),
            &["!LOAD_"],
        ),
        (
            "numeric engine version",
            "- required_engine_version: 26\n".into(),
            &["!LOAD_"],
        ),
        (
            "invalid engine version",
            "- required_engine_version: seven\n".into(),
            &["Unable to parse engine version"],
        ),
        (
            "an unknown field, skipped",
            rule_with(
                "evt.type = open and proc.nobody = x",
                "skip-if-unknown-filter: true",
            ),
            &["LOAD_UNKNOWN_FILTER", "!LOAD_ERR", "enabled 0"],
        ),
        (
            "an unknown field",
            rule("evt.type = open and proc.nobody = x"),
            &["LOAD_ERR_COMPILE_CONDITION", "nonexistent field"],
        ),
        (
            "an unknown item",
            "- something: x\n".into(),
            &["LOAD_UNKNOWN_ITEM", "!LOAD_ERR"],
        ),
        (
            "container.info in an output",
            rule("evt.type = open").replace("output: ", "output: (%container.info) "),
            &["LOAD_DEPRECATED_ITEM", "!%container.info /"],
        ),
        (
            "unknown priority",
            rule("evt.type = open").replace("INFO", "LOUD"),
            &["LOAD_ERR"],
        ),
        (
            "lowercase priority",
            rule("evt.type = open").replace("INFO", "informational"),
            &["/ Informational", "!LOAD_"],
        ),
    ]);
}
