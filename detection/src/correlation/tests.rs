//! End-to-end correlation tests. Events are written as scripts such as `a5 b7`, where `a5` is an
//! event that matches the macro `a` and occurs at 5 seconds.

use expect_test::{Expect, expect};
use serde_json::{Value, json};
use tiercel_alert::{Alert, FieldValue};

use crate::engine::tests::context;
use crate::test_data::directory;
use crate::{Engine, FieldMap, LoadOptions, RuleFile, RuleSet};

const SECOND: u64 = 1_000_000_000;

fn files(text: &str) -> [RuleFile; 1] {
    [RuleFile {
        name: "rules.yaml".into(),
        text: text.into(),
    }]
}

fn engine_with(text: &str, options: LoadOptions) -> Engine {
    let (rules, report) = RuleSet::load(
        &files(text),
        &LoadOptions {
            append_output: false,
            ..options
        },
    );
    assert!(report.is_ok(), "{report}");
    Engine::new(rules, context())
}

fn engine(text: &str) -> Engine {
    engine_with(text, LoadOptions::default())
}

/// Returns a rule file with one correlation that includes the YAML keys in `keys`. The macros `a`
/// through `d` each match events whose arguments contain that letter.
fn correlation(keys: &str) -> String {
    let macros = ["a", "b", "c", "d"].map(|letter| {
        format!(
            "- {{macro: {letter}, condition: evt.type = execve and proc.args contains {letter}}}\n"
        )
    });
    let output = if keys.contains("output:") {
        ""
    } else {
        "output: found, "
    };
    let within = if keys.contains("within:") {
        ""
    } else {
        "within: 10s, "
    };
    format!(
        "{}- {{correlation: c, desc: d, priority: WARNING, {output}{within}{keys}}}\n",
        macros.concat()
    )
}

fn evaluate(engine: &mut Engine, event: &Value) -> Vec<Alert> {
    let mut alerts = Vec::new();
    engine.evaluate_fields(&FieldMap::parse(&event.to_string()).unwrap(), &mut alerts);
    alerts
}

fn event(word: &str) -> Value {
    let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let second = word.strip_prefix(letters).unwrap();
    let time = second.parse::<u64>().unwrap() * SECOND;
    json!({"evt.type": "execve", "proc.args": letters, "proc.cmdline": word, "evt.rawtime": time, "proc.pid": 1})
}

fn numeric_field(alert: &Alert, name: &str) -> u64 {
    alert.field(name).unwrap().to_string().parse().unwrap()
}

/// Runs a script and formats each alert like `(a5 b12 from 5)`: the event that matched each step,
/// then the second at which the match started.
fn run(engine: &mut Engine, script: &str) -> String {
    let alerts = script
        .split(' ')
        .flat_map(|word| evaluate(engine, &event(word)));
    let describe = |alert: Alert| {
        let steps = alert.field("correlation.steps").unwrap().to_strings();
        let steps: Vec<_> = steps
            .iter()
            .map(|step| step.rsplit(' ').next().unwrap())
            .collect();
        format!(
            "({} from {})",
            steps.join(" "),
            (alert.time.0 - numeric_field(&alert, "correlation.duration")) / SECOND
        )
    };
    alerts.map(describe).collect::<Vec<_>>().join(" ")
}

const A_B: &str = "by: [proc.pid], steps: [{condition: a}, {condition: b}]";

#[track_caller]
fn check(keys: &str, script: &str, expected: &str) {
    assert_eq!(
        run(&mut engine(&correlation(keys)), script),
        expected,
        "{keys}: {script}"
    );
}

#[test]
fn sequence_must_be_in_order_and_within_window() {
    check(A_B, "a0 b10", "(a0 b10 from 0)");
    ["a0 b11", "b0 a1", "ab0"]
        .into_iter()
        .for_each(|script| check(A_B, script, ""));
    check(A_B, "a0 a5 b12", "(a5 b12 from 5)");
    check(A_B, "a0 b1 b2", "(a0 b1 from 0)");
    check(A_B, "ab0 ab1 ab2", "(ab0 ab1 from 0) (ab1 ab2 from 1)");
    let three_steps = "by: [], steps: [{condition: a}, {condition: b}, {condition: c}]";
    check(three_steps, "a0 b6 c12", "");
    check(three_steps, "a0 b1 a2 c3", "(a0 b1 c3 from 0)");
}

#[test]
fn threshold_window_slides_and_suppresses_repeats() {
    let threshold = "by: [], steps: [{condition: a, count: 3}]";
    check(threshold, "a0 a6 a11 a12", "(a12 from 6)");
    check(
        threshold,
        "a0 a1 a2 a12 a13 a14 a15",
        "(a2 from 0) (a15 from 13)",
    );
    let threshold_then_step = "by: [], steps: [{condition: a, count: 3}, {condition: b}]";
    check(threshold_then_step, "a0 a1 a2 b11", "");
    check(threshold_then_step, "a0 a1 a2 a3 b11", "(a3 b11 from 1)");
    let distinct = "by: [], steps: [{condition: a, count: 3, distinct: [proc.args]}]";
    check(distinct, "a0 ab1 a2 ab3", "");
    check(distinct, "a0 ab5 a8 ac12", "(ac12 from 5)");
}

#[test]
fn unordered_steps_use_each_event_once() {
    let keys = &format!("ordered: false, {A_B}");
    check(keys, "b0 a1 b2", "(a1 b0 from 0)");
    check(keys, "ab0", "");
    check(keys, "ab0 ab1", "(ab0 ab1 from 0)");
    check(keys, "b0 a11 b12", "(a11 b12 from 11)");
}

#[test]
fn clock_never_goes_backward() {
    check(A_B, "a0 c20 b5", "");
    assert_eq!(evaluate(&mut engine(&correlation(A_B)), &event("b0")), []);
}

#[test]
fn nearest_ancestor_wins() {
    let steps = "steps: [{condition: a, by: [proc.key]}, {condition: b, by: [proc.akey]}, {condition: c, by: [proc.pkey]}]";
    let mut engine = engine(&correlation(&format!("output: '%step1.proc.key', {steps}")));
    let mut send = |letter: &str, field: &str, value: Value| {
        let alerts = evaluate(
            &mut engine,
            &json!({"evt.type": "execve", "proc.args": letter, field: value}),
        );
        alerts
            .iter()
            .map(|alert| alert.field("step1.proc.key").unwrap().to_string())
            .collect::<String>()
    };
    send("a", "proc.key", json!("grandparent"));
    send("a", "proc.key", json!("parent"));
    send("b", "proc.akey", json!(["self", "parent", "grandparent"]));
    assert_eq!(
        ["self", "grandparent", "parent"].map(|key| send("c", "proc.pkey", json!(key))),
        ["", "", "parent"]
    );
}

#[test]
fn counts_hits_with_missing_key() {
    let mut engine = engine(&correlation(
        "by: [fd.name], steps: [{condition: a}, {condition: b}]",
    ));
    assert_eq!(run(&mut engine, "a0 b1"), "");
    let (_, counters) = engine.take_correlation_counters().next().unwrap();
    assert_eq!(
        (counters.hits, counters.missing_key, counters.bytes),
        (2, 2, 0)
    );
}

#[test]
fn alert_includes_step_fields() {
    let output = "output: 'first=%step1.proc.cmdline, gone=%step1.fd.name n=%correlation.count last=%proc.cmdline'";
    let mut engine = engine(&correlation(&format!("{output}, {A_B}")));
    let long = json!({"evt.type": "execve", "proc.args": "a", "proc.cmdline": "é".repeat(300), "proc.pid": 1});
    evaluate(&mut engine, &long);
    let alert = evaluate(&mut engine, &event("b2")).remove(0);
    assert_eq!(
        alert.field("step1.proc.cmdline"),
        Some(&FieldValue::Text("é".repeat(256).into()))
    );
    expect![[r#"{"hostname":"vm","output":"00:00:02.000000000: Warning first=, gone=<NA> n=2 last=b2","output_fields":{"correlation.count":2,"correlation.duration":2000000000,"correlation.steps":["1970-01-01T00:00:00.000Z execve by ","1970-01-01T00:00:02.000Z execve by b2"],"evt.time":2000000000,"proc.cmdline":"b2","step1.fd.name":null,"step1.proc.cmdline":""},"priority":"Warning","rule":"c","source":"syscall","tags":[],"time":"1970-01-01T00:00:02.000000000Z"}"#]].assert_eq(&alert.to_falco_json().replace("éé", ""));
}

#[test]
fn steps_and_rules_do_not_shadow_each_other() {
    let rule = |name| {
        format!(
            "- {{rule: {name}, desc: d, condition: evt.type = execve, output: o, priority: INFO}}\n"
        )
    };
    for text in [
        rule("r") + &correlation(A_B) + &rule("s"),
        correlation(A_B) + &rule("r") + &rule("s"),
    ] {
        let mut engine = engine(&text);
        let alerts = ["a0", "b1"]
            .map(|word| evaluate(&mut engine, &event(word)))
            .concat();
        assert_eq!(
            alerts.iter().map(|alert| &*alert.rule).collect::<Vec<_>>(),
            ["r", "r", "c"]
        );
    }
}

#[test]
fn exceptions_apply_to_last_step_or_all_if_unordered() {
    let exceptions = "exceptions: [{name: e, fields: proc.args, values: [ac, bc]}]";
    check(
        &format!("{exceptions}, {A_B}"),
        "ac0 bc1 b2",
        "(ac0 b2 from 0)",
    );
    check(
        &format!("{exceptions}, ordered: false, {A_B}"),
        "ac0 b1 a2",
        "(a2 b1 from 1)",
    );
}

#[test]
fn reload_keeps_state_unless_definition_changes() {
    let keeps_state = |change: &str| {
        let mut before = engine(&correlation(A_B));
        run(&mut before, "a0");
        let first = "- {rule: r, desc: d, condition: evt.type = open, output: o, priority: INFO}\n";
        let mut after = engine(&format!("{first}{}{change}", correlation(A_B)));
        after.continue_from(&mut before);
        !run(&mut after, "b1").is_empty()
    };
    assert!(keeps_state(""));
    assert!(keeps_state(
        "- {rule: c, priority: ERROR, output: '%proc.pid', override: {priority: replace, output: append}}"
    ));
    assert!(!keeps_state(
        "- {correlation: c, within: 9s, override: {within: replace}}"
    ));
    assert!(!keeps_state(
        "- {correlation: c, output: '%step1.proc.pid', override: {output: append}}"
    ));
    assert!(!keeps_state(
        "- {macro: a, condition: and proc.pid = 1, override: {condition: append}}"
    ));
}

#[test]
fn flood_evicts_own_entries_and_alerts_once_per_minute() {
    // 64 KiB holds only a few hundred partial matches.
    let options = LoadOptions {
        correlation_memory: 64 << 10,
        ..LoadOptions::default()
    };
    let mut engine = engine_with(&correlation(&format!("within: 1h, {A_B}")), options);

    let mut send = |letter: &str, container: &str, pid: u64, second: u64| {
        let event = json!({"evt.type": "execve", "proc.args": letter, "container.id": container, "proc.pid": pid,
            "evt.rawtime": second * SECOND});
        evaluate(&mut engine, &event)
    };

    // A quiet container starts one partial match, and a noisy one starts 100 per second for 90
    // seconds. Expect one eviction alert when memory fills up within two seconds, and another a
    // minute later.
    send("a", "quiet", 1, 0);
    let eviction_alerts: Vec<_> = (2..9_000)
        .flat_map(|pid| send("a", "noisy", pid, pid / 100))
        .collect();
    assert_eq!(eviction_alerts.len(), 2);
    expect![[r#"{"hostname":"vm","output":"00:00:01.000000000: Error Correlation state full: 'c' is evicting the oldest events from container noisy and may miss matches. Investigate the event flood or increase rules.correlation_memory.","output_fields":{"correlation":"c","owner":"container noisy"},"priority":"Error","rule":"Correlation state full","source":"internal","tags":[],"time":"1970-01-01T00:00:01.000000000Z"}"#]].assert_eq(&eviction_alerts[0].to_falco_json());

    // The quiet process and the newest noisy process still raise an alert. The oldest noisy process
    // was evicted.
    let quiet = 1;
    let oldest_noisy = 2;
    let newest_noisy = 8_999;
    assert_eq!(
        [quiet, oldest_noisy, newest_noisy].map(|pid| send("b", "any", pid, 90).len()),
        [1, 0, 1]
    );

    // All but a few hundred of the 9,000 entries were evicted, and none was old enough to expire.
    let (_, counters) = engine.take_correlation_counters().next().unwrap();
    assert!(
        counters.bytes <= 64 << 10 && counters.evicted > 8_500 && counters.expired == 0,
        "{counters:?}"
    );
}

#[test]
fn expired_entries_make_room_without_an_alert() {
    let options = LoadOptions {
        correlation_memory: 64 << 10,
        ..LoadOptions::default()
    };
    let mut engine = engine_with(&correlation(&format!("within: 50ms, {A_B}")), options);
    for pid in 0..5_000_u64 {
        let event = json!({"evt.type": "execve", "proc.args": "a", "proc.pid": pid, "evt.rawtime": pid * 1_000_000});
        assert_eq!(evaluate(&mut engine, &event), []);
    }
    evaluate(&mut engine, &event("c99"));
    let (_, counters) = engine.take_correlation_counters().next().unwrap();
    assert_eq!(
        (counters.expired, counters.evicted, counters.bytes),
        (5_000, 0, 0)
    );
}

#[test]
fn examples_are_lists_of_events() {
    let examples = "examples:
        {fires: [[{repeat: 3, evt.type: execve, proc.args: a$n}], [{repeat: 2, evt.type: execve, proc.args: a$n}]],
         quiet: [[{repeat: 3, evt.type: execve, proc.args: a}], [{repeat: 3, after: 6s, evt.type: execve, proc.args: a$n}],
                 [{repeat: 3, after: 5s, evt.type: execve, proc.args: a$n}]]}";
    let keys =
        format!("by: [], steps: [{{condition: a, count: 3, distinct: [proc.args]}}], {examples}");
    let (example_count, failures) = engine(&correlation(&keys)).check_examples();
    let failures: Vec<_> = failures
        .iter()
        .map(|failure| (failure.list, failure.number))
        .collect();
    assert_eq!(
        (example_count, failures),
        (5, vec![("fires", 2), ("quiet", 3)])
    );
}

#[track_caller]
fn check_errors(texts: &[String], expected: &Expect) {
    let describe = |text: &String| {
        let (report, lints) = RuleSet::check(&files(text), &LoadOptions::default());
        let error = report
            .errors()
            .chain(&lints)
            .next()
            .unwrap_or_else(|| panic!("{text}"));
        let offset = error.locations.last().unwrap().position.offset;
        let snippet: String = text.get(offset..).unwrap().chars().take(16).collect();
        format!(
            "{} | {} | {}\n",
            snippet.trim_end().replace('\n', " "),
            error.message,
            error.hint.as_deref().unwrap_or("-")
        )
    };
    expected.assert_eq(&texts.iter().map(describe).collect::<String>());
}

#[test]
fn errors_have_position_and_hint() {
    // Correlations with one error each.
    let keys = [
        "by: [], steps: []",
        "by: [], steps: [{condition: a}]",
        "steps: [{condition: a, by: []}, {condition: b}]",
        "by: [proc.pid], steps: [{condition: a}, {condition: b, by: []}]",
        "by: [], steps: [{condition: a}, {condition: b, count: 2}]",
        "by: [], ordered: false, steps: [{condition: a, count: 2}, {condition: b}]",
        "by: [], steps: [{condition: a, count: 1001}]",
        "by: [], steps: [{condition: a, cuont: 2}]",
        "by: [], steps: [{condition: a, distinct: [proc.pid]}, {condition: b}]",
        "by: [proc.akey], steps: [{condition: a}, {condition: b}]",
        "by: [proc.aname], steps: [{condition: a, count: 2}]",
        "by: [fd.ip], steps: [{condition: a, count: 2}]",
        "by: [proc.tre], steps: [{condition: a, count: 2}]",
        "by: [ka.user.name], steps: [{condition: a, count: 2}]",
        "by: proc.pid, steps: [{condition: a, count: 2}]",
        "by: [], steps: [{condition: a}, {condition: b and proc.nme = x}]",
        "by: [], steps: [{condition: a}, {condition: b and proc.akey = x}]",
        "by: [], steps: [{condition: a}, {condition: b and evt.type = open}]",
        "by: [], steps: [{condition: a}, {condition: evt.type = openat and proc.name = sh}]",
        &format!("within: 25h, {A_B}"),
        &format!("within: soon, {A_B}"),
        &format!("condition: a, {A_B}"),
        &format!("output: '%step3.proc.name', {A_B}"),
        &format!("examples: {{fires: [{{evt.type: execve}}]}}, {A_B}"),
    ];

    // Each of these is appended to a valid correlation.
    let invalid_items = [
        "- {rule: c, condition: and a, override: {condition: append}}",
        "- {correlation: c, steps: [{condition: a}], override: {steps: append}}",
        "- {correlation: c, steps: [{condition: a}], override: {steps: replace}}",
        "- {correlation: c, within: 1s}",
        "- {rule: r, desc: d, condition: a, output: '%correlation.count', priority: INFO}",
    ];
    let texts = keys
        .map(correlation)
        .into_iter()
        .chain(invalid_items.map(|change| correlation(A_B) + change));

    // Columns: source at the reported position, message, hint.
    check_errors(
        &texts.collect::<Vec<_>>(),
        &expect![[r#"
        {correlation: c, | a correlation must have 1 to 8 steps, but this one has 0 | each step is a list item with a 'condition'
        {condition: a}]} | step 1 needs 'count' because it is the only step | to match a single event, use a rule instead
        {condition: b}]} | step 2 is missing 'by' | list the fields that related events share, such as [proc.tree], or use [] to correlate across the whole node
        {condition: b, b | step 2 must have the same number of 'by' fields as step 1 | the 'by' fields of different steps are compared by position
        {condition: b, c | step 2 cannot have 'count' | only the first step of an ordered correlation can count events
        {condition: a, c | step 1 cannot have 'count' | only the first step of an ordered correlation can count events
        1001}]} | 'count' must be between 1 and 1000 | omit 'count' to match a single event
        cuont: 2}]} | Unknown key 'cuont'. | did you mean 'count'?
        {condition: a, d | step 1 has 'distinct' without 'count' | set 'count' to the required number of distinct values
        {condition: a}, | step 1 cannot use proc.akey here | proc.akey can appear once in 'by', and only after the first step of an ordered correlation
        proc.aname], ste | proc.aname is not a single-valued field | use a field like fd.sip or proc.aname[2]
        fd.ip], steps: [ | fd.ip is not a single-valued field | use a field like fd.sip or proc.aname[2]
        proc.tre], steps | filter_check called with nonexistent field proc.tre | did you mean 'proc.tree'?
        ka.user.name], s | syscall events have no ka.user.name field | all steps must use the same source
        proc.pid, steps: | expected a list of at most 4 fields | for example, [proc.tree, fd.sip]
        proc.nme = x}]} | filter_check called with nonexistent field proc.nme | did you mean 'proc.name'?
        a}, {condition: | proc.akey can only be used in 'by' | use proc.key or proc.pkey
        evt.type = open} | the rule never matches: 'evt.type = execve' and 'evt.type = open' are mutually exclusive | -
        c, desc: d, prio | every file opened for reading is reported to the agent, which slows down all programs | the kernel cannot filter by process name; add a condition on fd.name or fd.directory
        25h, by: [proc.p | the time window must be between 10ms and 24h | the window is the maximum time between the first and last events
        soon, by: [proc. | expected a duration such as 250ms, 5m or 30d, found `soon` | -
        condition: a, by | Unknown key 'condition'. | expected one of desc, output, priority, source, enabled, tags, warn_evttypes, skip-if-unknown-filter, exceptions, override, examples, correlation, within, steps, by, ordered
        %step3.proc.name | invalid formatting token step3.proc.name | %correlation.count, %correlation.duration and %stepN.FIELD are only available in correlations, and N must be an existing step
        {evt.type: execv | a correlation example must be a list of events | for example, [{evt.type: openat, ...}, {after: 2s, evt.type: execve, ...}]
        and a, override: | 'c' has no 'condition' | this is a correlation; add 'exceptions' or replace its 'steps' instead
        append}} | Key 'steps' cannot be appended to, use 'replace' instead | -
        {condition: a}], | step 1 needs 'count' because it is the only step | to match a single event, use a rule instead
        {correlation: c, | Item has no mapping for key 'steps' | to change an existing rule, add 'override: {within: replace}'
        %correlation.cou | invalid formatting token correlation.count | %correlation.count, %correlation.duration and %stepN.FIELD are only available in correlations, and N must be an existing step
    "#]],
    );
}

/// Compares our alerts for random sequences with recorded results from the `eql` package. In the
/// fixture, a step is `[letter, key]` where the key is `x` or `y`, an event is
/// `[second, letters, x, y]`, and an alert is `[first event index, last event index]`.
#[test]
#[ignore = "needs private data"]
fn sequences_match_eql() {
    let Some(directory) = directory("correlation") else {
        return;
    };
    let cases = std::fs::read_to_string(directory.join("eql-sequences.jsonl")).unwrap();
    let mut alert_count = 0;
    for line in cases.lines() {
        let case: Value = serde_json::from_str(line).unwrap();

        // Translate the case to a correlation. A count of 1 means that the first step has no
        // `count`.
        let steps = case["steps"].as_array().unwrap().iter().enumerate().map(|(index, step)| {
            let mut definition =
                json!({"condition": step[0], "by": [if step[1] == "x" { "proc.pid" } else { "proc.ppid" }]});
            if index == 0 && case["count"] != 1 {
                definition["count"] = case["count"].clone();
            }
            definition
        });
        let keys = format!(
            "within: {}s, output: '%step1.evt.num', steps: {}",
            case["within"],
            Value::from_iter(steps)
        );
        let mut engine = engine(&correlation(&keys));

        let events = case["events"].as_array().unwrap();
        let second = |index: &Value| {
            events[usize::try_from(index.as_u64().unwrap()).unwrap()][0]
                .as_u64()
                .unwrap()
        };

        // If the first step has a `count`, our alert doesn't include the first event's index, so
        // compare its time instead.
        let has_count = case["count"] != 1;
        let mut actual = Vec::new();
        for (index, event) in events.iter().enumerate() {
            let event = json!({"evt.type": "execve", "evt.num": index, "evt.rawtime": event[0].as_u64().unwrap() * SECOND,
                "proc.args": event[1], "proc.pid": event[2], "proc.ppid": event[3]});
            for alert in evaluate(&mut engine, &event) {
                let started =
                    (alert.time.0 - numeric_field(&alert, "correlation.duration")) / SECOND;
                actual.push(json!([
                    if has_count {
                        started
                    } else {
                        numeric_field(&alert, "step1.evt.num")
                    },
                    index
                ]));
            }
        }

        let expected = case["alerts"].as_array().unwrap().iter();
        let expected = expected.map(|indexes| {
            if has_count {
                json!([second(&indexes[0]), indexes[1]])
            } else {
                indexes.clone()
            }
        });
        assert_eq!(actual, expected.collect::<Vec<_>>(), "{line}");
        alert_count += actual.len();
    }

    // Make sure that the whole file was checked.
    assert_eq!((cases.lines().count(), alert_count), (600, 1_828));
}

/// Rules `A` and `B`, and a correlation `CD`, for correlations of alerts to match.
const ALERTING_RULES: &str = "
- {rule: A, desc: d, output: o, priority: NOTICE, tags: [x, y], condition: a}
- {rule: B, desc: d, output: o, priority: ERROR, tags: [y], condition: b}
- {correlation: CD, desc: d, output: o, priority: NOTICE, within: 10s, by: [], steps: [{condition: c}, {condition: d}]}
";

fn alert_correlation(first: &str, second: &str) -> String {
    let steps = format!("[{{condition: '{first}'}}, {{condition: '{second}'}}]");
    correlation(&format!("by: [], ordered: false, steps: {steps}")) + ALERTING_RULES
}

#[test]
fn alert_steps_need_different_rules_and_events() {
    let any = "alert.rule exists";
    for (first, second, script, expected) in [
        (any, any, "a1 b2", "A+B"),
        (any, any, "a1 a2 a3", ""),
        (any, any, "a1 b12", ""),
        (any, any, "a1 a9 b12", "A+B"),
        (any, any, "c1 d2 a3", "CD+A"),
        (any, any, "c1 ad2", ""),
        (any, any, "a1 b2 a3", "A+B"),
        (any, any, "a1 b2 a3 b4 c5 d6 a12", "A+B"),
        (any, any, "a1 b2 a9 b10 b12 a13", "A+B B+A"),
        ("alert.priority = Error", any, "a1 b2", "B+A"),
        ("alert.tags intersects (x)", any, "b1 c2 d3", ""),
        ("alert.tags intersects (x)", any, "b1 a2", "A+B"),
        (any, "alert.rule = B and proc.pid = 2", "a1 b2", ""),
    ] {
        let mut engine = engine(&alert_correlation(first, second));
        let alerts = script
            .split(' ')
            .flat_map(|word| evaluate(&mut engine, &event(word)));
        let reasons = alerts.filter_map(|alert| {
            let rule = |step| alert.text(&format!("step{step}.alert.rule"));
            Some(format!("{}+{}", rule(1)?, rule(2)?))
        });
        assert_eq!(Vec::from_iter(reasons).join(" "), expected, "{script}");
    }
}

#[test]
fn alert_correlation_repeats_only_for_a_new_key_session_or_certainty() {
    let steps = "[{condition: alert.rule = A}, {condition: alert.rule = B}]";
    let keys = format!("by: [origin.key], ordered: false, steps: {steps}");
    let rules = correlation(&keys) + ALERTING_RULES;

    for (kind, field, values, expected) in [
        ("login", "proc.tree", json!(["x", "x"]), 1),
        ("login", "proc.tree", json!(["x", "y"]), 2),
        ("job", "proc.tree", json!(["x", "y"]), 2),
        ("service", "proc.tree", json!(["x", "y"]), 1),
        ("service", "origin.key", json!(["x", "y"]), 2),
        ("service", "evt.is_incomplete", json!([true, true]), 1),
        ("service", "evt.is_incomplete", json!([true, false]), 2),
    ] {
        let mut engine = engine(&rules);
        let mut alerts = Vec::new();
        for (index, word) in ["a1", "b2", "a3", "b4"].into_iter().enumerate() {
            let mut event = event(word);
            event["origin.key"] = "origin".into();
            event["origin.kind"] = kind.into();
            event[field] = values[index / 2].clone();
            alerts.extend(evaluate(&mut engine, &event));
        }
        alerts.retain(|alert| &*alert.rule == "c");
        assert_eq!(alerts.len(), expected, "{kind}, {field}: {values}");
    }
}

#[test]
fn incomplete_alert_makes_its_correlation_incomplete() {
    let mut engine = engine(&alert_correlation("alert.rule = A", "alert.rule = B"));
    let mut incomplete = event("a1");
    incomplete["evt.is_incomplete"] = true.into();

    evaluate(&mut engine, &incomplete);
    let alerts = evaluate(&mut engine, &event("b2"));
    assert!(alerts[1].field("evt.is_incomplete").is_some());
}

#[test]
fn event_step_can_follow_an_alert_step() {
    let ordered =
        |first, second| alert_correlation(first, second).replace("ordered: false", "ordered: true");
    let event_step = "evt.type = execve and proc.args contains z";
    for (script, expected) in [
        ("a1 z2", 1),
        ("a1 bz2", 1),
        ("z1 a2", 0),
        ("az1", 0),
        ("b1 z2", 0),
        ("a1 z12", 0),
    ] {
        let mut engine = engine(&ordered("alert.rule = A", event_step));
        let alerts = script
            .split(' ')
            .flat_map(|word| evaluate(&mut engine, &event(word)));
        let matches = alerts.filter(|alert| alert.field("step1.alert.rule").is_some());
        assert_eq!(matches.count(), expected, "{script}");
    }

    let reversed = files(&ordered(event_step, "alert.rule = A"));
    assert!(!RuleSet::load(&reversed, &LoadOptions::default()).1.is_ok());
}

#[test]
fn unordered_alert_steps_capture_no_events_and_cannot_mix_with_event_steps() {
    let engine = engine(&alert_correlation("alert.rule = A", "alert.rule = B"));
    assert_eq!(engine.rules().required_kinds().len(), 1);

    let mixed = files(&alert_correlation("alert.rule = A", "b"));
    let (_, report) = RuleSet::load(&mixed, &LoadOptions::default());
    assert!(report.to_string().contains("in every step"), "{report}");
}
