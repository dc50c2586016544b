//! Converts falcosidekick configuration from a YAML file, environment variables or Helm values.

use std::path::Path;
use std::sync::LazyLock;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::converter::{Converter, Reason};
use super::input::{Input, Variables, parse};
use super::labels::add_label;
use super::options::{discard_receiver, remove, set};
use super::rule::{Rule, Verb, rules};
use super::section::Section;

/// Paths to the falcosidekick configuration within the values of the Falco and falcosidekick Helm
/// charts.
const CHART_CONFIG_PATHS: [&str; 2] = ["falcosidekick.config", "config"];

/// Valid `minimumpriority` values, apart from the `info` alias. With an invalid value,
/// falcosidekick sends all alerts.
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

const DEFAULT_CERT_DIR: &str = "/etc/certs";

/// A certificate or key file for mutual TLS.
struct MutualTlsFile {
    setting: &'static str,
    option: &'static str,
    /// The filename to use in the certificate directory if the setting is missing.
    default_name: &'static str,
}

const MUTUAL_TLS_FILES: [MutualTlsFile; 3] = [
    MutualTlsFile {
        setting: "mutualtlsclient.certfile",
        option: "cert_file",
        default_name: "client.crt",
    },
    MutualTlsFile {
        setting: "mutualtlsclient.keyfile",
        option: "key_file",
        default_name: "client.key",
    },
    MutualTlsFile {
        setting: "mutualtlsclient.cacertfile",
        option: "ca_file",
        default_name: "ca.crt",
    },
];

/// Labels that custom fields can't override.
const RESERVED_LABELS: [&str; 8] = [
    "alertname",
    "eventsource",
    "hostname",
    "priority",
    "rule",
    "severity",
    "source",
    "tags",
];

const DISABLED_REASON: &str = "disabled in falcosidekick";
const UNUSED_REASON: &str = "not used by any output";

/// The maximum number of disabled outputs to report. If a file has more, it is assumed to be a copy
/// of the chart defaults (for example, from `helm upgrade --reuse-values`), and its disabled
/// outputs aren't reported at all.
const DISABLED_OUTPUTS_MAX: usize = 20;

static TABLE: LazyLock<Value> = LazyLock::new(|| {
    parse(include_str!("falcosidekick.yaml")).expect("embedded table should be valid")
});

/// Converts falcosidekick configuration in any supported format.
pub(super) fn convert(input: Input, converter: &mut Converter) -> anyhow::Result<Value> {
    let source = match input {
        Input::Variables(variables) => require_settings(variables, converter)?,
        Input::Text(text) if is_env_file(&text) => {
            require_settings(parse_variables(&text)?, converter)?
        }
        Input::Text(text) => parse(&text)?,
    };

    expect_known_setting(&source)?;

    let config = converter.unwrap_chart(Section::root(&source), &CHART_CONFIG_PATHS);
    let mut target = convert_section(&config, converter);

    // Existing senders have no token, because falcosidekick supports only client certificates.
    if target["http_input_tls"]["client_ca_file"].is_null() {
        set(&mut target, "http_input.allow_unauthenticated", true.into());
    }
    Ok(target)
}

/// Fails if a non-empty file contains no known setting. In that case, the user probably passed the
/// wrong file, and converting it would yield a configuration that discards all notifications.
fn expect_known_setting(file: &Value) -> anyhow::Result<()> {
    let entries = file.as_object().into_iter().flatten();
    let keys: Vec<_> = entries.map(|(key, _)| key).collect();

    let mut top_keys = ["general", "outputs", "providers"]
        .into_iter()
        .flat_map(|part| rules(&TABLE[part]))
        .map(|(name, _)| name)
        .chain(CHART_CONFIG_PATHS)
        .filter_map(|path| path.split('.').next());
    let has_setting = top_keys.any(|top| keys.iter().any(|key| key.eq_ignore_ascii_case(top)));
    anyhow::ensure!(
        keys.is_empty() || has_setting,
        "no falcosidekick settings found; expected a configuration file or Helm values"
    );
    Ok(())
}

/// Converts the section of the input that holds the falcosidekick configuration.
pub(super) fn convert_section(config: &Section<'_>, converter: &mut Converter) -> Value {
    let mut target = json!({});
    converter.apply(&TABLE["general"], config, &mut target);
    join_listen_address(config, &mut target);
    remove_unused_tls(config, converter, &mut target);
    convert_outputs(config, converter, &mut target);

    let reasons = json!({"mutualtlsclient": UNUSED_REASON, "mutualtlsfilespath": UNUSED_REASON});
    converter.skip_unread(config, Reason::ByTopKey(&reasons));
    target
}

/// Guesses whether `text` is an env file rather than YAML, based on the first line that isn't blank
/// or a comment.
fn is_env_file(text: &str) -> bool {
    let first_line = text.lines().map(str::trim).find(|line| has_content(line));
    let Some((name, _)) = first_line.and_then(split_variable) else {
        return false;
    };
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn has_content(line: &str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

fn split_variable(line: &str) -> Option<(&str, &str)> {
    line.trim_start_matches("export ").split_once('=')
}

/// Parses lines such as `SLACK_WEBHOOKURL=...`.
fn parse_variables(text: &str) -> anyhow::Result<Variables> {
    let mut variables = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if !has_content(line) {
            continue;
        }

        let (name, value) = split_variable(line)
            .with_context(|| format!("line {}: expected NAME=value", index + 1))?;
        let unquoted = ['"', '\'']
            .iter()
            .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        variables.push((name.to_owned(), unquoted.unwrap_or(value).to_owned()));
    }
    Ok(variables)
}

/// Converts environment variables to settings. Fails if none are recognized.
fn require_settings(variables: Variables, converter: &mut Converter) -> anyhow::Result<Value> {
    let settings = settings_from_variables(variables, converter);
    anyhow::ensure!(
        settings != json!({}),
        "no falcosidekick settings found; expected variables such as SLACK_WEBHOOKURL"
    );
    Ok(settings)
}

/// Returns whether `variable` starts with an output name, like `SLACK_CHANNEL`. If so, it is meant
/// for falcosidekick even if the setting is unknown.
pub(super) fn is_output_variable(variable: &str) -> bool {
    let variable = variable.to_ascii_lowercase();
    rules(&TABLE["outputs"]).any(|(output, _)| variable.starts_with(&output.replace('.', "_")))
}

/// Maps environment variables to their YAML equivalents, such as `SLACK_CHANNEL` to
/// `slack.channel`. Reports unknown variables.
pub(super) fn settings_from_variables(variables: Variables, converter: &mut Converter) -> Value {
    let paths = setting_paths();
    let mut settings = json!({});
    for (name, value) in variables {
        let path = paths
            .iter()
            .find(|path| path.replace('.', "_").eq_ignore_ascii_case(&name));
        match path {
            Some(path) => set(&mut settings, path, value.trim_end().into()),
            None => converter.report_setting(&name, "unknown variable"),
        }
    }
    settings
}

/// Returns the paths of all known settings.
fn setting_paths() -> Vec<String> {
    let mut paths: Vec<String> = rules(&TABLE["general"])
        .map(|(name, _)| name.to_owned())
        .collect();
    paths.extend(MUTUAL_TLS_FILES.map(|file| file.setting.to_owned()));
    paths.push("mutualtlsfilespath".to_owned());

    for (section, table) in rules(&TABLE["outputs"]).chain(rules(&TABLE["providers"])) {
        for (name, _) in rules(table).chain(rules(&TABLE["common"])) {
            paths.push(format!("{section}.{name}"));
        }
    }
    paths
}

/// Combines the listen address and port into `listen.http_input`.
fn join_listen_address(config: &Section<'_>, target: &mut Value) {
    let Some(listen) = target.get_mut("listen") else {
        return;
    };

    let host = config
        .get_text("listenaddress")
        .unwrap_or_else(|| "0.0.0.0".to_owned());
    let port = config
        .get_text("listenport")
        .unwrap_or_else(|| "2801".to_owned());
    let is_ipv6 = host.contains(':');
    let address = if is_ipv6 {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    *listen = json!({"http_input": address});
}

/// Removes HTTP input certificates that were configured but unused in falcosidekick.
fn remove_unused_tls(config: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let Some(Value::Object(tls)) = target.get_mut("http_input_tls") else {
        return;
    };

    if !is_enabled(config, "tlsserver.deploy") {
        remove(target, "http_input_tls");
        converter.report_setting("tlsserver", DISABLED_REASON);
    } else if !is_enabled(config, "tlsserver.mutualtls")
        && tls.shift_remove("client_ca_file").is_some()
    {
        converter.report_setting("tlsserver.cacertfile", DISABLED_REASON);
    }
}

fn is_enabled(section: &Section<'_>, name: &str) -> bool {
    section.get_text(name).is_some_and(|text| text == "true")
}

/// Converts each enabled output to a receiver, and its minimum priority to a matcher.
fn convert_outputs(config: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let mut routing = Routing::default();
    let mut disabled = Vec::new();

    // An output without an address is disabled. Its settings aren't reported individually.
    for (name, table) in rules(&TABLE["outputs"]) {
        let Some(settings) = config.get(name) else {
            continue;
        };
        let Some(addresses) = addresses(&settings, table) else {
            converter.mark_read(&settings);
            disabled.push(name);
            continue;
        };

        // An output is unsupported if its conversion table has no `kind` (receiver type). In that
        // case, the table gives the reason.
        let Some(kind) = table["kind"].as_str() else {
            let reason = rules(table).find_map(|(_, entry)| Rule::from_entry(entry)?.skip_reason());
            converter.mark_read(&settings);
            converter.report_setting(name, reason.unwrap_or_default());
            continue;
        };

        let output = Output {
            name,
            kind,
            table,
            settings,
            addresses,
        };
        let options = output.convert_options(config, &target["http_input"], converter);
        output.add_receivers(options, converter, &mut routing);
    }

    report_disabled(&disabled, config, converter);
    routing.write(target);
}

fn report_disabled(outputs: &[&str], config: &Section<'_>, converter: &mut Converter) {
    if outputs.len() > DISABLED_OUTPUTS_MAX {
        // The file is a copy of the chart defaults, which also include these settings. Mark them as
        // read to keep them out of the report.
        for setting in ["mutualtlsfilespath", "aws.checkidentity", "aws.useirsa"] {
            converter.take(config, setting);
        }
    } else {
        for output in outputs {
            converter.report_setting(output, DISABLED_REASON);
        }
    }
}

/// An enabled, supported falcosidekick output.
#[derive(Debug)]
struct Output<'a> {
    /// The settings path, such as `slack` or `aws.sqs`.
    name: &'a str,
    /// The corresponding receiver type.
    kind: &'a str,
    table: &'a Value,
    settings: Section<'a>,
    addresses: Vec<String>,
}

impl Output<'_> {
    /// Returns the receiver options. `http_input` must already be converted.
    fn convert_options(
        &self,
        config: &Section<'_>,
        http_input: &Value,
        converter: &mut Converter,
    ) -> Value {
        let mut options = json!({});
        converter.apply(self.table, &self.settings, &mut options);
        converter.apply_common(&TABLE["common"], self.table, &self.settings, &mut options);

        // For these outputs, falcosidekick turns custom fields into labels. In Tiercel, custom
        // fields are configured on the HTTP input.
        if ["alertmanager", "loki"].contains(&self.kind) {
            add_custom_labels(http_input, &mut options);
        }

        // An output such as `aws.sqs` uses the credentials in `aws`. Outputs that convert to
        // webhooks have their own credentials.
        if self.kind != "webhook"
            && let Some((provider, _)) = self.name.split_once('.')
            && let Some(settings) = config.get(provider)
        {
            let table = &TABLE["providers"][provider];
            add_provider_settings(table, &settings, converter, &mut options);
        }
        if is_enabled(&self.settings, "mutualtls") {
            add_client_certificate(config, converter, &mut options);
        }

        // Hints describe manual steps and are reported alongside skipped settings.
        if let Some(hint) = self.table["hint"].as_str() {
            converter.report_setting(self.name, hint);
        }
        options
    }

    /// Adds one receiver per address. `options` must be configured for the first address.
    fn add_receivers(&self, mut options: Value, converter: &mut Converter, routing: &mut Routing) {
        let matcher = priority_matcher(&self.settings, converter);
        for (index, address) in self.addresses.iter().enumerate() {
            let mut name = self.name.replace('.', "-");
            if index > 0 {
                let Some(url) = options["url"].as_str() else {
                    converter
                        .report_setting(&self.settings.path, "add a receiver for each address");
                    break;
                };
                let previous_address = &self.addresses[index - 1];
                options["url"] = url.replacen(previous_address, address, 1).into();
                name = format!("{name}-{}", index + 1);
            }

            let receiver = json!({"name": name, self.kind: options});
            if self.table["archive"].is_null() {
                routing.add_with_route(receiver, matcher.as_deref());
            } else {
                routing.add_archive(receiver, self.kind, matcher.as_deref());
            }
        }
    }
}

/// The converted receivers and the root route's children.
#[derive(Debug, Default)]
struct Routing {
    receivers: Vec<Value>,
    routes: Vec<Value>,
}

impl Routing {
    /// Adds a receiver and its route. The route sets `continue` because falcosidekick sends each
    /// alert to every matching output.
    fn add_with_route(&mut self, receiver: Value, matcher: Option<&str>) {
        let mut route = json!({"receiver": receiver["name"]});
        if let Some(matcher) = matcher {
            route["matchers"] = json!([matcher]);
        }
        route["continue"] = true.into();

        self.routes.push(route);
        self.receivers.push(receiver);
    }

    /// Adds an archive, which has its own matchers instead of a route.
    fn add_archive(&mut self, mut receiver: Value, kind: &str, matcher: Option<&str>) {
        // These receiver types aren't archives by default.
        if ["cloudevents", "webhook"].contains(&kind) {
            receiver["mode"] = "archive".into();
        }
        if let Some(matcher) = matcher {
            receiver["matchers"] = json!([matcher]);
        }
        self.receivers.push(receiver);
    }

    /// Sets `route` and `receivers`. The root route needs a default receiver for unmatched alerts,
    /// so reuse a receiver that already gets every alert. If there is none, add a `discard`
    /// receiver.
    fn write(self, target: &mut Value) {
        let Self {
            mut receivers,
            routes,
        } = self;
        let catch_all = routes.iter().find(|route| route["matchers"].is_null());
        target["route"] = match catch_all {
            Some(route) if routes.len() == 1 => json!({"receiver": route["receiver"]}),
            Some(route) => json!({"receiver": route["receiver"], "routes": routes}),
            None => {
                receivers.push(discard_receiver("discard"));
                json!({"receiver": "discard", "routes": routes})
            }
        };
        target["receivers"] = receivers.into();
    }
}

/// Adds a label for each custom field, as falcosidekick does.
fn add_custom_labels(http_input: &Value, options: &mut Value) {
    for key in ["custom_fields", "templated_fields"] {
        for (field, _) in http_input[key].as_object().into_iter().flatten() {
            if !RESERVED_LABELS.contains(&field.as_str()) {
                add_label(options, field);
            }
        }
    }
}

/// Adds cloud provider settings to a receiver without overwriting existing options.
fn add_provider_settings(
    table: &Value,
    provider: &Section<'_>,
    converter: &mut Converter,
    options: &mut Value,
) {
    let mut shared = json!({});
    converter.apply(table, provider, &mut shared);

    // With IAM roles for service accounts (IRSA), the pod already has the role.
    let assumes_role = shared["role_arn"].is_string() && !is_enabled(provider, "useirsa");
    if !assumes_role {
        remove(&mut shared, "role_arn");
        remove(&mut shared, "external_id");
        if let Some(id) = provider.get("externalid") {
            converter.report_setting(&id.path, "only used when assuming a role");
        }
    }

    for (option, value) in shared.as_object().into_iter().flatten() {
        if options[option].is_null() {
            set(options, option, value.clone());
        }
    }
}

/// Returns an output's addresses, or `None` if the output is disabled. The first rule in the
/// output's conversion table names the setting that holds the address. Only the Alertmanager output
/// can have several addresses.
fn addresses(output: &Section<'_>, table: &Value) -> Option<Vec<String>> {
    // For some outputs, the first setting is a boolean flag instead of an address.
    let (name, entry) = rules(table).next()?;
    let setting = output.get(name).filter(|value| value.text() != "false")?;

    // Security Lake is only enabled if these settings are also present.
    let required = ["region", "prefix", "accountid"];
    if table["kind"] == "security_lake" && required.iter().any(|name| output.get(name).is_none()) {
        return None;
    }

    let is_list = matches!(
        Rule::from_entry(entry),
        Some(Rule::Set {
            verb: Verb::Each,
            ..
        })
    );
    let addresses = if is_list {
        setting.list()
    } else {
        vec![setting.text()]
    };
    let trimmed = addresses
        .iter()
        .map(|address| address.trim_end_matches('/').to_owned());
    Some(trimmed.collect())
}

/// Adds the mutual TLS files, which all outputs share, to a receiver's options.
fn add_client_certificate(config: &Section<'_>, converter: &mut Converter, options: &mut Value) {
    for file in MUTUAL_TLS_FILES {
        let path = converter
            .take_text(config, file.setting)
            .unwrap_or_else(|| {
                let directory = converter.take_text(config, "mutualtlsfilespath");
                let directory = Path::new(directory.as_deref().unwrap_or(DEFAULT_CERT_DIR));
                directory.join(file.default_name).display().to_string()
            });
        set(options, file.option, path.into());
    }
}

/// Returns a matcher for the output's minimum priority, or `None` if it receives all alerts.
fn priority_matcher(output: &Section<'_>, converter: &mut Converter) -> Option<String> {
    let setting = output.get("minimumpriority")?;
    match setting.text().to_ascii_lowercase().as_str() {
        "debug" => None,
        "info" => Some("priority <= informational".to_owned()),
        priority if PRIORITIES.contains(&priority) => Some(format!("priority <= {priority}")),
        _ => {
            converter.report_setting(
                &setting.path,
                "unknown priority (also ignored by falcosidekick)",
            );
            None
        }
    }
}
