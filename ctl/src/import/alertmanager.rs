//! Converts Alertmanager configuration. Label names in matchers and `group_by` are assumed to come
//! from falcosidekick and are mapped to alert fields.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};

use super::converter::{Converter, Reason};
use super::input::{expect_one_of, parse};
use super::labels::{is_ambiguous, label_to_field};
use super::options::{discard_receiver, merge};
use super::rule::{Rule, rules};
use super::section::{Section, text};

/// Paths to the Alertmanager configuration within Prometheus Helm chart values.
const CHART_CONFIG_PATHS: [&str; 1] = ["alertmanager.config"];

/// The maximum `group_interval` and `repeat_interval` that the aggregator accepts.
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// Each priority and the `severity` label that falcosidekick sends for it.
const SEVERITY_BY_PRIORITY: [(&str, &str); 8] = [
    ("Emergency", "critical"),
    ("Alert", "critical"),
    ("Critical", "critical"),
    ("Error", "warning"),
    ("Warning", "warning"),
    ("Notice", "information"),
    ("Informational", "information"),
    ("Debug", "information"),
];

const MATCH_NOTHING: &str = "priority < emergency";

/// Maps each Alertmanager receiver to the Tiercel receivers that replace it. An Alertmanager
/// receiver can have any number of integrations, but a Tiercel receiver has exactly one.
type ReceiverNames = BTreeMap<String, Vec<String>>;

static TABLE: LazyLock<Value> = LazyLock::new(|| {
    parse(include_str!("alertmanager.yaml")).expect("the embedded table should be valid YAML")
});

/// Converts alertmanager.yml, or Helm values that embed it, to aggregator configuration.
pub(super) fn convert(text: &str, converter: &mut Converter) -> anyhow::Result<Value> {
    let source = parse(text)?;
    let expected = ["route", "receivers", "global"]
        .into_iter()
        .chain(CHART_CONFIG_PATHS);
    expect_one_of(&source, expected, "Alertmanager")?;
    let root = converter.unwrap_chart(Section::root(&source), &CHART_CONFIG_PATHS);

    let mut receivers = Vec::new();
    let mut names = ReceiverNames::new();
    for receiver in root.children_at("receivers") {
        let name = converter.take_text(&receiver, "name").unwrap_or_default();
        let converted = convert_receiver(&name, &receiver, converter);
        names.insert(name, converted.iter().map(receiver_name).collect());
        receivers.extend(converted);
    }

    let mut target = json!({});
    if let Some(root_route) = root.get("route") {
        target["route"] = convert_route(&root_route, None, &names, converter);
    }

    let intervals = convert_time_intervals(&root, converter);
    if !intervals.is_empty() {
        target["time_intervals"] = intervals.into();
    }

    let inhibit_rules = convert_inhibit_rules(&root, converter);
    if !inhibit_rules.is_empty() {
        target["inhibit_rules"] = inhibit_rules.into();
    }

    target["receivers"] = receivers.into();

    // Report every setting that wasn't read above. The reason is looked up in the conversion table
    // by the setting's top-level key.
    converter.skip_unread(&root, Reason::ByTopKey(&TABLE["skipped"]));
    Ok(target)
}

fn receiver_name(receiver: &Value) -> String {
    receiver["name"].as_str().unwrap_or_default().to_owned()
}

/// Returns one receiver per supported integration in an Alertmanager receiver. If there are
/// several, they are named `NAME-TYPE-NUMBER`. If there are none, returns a receiver that discards
/// notifications.
fn convert_receiver(name: &str, receiver: &Section<'_>, converter: &mut Converter) -> Vec<Value> {
    // The table has conversion rules for each integration type, under keys such as `slack_configs`.
    let mut integrations = Vec::new();
    for (key, table) in rules(&TABLE["receivers"]) {
        for integration in receiver.children_at(key) {
            integrations.extend(convert_integration(table, &integration, converter));
        }
    }

    // Routes may refer to this receiver, so it must exist even without an integration.
    if integrations.is_empty() {
        converter.report_setting(
            &receiver.path,
            "no supported integrations, so this receiver discards notifications",
        );
        return vec![discard_receiver(name)];
    }
    if let [(kind, options)] = &integrations[..] {
        return vec![json!({"name": name, *kind: options})];
    }

    let mut receivers = Vec::new();
    for (index, (kind, options)) in integrations.into_iter().enumerate() {
        let name = format!("{name}-{kind}-{}", index + 1);
        receivers.push(json!({"name": name, kind: options}));
    }
    receivers
}

/// Converts one integration, such as a `slack_configs` entry, to a receiver type and its options.
/// If the integration is unsupported, reports it and returns `None`.
fn convert_integration<'t>(
    table: &'t Value,
    integration: &Section<'_>,
    converter: &mut Converter,
) -> Option<(&'t str, Value)> {
    // For an unsupported integration, the table holds only the reason for skipping it. Mark the
    // integration's settings as read so that they aren't also reported individually.
    let Some(kind) = table["kind"].as_str() else {
        let reason = Rule::from_entry(table)
            .and_then(Rule::skip_reason)
            .unwrap_or_default();
        converter.mark_read(integration);
        converter.report_setting(&integration.path, reason);
        return None;
    };

    // Apply the type-specific rules, then the common rules for any remaining settings.
    let mut options = json!({});
    converter.apply(table, integration, &mut options);
    converter.apply_common(&TABLE["common"], table, integration, &mut options);

    // The integration's HTTP settings replace the global ones. Email doesn't use HTTP.
    let global_http = Section::root(integration.root)
        .get("global.http_config")
        .filter(|_| kind != "smtp");
    if let Some(http) = integration.get("http_config").or(global_http) {
        converter.apply(&TABLE["http_config"], &http, &mut options);
    }

    // A hint describes a manual step, and is reported along with the skipped settings.
    if let Some(hint) = table["hint"].as_str() {
        converter.report_setting(&integration.path, hint);
    }
    Some((kind, options))
}

/// Converts a route and its children. `parent_receiver` is `None` for the root route.
fn convert_route(
    source: &Section<'_>,
    parent_receiver: Option<&str>,
    names: &ReceiverNames,
    converter: &mut Converter,
) -> Value {
    let mut route = json!({});
    let key_prefix = "";
    let matchers = convert_matchers(source, key_prefix, converter);
    if !matchers.is_empty() {
        route["matchers"] = matchers.into();
    }

    // A route without a receiver inherits its parent's. If the route's receiver was split into
    // several Tiercel receivers, the converted route uses the first.
    let receiver = converter.take_text(source, "receiver");
    let receiver = receiver.as_deref().or(parent_receiver).unwrap_or_default();
    let receivers = names.get(receiver).cloned().unwrap_or_default();
    route["receiver"] = receivers.first().map_or(receiver, String::as_str).into();

    let is_root = parent_receiver.is_none();
    convert_group_settings(source, is_root, converter, &mut route);
    if converter.take_flag(source, "continue") {
        route["continue"] = true.into();
    }

    // Time intervals go on the route that delivers the alert: either this route or each catch-all
    // child added below.
    let time_intervals = take_time_intervals(source, converter);

    let mut children = Vec::new();
    for child in source.children_at("routes") {
        children.push(convert_route(&child, Some(receiver), names, converter));
    }

    if receivers.len() > 1 {
        // A Tiercel route has only one receiver, so add one catch-all child per receiver. These
        // children come last, so they get the alerts that would have gone to the route's own
        // receiver. Unlike in Alertmanager, they also get alerts that matched an earlier child with
        // `continue`, so report that difference.
        if children.iter().any(|child| child["continue"] == true) {
            let reason = "this route's receivers now also get alerts that match only child routes with \
                 `continue`";
            converter.report_setting(&source.path, reason);
        }
        for name in &receivers {
            let mut child = json!({"receiver": name, "continue": true});
            merge(&mut child, time_intervals.clone());
            children.push(child);
        }
    } else {
        merge(&mut route, time_intervals);
    }

    if !children.is_empty() {
        route["routes"] = children.into();
    }
    route
}

/// Converts a route's `group_by` and intervals. The root route falls back to Alertmanager's
/// defaults: a single group for all alerts, sent after 30 seconds.
fn convert_group_settings(
    source: &Section<'_>,
    is_root: bool,
    converter: &mut Converter,
    route: &mut Value,
) {
    if let Some(labels) = converter.take_list(source, "group_by") {
        route["group_by"] = convert_labels(&labels, source, converter).into();
    } else if is_root || source.value["group_by"].is_array() {
        route["group_by"] = json!([]);
    }

    if is_root {
        route["group_wait"] = "30s".into();
    }
    for key in ["group_wait", "group_interval", "repeat_interval"] {
        if let Some(setting) = converter.take(source, key) {
            route[key] = convert_duration(&setting, converter);
        }
    }
}

/// Returns a route's active and mute time interval options.
fn take_time_intervals(route: &Section<'_>, converter: &mut Converter) -> Value {
    let mut options = json!({});
    for key in ["active_time_intervals", "mute_time_intervals"] {
        if let Some(names) = converter.take_list(route, key) {
            options[key] = names.into();
        }
    }
    options
}

/// Returns the time interval definitions, which use the same format in Tiercel.
fn convert_time_intervals(root: &Section<'_>, converter: &mut Converter) -> Vec<Value> {
    let mut intervals = Vec::new();
    // `mute_time_intervals` is the older name of `time_intervals`.
    for key in ["time_intervals", "mute_time_intervals"] {
        if let Some(setting) = converter.take(root, key) {
            intervals.extend(setting.value.as_array().cloned().unwrap_or_default());
        }
    }
    intervals
}

fn convert_inhibit_rules(root: &Section<'_>, converter: &mut Converter) -> Vec<Value> {
    let resolve_timeout = converter.take(root, "global.resolve_timeout");
    let mut rules = Vec::new();
    for source in root.children_at("inhibit_rules") {
        let mut rule = convert_inhibit_rule(&source, converter);
        if let Some(timeout) = &resolve_timeout {
            rule["resolve_timeout"] = convert_duration(timeout, converter);
        }
        rules.push(rule);
    }
    rules
}

fn convert_inhibit_rule(rule: &Section<'_>, converter: &mut Converter) -> Value {
    let source_matchers = or_all_alerts(convert_matchers(rule, "source_", converter));
    let target_matchers = or_all_alerts(convert_matchers(rule, "target_", converter));
    if let Some(name) = converter.take(rule, "name") {
        converter.report_setting(&name.path, "inhibit rule names are not supported");
    }

    let equal = converter.take_list(rule, "equal").unwrap_or_default();
    let equal = convert_labels(&equal, rule, converter);
    json!({
        "source_matchers": source_matchers,
        "target_matchers": target_matchers,
        "equal": equal,
        "equal_if_missing": true,
    })
}

/// Maps a label to an alert field, and adds a note if the mapping is ambiguous.
fn convert_label(label: &str, source: &Section<'_>, converter: &mut Converter) -> String {
    if is_ambiguous(label) {
        let reason = "treated as a custom field; if this is a Falco field, use its dotted name";
        converter.report_setting(&format!("{} ({label})", source.path), reason);
    }
    label_to_field(label)
}

fn convert_labels(
    labels: &[String],
    source: &Section<'_>,
    converter: &mut Converter,
) -> Vec<String> {
    let convert = |label: &String| convert_label(label, source, converter);
    labels.iter().map(convert).collect()
}

/// Replaces an empty list with a matcher for all alerts. A list becomes empty if it only had
/// matchers such as `source="falco"`, which every alert matches.
fn or_all_alerts(matchers: Vec<String>) -> Vec<String> {
    if matchers.is_empty() {
        vec!["priority <= debug".to_owned()]
    } else {
        matchers
    }
}

/// Returns a setting's duration, capped at [`INTERVAL_MAX`].
fn convert_duration(setting: &Section<'_>, converter: &mut Converter) -> Value {
    let text = setting.text();
    if humantime::parse_duration(&text).is_ok_and(|interval| interval > INTERVAL_MAX) {
        converter.report_setting(&setting.path, "capped at the maximum interval of 1d");
        return "1d".into();
    }
    text.into()
}

/// Converts the `match`, `match_re` and `matchers` settings. In an inhibit rule, they have a
/// `source_` or `target_` prefix.
fn convert_matchers(source: &Section<'_>, prefix: &str, converter: &mut Converter) -> Vec<String> {
    let mut converted = Vec::new();
    for (key, operator) in [("match", "="), ("match_re", "=~")] {
        let key = format!("{prefix}{key}");
        converter.take(source, &key);

        // The call above only marks the setting as read. Read the mapping directly, because `take`
        // skips empty values, and an empty matcher value means that the label must be absent.
        for (label, value) in source.value[&key].as_object().into_iter().flatten() {
            let quoted = Value::from(text(value)).to_string();
            let matcher = Matcher {
                label,
                operator,
                value: &quoted,
            };
            converted.extend(matcher.convert(source, converter));
        }
    }

    // `matchers` is a string or a list of strings, each of which can hold several matchers.
    if let Some(setting) = converter.take(source, &format!("{prefix}matchers")) {
        let items = match setting.value.as_array() {
            Some(items) => items.as_slice(),
            None => std::slice::from_ref(setting.value),
        };
        for text in items
            .iter()
            .filter_map(Value::as_str)
            .flat_map(split_matchers)
        {
            converted.extend(Matcher::parse(text).convert(source, converter));
        }
    }
    converted
}

/// Splits `{a="b", c=~"d,e"}` into its matchers.
fn split_matchers(text: &str) -> Vec<&str> {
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

/// An Alertmanager matcher.
#[derive(Debug)]
struct Matcher<'a> {
    label: &'a str,
    operator: &'a str,
    /// The value or regular expression, with or without quotes.
    value: &'a str,
}

impl<'a> Matcher<'a> {
    /// Parses a matcher such as `severity =~ "critical|warning"`.
    fn parse(text: &'a str) -> Self {
        let operator_start = text.find(['=', '!']);
        let (label, rest) = operator_start
            .and_then(|start| text.split_at_checked(start))
            .unwrap_or((text, ""));
        let (operator, value) = ["=~", "!=", "!~", "=", "!"]
            .into_iter()
            .find_map(|operator| Some((operator, rest.strip_prefix(operator)?)))
            .unwrap_or_default();
        Self {
            label: label.trim().trim_matches('"'),
            operator,
            value: value.trim(),
        }
    }

    /// Returns the matcher in Tiercel syntax, or `None` if it matches every Falco alert.
    fn convert(&self, source: &Section<'_>, converter: &mut Converter) -> Option<String> {
        let path = format!("{} ({})", source.path, self.label);
        let Some(priorities) = self.matching_priorities() else {
            if self.label == "tags" {
                let reason = "the matcher now applies to each tag instead of the whole list";
                converter.report_setting(&path, reason);
            }
            let field = convert_label(self.label, source, converter);
            return Some(format!("{field} {} {}", self.operator, self.value));
        };

        if priorities.is_empty() {
            let reason = "matches no Falco alerts, so it was converted to `priority < emergency`";
            converter.report_setting(&path, reason);
            Some(MATCH_NOTHING.to_owned())
        } else if priorities.len() < SEVERITY_BY_PRIORITY.len() {
            Some(format!("priority =~ \"{}\"", priorities.join("|")))
        } else {
            None
        }
    }

    /// Returns the alert priorities that satisfy this matcher, or `None` if the result depends on
    /// more than the priority.
    ///
    /// Matchers on the `priority`, `severity` and `source` labels can't be copied, because
    /// falcosidekick's label values differ from our field values. An alert's priority determines
    /// all three labels (`source` is constant), so we evaluate the matcher once for each priority
    /// instead.
    fn matching_priorities(&self) -> Option<Vec<String>> {
        let label_values = match self.label {
            "priority" => SEVERITY_BY_PRIORITY.map(|(priority, _)| priority),
            "severity" => SEVERITY_BY_PRIORITY.map(|(_, severity)| severity),
            "source" => SEVERITY_BY_PRIORITY.map(|_| "falco"),
            _ => return None,
        };
        let regex = self.regex()?;
        let is_negated = self.operator.starts_with('!');

        let mut priorities = Vec::new();
        for ((priority, _), label_value) in SEVERITY_BY_PRIORITY.iter().zip(label_values) {
            if regex.is_match(label_value) != is_negated {
                priorities.push(priority.to_ascii_lowercase());
            }
        }
        Some(priorities)
    }

    /// Compiles the value as an anchored regular expression. Returns `None` if it is invalid.
    fn regex(&self) -> Option<Regex> {
        let unquoted = serde_json::from_str(self.value)
            .unwrap_or_else(|_| self.value.trim_matches('"').to_owned());
        let pattern = if self.operator.ends_with('~') {
            unquoted
        } else {
            regex::escape(&unquoted)
        };
        Regex::new(&format!("^(?:{pattern})$")).ok()
    }
}
