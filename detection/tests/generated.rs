//! Feeds generated conditions, rule files and Sigma rules through everything that processes them.

use jiff::tz::TimeZone;
use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, Redactor};
use tiercel_detection::condition::{DEPTH_MAX, parse, required_kinds};
use tiercel_detection::output::Format;
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_detection::{Engine, FieldMap, LoadOptions, Matcher, OutputContext, RuleFile, RuleSet};
use tiercel_generate::{Generator, run};

type Fields = Map<String, Value>;

#[test]
fn generated_conditions_are_handled() {
    let generate = |g: &mut Generator| (g.condition(), g.matcher(), output(g), g.alert());
    run(1_000, generate, |(condition, matcher, output, alert)| {
        check_round_trip(condition);

        let fields = event(alert["output_fields"].as_object().unwrap_or(&Map::new()));
        for text in [output.clone(), format!("*{output}")] {
            let rendered = Format::parse(&text)
                .ok()
                .and_then(|format| format.render(&fields));
            assert!(rendered.is_none_or(|rendered| rendered.fields.len() <= output.len()));
        }

        let alert = Alert::from_falco_value(alert).ok();
        if let Some((matcher, alert)) = Matcher::parse(matcher).ok().zip(alert.as_ref()) {
            matcher.matches(alert);
            drop(matcher.condition());
        }

        drop(SearchCondition::parse_or_free_text(condition));
        let search = SearchCondition::parse(condition);
        match (&search, &alert) {
            (Err(error), _) => assert!(condition.is_char_boundary(error.offset), "{error:?}"),
            (Ok(search), Some(alert)) => {
                let matches_parts = search
                    .conjuncts()
                    .iter()
                    .all(|part| part.matches_alert(alert));
                assert_eq!(search.matches_alert(alert), matches_parts);
            }
            (Ok(_), None) => {}
        }
        search.is_ok()
    });
}

fn check_round_trip(condition: &str) {
    let Ok(expression) = parse(condition, DEPTH_MAX) else {
        return;
    };
    drop(required_kinds(&expression));

    // The parser collapses repeated negations. Falco's canonical form omits quotes around brackets
    // and commas, and replaces invalid UTF-8 with U+FFFD.
    let printed = expression.to_string();
    if printed.contains("not not")
        || printed.contains('\u{fffd}')
        || condition.contains(['"', '\'', '\\'])
    {
        return;
    }

    // Printing adds parentheses, so the result may exceed the depth limit.
    if let Ok(reparsed) = parse(&printed, DEPTH_MAX) {
        assert_eq!(reparsed.to_string(), printed);
    }
}

#[test]
fn generated_rule_files_are_handled() {
    let generate = |g: &mut Generator| {
        let mut items = vec![
            json!({"list": "names", "items": g.list(2, |g| quote(&g.text()))}),
            json!({"macro": "base", "condition": "evt.type = execve or proc.name in (names)"}),
            rule(g),
        ];
        items.extend(g.list(1, item));
        let items = items
            .into_iter()
            .map(|item| format!("-\n{}", yaml(g, item)));
        let text = String::from_iter(items);
        (
            g.mutate_text(5, &text),
            g.non_empty_list(4, Generator::field_values),
        )
    };
    run(500, generate, |(text, events)| check_rules(text, events));
}

fn rule(g: &mut Generator) -> Value {
    let mut rule = json!({
        "rule": "first",
        "desc": g.text(),
        "condition": format!("base {} {}", g.word("and or"), g.condition()),
        "output": output(g),
        "priority": g.word("WARNING info"),
        "tags": g.list(1, Generator::text),
    });
    if g.chance(20) {
        rule["exceptions"] = exceptions(g);
    }
    if g.chance(10) {
        rule["examples"] = json!({"fires": [g.field_values()], "quiet": []});
    }
    rule
}

fn item(g: &mut Generator) -> Value {
    let how = g.word("append replace");
    match g.below(7) {
        0 => {
            json!({"list": "names", "items": [g.word("names"), g.text()], "override": {"items": how}})
        }
        1 => json!({"macro": g.word("base other"), "condition": g.condition()}),
        2 => json!({"rule": "first", "condition": format!("or {}", g.condition()), "append": true}),
        3 => json!({"rule": "first", "exceptions": exceptions(g), "override": {"exceptions": how}}),
        4 => json!({g.word("required_engine_version required_plugin_versions"): g.json()}),
        5 => json!({
            "rule": g.text(), "desc": "d", "condition": g.condition(), "output": output(g), "priority": "INFO",
        }),
        _ => {
            let step =
                |g: &mut Generator| json!({"condition": format!("base or {}", g.condition())});
            let mut steps = g.non_empty_list(2, step);
            if let [threshold] = steps.as_mut_slice() {
                threshold["count"] = g.word("2 2 1000").into();
            }
            json!({
                "correlation": g.text(), "desc": "d", "output": output(g), "priority": "ERROR",
                "within": g.word("1m 10ms 24h"), "by": g.list(1, |g| g.field().1), "steps": steps,
            })
        }
    }
}

fn exceptions(g: &mut Generator) -> Value {
    let (id, field) = g.field();
    let values = g.list(2, |g| json!([g.field_value(id), g.text()]));
    let comparisons = [g.word("= != in"), g.word("= contains glob pmatch")];
    json!([{"name": g.text(), "fields": [field, "proc.name"], "comps": comparisons, "values": values}])
}

fn output(g: &mut Generator) -> String {
    let tokens = g.non_empty_list(2, |g| match g.below(16) {
        0..5 => format!("key=%{}", g.field().1),
        5 => format!("%{}{}", g.word("8 8 99999999999 step1."), g.field().1),
        6 => format!("%{}({})", g.word("toupper basename len b64"), g.field().1),
        7 => g.text(),
        8..12 => g.text().replace('%', ""),
        _ => "%proc.name".to_owned(),
    });
    g.join(&tokens)
}

/// Formats a map as indented YAML, varying the style of its strings.
fn yaml(g: &mut Generator, mut map: Value) -> String {
    g.mutate_json(3, &mut map);
    let entries = map.as_object().into_iter().flatten();
    String::from_iter(
        entries.map(|(key, value)| match (g.below(40), value.as_str()) {
            (1, Some(text)) => format!("  {key}: {text}\n"),
            (2, Some(text)) => format!("  {key}: '{}'\n", text.replace('\'', "''")),
            (3 | 4, Some(text)) => {
                format!(
                    "  {key}: {}\n    {}\n",
                    g.word(">- |- >"),
                    text.replace([' ', '\n'], "\n    ")
                )
            }
            _ => {
                // Unlike JSON, YAML requires escapes for these characters.
                let json = value
                    .to_string()
                    .replace('\x7f', "\\x7f")
                    .replace('\u{80}', "\\x80");
                format!("  {key}: {json}\n")
            }
        }),
    )
}

#[test]
fn generated_sigma_rules_are_handled() {
    let generate = |g: &mut Generator| {
        let mut documents = vec![sigma_rule(g, "first")];
        if g.chance(25) {
            let correlation = json!({
                "type": g.word("event_count value_count temporal temporal_ordered"),
                "rules": ["first", "second"], "group-by": [g.word("User Image")],
                "timespan": g.word("1m 30s 1d"), "condition": {g.word("gte gt"): g.number(), "field": "Image"},
            });
            documents.push(sigma_rule(g, "second"));
            documents.push(json!({"title": g.text(), "correlation": correlation}));
        }
        let documents = Vec::from_iter(documents.into_iter().map(|document| yaml(g, document)));

        let events = g.non_empty_list(4, |g| {
            let names = [
                "proc.exepath",
                "proc.commandline",
                "user.name",
                "fs.path.written",
                "dns.name",
            ];
            let mut fields = Map::from_iter(names.map(|name| (name.to_owned(), g.text().into())));
            fields.insert(
                "evt.type".to_owned(),
                g.word("execve openat connect dns_query").into(),
            );
            fields
        });
        (g.mutate_text(10, &documents.join("---\n")), events)
    };
    run(500, generate, |(text, events)| check_rules(text, events));
}

fn sigma_rule(g: &mut Generator, name: &str) -> Value {
    let (category, fields) = g.pick(&[
        ("process_creation", "ParentImage CurrentDirectory Hashes"),
        ("file_event", "TargetFilename"),
        (
            "network_connection",
            "DestinationHostname DestinationIp DestinationPort Initiated",
        ),
        ("dns_query", "QueryName record_type"),
    ]);
    let comparison = |g: &mut Generator| {
        let field = g.word(&format!("Image CommandLine User {fields}"));
        let (modifiers, value) = match g.below(10) {
            0 => (
                g.word("|cidr |exists |gte |lt |fieldref |neq |re|i |re|m|s |windash"),
                g.json(),
            ),
            1..4 => (String::new(), g.text().into()),
            _ => (
                g.word("|contains |startswith |endswith |contains|all |endswith|cased |re"),
                g.non_empty_list(2, Generator::text).into(),
            ),
        };
        (field + &modifiers, value)
    };
    let mut selection = || Value::from_iter(g.non_empty_list(1, comparison));
    let mut detection = json!({"selection": selection(), "filter_a": [selection()]});

    let operand = |g: &mut Generator| {
        g.pick(&[
            "selection",
            "not filter_a",
            "1 of filter_*",
            "(all of them)",
        ])
    };
    let mut tokens = vec![operand(g).to_owned()];
    tokens.extend(g.list(1, |g| format!("{} {}", g.word("and or"), operand(g))));
    detection["condition"] = g.join(&tokens).into();
    json!({
        "title": g.text(), "name": name, "description": g.text(), "level": g.word("high low"),
        "tags": g.list(1, |g| format!("attack.{}", g.text())),
        "logsource": {"product": "linux", "category": category}, "detection": detection,
    })
}

/// Builds an event from the valid fields. Its type defaults to `execve`.
fn event(fields: &Fields) -> FieldMap {
    let mut fields = fields.clone();
    fields.entry("evt.type").or_insert("execve".into());
    fields.retain(|name, value| FieldMap::parse(&json!({name: value}).to_string()).is_ok());
    FieldMap::from_json(&fields).expect("each field is valid")
}

/// Returns whether any rule loaded.
fn check_rules(text: &str, events: &[Fields]) -> bool {
    let files = [RuleFile {
        name: "generated.yaml".into(),
        text: text.into(),
    }];
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    let lints = RuleSet::lint(&files, &LoadOptions::default());
    assert_eq!(report.files.len(), 1);
    drop((report.to_string(), report.to_json()));

    let lines = 1..=text.matches('\n').count() + 1;
    for diagnostic in report.errors().chain(report.warnings()).chain(&lints) {
        let mut locations = diagnostic.locations.iter();
        assert!(
            locations.all(|location| lines.contains(&location.position.line)),
            "{diagnostic}"
        );
    }

    drop((rules.describe(None), rules.describe_conditions()));
    drop((
        rules.value_filters(),
        rules.literal_paths(),
        rules.hostnames(),
    ));

    let mut engine = Engine::new(rules, OutputContext::new("web-1".into(), TimeZone::UTC));
    engine.check_examples();
    let mut alerts = Vec::new();
    for fields in events {
        engine.evaluate_fields(&event(fields), &mut alerts);
    }
    for alert in &mut alerts {
        Redactor::default().redact(alert);
        serde_json::from_str::<serde::de::IgnoredAny>(&alert.to_falco_json())
            .expect("alerts are valid JSON");
    }
    !engine.rules().rules().is_empty()
}
