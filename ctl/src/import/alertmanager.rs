//! Converts the configuration of Alertmanager. Label names in matchers and `group_by` are assumed
//! to come from falcosidekick, and are mapped to the fields of alerts.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};

use super::converter::{Converter, Reason};
use super::input::{expect_one_of, parse};
use super::labels::{field_of_label, is_ambiguous};
use super::options::{discard, merge};
use super::rule::{Rule, rules};
use super::section::{Section, text};

/// Where the values of the charts of Prometheus contain the configuration.
const CHARTS: [&str; 1] = ["alertmanager.config"];

/// The longest `group_interval` and `repeat_interval` of the aggregator.
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// Each priority, with the label `severity` that falcosidekick sends for it.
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

/// For each receiver of Alertmanager, the names of the receivers that it has become. A receiver of
/// Alertmanager has any number of integrations, but a receiver of Tiercel has exactly one.
type ReceiverNames = BTreeMap<String, Vec<String>>;

static TABLE: LazyLock<Value> =
    LazyLock::new(|| parse(include_str!("alertmanager.yaml")).expect("tests read it"));

/// Converts alertmanager.yml, or the values of a Helm chart that contain it. Returns the
/// configuration for the aggregator.
pub(super) fn convert(text: &str, converter: &mut Converter) -> anyhow::Result<Value> {
    // Reject a file that has none of Alertmanager's keys. `CHARTS` lists the paths at which Helm
    // values contain the configuration.
    let source = parse(text)?;
    let expected = ["route", "receivers", "global"].into_iter().chain(CHARTS);
    expect_one_of(&source, expected, "Alertmanager")?;
    let root = converter.unwrap_chart(Section::root(&source), &CHARTS);

    // One receiver of Alertmanager can become several of ours. `names` records which, for the
    // routes.
    let mut receivers = Vec::new();
    let mut names = ReceiverNames::new();
    for receiver in root.items("receivers") {
        let name = converter.take_text(&receiver, "name").unwrap_or_default();
        let converted = convert_receiver(&name, &receiver, converter);
        names.insert(name, converted.iter().map(receiver_name).collect());
        receivers.extend(converted);
    }

    let mut target = json!({});
    if let Some(top) = root.get("route") {
        target["route"] = convert_route(&top, None, &names, converter);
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

    // Every setting that was not read above is reported as not imported. The table of conversion
    // rules has a reason for each top-level key.
    converter.leave_out_rest(&root, Reason::ByTopKey(&TABLE["left_out"]));
    Ok(target)
}

fn receiver_name(receiver: &Value) -> String {
    receiver["name"].as_str().unwrap_or_default().to_owned()
}

/// Returns one receiver for each supported integration of a receiver of Alertmanager. If there are
/// several, they are named `NAME-KIND-NUMBER`.
fn convert_receiver(name: &str, receiver: &Section<'_>, converter: &mut Converter) -> Vec<Value> {
    // The table has conversion rules for each type of integration, under keys such as
    // `slack_configs`.
    let mut integrations = Vec::new();
    for (key, table) in rules(&TABLE["receivers"]) {
        for integration in receiver.items(key) {
            integrations.extend(convert_integration(table, &integration, converter));
        }
    }

    // Routes may name this receiver, so it must exist even without an integration.
    if integrations.is_empty() {
        converter.leave_out(
            &receiver.path,
            "nothing to send to: it discards notifications",
        );
        return vec![discard(name)];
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

/// Returns the kind and the options of the receiver for one integration, such as an item of
/// `slack_configs`. Reports an integration that Tiercel does not have, and returns `None`.
/// `table` has the conversion rules for this type of integration.
fn convert_integration<'t>(
    table: &'t Value,
    integration: &Section<'_>,
    converter: &mut Converter,
) -> Option<(&'t str, Value)> {
    // For an unsupported integration, the table has only the reason. `mark` keeps its settings from
    // being reported once more as unread.
    let Some(kind) = table["kind"].as_str() else {
        let reason = Rule::of(table).and_then(Rule::reason).unwrap_or_default();
        converter.mark(integration);
        converter.leave_out(&integration.path, reason);
        return None;
    };

    // Apply the rules for this type, and then the common rules for the settings that it does not
    // cover.
    let mut options = json!({});
    converter.apply(table, integration, &mut options);
    converter.apply_rest(&TABLE["common"], table, integration, &mut options);

    // The HTTP settings of the integration replace the global ones. Mail does not use HTTP.
    let global_http = Section::root(integration.root)
        .get("global.http_config")
        .filter(|_| kind != "smtp");
    if let Some(http) = integration.get("http_config").or(global_http) {
        converter.apply(&TABLE["http_config"], &http, &mut options);
    }

    // A hint tells the user what is left to do, and is reported like a setting that was left out.
    if let Some(hint) = table["hint"].as_str() {
        converter.leave_out(&integration.path, hint);
    }
    Some((kind, options))
}

/// Converts a route with its children. `parent_receiver` is `None` for the top route.
/// `names` lists the receivers that each receiver of Alertmanager has become.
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

    // A route without a receiver inherits the receiver of its parent. One receiver of Alertmanager
    // can become several of ours, and the converted route names the first of them.
    let receiver = converter.take_text(source, "receiver");
    let receiver = receiver.as_deref().or(parent_receiver).unwrap_or_default();
    let receivers = names.get(receiver).cloned().unwrap_or_default();
    route["receiver"] = receivers.first().map_or(receiver, String::as_str).into();

    let is_top = parent_receiver.is_none();
    convert_grouping(source, is_top, converter, &mut route);
    if converter.take_flag(source, "continue") {
        route["continue"] = true.into();
    }

    // The time intervals belong to the route that has the receiver: this route, or each of the
    // catch-all children that are added below.
    let time_intervals = take_time_intervals(source, converter);

    let mut children = Vec::new();
    for child in source.items("routes") {
        children.push(convert_route(&child, Some(receiver), names, converter));
    }

    if receivers.len() > 1 {
        // A Tiercel route has only one receiver, so add a catch-all child for each receiver. These
        // children come last, so they get the alerts that would have gone to the route's own
        // receiver. One difference is reported to the user: they also get an alert that has matched
        // an earlier child with `continue`, which Alertmanager would not send there.
        if children.iter().any(|child| child["continue"] == true) {
            let reason = "its receivers also get alerts that only children with `continue` match";
            converter.leave_out(&source.path, reason);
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

/// Converts `group_by` and the intervals of a route. The top route gets the defaults of
/// Alertmanager: one group for all alerts, which is sent after 30 seconds.
fn convert_grouping(
    source: &Section<'_>,
    is_top: bool,
    converter: &mut Converter,
    route: &mut Value,
) {
    if let Some(labels) = converter.take_list(source, "group_by") {
        route["group_by"] = convert_labels(&labels, source, converter).into();
    } else if is_top || source.value["group_by"].is_array() {
        route["group_by"] = json!([]);
    }

    if is_top {
        route["group_wait"] = "30s".into();
    }
    for key in ["group_wait", "group_interval", "repeat_interval"] {
        if let Some(setting) = converter.take(source, key) {
            route[key] = convert_duration(&setting, converter);
        }
    }
}

/// Returns the options of a route that name the time intervals in which it is active or muted.
fn take_time_intervals(route: &Section<'_>, converter: &mut Converter) -> Value {
    let mut options = json!({});
    for key in ["active_time_intervals", "mute_time_intervals"] {
        if let Some(names) = converter.take_list(route, key) {
            options[key] = names.into();
        }
    }
    options
}

/// Returns the definitions of time intervals, which have the same format in Tiercel.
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
    for source in root.items("inhibit_rules") {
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
        converter.leave_out(&name.path, "these rules have no names");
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

/// Returns the field for a label in `source`, with a note if the label can mean another field.
fn convert_label(label: &str, source: &Section<'_>, converter: &mut Converter) -> String {
    if is_ambiguous(label) {
        let reason = "the label is taken for a custom field; if it is a field of Falco, write it with its dots";
        converter.leave_out(&format!("{} ({label})", source.path), reason);
    }
    field_of_label(label)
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

/// Returns the duration of a setting, limited to [`INTERVAL_MAX`].
fn convert_duration(setting: &Section<'_>, converter: &mut Converter) -> Value {
    let text = setting.text();
    if humantime::parse_duration(&text).is_ok_and(|interval| interval > INTERVAL_MAX) {
        converter.leave_out(&setting.path, "the longest interval is 1d");
        return "1d".into();
    }
    text.into()
}

/// Converts the settings `match`, `match_re` and `matchers`. In an inhibit rule, their names have
/// the prefix `source_` or `target_`.
fn convert_matchers(source: &Section<'_>, prefix: &str, converter: &mut Converter) -> Vec<String> {
    let mut converted = Vec::new();
    for (key, operator) in [("match", "="), ("match_re", "=~")] {
        let key = format!("{prefix}{key}");
        converter.take(source, &key);

        // `take` has only marked the setting as read. The mapping is read directly because `take`
        // skips empty values. In a matcher, an empty value means that the label must be missing.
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

    // `matchers` is one text or a list of texts, and each text can have several matchers.
    if let Some(setting) = converter.take(source, &format!("{prefix}matchers")) {
        let items = match setting.value.as_array() {
            Some(items) => items.as_slice(),
            None => std::slice::from_ref(setting.value),
        };
        for text in items.iter().filter_map(Value::as_str).flat_map(split) {
            converted.extend(Matcher::parse(text).convert(source, converter));
        }
    }
    converted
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

/// A matcher of Alertmanager.
#[derive(Debug)]
struct Matcher<'a> {
    label: &'a str,
    operator: &'a str,
    /// The value or regular expression, with or without quotes.
    value: &'a str,
}

impl<'a> Matcher<'a> {
    /// Parses a text such as `severity =~ "critical|warning"`.
    fn parse(text: &'a str) -> Self {
        let operator_start = text.find(['=', '!']).unwrap_or(text.len());
        let (label, rest) = text.split_at(operator_start);

        let is_long = ["=~", "!=", "!~"]
            .iter()
            .any(|operator| rest.starts_with(operator));
        let operator_length = if is_long { 2 } else { 1 };
        let (operator, value) = rest.split_at(operator_length.min(rest.len()));
        Self {
            label: label.trim().trim_matches('"'),
            operator,
            value: value.trim(),
        }
    }

    /// Returns the matcher in the syntax of Tiercel, or `None` if all alerts of Falco match it.
    fn convert(&self, source: &Section<'_>, converter: &mut Converter) -> Option<String> {
        let path = format!("{} ({})", source.path, self.label);
        let Some(priorities) = self.matching_priorities() else {
            if self.label == "tags" {
                let reason = "the matcher is now tested with each tag, not with their list";
                converter.leave_out(&path, reason);
            }
            let field = convert_label(self.label, source, converter);
            return Some(format!("{field} {} {}", self.operator, self.value));
        };

        if priorities.is_empty() {
            let reason = "no alert of Falco matches it, so it has become `priority < emergency`";
            converter.leave_out(&path, reason);
            Some(NO_ALERT.to_owned())
        } else if priorities.len() < PRIORITIES.len() {
            Some(format!("priority =~ \"{}\"", priorities.join("|")))
        } else {
            None
        }
    }

    /// Returns the priorities of the alerts that match, if the priority alone decides that.
    ///
    /// The values of the labels `priority`, `severity` and `source` differ from those of our
    /// fields. But the priority determines each of them, so the matcher is tried with every
    /// priority.
    fn matching_priorities(&self) -> Option<Vec<String>> {
        let label_values = match self.label {
            "priority" => PRIORITIES.map(|(priority, _)| priority),
            "severity" => PRIORITIES.map(|(_, severity)| severity),
            "source" => PRIORITIES.map(|_| "falco"),
            _ => return None,
        };
        let regex = self.regex()?;
        let is_negated = self.operator.starts_with('!');

        let mut priorities = Vec::new();
        for ((priority, _), label_value) in PRIORITIES.iter().zip(label_values) {
            if regex.is_match(label_value) != is_negated {
                priorities.push(priority.to_ascii_lowercase());
            }
        }
        Some(priorities)
    }

    /// Returns the value as an anchored regular expression, or `None` if it is an invalid one.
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
