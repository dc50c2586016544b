//! Tests how a rule's event source affects its fields, output and required events.

use super::*;
use crate::event::EventSource;

fn load(condition: &str, source: &str, output: &str, options: &LoadOptions) -> (RuleSet, String) {
    let text = format!(
        "- {{rule: r, desc: d, condition: '{condition}', output: '{output}', priority: INFO, source: {source}}}\n"
    );
    let (rules, report) = RuleSet::load(
        &[RuleFile {
            name: "r.yaml".into(),
            text,
        }],
        options,
    );
    let diagnostics = report.errors().chain(report.warnings());
    let lines = diagnostics
        .map(|diagnostic| format!("{}: {}", diagnostic.code.name(), diagnostic.message))
        .collect::<Vec<_>>()
        .join("\n");
    (rules, lines)
}

#[track_caller]
fn check(condition: &str, source: &str, output: &str, expected: &str) {
    let (_, diagnostics) = load(condition, source, output, &LoadOptions::default());
    match expected {
        "" => assert_eq!(diagnostics, "", "{condition}"),
        expected => assert!(diagnostics.contains(expected), "{condition}: {diagnostics}"),
    }
}

#[test]
fn rejects_fields_from_other_sources() {
    check(
        "ka.verb = get and jevt.value[/stage] = x",
        "k8s_audit",
        "%ka.user.name %evt.time %evt.plugininfo",
        "",
    );
    check("evt.type = open", "syscall", "%proc.name", "");

    // A condition can't use a field from a different source.
    check(
        "ka.verb = get",
        "syscall",
        "x",
        "LOAD_ERR_COMPILE_CONDITION: filter_check called with nonexistent field ka.verb",
    );
    check(
        "proc.name = cat",
        "k8s_audit",
        "x",
        "nonexistent field proc.name",
    );
    check(
        "evt.type = open",
        "k8s_audit",
        "x",
        "nonexistent field evt.type",
    );
    check(
        "tolower(fd.name) = a",
        "k8s_audit",
        "x",
        "nonexistent field fd.name",
    );
    check(
        "ka.verb = val(proc.name)",
        "k8s_audit",
        "x",
        "nonexistent field proc.name",
    );

    // An output can't use a field from a different source.
    check(
        "ka.verb = get",
        "k8s_audit",
        "%container.id",
        "LOAD_ERR_COMPILE_OUTPUT: invalid formatting token container.id",
    );
    check(
        "evt.type = open",
        "syscall",
        "%ka.verb",
        "invalid formatting token ka.verb",
    );
}

#[test]
fn suggested_fields_are_added_only_to_syscall_rules() {
    let output = |condition, source| {
        let (rules, diagnostics) = load(condition, source, "x", &LoadOptions::default());
        assert_eq!(diagnostics, "");
        rules.rules()[0].output.clone()
    };
    assert!(output("evt.type = open", "syscall").contains("%container.id"));
    assert_eq!(output("ka.verb = get", "k8s_audit"), "x");
}

#[test]
fn disabled_source_is_unknown() {
    let options = LoadOptions {
        sources: vec![EventSource::Syscall],
        ..LoadOptions::default()
    };
    let (rules, diagnostics) = load("ka.verb = get", "k8s_audit", "x", &options);
    assert_eq!(
        diagnostics,
        "LOAD_UNKNOWN_SOURCE: Unknown source k8s_audit, skipping"
    );
    assert!(rules.rules().is_empty());
}

#[test]
fn rule_only_requires_events_from_its_source() {
    let (rules, _) = load("ka.verb = get", "k8s_audit", "x", &LoadOptions::default());
    assert_eq!(rules.required_kinds(), EventSource::KubernetesAudit.kinds());
    assert!(rules.literal_paths().is_empty());
    let (rules, _) = load("evt.type != open", "syscall", "x", &LoadOptions::default());
    assert!(
        rules
            .required_kinds()
            .intersection(EventSource::KubernetesAudit.kinds())
            .is_empty()
    );
}

#[test]
fn comparing_audit_field_to_na_is_unsafe() {
    // A missing field has no value and never equals the string `<NA>`, so comparing an audit field
    // to `<NA>` triggers a warning.
    for condition in [
        "ka.verb = <NA>",
        "ka.verb == <NA>",
        "ka.verb != <NA>",
        "ka.verb in (<NA>)",
        "ka.verb in (get, <NA>)",
        "ka.user.groups intersects (<NA>)",
        "ka.uri pmatch (<NA>)",
        "jevt.value[/a] = <NA>",
        "tolower(ka.verb) = <NA>",
        "concat(evt.source, ka.verb) = <NA>",
        "evt.num = 1 and not ka.verb = <NA>",
    ] {
        check(condition, "k8s_audit", "x", "LOAD_UNSAFE_NA_CHECK");
    }

    // These conditions don't compare an audit field to `<NA>`, so they load cleanly.
    for condition in [
        "ka.verb exists",
        "evt.source = <NA>",
        "tolower(evt.source) = <NA>",
        "ka.verb = NA",
    ] {
        check(condition, "k8s_audit", "x", "");
    }

    // An audit field in a transformer's list argument isn't an error.
    let (_, diagnostics) = load(
        r#"join(",", (ka.verb, evt.source)) = <NA>"#,
        "k8s_audit",
        "x",
        &LoadOptions::default(),
    );
    assert!(!diagnostics.contains("LOAD_ERR"), "{diagnostics}");
}

#[test]
fn accepts_supported_plugin_requirements() {
    let text = "- required_plugin_versions:\n  - {name: k8saudit, version: 0.7.0, alternatives: [{name: k8saudit-eks, version: 0.4.0}]}\n  - {name: json, version: 0.7.0}\n";
    let (_, report) = RuleSet::load(
        &[RuleFile {
            name: "r.yaml".into(),
            text: text.into(),
        }],
        &LoadOptions::default(),
    );
    assert!(report.is_ok(), "{report}");
}
