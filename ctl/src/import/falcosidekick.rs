//! Converts the configuration of falcosidekick: its YAML file, its environment variables, or the values of a Helm chart.

use std::path::Path;
use std::sync::LazyLock;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::converter::{Converter, Section, add_label, discard, rules, set};
use super::rule::{Rule, Verb};
use super::{Input, expect_one_of, parse};

/// Where the values of the charts of Falco and of falcosidekick contain the configuration.
const CHARTS: [&str; 2] = ["falcosidekick.config", "config"];

/// falcosidekick ignores other names, and sends all alerts.
const PRIORITIES: [&str; 8] = [
    "emergency",
    "alert",
    "critical",
    "error",
    "warning",
    "notice",
    "informational",
    "debug",
];

/// Directory of client certificates, if the configuration has none.
const CERTIFICATES: &str = "/etc/certs";

/// The settings of client certificates, with their options and their default names.
const CLIENT_FILES: [(&str, &str, &str); 3] = [
    ("mutualtlsclient.certfile", "cert_file", "client.crt"),
    ("mutualtlsclient.keyfile", "key_file", "client.key"),
    ("mutualtlsclient.cacertfile", "ca_file", "ca.crt"),
];

/// Custom fields do not replace these.
const FIXED_LABELS: [&str; 8] = [
    "alertname",
    "eventsource",
    "hostname",
    "priority",
    "rule",
    "severity",
    "source",
    "tags",
];

const DISABLED: &str = "disabled in falcosidekick";
const NO_MUTUAL_TLS: &str = "no output uses it";

/// More disabled outputs are a copy of the defaults of the chart, as with `--reuse-values`. Nobody has chosen them.
const DISABLED_OUTPUTS_MAX: usize = 20;

static TABLE: LazyLock<Value> =
    LazyLock::new(|| parse(include_str!("falcosidekick.yaml")).expect("tests read it"));

pub(super) fn convert(input: Input, converter: &mut Converter) -> anyhow::Result<Value> {
    let source = match input {
        Input::Variables(variables) => only_environment(variables, converter)?,
        Input::Text(text) if is_environment(&text) => {
            only_environment(variables(&text)?, converter)?
        }
        Input::Text(text) => parse(&text)?,
    };
    let names = ["general", "outputs", "providers"]
        .into_iter()
        .flat_map(|part| rules(&TABLE[part]));
    expect_one_of(
        &source,
        names.map(|(name, _)| name).chain(CHARTS),
        "falcosidekick",
    )?;
    let config = converter.chart(Section::root(&source), &CHARTS);
    Ok(convert_section(&config, converter))
}

/// Converts the part of a file that contains the configuration.
pub(super) fn convert_section(config: &Section<'_>, converter: &mut Converter) -> Value {
    let mut target = json!({});
    converter.apply(&TABLE["general"], config, &mut target);
    finish_input(config, converter, &mut target);
    outputs(&TABLE, config, converter, &mut target);
    converter.leave_out_rest(
        config,
        &json!({"mutualtlsclient": NO_MUTUAL_TLS, "mutualtlsfilespath": NO_MUTUAL_TLS}),
    );
    target
}

fn is_environment(text: &str) -> bool {
    let first = text
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('#'));
    let name = first
        .and_then(|line| line.trim_start_matches("export ").split_once('='))
        .map(|(name, _)| name);
    name.is_some_and(|name| {
        name.chars()
            .all(|next| next.is_ascii_alphanumeric() || next == '_')
    })
}

/// Reads lines such as `SLACK_WEBHOOKURL=...`.
fn variables(text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let lines = text
        .lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let pairs = lines.map(|(index, line)| {
        let pair = line.trim_start_matches("export ").split_once('=');
        let (name, value) =
            pair.with_context(|| format!("line {}: expected NAME=value", index + 1))?;
        let quoted = ['"', '\'']
            .iter()
            .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        Ok((name.to_owned(), quoted.unwrap_or(value).to_owned()))
    });
    pairs.collect()
}

fn only_environment(
    variables: Vec<(String, String)>,
    converter: &mut Converter,
) -> anyhow::Result<Value> {
    let source = Some(environment(variables, converter)).filter(|source| *source != json!({}));
    source.context("found no setting of falcosidekick; expected variables such as SLACK_WEBHOOKURL")
}

/// Returns whether the name of a variable begins like those of an output, so that it is not meant for anything else.
pub(super) fn is_of_output(variable: &str) -> bool {
    rules(&TABLE["outputs"]).any(|(output, _)| {
        variable
            .to_ascii_lowercase()
            .starts_with(&output.replace('.', "_"))
    })
}

/// Puts variables into the structure of the YAML file.
pub(super) fn environment(variables: Vec<(String, String)>, converter: &mut Converter) -> Value {
    let mut paths: Vec<String> = rules(&TABLE["general"])
        .map(|(name, _)| name.to_owned())
        .collect();
    paths.extend(CLIENT_FILES.map(|(setting, ..)| setting.to_owned()));
    paths.push("mutualtlsfilespath".to_owned());
    for (section, own) in rules(&TABLE["outputs"]).chain(rules(&TABLE["providers"])) {
        let names = rules(own)
            .chain(rules(&TABLE["common"]))
            .map(|(name, _)| name);
        paths.extend(names.map(|name| format!("{section}.{name}")));
    }
    let mut source = json!({});
    for (name, value) in variables {
        match paths
            .iter()
            .find(|path| path.replace('.', "_").eq_ignore_ascii_case(&name))
        {
            Some(path) => set(&mut source, path, value.trim_end().into()),
            None => converter.leave_out(&name, "unknown variable"),
        }
    }
    source
}

/// Joins address and port, and removes certificates that falcosidekick does not use.
fn finish_input(config: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    if let Some(listen) = target.get_mut("listen") {
        let text = |name: &str, default: &str| {
            config
                .get(name)
                .map_or_else(|| default.to_owned(), |it| it.text())
        };
        let address = text("listenaddress", "0.0.0.0");
        let address = if address.contains(':') {
            format!("[{address}]")
        } else {
            address
        };
        *listen = json!({"http_input": format!("{address}:{}", text("listenport", "2801"))});
    }
    let Some(input) = target.get_mut("http_input").and_then(Value::as_object_mut) else {
        return;
    };
    if !is_on(config, "tlsserver.deploy") {
        input
            .shift_remove("tls")
            .inspect(|_| converter.leave_out("tlsserver", DISABLED));
    } else if let Some(tls) = input.get_mut("tls").and_then(Value::as_object_mut)
        && !is_on(config, "tlsserver.mutualtls")
    {
        tls.shift_remove("client_ca_file")
            .inspect(|_| converter.leave_out("tlsserver.cacertfile", DISABLED));
    }
    if input.is_empty() {
        target
            .as_object_mut()
            .map(|target| target.shift_remove("http_input"));
    }
}

fn is_on(section: &Section<'_>, name: &str) -> bool {
    section
        .get(name)
        .is_some_and(|value| value.text() == "true")
}

/// Each enabled output becomes a receiver, and its minimum priority a route.
fn outputs(table: &Value, config: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let mut receivers = Vec::new();
    let mut routes = Vec::new();
    let mut disabled = Vec::new();
    for (name, rules) in rules(&table["outputs"]) {
        let Some(output) = config.get(name) else {
            continue;
        };
        let Some(addresses) = addresses(&output, rules) else {
            converter.mark(&output);
            disabled.push(name);
            continue;
        };
        let Some(kind) = rules["kind"].as_str() else {
            let reason = self::rules(rules).find_map(|(_, rule)| Rule::of(rule)?.reason());
            converter.mark(&output);
            converter.leave_out(name, reason.unwrap_or_default());
            continue;
        };
        let mut options = json!({});
        converter.apply(rules, &output, &mut options);
        converter.apply_rest(&table["common"], rules, &output, &mut options);
        if ["alertmanager", "loki"].contains(&kind) {
            let custom = ["custom_fields", "templated_fields"]
                .map(|key| target["http_input"][key].as_object());
            let fields = custom
                .into_iter()
                .flatten()
                .flatten()
                .map(|(field, _)| field.as_str());
            fields
                .filter(|field| !FIXED_LABELS.contains(field))
                .for_each(|field| add_label(&mut options, field));
        }
        // Webhooks have credentials of their own.
        if let Some((provider, _)) = name.split_once('.').filter(|_| kind != "webhook")
            && let Some(settings) = config.get(provider)
        {
            add_credentials(
                &table["providers"][provider],
                &settings,
                converter,
                &mut options,
            );
        }
        client_certificate(config, &output, converter, &mut options);
        if let Some(hint) = rules["hint"].as_str() {
            converter.leave_out(name, hint);
        }
        let is_archive = !rules["archive"].is_null();
        let matchers = minimum_priority(&output, converter);
        let mut previous = String::new();
        for (index, address) in addresses.iter().enumerate() {
            let mut name = name.replace('.', "-");
            if index > 0 {
                let Some(url) = options["url"].as_str() else {
                    converter.leave_out(&output.path, "add a receiver for each address");
                    break;
                };
                name = format!("{name}-{}", index + 1);
                let url = url.replacen(&previous, address, 1);
                set(&mut options, "url", url.into());
            }
            previous.clone_from(address);
            let mut receiver = json!({"name": name, kind: options});
            if is_archive && ["cloudevents", "webhook"].contains(&kind) {
                set(&mut receiver, "mode", "archive".into());
            }
            if is_archive {
                matchers
                    .iter()
                    .for_each(|matcher| set(&mut receiver, "matchers", json!([matcher])));
            } else {
                let mut route = json!({"receiver": name});
                matchers
                    .iter()
                    .for_each(|matcher| set(&mut route, "matchers", json!([matcher])));
                set(&mut route, "continue", true.into());
                routes.push(route);
            }
            receivers.push(receiver);
        }
    }
    if disabled.len() > DISABLED_OUTPUTS_MAX {
        _ = ["mutualtlsfilespath", "aws.checkidentity", "aws.useirsa"]
            .map(|default| converter.take(config, default));
    } else {
        disabled
            .iter()
            .for_each(|name| converter.leave_out(name, DISABLED));
    }
    set(target, "route", route(routes, &mut receivers));
    set(target, "receivers", receivers.into());
}

/// Adds the settings of a provider, except for those that the output has itself.
fn add_credentials(
    table: &Value,
    provider: &Section<'_>,
    converter: &mut Converter,
    options: &mut Value,
) {
    let mut shared = json!({});
    converter.apply(table, provider, &mut shared);
    // With IRSA, the service account has this role already.
    let has_role = shared["role_arn"].is_string() && !is_on(provider, "useirsa");
    if let Some(id) = provider.get("externalid").filter(|_| !has_role) {
        converter.leave_out(&id.path, "no role is assumed");
    }
    for (option, value) in shared.as_object().into_iter().flatten() {
        if options[option].is_null()
            && (has_role || !["role_arn", "external_id"].contains(&option.as_str()))
        {
            set(options, option, value.clone());
        }
    }
}

/// Returns the values of the setting that enables an output; `None` if it is disabled. Only Alertmanager can have several.
fn addresses(output: &Section<'_>, table: &Value) -> Option<Vec<String>> {
    let (name, rule) = rules(table).next()?;
    let address = output.get(name).filter(|value| value.text() != "false")?;
    if table["kind"] == "security_lake" {
        ["region", "prefix", "accountid"]
            .into_iter()
            .try_for_each(|name| output.get(name).map(drop))?;
    }
    let is_list = matches!(
        Rule::of(rule),
        Some(Rule::Set {
            verb: Verb::Each,
            ..
        })
    );
    let addresses = if is_list {
        address.list()
    } else {
        vec![address.text()]
    };
    Some(
        addresses
            .iter()
            .map(|address| address.trim_end_matches('/').to_owned())
            .collect(),
    )
}

fn client_certificate(
    config: &Section<'_>,
    output: &Section<'_>,
    converter: &mut Converter,
    options: &mut Value,
) {
    if !is_on(output, "mutualtls") {
        return;
    }
    for (setting, option, name) in CLIENT_FILES {
        let file = converter
            .take(config, setting)
            .map(|file| file.text())
            .unwrap_or_else(|| {
                let directory = converter
                    .take(config, "mutualtlsfilespath")
                    .map(|path| path.text());
                Path::new(directory.as_deref().unwrap_or(CERTIFICATES))
                    .join(name)
                    .display()
                    .to_string()
            });
        set(options, option, file.into());
    }
}

fn minimum_priority(output: &Section<'_>, converter: &mut Converter) -> Option<String> {
    let setting = output.get("minimumpriority")?;
    let priority = setting.text().to_ascii_lowercase();
    let priority = if priority == "info" {
        "informational".to_owned()
    } else {
        priority
    };
    if !PRIORITIES.contains(&priority.as_str()) {
        converter.leave_out(
            &setting.path,
            "unknown priority, which falcosidekick ignores",
        );
    } else if priority != "debug" {
        return Some(format!("priority <= {priority}"));
    }
    None
}

/// Every receiver gets every alert that its route matches. The receiver of the top route gets the others.
fn route(routes: Vec<Value>, receivers: &mut Vec<Value>) -> Value {
    let for_all = routes
        .iter()
        .find(|route| route["matchers"].is_null())
        .map(|route| route["receiver"].clone());
    match for_all {
        Some(receiver) if routes.len() == 1 => json!({"receiver": receiver}),
        Some(receiver) => json!({"receiver": receiver, "routes": routes}),
        None => {
            receivers.push(discard("discard"));
            json!({"receiver": "discard", "routes": routes})
        }
    }
}
