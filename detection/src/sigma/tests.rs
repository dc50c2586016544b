//! End-to-end Sigma tests: rules and events in, alerts out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use expect_test::expect;
use serde_json::{Value, json};
use tiercel_alert::{Alert, Priority};

use crate::engine::tests::context;
use crate::test_data::directory;
use crate::{Engine, FieldMap, LoadOptions, LoadReport, RuleFile, RuleSet};

fn load_with(contents: &[&str], options: LoadOptions) -> (Engine, LoadReport) {
    let file = |(number, text): (usize, &&str)| RuleFile {
        name: format!("{number}.yml"),
        text: (*text).to_owned(),
    };
    let files: Vec<_> = contents.iter().enumerate().map(file).collect();
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            append_output: false,
            ..options
        },
    );
    (Engine::new(rules, context()), report)
}

fn engine(contents: &[&str]) -> Engine {
    let (engine, report) = load_with(contents, LoadOptions::default());
    assert!(report.is_ok() && report.sigma.rejected == 0, "{report}");
    engine
}

fn rule(name: &str, category: &str, detection: &str) -> String {
    let source = format!("logsource: {{product: linux, category: {category}}}");
    format!(
        "title: {name}\nname: {name}\nid: id-{name}\nauthor: Ann\n{source}\ndetection: {detection}\n"
    )
}

/// Returns a `process_creation` rule with a single selection named `s`.
fn process_rule(name: &str, selection: &str) -> String {
    rule(
        name,
        "process_creation",
        &format!("{{s: {{{selection}}}, condition: s}}"),
    )
}

/// Returns the alerts for an event in a Sigma category. Sigma field names in `event` are translated
/// to native names, and other names are passed through unchanged.
fn evaluate(engine: &mut Engine, category: &str, event: &Value) -> Vec<Alert> {
    let kinds = BTreeMap::from([
        ("process_creation", "execve"),
        ("file_event", "openat"),
        ("network_connection", "connect"),
        ("dns_query", "dns_query"),
    ]);
    let mut fields = json!({"evt.type": kinds[category]});
    for (name, value) in event.as_object().unwrap() {
        let native: &[&str] = match name.as_str() {
            "Image" => &["proc.exepath"],
            "ParentImage" => &["proc.pexepath"],
            "CommandLine" => &["proc.commandline"],
            "ParentCommandLine" => &["proc.pcommandline"],
            "CurrentDirectory" => &["proc.directory"],
            "User" => &["user.name"],
            "LogonId" => &["user.loginuid"],
            "ProcessId" => &["proc.pid"],
            "ParentProcessId" => &["proc.ppid"],
            "TargetFilename" => &["fs.path.written"],
            "DestinationIp" => &["fd.sip", "fd.snet"],
            "DestinationPort" => &["fd.sport"],
            "DestinationHostname" => &["fd.sip.name"],
            // `Initiated` needs no field: it is true for every `connect`.
            "Initiated" => &[],
            other => &[other],
        };
        native.iter().for_each(|name| fields[name] = value.clone());
    }
    let mut alerts = Vec::new();
    engine.evaluate_fields(&FieldMap::parse(&fields.to_string()).unwrap(), &mut alerts);
    alerts
}

fn fired_rules(engine: &mut Engine, event: &Value) -> Vec<String> {
    evaluate(engine, "process_creation", event)
        .iter()
        .map(|alert| alert.rule.to_string())
        .collect()
}

#[test]
fn only_sha256_hashes_are_matched() {
    let hash = "ab".repeat(32);
    let upper = hash.to_uppercase();
    for selection in [
        format!("Hashes|contains: ['MD5=0123', 'SHA256={upper}']"),
        format!("sha256: {upper}"),
    ] {
        check(&selection, "proc.exe.sha256", &[&hash], &[&"cd".repeat(32)]);
    }

    let only_md5 = process_rule("r", "Hashes|contains: 'MD5=0123'");
    let (_, report) = load_with(&[&only_md5], LoadOptions::default());
    assert!(
        report
            .to_string()
            .contains("none of the hashes are SHA-256"),
        "{report}"
    );
}

#[test]
fn hostnames_match_in_queries_and_connections() {
    for (category, field, native_field) in [
        ("dns_query", "QueryName", "dns.name"),
        ("network_connection", "DestinationHostname", "fd.sip.name"),
    ] {
        let detection = format!("{{s: {{{field}|endswith: .Evil.test}}, condition: s}}");
        let mut engine = engine(&[&rule("r", category, &detection)]);
        for (name, expected_alerts) in [("a.evil.test", 1), ("a.good.test", 0)] {
            let event = json!({native_field: name, "DestinationPort": 443});
            assert_eq!(
                evaluate(&mut engine, category, &event).len(),
                expected_alerts,
                "{field}"
            );
        }
    }
}

#[track_caller]
fn check(selection: &str, field: &str, matching: &[&str], non_matching: &[&str]) {
    let mut engine = engine(&[&process_rule("r", selection)]);
    let mut matches =
        |value: &&&str| !fired_rules(&mut engine, &json!({field: value, "User": "ann"})).is_empty();
    assert_eq!(
        matching
            .iter()
            .chain(non_matching)
            .filter(&mut matches)
            .copied()
            .collect::<Vec<_>>(),
        matching,
        "{selection}"
    );
}

#[test]
fn strings_ignore_case_and_support_wildcards() {
    // Sigma is case-insensitive unless the modifier is `cased` or `re`.
    let check = |selection, matching, non_matching| {
        check(
            &format!("CommandLine{selection}"),
            "CommandLine",
            matching,
            non_matching,
        )
    };
    check(": 'Ls -l'", &["ls -L"], &["ls -la", ""]);
    check("|cased: 'Ls'", &["Ls"], &["ls"]);
    check(": ''", &[""], &["a"]);
    check(": '*'", &["", "a"], &[]);
    check(": 'a*c?'", &["acd", "A/\nCé"], &["ac", "xacd", "acde"]);

    // In Sigma, `\*` is a literal asterisk, `\\` is one backslash, and any other backslash is
    // literal.
    check(
        r"|contains: 'a\*\\\b.['",
        &[r"xa*\\b.[x"],
        &[r"ax\\b.[", r"a*\b.["],
    );
    check(
        r#"|endswith: ['\\', '"', "'"]"#,
        &["a\\", "a\"", "a'"],
        &["\\a"],
    );
    check("|startswith: 'a*b'", &["axbx"], &["xab"]);
    check("|contains|all: [a, 'b c']", &["b c a"], &["a b"]);
    check(r"|re: '\s-(?:a|b)$'", &["ls -a"], &["ls -A", "ls -a\nx"]);
    check("|re|i|m|s: '^a.b$'", &["x\nA\nB\ny"], &["xa b"]);

    // `neq` requires the field to differ from every value. With `fieldref`, the value names another
    // field.
    check("|neq: [a, b]", &["c"], &["a", "B"]);
    check("|fieldref: User", &["ANN"], &["User"]);
    check("|fieldref|endswith: User", &["su ann"], &["ann x"]);
}

#[test]
fn matches_numbers_and_missing_fields() {
    check("LogonId: [0, 7]", "LogonId", &["7"], &["70"]);
    check(
        "LogonId|gte: 1000, LogonId|lt: 1002",
        "LogonId",
        &["1000", "1001"],
        &["999", "1002"],
    );
    check("LogonId|startswith: 10", "LogonId", &["1000"], &["110"]);
    check("ParentImage: null", "Image", &["a"], &[]);
    check("ParentImage: [null, a]", "ParentImage", &["a"], &["b"]);
    check("ParentImage|exists: true", "Image", &[], &["a"]);
    check("ParentImage|neq: a", "Image", &[], &["b"]);
}

#[test]
fn regex_with_long_class_repetition_loads() {
    check(
        r"CommandLine|re: '\w{30}'",
        "CommandLine",
        &[&"a".repeat(30)],
        &[&"a".repeat(29)],
    );
}

#[test]
fn duplicate_titles_and_names_do_not_overwrite_rules() {
    // Rules with the same title and no ID get numbered names.
    let rule = process_rule("a", "User: ann").replace("id: id-a\n", "");
    let mut engine = engine(&[&rule, &rule, &rule]);
    assert_eq!(
        fired_rules(&mut engine, &json!({"User": "ann"})),
        ["a", "a (2)", "a (3)"]
    );

    // In the first case, both files define a rule named `a`, so the correlation's reference to it
    // is ambiguous. The second case has an unrelated error: `group_by` should be `group-by`.
    let count = "type: event_count, rules: [a], timespan: 1m, condition: {gte: 2}";
    for (files, expected) in [
        (
            [rule, correlation_file(count)],
            "multiple Sigma rules have this name",
        ),
        (
            [
                process_rule("x", "User: ann"),
                correlation_file(&format!("{count}, group_by: [User]")),
            ],
            "Unknown key 'group_by'.",
        ),
    ] {
        let (_, report) = load_with(&[&files[0], &files[1]], LoadOptions::default());
        assert_eq!(
            Vec::from_iter(report.errors().map(|error| &error.message)),
            [expected]
        );
    }
}

#[test]
fn override_enables_correlated_rule() {
    let count =
        correlation_file("type: event_count, rules: [a], timespan: 1m, condition: {gte: 2}");
    let enabled = |override_file| {
        Vec::from_iter(
            engine(&[&count, override_file])
                .rules()
                .rules()
                .iter()
                .filter(|rule| rule.enabled)
                .map(|rule| rule.name.to_string()),
        )
    };
    assert!(
        !enabled("- {rule: a, priority: ERROR, override: {priority: replace}}")
            .contains(&"a".to_owned())
    );
    assert!(
        enabled("- {rule: a, enabled: true, override: {enabled: replace}}")
            .contains(&"a".to_owned())
    );
}

#[test]
fn override_can_change_window_but_not_chain_correlations() {
    let count =
        correlation_file("type: event_count, rules: [a], timespan: 1m, condition: {gte: 2}");
    let engine = engine(&[
        &count,
        "- {correlation: together, within: 5m, override: {within: replace}}",
    ]);
    assert!(
        engine.rules().rules()[0]
            .condition
            .starts_with("within 5m\n")
    );
    let replacement = "- {correlation: a, desc: d, output: o, priority: INFO, within: 1m, by: [],
        steps: [{condition: evt.type = execve, count: 2}]}";
    let (_, report) = load_with(&[&count, replacement], LoadOptions::default());
    assert_eq!(
        Vec::from_iter(report.errors().map(|error| &error.message)),
        ["correlations cannot be chained"]
    );
}

#[test]
fn long_image_name_matches_truncated_process_name() {
    check(
        "Image|endswith: /update-ca-certificates",
        "proc.name",
        &["update-ca-certi"],
        &["update-ca"],
    );
}

#[test]
fn image_matches_process_name_unless_negated() {
    let detection = "{sh: {Image|endswith: /sh}, all: {User: ann}, condition: [sh and not all, all and not sh]}";
    let mut engine = engine(&[&rule("r", "process_creation", detection)]);
    let mut matches = |user, path| {
        fired_rules(
            &mut engine,
            &json!({"User": user, "Image": path, "proc.name": "sh"}),
        )
        .len()
    };
    assert_eq!(
        [
            matches("bob", "/usr/bin/dash"),
            matches("ann", "/tmp/x"),
            matches("ann", "/bin/sh")
        ],
        [1, 1, 0]
    );
}

#[test]
fn conditions_support_quantifiers_and_precedence() {
    let matching = |condition: &str| {
        let selections = "s1: {CommandLine|contains: a}, s2: [{CommandLine|contains: b}], _x: {CommandLine|contains: c}";
        let mut engine = engine(&[&rule(
            "r",
            "process_creation",
            &format!("{{{selections}, condition: '{condition}'}}"),
        )]);
        let all = ["a", "b", "c", "ab", "bc"].into_iter();
        all.filter(|line| !fired_rules(&mut engine, &json!({"CommandLine": line})).is_empty())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(matching("all of them"), "ab");
    assert_eq!(matching("not 1 of s*"), "c");
    assert_eq!(matching("s1 or s2 and _x"), "a ab bc");
    assert_eq!(matching("(s1 or s2)and not not _x"), "bc");
}

#[test]
fn negated_address_filter_does_not_match_unix_sockets() {
    let detection = "{s: {Initiated: 'true'}, f: {DestinationIp|cidr: [127.0.0.0/8, '::1/128']}, condition: s and not f}";
    let mut engine = engine(&[&rule("r", "network_connection", detection)]);
    let events = [
        json!({"DestinationIp": "192.0.2.1"}),
        json!({"DestinationIp": "::1"}),
        json!({"fd.name": "/run/nscd"}),
    ];
    assert_eq!(
        events.map(|event| evaluate(&mut engine, "network_connection", &event).len()),
        [1, 0, 0]
    );
}

#[test]
fn alert_credits_author_despite_overrides() {
    let sigma = process_rule("100% sure", "CommandLine: shells x")
        + "level: high\ntags: [attack.t1059.004, attack.defense-evasion]";
    let before = "- {list: shells, items: [sh]}\n- {rule: first, desc: d, condition: evt.type = execve, output: o, priority: INFO}";
    let after = "- {rule: 100% sure, output: mine, exceptions: [{name: e, fields: user.name, values: [shells]}],
        override: {output: replace, exceptions: append}}";
    let mut engine = engine(&[before, &sigma, after]);
    assert_eq!(
        fired_rules(
            &mut engine,
            &json!({"CommandLine": "shells x", "User": "sh"})
        ),
        ["first"]
    );
    let alerts = evaluate(
        &mut engine,
        "process_creation",
        &json!({"CommandLine": "shells x"}),
    );
    expect![[r#"{"hostname":"vm","output":"00:00:00.000000000: Error mine author=Ann","output_fields":{"evt.time":0,"sigma.author":"Ann","sigma.id":"id-100% sure"},"priority":"Error","rule":"100% sure","source":"syscall","tags":["T1059.004","mitre_defense_evasion","sigma"],"time":"1970-01-01T00:00:00.000000000Z"}"#]].assert_eq(&alerts[1].to_falco_json());
}

#[test]
fn report_accounts_for_every_rule() {
    let low = |name| process_rule(name, "User: a") + "level: low\n";

    // Both rules titled `same` load, the second with its ID appended to its name. The first still
    // loads after an override lowers its priority, because its Sigma level is unchanged. `raised`
    // loads because the last file raises its priority. `low` is below the minimum level, `audit`
    // and `windows` have unsupported log sources, and `company` uses an unsupported field.
    let files = [
        &process_rule("same", "User: a"),
        &process_rule("same", "User: a").replace("id-same", "other"),
        &low("low"),
        &low("raised"),
        &process_rule("audit", "User: a").replace("category: process_creation", "service: auditd"),
        &process_rule("windows", "User: a").replace("linux", "windows"),
        &process_rule("company", "Company: a"),
        "- {rule: raised, priority: ERROR, override: {priority: replace}}\n- {rule: same, priority: INFO, override: {priority: replace}}",
    ];
    let (mut engine, report) = load_with(
        &files,
        LoadOptions {
            minimum_sigma_level: Priority::Warning,
            ..LoadOptions::default()
        },
    );
    assert!(
        report.is_ok(),
        "an unsupported rule must not prevent reloads"
    );
    assert_eq!(
        fired_rules(&mut engine, &json!({"User": "a"})),
        ["same", "same (other)", "raised"]
    );
    expect![[r#"
        6.yml: Ok, with warnings
        1 Warnings:
        In rules content: (6.yml:1:1)
          In rule 'company': (6.yml:6:17)
        ------
        detection: {s: {Company: a}, condition: s}
                        ^
        ------
        LOAD_UNKNOWN_FILTER (Unknown field or event-type in condition or output): unsupported field 'Company'
        hint: supported: Image, ParentImage, CommandLine, ParentCommandLine, CurrentDirectory, User, LogonId, ProcessId, ParentProcessId, ProcessGuid, ParentProcessGuid, Hashes, sha256
        7.yml: Ok
        Sigma: 3 loaded, 1 rejected, 1 below the minimum level, 2 skipped due to unsupported log sources (auditd 1, windows 1)
        3 rules loaded, 3 enabled"#]].assert_eq(&report.to_string());
}

fn correlation_file(keys: &str) -> String {
    let rules =
        ["a", "b", "c"].map(|letter| process_rule(letter, &format!("CommandLine: {letter}")));
    format!(
        "title: together\nauthor: Bob\ncorrelation: {{{keys}}}\n---\n{}",
        rules.join("---\n")
    )
}

#[test]
fn correlated_rules_only_alert_with_generate() {
    let keys = "type: temporal_ordered, rules: [a, id-b], timespan: 1m, group-by: [p],
        aliases: {p: {a: ProcessId, id-b: ParentProcessId}}";
    for (generate, expected) in [(false, "together"), (true, "a b together")] {
        let mut engine = engine(&[&correlation_file(&format!("{keys}, generate: {generate}"))]);
        let events = [
            json!({"CommandLine": "a", "ProcessId": 7}),
            json!({"CommandLine": "b", "ParentProcessId": 7}),
        ];
        let alerts = events
            .map(|event| evaluate(&mut engine, "process_creation", &event))
            .concat();
        assert_eq!(
            alerts
                .iter()
                .map(|alert| &*alert.rule)
                .collect::<Vec<_>>()
                .join(" "),
            expected
        );
        assert!(alerts.last().unwrap().output.ends_with(" author=Ann, Bob"));
    }
}

#[test]
fn errors_include_position_and_hint() {
    // Each entry contains one error and is loaded as a separate file.
    let selections = [
        "Imag: a",
        "TargetFilename: a",
        "Company: a",
        "Image|contain: a",
        "Image|base64: a",
        "Image|contains|re: a",
        "Image|i: a",
        "Image|re: '(?=a)'",
        "Image|cidr: 10.0.0.0/8",
        "Image|gt: 1",
        "LogonId: [1, x]",
        "Image: []",
        "Image|contains: null",
    ];
    let detections = [
        "{s: [keyword], condition: s}",
        "{s: {User: a}}",
        "{s: {User: a}, condition: s and t}",
        "{s: {User: a}, condition: (s}",
        "{s: {User: a}, condition: s AND s}",
        "{s: {User: a}, condition: s | count() > 5}",
        "{s: {User: a}, condition: all of t*}",
    ];
    let correlations = [
        "type: value_sum, rules: [a], timespan: 1m",
        "type: temporal, rules: [a, x], timespan: 1m",
        "type: temporal, rules: [a], timespan: 1m",
        "type: temporal, rules: [a, b], timespan: 2d",
        "type: event_count, rules: [a], timespan: 1m, condition: {lt: 5}",
        "type: event_count, rules: [a], timespan: 1m, condition: {gte: 2, lte: 5}",
        "type: value_count, rules: [a], timespan: 1m, condition: {gte: 5}",
        "type: temporal, rules: [a, b], timespan: 1m, group-by: [Usr]",
    ];
    let files = selections
        .map(|selection| process_rule("r", selection))
        .into_iter()
        .chain(detections.map(|detection| rule("r", "process_creation", detection)));
    let files = files
        .chain(correlations.map(correlation_file))
        .chain(["title: f\nfilter: {rules: [a]}".to_owned()]);

    // Formats one snapshot line per file. Some valid but unsupported features produce only a
    // warning, so that they don't block reloading the other rules.
    let describe = |text: String| {
        let (_, report) = load_with(&[&text], LoadOptions::default());
        assert_eq!(report.sigma.rejected, 1, "{text}");
        let diagnostic = report.errors().chain(report.warnings()).next().unwrap();
        let offset = diagnostic.locations.last().unwrap().position.offset;
        let excerpt: String = text.get(offset..).unwrap().chars().take(10).collect();
        let hint: String = diagnostic
            .hint
            .as_deref()
            .unwrap_or("-")
            .chars()
            .take(60)
            .collect();
        let kind = if report.is_ok() { "warning" } else { "error" };
        format!(
            "{kind} at {} | {} | {hint}",
            excerpt.trim_end(),
            diagnostic.message
        )
        .replace('\n', " ")
            + "\n"
    };
    expect![[r#"
        error at Imag: a}, | unknown field 'Imag' | did you mean 'Image'?
        error at TargetFile | unknown field 'TargetFilename' | did you mean 'ParentImage'?
        warning at Company: a | unsupported field 'Company' | supported: Image, ParentImage, CommandLine, ParentCommandLin
        error at Image|cont | unknown modifier 'contain' | did you mean 'contains'?
        warning at Image|base | unsupported modifier 'base64' | supported: contains, startswith, endswith, re, cidr, exists,
        error at Image|cont | modifier 're' is not valid in this combination | use one comparison per field; i, m and s only apply to re
        error at Image|i: a | modifier 'i' is not valid in this combination | use one comparison per field; i, m and s only apply to re
        warning at '(?=a)'}, | invalid regex: regex parse error:     (?=a)     ^^^ error: look-around, including look-ahead and look-behind, is not supported | Image|re maps to proc.exepath
        error at 10.0.0.0/8 | expected an IP address field for cidr | check the field's type and modifiers
        error at 1}, condit | expected a numeric field for this comparison | check the field's type and modifiers
        error at x]}, condi | 'x' is not a decimal number | LogonId maps to user.loginuid
        error at []}, condi | the list is empty | remove it, or add a value
        error at null}, con | expected a string or a number | check the field's type and modifiers
        warning at keyword], | expected a map of fields to values | keyword searches only apply to text logs; specify a field
        error at {s: {User: | 'detection' is missing 'condition' | add a condition, such as 'condition: selection'
        error at t} | expected a selection, found 't' | available selections: s
        error at (s} | expected ')' | check for an unclosed parenthesis
        error at AND s} | expected 'and' or 'or', found 'AND' | keywords must be lowercase
        error at | count() | aggregations in conditions are obsolete | use a correlation rule instead
        error at t*} | expected a selection, found 't*' | available selections: s
        error at value_sum, | unsupported type 'value_sum' | supported: event_count, value_count, temporal, temporal_orde
        error at x], timesp | no Sigma rule has this 'name' or 'id' | load the file that defines the rule
        error at [a], times | wrong number of rules | temporal correlations need 2 to 8 rules; other types need at
        error at 2d} --- ti | the time window must be between 10ms and 24h | the window is the maximum time between the first and last ev
        error at {lt: 5}} - | expected 'gt' or 'gte' with a threshold of 1 to 1000 events | alerting when a count falls below a threshold is not support
        error at {gte: 2, l | expected 'gt' or 'gte' with a threshold of 1 to 1000 events | alerting when a count falls below a threshold is not support
        error at {gte: 5}} | Item has no mapping for key 'field' | -
        error at Usr]} --- | unknown field 'Usr' | did you mean 'User'?
        error at {rules: [a | Sigma filters are not supported | add 'exceptions' with an override
    "#]].assert_eq(&files.map(describe).collect::<String>());
}

fn read_rules_recursively(directory: &Path) -> Vec<String> {
    let paths: BTreeSet<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    let files = paths.into_iter().flat_map(|path| match path.extension() {
        _ if path.is_dir() => read_rules_recursively(&path),
        Some(extension) if extension == "yml" => vec![std::fs::read_to_string(&path).unwrap()],
        _ => Vec::new(),
    });
    files.collect()
}

#[test]
#[ignore = "needs private data"]
fn sigmahq_results_match_pysigma() {
    // Requires the public SigmaHQ rules and recorded results from pySigma, the reference
    // implementation.
    let Some(directory) = directory("correlation") else {
        return;
    };
    let files = read_rules_recursively(&directory.join("sigmahq"));
    let (mut engine, report) = load_with(
        &files.iter().map(String::as_str).collect::<Vec<_>>(),
        LoadOptions::default(),
    );

    let skipped: usize = report.sigma.other_sources.values().sum();
    assert_eq!(
        (
            report.sigma.loaded,
            skipped,
            report.sigma.rejected,
            report.is_ok()
        ),
        (167, 81, 0, true),
        "{report}"
    );

    // Each line holds an event and the IDs of the rules that pySigma matched.
    let cases = std::fs::read_to_string(directory.join("sigma-events.jsonl")).unwrap();
    let mut match_count = 0;
    for line in cases.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let alerts = evaluate(
            &mut engine,
            case["category"].as_str().unwrap(),
            &case["event"],
        );
        let matched_ids: BTreeSet<_> = alerts
            .iter()
            .map(|alert| alert.field("sigma.id").unwrap().to_string())
            .collect();
        assert_eq!(
            matched_ids,
            serde_json::from_value(case["matches"].clone()).unwrap(),
            "{line}"
        );

        // Every alert credits the rule's author.
        assert!(
            alerts
                .iter()
                .all(|alert| alert.output.contains(" author=") && !alert.output.ends_with("<NA>"))
        );
        match_count += alerts.len();
    }

    // Guard against a truncated test data file.
    assert_eq!((cases.lines().count(), match_count), (2_083, 1_738));
}

#[test]
#[ignore = "needs private data"]
fn first_correlation_alerts_match_pysigma() {
    // Requires recorded results from pySigma, the reference implementation.
    let Some(directory) = directory("correlation") else {
        return;
    };

    // Each line holds a correlation and a sequence of events. `n` is the threshold for a count
    // correlation, or the number of rules for a temporal one. `first` maps each PID to the time of
    // its first pySigma alert, in seconds.
    let cases = std::fs::read_to_string(directory.join("sigma-correlations.jsonl")).unwrap();
    for line in cases.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let (kind, n) = (case["type"].as_str().unwrap(), &case["n"]);
        let rest = match kind {
            "event_count" => format!("rules: [a], condition: {{gte: {n}}}"),
            "value_count" => format!("rules: [a], condition: {{gte: {n}, field: ParentProcessId}}"),
            _ => format!("rules: [a, b{}]", if n == 3 { ", c" } else { "" }),
        };
        let mut engine = engine(&[&correlation_file(&format!(
            "type: {kind}, group-by: [ProcessId], timespan: {}s, {rest}",
            case["within"]
        ))]);

        // Each event is `[seconds, command line, PID, parent PID]`.
        let mut first_alert_times = BTreeMap::new();
        for event in case["events"].as_array().unwrap() {
            let time = event[0].as_u64().unwrap() * 1_000_000_000;
            let fields = json!({"evt.rawtime": time, "CommandLine": event[1], "ProcessId": event[2], "ParentProcessId": event[3]});
            if fired_rules(&mut engine, &fields).contains(&"together".to_owned()) {
                first_alert_times
                    .entry(event[2].to_string())
                    .or_insert(event[0].clone());
            }
        }
        assert_eq!(json!(first_alert_times), case["first"], "{line}");
    }
    assert_eq!(cases.lines().count(), 300);
}
