//! Converts the configuration of Alertmanager. Its labels become those of the alerts that falcosidekick sends to it.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};

use super::converter::{Converter, Section, discard, rules, set, text};
use super::rule::Rule;
use super::{expect_one_of, parse};

/// Where the values of the charts of Prometheus contain the configuration.
const CHARTS: [&str; 1] = ["alertmanager.config"];

/// The longest `group_interval` and `repeat_interval` of the aggregator.
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// The labels `priority` and `severity` that falcosidekick sends.
const PRIORITIES: [(&str, &str); 8] = [
    ("Emergency", "critical"),
    ("Alert", "critical"),
    ("Critical", "critical"),
    ("Error", "warning"),
    ("Warning", "warning"),
    ("Notice", "information"),
    ("Informational", "information"),
    ("Debug", "information"),
];

/// A matcher that no alert matches.
const NO_ALERT: &str = "priority < emergency";

/// The names of the converted receivers of each receiver. Alertmanager's have any number of integrations, ours one.
type Names = BTreeMap<String, Vec<String>>;

static TABLE: LazyLock<Value> =
    LazyLock::new(|| parse(include_str!("alertmanager.yaml")).expect("tests read it"));

pub(super) fn convert(text: &str, converter: &mut Converter) -> anyhow::Result<Value> {
    let source = parse(text)?;
    expect_one_of(
        &source,
        ["route", "receivers", "global"].into_iter().chain(CHARTS),
        "Alertmanager",
    )?;
    let root = converter.chart(Section::root(&source), &CHARTS);
    let mut receivers = Vec::new();
    let mut names = Names::new();
    for receiver in root.items("receivers") {
        let name = converter
            .take(&receiver, "name")
            .map(|name| name.text())
            .unwrap_or_default();
        let converted = integrations(&TABLE, &name, &receiver, converter);
        names.insert(
            name,
            converted
                .iter()
                .map(|it| it["name"].as_str().unwrap_or_default().to_owned())
                .collect(),
        );
        receivers.extend(converted);
    }
    let mut target = json!({});
    if let Some(top) = root.get("route") {
        let route = route(&top, None, &names, converter);
        set(&mut target, "route", route);
    }
    // The older name of `time_intervals`.
    let intervals =
        ["time_intervals", "mute_time_intervals"].map(|name| converter.take(&root, name));
    let intervals = intervals
        .iter()
        .flatten()
        .filter_map(|found| found.value.as_array())
        .flatten();
    let intervals: Vec<Value> = intervals.cloned().collect();
    if !intervals.is_empty() {
        set(&mut target, "time_intervals", intervals.into());
    }
    let resolve_timeout = converter.take(&root, "global.resolve_timeout");
    let inhibit_rules = root.items("inhibit_rules").into_iter().map(|rule| {
        let mut converted = inhibit_rule(&rule, converter);
        if let Some(timeout) = &resolve_timeout {
            set(
                &mut converted,
                "resolve_timeout",
                interval(timeout, converter),
            );
        }
        converted
    });
    let inhibit_rules: Vec<Value> = inhibit_rules.collect();
    if !inhibit_rules.is_empty() {
        set(&mut target, "inhibit_rules", inhibit_rules.into());
    }
    set(&mut target, "receivers", receivers.into());
    converter.leave_out_rest(&root, &TABLE["left_out"]);
    Ok(target)
}

fn integrations(
    table: &Value,
    name: &str,
    receiver: &Section<'_>,
    converter: &mut Converter,
) -> Vec<Value> {
    let mut converted = Vec::new();
    for (key, rules) in rules(&table["receivers"]) {
        for integration in receiver.items(key) {
            let Some(kind) = rules["kind"].as_str() else {
                let reason = Rule::of(rules).and_then(Rule::reason).unwrap_or_default();
                converter.mark(&integration);
                converter.leave_out(&integration.path, reason);
                continue;
            };
            let mut options = json!({});
            converter.apply(rules, &integration, &mut options);
            converter.apply_rest(&table["common"], rules, &integration, &mut options);
            let global = Section::root(integration.root)
                .get("global.http_config")
                .filter(|_| kind != "smtp");
            if let Some(http) = integration.get("http_config").or(global) {
                converter.apply(&table["http_config"], &http, &mut options);
            }
            if let Some(hint) = rules["hint"].as_str() {
                converter.leave_out(&integration.path, hint);
            }
            converted.push((kind, options));
        }
    }
    if converted.is_empty() {
        converter.leave_out(
            &receiver.path,
            "nothing to send to: it discards notifications",
        );
        return vec![discard(name)];
    }
    let is_single = converted.len() == 1;
    let converted = converted
        .into_iter()
        .enumerate()
        .map(|(index, (kind, options))| {
            let name = if is_single {
                name.to_owned()
            } else {
                format!("{name}-{kind}-{}", index + 1)
            };
            json!({"name": name, kind: options})
        });
    converted.collect()
}

fn route(
    source: &Section<'_>,
    inherited: Option<&str>,
    names: &Names,
    converter: &mut Converter,
) -> Value {
    let mut route = json!({});
    let matchers = matchers(source, ["match", "match_re", "matchers"], converter);
    if !matchers.is_empty() {
        set(&mut route, "matchers", matchers.into());
    }
    let receiver = converter
        .take(source, "receiver")
        .map(|receiver| receiver.text());
    let receiver = receiver.as_deref().or(inherited).unwrap_or_default();
    let receivers = names.get(receiver).cloned().unwrap_or_default();
    set(
        &mut route,
        "receiver",
        receivers.first().map_or(receiver, String::as_str).into(),
    );
    // The defaults of Alertmanager for the top route: one group for all alerts, sent after 30 seconds.
    let is_top = inherited.is_none();
    let labels = converter
        .take(source, "group_by")
        .map(|labels| labels.list());
    if let Some(labels) =
        labels.or_else(|| (is_top || source.value["group_by"].is_array()).then(Vec::new))
    {
        set(
            &mut route,
            "group_by",
            labels.iter().map(|name| label(name)).collect(),
        );
    }
    for (key, default) in [
        ("group_wait", is_top.then_some("30s")),
        ("group_interval", None),
        ("repeat_interval", None),
    ] {
        let setting = converter
            .take(source, key)
            .map(|setting| interval(&setting, converter));
        if let Some(value) = setting.or(default.map(Value::from)) {
            set(&mut route, key, value);
        }
    }
    if converter
        .take(source, "continue")
        .is_some_and(|value| value.text() == "true")
    {
        set(&mut route, "continue", true.into());
    }
    let intervals = ["active_time_intervals", "mute_time_intervals"];
    let intervals =
        intervals.map(|key| (key, converter.take(source, key).map(|names| names.list())));
    let mute = |route: &mut Value| {
        for (key, names) in &intervals {
            names
                .iter()
                .for_each(|names| set(route, key, names.clone().into()));
        }
    };
    let children = source.items("routes");
    let mut routes: Vec<Value> = children
        .iter()
        .map(|child| self::route(child, Some(receiver), names, converter))
        .collect();
    if receivers.len() > 1 {
        if routes.iter().any(|child| child["continue"] == true) {
            let reason = "its receivers also get alerts that only children with `continue` match";
            converter.leave_out(&source.path, reason);
        }
        // They match what no other child matches, as the route itself does.
        routes.extend(receivers.iter().map(|name| {
            let mut route = json!({"receiver": name, "continue": true});
            mute(&mut route);
            route
        }));
    } else {
        mute(&mut route);
    }
    if !routes.is_empty() {
        set(&mut route, "routes", routes.into());
    }
    route
}

fn inhibit_rule(source: &Section<'_>, converter: &mut Converter) -> Value {
    let mut side = |keys| {
        let matchers = matchers(source, keys, converter);
        // `source="falco"` alone matches all alerts of Falco.
        if matchers.is_empty() {
            vec!["priority <= debug".to_owned()]
        } else {
            matchers
        }
    };
    let source_matchers = side(["source_match", "source_match_re", "source_matchers"]);
    let target_matchers = side(["target_match", "target_match_re", "target_matchers"]);
    if let Some(name) = converter.take(source, "name") {
        converter.leave_out(&name.path, "these rules have no names");
    }
    let equal = converter
        .take(source, "equal")
        .map(|labels| labels.list())
        .unwrap_or_default();
    json!({
        "source_matchers": source_matchers,
        "target_matchers": target_matchers,
        "equal": equal.iter().map(|name| label(name)).collect::<Vec<_>>(),
        "equal_if_missing": true,
    })
}

fn interval(setting: &Section<'_>, converter: &mut Converter) -> Value {
    let text = setting.text();
    if humantime::parse_duration(&text).is_ok_and(|interval| interval > INTERVAL_MAX) {
        converter.leave_out(&setting.path, "the longest interval is 1d");
        return "1d".into();
    }
    text.into()
}

/// Reads matchers from two mappings, for `=` and `=~`, and from a list of texts.
fn matchers(source: &Section<'_>, keys: [&str; 3], converter: &mut Converter) -> Vec<String> {
    let [.., texts] = keys.map(|key| converter.take(source, key));
    let mut all = Vec::new();
    for (operator, key) in ["=", "=~"].into_iter().zip(keys) {
        // Here an empty value says something: that the label is missing.
        for (name, value) in source.value[key].as_object().into_iter().flatten() {
            let value = text(value);
            all.extend(matcher(
                [name, operator, &Value::from(value).to_string()],
                source,
                converter,
            ));
        }
    }
    let texts = texts.map(|texts| {
        texts
            .value
            .as_array()
            .map_or_else(|| vec![texts.value], |items| items.iter().collect())
    });
    for text in texts
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .flat_map(split)
    {
        let at = text.find(['=', '!']).unwrap_or(text.len());
        let (name, rest) = text.split_at(at);
        let length = if ["=~", "!=", "!~"]
            .iter()
            .any(|operator| rest.starts_with(operator))
        {
            2
        } else {
            1
        };
        let (operator, value) = rest.split_at(length.min(rest.len()));
        all.extend(matcher(
            [name.trim().trim_matches('"'), operator, value.trim()],
            source,
            converter,
        ));
    }
    all
}

/// Splits `{a="b", c=~"d,e"}` into its matchers.
fn split(text: &str) -> Vec<&str> {
    let text = text.trim();
    let text = text
        .strip_prefix('{')
        .and_then(|text| text.strip_suffix('}'))
        .unwrap_or(text);
    let mut is_quoted = false;
    let mut is_escaped = false;
    let parts = text.split(|next: char| {
        is_quoted ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        next == ',' && !is_quoted
    });
    parts
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect()
}

/// Returns a matcher for alerts of Falco; `None` if all of them match. `value` can be quoted.
fn matcher(
    [name, operator, value]: [&str; 3],
    source: &Section<'_>,
    converter: &mut Converter,
) -> Option<String> {
    let mut note = |reason| converter.leave_out(&format!("{} ({name})", source.path), reason);
    let plain = serde_json::from_str(value).unwrap_or_else(|_| value.trim_matches('"').to_owned());
    let pattern = if operator.ends_with('~') {
        plain
    } else {
        regex::escape(&plain)
    };
    // These have few values, which differ from ours. So the matcher is tried with each.
    let values = match name {
        "priority" => Some(PRIORITIES.map(|(priority, _)| priority)),
        "severity" => Some(PRIORITIES.map(|(_, severity)| severity)),
        "source" => Some(PRIORITIES.map(|_| "falco")),
        _ => None,
    };
    let (Some(values), Ok(pattern)) = (values, Regex::new(&format!("^(?:{pattern})$"))) else {
        if name == "tags" {
            note("the matcher is now tested with each tag, not with their list");
        }
        return Some(format!("{} {operator} {value}", label(name)));
    };
    let matching = PRIORITIES
        .iter()
        .zip(values)
        .filter(|(_, value)| pattern.is_match(value) != operator.starts_with('!'));
    let priorities: Vec<_> = matching
        .map(|((priority, _), _)| priority.to_ascii_lowercase())
        .collect();
    if priorities.is_empty() {
        note("no alert of Falco matches it, so it has become `priority < emergency`");
        return Some(NO_ALERT.to_owned());
    }
    (priorities.len() < PRIORITIES.len())
        .then(|| format!("priority =~ \"{}\"", priorities.join("|")))
}

/// Returns the label of an alert that falcosidekick sends under this name.
pub(super) fn label(name: &str) -> String {
    /// Their fields have several levels. In other fields, only the first underline is a dot.
    const NESTED: [&str; 3] = ["k8s_", "container_", "ka_"];
    const CLASSES: [&str; 7] = ["proc_", "fd_", "user_", "group_", "evt_", "thread_", "ct_"];
    match name {
        "alertname" => "rule".to_owned(),
        "severity" => "priority".to_owned(),
        "eventsource" => "source".to_owned(),
        _ if NESTED.iter().any(|class| name.starts_with(class)) => name.replace('_', "."),
        _ if CLASSES.iter().any(|class| name.starts_with(class)) => name.replacen('_', ".", 1),
        _ => name.to_owned(),
    }
}
