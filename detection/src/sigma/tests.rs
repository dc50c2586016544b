//! Sigma files and events with Sigma's names in, alerts out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use expect_test::expect;
use serde_json::{Value, json};
use tiercel_alert::{Alert, Priority};

use crate::engine::tests::context;
use crate::test_data::directory;
use crate::{Engine, FieldMap, LoadOptions, LoadReport, RuleFile, RuleSet};

fn load_with(texts: &[&str], options: LoadOptions) -> (Engine, LoadReport) {
    let file = |(number, text): (usize, &&str)| RuleFile {
        name: format!("{number}.yml"),
        text: (*text).to_owned(),
    };
    let files: Vec<_> = texts.iter().enumerate().map(file).collect();
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            append_output: false,
            ..options
        },
    );
    (Engine::new(rules, context()), report)
}

fn engine(texts: &[&str]) -> Engine {
    let (engine, report) = load_with(texts, LoadOptions::default());
    assert!(report.is_ok() && report.sigma.rejected == 0, "{report}");
    engine
}

fn rule(name: &str, category: &str, detection: &str) -> String {
    let source = format!("logsource: {{product: linux, category: {category}}}");
    format!(
        "title: {name}\nname: {name}\nid: id-{name}\nauthor: Ann\n{source}\ndetection: {detection}\n"
    )
}

/// A rule with the one selection `s`.
fn selecting(name: &str, selection: &str) -> String {
    rule(
        name,
        "process_creation",
        &format!("{{s: {{{selection}}}, condition: s}}"),
    )
}

/// Returns the alerts for an event of a Sigma category. Sigma's field names in `event` are
/// translated to those of Tiercel, and any other name is used as it is.
fn evaluate(engine: &mut Engine, category: &str, event: &Value) -> Vec<Alert> {
    let kinds = BTreeMap::from([
        ("process_creation", "execve"),
        ("file_event", "openat"),
        ("network_connection", "connect"),
        ("dns_query", "dns_query"),
    ]);
    let mut fields = json!({"evt.type": kinds[category]});
    for (name, value) in event.as_object().unwrap() {
        let ours: &[&str] = match name.as_str() {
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
            ours => &[ours],
        };
        ours.iter().for_each(|name| fields[name] = value.clone());
    }
    let mut alerts = Vec::new();
    engine.evaluate_fields(&FieldMap::parse(&fields.to_string()).unwrap(), &mut alerts);
    alerts
}

fn names(engine: &mut Engine, event: &Value) -> Vec<String> {
    evaluate(engine, "process_creation", event)
        .iter()
        .map(|alert| alert.rule.to_string())
        .collect()
}

#[test]
fn hashes_are_compared_by_their_sha256() {
    let digits = "ab".repeat(32);
    let upper = digits.to_uppercase();
    for selection in [
        format!("Hashes|contains: ['MD5=0123', 'SHA256={upper}']"),
        format!("sha256: {upper}"),
    ] {
        check(
            &selection,
            "proc.exe.sha256",
            &[&digits],
            &[&"cd".repeat(32)],
        );
    }

    let only_md5 = selecting("r", "Hashes|contains: 'MD5=0123'");
    let (_, report) = load_with(&[&only_md5], LoadOptions::default());
    assert!(
        report.to_string().contains("no hash is a SHA-256"),
        "{report}"
    );
}

#[test]
fn names_match_in_queries_and_connections() {
    for (category, field, ours) in [
        ("dns_query", "QueryName", "dns.name"),
        ("network_connection", "DestinationHostname", "fd.sip.name"),
    ] {
        let detection = format!("{{s: {{{field}|endswith: .Evil.test}}, condition: s}}");
        let mut engine = engine(&[&rule("r", category, &detection)]);
        for (name, alerts) in [("a.evil.test", 1), ("a.good.test", 0)] {
            let event = json!({ours: name, "DestinationPort": 443});
            assert_eq!(
                evaluate(&mut engine, category, &event).len(),
                alerts,
                "{field}"
            );
        }
    }
}

#[track_caller]
fn check(selection: &str, field: &str, matching: &[&str], others: &[&str]) {
    let mut engine = engine(&[&selecting("r", selection)]);
    let mut matches =
        |value: &&&str| !names(&mut engine, &json!({field: value, "User": "ann"})).is_empty();
    assert_eq!(
        matching
            .iter()
            .chain(others)
            .filter(&mut matches)
            .copied()
            .collect::<Vec<_>>(),
        matching,
        "{selection}"
    );
}

#[test]
fn texts_ignore_case_and_have_wildcards() {
    // Each case has the modifiers and the value of a selection on `CommandLine`, then command lines
    // that match, and then command lines that do not. The `User` of each event is "ann". Sigma
    // ignores case unless the modifier is `cased` or `re`. `*` and `?` are wildcards, and `i`, `m`
    // and `s` are flags of a regular expression.
    let check = |selection, matching, others| {
        check(
            &format!("CommandLine{selection}"),
            "CommandLine",
            matching,
            others,
        )
    };
    check(": 'Ls -l'", &["ls -L"], &["ls -la", ""]);
    check("|cased: 'Ls'", &["Ls"], &["ls"]);
    check(": ''", &[""], &["a"]);
    check(": '*'", &["", "a"], &[]);
    check(": 'a*c?'", &["acd", "A/\nCé"], &["ac", "xacd", "acde"]);

    // In Sigma, `\*` is a star, `\\` is one backslash, and any other backslash stands for itself.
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

    // `neq` means that the field differs from all values. With `fieldref`, the value names another
    // field.
    check("|neq: [a, b]", &["c"], &["a", "B"]);
    check("|fieldref: User", &["ANN"], &["User"]);
    check("|fieldref|endswith: User", &["su ann"], &["ann x"]);
}

#[test]
fn numbers_and_absent_fields() {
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
fn long_repetitions_of_classes_load() {
    check(
        r"CommandLine|re: '\w{30}'",
        "CommandLine",
        &[&"a".repeat(30)],
        &[&"a".repeat(29)],
    );
}

#[test]
fn no_rule_is_lost_to_another_with_its_title_or_name() {
    // `selecting` returns a Sigma rule with this title and selection, and `names` returns the rules
    // that fire for an event. Three rules with the same title and no ID all fire, under numbered
    // names.
    let rule = selecting("a", "User: ann").replace("id: id-a\n", "");
    let mut engine = engine(&[&rule, &rule, &rule]);
    assert_eq!(
        names(&mut engine, &json!({"User": "ann"})),
        ["a", "a (2)", "a (3)"]
    );

    // `correlation` returns a file with a correlation that has these keys, and with its own rule
    // named `a`. A second rule with that name makes the reference ambiguous, which is an error. So
    // is the key `group_by`, which Sigma spells `group-by`.
    let count = "type: event_count, rules: [a], timespan: 1m, condition: {gte: 2}";
    for (texts, expected) in [
        (
            [rule, correlation(count)],
            "several Sigma rules have this name",
        ),
        (
            [
                selecting("x", "User: ann"),
                correlation(&format!("{count}, group_by: [User]")),
            ],
            "Unknown key 'group_by'.",
        ),
    ] {
        let (_, report) = load_with(&[&texts[0], &texts[1]], LoadOptions::default());
        assert_eq!(
            Vec::from_iter(report.errors().map(|error| &error.message)),
            [expected]
        );
    }
}

#[test]
fn override_lets_a_rule_of_a_correlation_alert_on_its_own() {
    let count = correlation("type: event_count, rules: [a], timespan: 1m, condition: {gte: 2}");
    let enabled = |later| {
        Vec::from_iter(
            engine(&[&count, later])
                .rules()
                .rules()
                .iter()
                .filter(|it| it.enabled)
                .map(|it| it.name.to_string()),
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
fn later_file_changes_the_time_of_a_correlation_but_cannot_chain_it() {
    let count = correlation("type: event_count, rules: [a], timespan: 1m, condition: {gte: 2}");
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
fn long_name_of_a_script_is_cut_as_by_the_kernel() {
    check(
        "Image|endswith: /update-ca-certificates",
        "proc.name",
        &["update-ca-certi"],
        &["update-ca"],
    );
}

#[test]
fn name_stands_for_the_image_but_exempts_from_nothing() {
    let detection = "{sh: {Image|endswith: /sh}, all: {User: ann}, condition: [sh and not all, all and not sh]}";
    let mut engine = engine(&[&rule("r", "process_creation", detection)]);
    let mut matches = |user, path| {
        names(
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
fn conditions_have_quantifiers_and_precedence() {
    let matching = |condition: &str| {
        let selections = "s1: {CommandLine|contains: a}, s2: [{CommandLine|contains: b}], _x: {CommandLine|contains: c}";
        let mut engine = engine(&[&rule(
            "r",
            "process_creation",
            &format!("{{{selections}, condition: '{condition}'}}"),
        )]);
        let all = ["a", "b", "c", "ab", "bc"].into_iter();
        all.filter(|line| !names(&mut engine, &json!({"CommandLine": line})).is_empty())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(matching("all of them"), "ab");
    assert_eq!(matching("not 1 of s*"), "c");
    assert_eq!(matching("s1 or s2 and _x"), "a ab bc");
    assert_eq!(matching("(s1 or s2)and not not _x"), "bc");
}

#[test]
fn filter_of_addresses_does_not_let_unix_sockets_match() {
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
fn alert_names_the_author_whatever_overrides_say() {
    let sigma = selecting("100% sure", "CommandLine: shells x")
        + "level: high\ntags: [attack.t1059.004, attack.defense-evasion]";
    let before = "- {list: shells, items: [sh]}\n- {rule: first, desc: d, condition: evt.type = execve, output: o, priority: INFO}";
    let after = "- {rule: 100% sure, output: mine, exceptions: [{name: e, fields: user.name, values: [shells]}],
        override: {output: replace, exceptions: append}}";
    let mut engine = engine(&[before, &sigma, after]);
    assert_eq!(
        names(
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
fn report_says_what_has_become_of_each_rule() {
    // `selecting` returns a Sigma rule with this title and selection, and with the ID `id-TITLE`.
    let low = |name| selecting(name, "User: a") + "level: low\n";

    // Each text is a file, named by its index. Both rules `same` are loaded, and so is `raised`,
    // whose priority the last file raises. `low` is below the minimum level, `audit` and `windows`
    // have other log sources, and `company` is rejected for its field. The second `same` gets its ID
    // added to its name. The override lowers the priority of the first `same`, but not its level.
    let texts = [
        &selecting("same", "User: a"),
        &selecting("same", "User: a").replace("id-same", "other"),
        &low("low"),
        &low("raised"),
        &selecting("audit", "User: a").replace("category: process_creation", "service: auditd"),
        &selecting("windows", "User: a").replace("linux", "windows"),
        &selecting("company", "Company: a"),
        "- {rule: raised, priority: ERROR, override: {priority: replace}}\n- {rule: same, priority: INFO, override: {priority: replace}}",
    ];
    let (mut engine, report) = load_with(
        &texts,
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
        names(&mut engine, &json!({"User": "a"})),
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
        Sigma: 3 loaded, 1 rejected, 1 below the minimum level, 2 skipped for their log source (auditd 1, windows 1)
        3 rules loaded, 3 enabled"#]].assert_eq(&report.to_string());
}

fn correlation(keys: &str) -> String {
    let rules = ["a", "b", "c"].map(|letter| selecting(letter, &format!("CommandLine: {letter}")));
    format!(
        "title: together\nauthor: Bob\ncorrelation: {{{keys}}}\n---\n{}",
        rules.join("---\n")
    )
}

#[test]
fn rules_of_a_correlation_are_quiet_unless_it_generates_them() {
    let keys = "type: temporal_ordered, rules: [a, id-b], timespan: 1m, group-by: [p],
        aliases: {p: {a: ProcessId, id-b: ParentProcessId}}";
    for (generate, expected) in [(false, "together"), (true, "a b together")] {
        let mut engine = engine(&[&correlation(&format!("{keys}, generate: {generate}"))]);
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
fn mistakes_have_a_position_and_a_hint() {
    // Each entry of these three lists has one mistake, and is loaded as a file of its own.
    // `selecting` and `rule` wrap a selection or a detection in a rule for `process_creation`.
    // `correlation` wraps the keys of a correlation, and adds the rules `a`, `b` and `c`.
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
    let texts = selections
        .map(|it| selecting("r", it))
        .into_iter()
        .chain(detections.map(|it| rule("r", "process_creation", it)));
    let texts = texts
        .chain(correlations.map(correlation))
        .chain(["title: f\nfilter: {rules: [a]}".to_owned()]);

    // The snapshot has one line per file, in the same order: the severity, the first 10 characters
    // at the reported position, the message, and the start of the hint. A feature that is valid but
    // unsupported may be only a warning, so that it does not prevent a reload of the other rules.
    let describe = |text: String| {
        let (_, report) = load_with(&[&text], LoadOptions::default());
        assert_eq!(report.sigma.rejected, 1, "{text}");
        let found = report.errors().chain(report.warnings()).next().unwrap();
        let at: String = text[found.locations.last().unwrap().position.offset..]
            .chars()
            .take(10)
            .collect();
        let hint: String = found
            .hint
            .as_deref()
            .unwrap_or("-")
            .chars()
            .take(60)
            .collect();
        let kind = if report.is_ok() { "warning" } else { "error" };
        format!("{kind} at {} | {} | {hint}", at.trim_end(), found.message).replace('\n', " ")
            + "\n"
    };
    expect![[r#"
        error at Imag: a}, | unknown field 'Imag' | did you mean 'Image'?
        error at TargetFile | unknown field 'TargetFilename' | did you mean 'ParentImage'?
        warning at Company: a | unsupported field 'Company' | supported: Image, ParentImage, CommandLine, ParentCommandLin
        error at Image|cont | unknown modifier 'contain' | did you mean 'contains'?
        warning at Image|base | unsupported modifier 'base64' | supported: contains, startswith, endswith, re, cidr, exists,
        error at Image|cont | modifier 're' does not fit the others | a field has one comparison, and i, m and s belong to re
        error at Image|i: a | modifier 'i' does not fit the others | a field has one comparison, and i, m and s belong to re
        warning at '(?=a)'}, | invalid regex: regex parse error:     (?=a)     ^^^ error: look-around, including look-ahead and look-behind, is not supported | Image|re is proc.exepath here
        error at 10.0.0.0/8 | expected a field with an address for cidr | check the modifiers and the type of the field
        error at 1}, condit | expected a field with a number for this comparison | check the modifiers and the type of the field
        error at x]}, condi | 'x' is not a decimal number | LogonId is user.loginuid here
        error at []}, condi | the list is empty | remove it, or add a value
        error at null}, con | expected a text or a number | check the modifiers and the type of the field
        warning at keyword], | expected fields with values | keywords need a text log; name a field
        error at {s: {User: | 'detection' has no 'condition' | write 'condition: selection'
        error at t} | expected a selection, found 't' | the rule has s
        error at (s} | expected ')' | a parenthesis is not closed
        error at AND s} | expected 'and' or 'or', found 'AND' | keywords are in lower case
        error at | count() | aggregations in conditions are obsolete | write a correlation rule
        error at t*} | expected a selection, found 't*' | the rule has s
        error at value_sum, | unsupported type 'value_sum' | supported: event_count, value_count, temporal, temporal_orde
        error at x], timesp | no Sigma rule has this 'name' or 'id' | load its file too
        error at [a], times | wrong number of rules | a temporal correlation has 2 to 8 rules, and the others at l
        error at 2d} --- ti | the time must be 10ms to 24h | it is the time from the first event to the last
        error at {lt: 5}} - | expected 'gt' or 'gte' with a number, for 1 to 1000 events | too few events are never detected
        error at {gte: 2, l | expected 'gt' or 'gte' with a number, for 1 to 1000 events | too few events are never detected
        error at {gte: 5}} | Item has no mapping for key 'field' | -
        error at Usr]} --- | unknown field 'Usr' | did you mean 'User'?
        error at {rules: [a | Sigma filters are not supported | add 'exceptions' with an override
    "#]].assert_eq(&texts.map(describe).collect::<String>());
}

fn texts_below(directory: &Path) -> Vec<String> {
    let paths: BTreeSet<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    let texts = paths.into_iter().flat_map(|path| match path.extension() {
        _ if path.is_dir() => texts_below(&path),
        Some(extension) if extension == "yml" => vec![std::fs::read_to_string(&path).unwrap()],
        _ => Vec::new(),
    });
    texts.collect()
}

#[test]
#[ignore = "needs private data"]
fn rules_of_sigmahq_have_the_matches_of_pysigma() {
    // The test data has the public rules of SigmaHQ, and the recorded results of pySigma, the
    // reference implementation. The test is skipped without it.
    let Some(directory) = directory("correlation") else {
        return;
    };
    let texts = texts_below(&directory.join("sigmahq"));
    let (mut engine, report) = load_with(
        &texts.iter().map(String::as_str).collect::<Vec<_>>(),
        LoadOptions::default(),
    );

    // Of the rules of SigmaHQ, 167 are loaded, 81 have other log sources, and none is rejected.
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

    // Each line has an event, and the IDs of the rules that match it according to pySigma.
    let cases = std::fs::read_to_string(directory.join("sigma-events.jsonl")).unwrap();
    let mut matches = 0;
    for line in cases.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let alerts = evaluate(
            &mut engine,
            case["category"].as_str().unwrap(),
            &case["event"],
        );
        let found: BTreeSet<_> = alerts
            .iter()
            .map(|alert| alert.field("sigma.id").unwrap().to_string())
            .collect();
        assert_eq!(
            found,
            serde_json::from_value(case["matches"].clone()).unwrap(),
            "{line}"
        );

        // Each alert names the author of its rule.
        assert!(
            alerts
                .iter()
                .all(|alert| alert.output.contains(" author=") && !alert.output.ends_with("<NA>"))
        );
        matches += alerts.len();
    }

    // The totals of events and alerts show that the file of cases is complete.
    assert_eq!((cases.lines().count(), matches), (2_083, 1_738));
}

#[test]
#[ignore = "needs private data"]
fn correlations_have_the_first_alerts_of_pysigma() {
    // The test data has the recorded results of pySigma, the reference implementation. The test is
    // skipped without it.
    let Some(directory) = directory("correlation") else {
        return;
    };

    // Each line has a correlation and a series of events. `n` is the threshold of a counting
    // correlation, or the number of rules of a temporal one. `first` maps each PID to the second of
    // its first alert in pySigma.
    let cases = std::fs::read_to_string(directory.join("sigma-correlations.jsonl")).unwrap();
    for line in cases.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let (kind, n) = (case["type"].as_str().unwrap(), &case["n"]);
        let rest = match kind {
            "event_count" => format!("rules: [a], condition: {{gte: {n}}}"),
            "value_count" => format!("rules: [a], condition: {{gte: {n}, field: ParentProcessId}}"),
            _ => format!("rules: [a, b{}]", if n == 3 { ", c" } else { "" }),
        };
        let mut engine = engine(&[&correlation(&format!(
            "type: {kind}, group-by: [ProcessId], timespan: {}s, {rest}",
            case["within"]
        ))]);

        // An event is `[second, command line, PID, parent PID]`. The rules `a`, `b` and `c` match
        // the command line that is their name, and the correlation is named "together". `names`
        // returns the rules that fire for an event.
        let mut first = BTreeMap::new();
        for event in case["events"].as_array().unwrap() {
            let time = event[0].as_u64().unwrap() * 1_000_000_000;
            let fields = json!({"evt.rawtime": time, "CommandLine": event[1], "ProcessId": event[2], "ParentProcessId": event[3]});
            if names(&mut engine, &fields).contains(&"together".to_owned()) {
                first
                    .entry(event[2].to_string())
                    .or_insert(event[0].clone());
            }
        }
        assert_eq!(json!(first), case["first"], "{line}");
    }
    assert_eq!(cases.lines().count(), 300);
}
