//! Parses and validates the supported `falco.yaml` settings.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use serde_json::Value;
use tiercel_agent::config::{
    DropAction, DropPolicy, FileOutput, Format, GrpcOutput, HttpOutput, JsonKeys, OutputsConfig,
    ProgramOutput, SnapshotConfig, SyslogOutput, TlsFiles, WebserverOptions,
};
use tiercel_alert::{Priority, Text};
use tiercel_detection::event::EventSource;
use tiercel_detection::rule::{AdditionalField, OutputAddition, RuleOverride, Selector};
use tiercel_detection::{LoadOptions, Matching, TimeFormat};
use tiercel_http_client::HttpOptions;

use super::keys::{Keys, Usage};
use super::plugins::{DEFAULT_CERTIFICATE, Plugins};

const SYSLOG_SOCKET: &str = "/dev/log";

/// Per-alert timeout for the program output.
const PROGRAM_OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum interval between metrics snapshots, as in Falco.
const SNAPSHOT_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The optional metric groups in a snapshot. Each entry has the key that enables the group and the
/// prefixes of its metric names.
const SNAPSHOT_GROUPS: [(&str, &[&str]); 4] = [
    ("metrics.kernel_event_counters_enabled", &["scap."]),
    (
        "metrics.resource_utilization_enabled",
        &["falco.cpu_", "falco.memory_"],
    ),
    ("metrics.rules_counters_enabled", &["falco.rules."]),
    (
        "metrics.state_counters_enabled",
        &["falco.n_drops_full_threadtable"],
    ),
];

/// The source of system calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EngineKind {
    /// The running kernel, using the agent's BPF programs instead of Falco's drivers.
    Live,
    /// A capture file.
    Replay(PathBuf),
    NoDriver,
}

/// Validated `falco.yaml` settings.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Settings {
    pub(super) rules_files: Vec<PathBuf>,
    pub(super) load: LoadOptions,
    pub(super) engine: EngineKind,
    /// Whether the syscall event source is enabled.
    pub(super) syscalls_enabled: bool,
    pub(super) plugins: Plugins,
    pub(super) outputs: OutputsConfig,
    pub(super) json_output: bool,
    pub(super) time_format: TimeFormat,
    pub(super) drops: DropPolicy,
    pub(super) simulate_drops: bool,
    pub(super) log_level: String,
    pub(super) log_stderr: bool,
    pub(super) watch_files: bool,
    /// The web server's listen address, if it's enabled.
    pub(super) web_listen: Option<SocketAddr>,
    pub(super) webserver: WebserverOptions,
    pub(super) snapshots: Option<SnapshotConfig>,
    /// Warnings about settings that have no effect.
    pub(super) warnings: Vec<String>,
}

impl Settings {
    /// Parses and validates the configuration, collecting warnings about unused keys.
    pub(super) fn parse(tree: &Value) -> anyhow::Result<Self> {
        let usage = Usage::default();
        let settings = Self::read(Keys {
            tree,
            usage: &usage,
        })?;
        Ok(Self {
            warnings: usage.finish(tree),
            ..settings
        })
    }

    /// Reads the settings. `keys` tracks what was read so that the caller can warn about the rest.
    fn read(keys: Keys<'_>) -> anyhow::Result<Self> {
        // Mark `config_files` as read, since those files have already been merged into the tree.
        keys.get("config_files").map(Keys::take);

        let json_output = keys.boolean("json_output", false)?;
        let plugins = Plugins::read(keys)?;
        let web_listen = web_listen(keys)?;
        Ok(Self {
            rules_files: rules_files(keys)?,
            load: load_options(keys, &plugins)?,
            engine: engine(keys)?,
            syscalls_enabled: true,
            plugins,
            outputs: outputs(keys, json_output)?,
            json_output,
            time_format: if keys.boolean("time_format_iso_8601", false)? {
                TimeFormat::Iso8601
            } else {
                TimeFormat::TimeOfDay
            },
            drops: drop_policy(keys)?,
            simulate_drops: keys.boolean("syscall_event_drops.simulate_drops", false)?,
            log_level: keys
                .string("log_level")
                .unwrap_or_else(|| "info".to_owned()),
            log_stderr: keys.boolean("log_stderr", true)?,
            watch_files: keys.boolean("watch_config_files", true)?,
            web_listen,
            webserver: web_listen
                .map(|_| webserver(keys))
                .transpose()?
                .unwrap_or_default(),
            snapshots: keys
                .boolean("metrics.enabled", false)?
                .then(|| snapshots(keys))
                .transpose()?,
            warnings: Vec::new(),
        })
    }
}

fn rules_files(keys: Keys<'_>) -> anyhow::Result<Vec<PathBuf>> {
    let old = keys.strings("rules_file");
    let new = keys.strings("rules_files");
    if !old.is_empty() && !new.is_empty() {
        bail!("Error reading config file: both 'rules_files' and deprecated 'rules_file' keys set");
    }
    Ok(old.into_iter().chain(new).map(PathBuf::from).collect())
}

fn engine(keys: Keys<'_>) -> anyhow::Result<EngineKind> {
    match keys.string("engine.kind").as_deref() {
        None | Some("modern_ebpf") => Ok(EngineKind::Live),
        Some(driver @ ("kmod" | "ebpf")) => {
            keys.warn(format!(
                "engine.kind: {driver} has no effect: the agent always uses its own BPF programs"
            ));
            Ok(EngineKind::Live)
        }
        Some("nodriver") => Ok(EngineKind::NoDriver),
        Some("replay") => {
            let file = keys
                .string("engine.replay.capture_file")
                .filter(|file| !file.is_empty());
            let file = file.context(
                "Error reading config file: engine.kind is 'replay' but no engine.replay.capture_file specified",
            )?;
            Ok(EngineKind::Replay(file.into()))
        }
        Some(other) => bail!(
            "engine.kind: unknown kind `{other}`: expected modern_ebpf, kmod, replay or nodriver"
        ),
    }
}

/// Returns the options for loading rules. Rules for audit events are loaded only if the audit
/// plugin is enabled.
fn load_options(keys: Keys<'_>, plugins: &Plugins) -> anyhow::Result<LoadOptions> {
    let matching = match keys.string("rule_matching").as_deref() {
        None | Some("first") => Matching::First,
        Some("all") => Matching::All,
        Some(other) => {
            bail!("Unknown rule matching strategy \"{other}\"--must be one of first, all")
        }
    };
    let minimum_priority = match keys.string("priority") {
        None => Priority::Debug,
        Some(name) => Priority::from_name(&name).with_context(|| {
            format!("Unknown priority \"{name}\"--must be one of emergency, alert, critical, error, warning, notice, informational, debug")
        })?,
    };

    let (has_suggested_output, mut output_additions) = parse_append_output(keys)?;
    let static_fields = keys
        .get("static_fields")
        .into_iter()
        .flat_map(Keys::entries);
    let static_fields: Vec<(Text, Text)> = static_fields
        .map(|(name, value)| (name.into(), value.into()))
        .collect();

    // With `suggested_output`, the static fields are printed before any other text from
    // `append_output`.
    if has_suggested_output {
        let static_additions = static_fields
            .iter()
            .map(|(name, _)| static_field_addition(name));
        output_additions.splice(..0, static_additions);
    }

    let overrides = keys
        .list("rules")
        .into_iter()
        .map(rule_override)
        .collect::<anyhow::Result<_>>()?;
    let sources = if plugins.audit.is_some() {
        EventSource::ALL.to_vec()
    } else {
        vec![EventSource::Syscall]
    };
    Ok(LoadOptions {
        minimum_sigma_level: tiercel_detection::sigma::DEFAULT_LEVEL_MIN,
        minimum_priority,
        matching,
        append_output: has_suggested_output,
        output_additions,
        overrides,
        sources,
        static_fields,
        plugins_missing: plugins.has_unsupported_plugin,
        ..LoadOptions::default()
    })
}

/// Returns an [`OutputAddition`] that appends a static field to every rule's output.
fn static_field_addition(name: &str) -> OutputAddition {
    OutputAddition {
        text: format!("static_{}=%static.{name}", name.replace('.', "_")),
        ..OutputAddition::default()
    }
}

/// Reads an entry of `rules`.
fn rule_override(entry: Keys<'_>) -> anyhow::Result<RuleOverride> {
    let (enabled, target) = match (entry.get("enable"), entry.get("disable")) {
        (Some(target), None) => (true, target),
        (None, Some(target)) => (false, target),
        (Some(_), Some(_)) | (None, None) => bail!(
            "rules: expected `enable` or `disable`, found {}",
            entry.tree
        ),
    };
    let selector = match (target.string("rule"), target.string("tag")) {
        (Some(rule), None) => Selector::Name(rule),
        (None, Some(tag)) => Selector::Tag(tag),
        (Some(_), Some(_)) | (None, None) => {
            bail!("rules: expected `rule` or `tag`, found {}", target.tree)
        }
    };
    Ok(RuleOverride { selector, enabled })
}

/// Parses `append_output`. Returns the `suggested_output` flag, and the extra text and fields to
/// add to rule outputs.
fn parse_append_output(keys: Keys<'_>) -> anyhow::Result<(bool, Vec<OutputAddition>)> {
    let mut suggested = false;
    let mut additions = Vec::new();
    for entry in keys.list("append_output") {
        suggested |= entry.boolean("suggested_output", false)?;
        let addition = OutputAddition {
            rule: entry.string("match.rule"),
            source: entry.string("match.source"),
            tags: entry.strings("match.tags"),
            text: entry.string("extra_output").unwrap_or_default(),
            fields: entry
                .list("extra_fields")
                .into_iter()
                .flat_map(extra_fields)
                .collect(),
        };
        if !addition.text.is_empty() || !addition.fields.is_empty() {
            additions.push(addition);
        }
    }
    Ok((suggested, additions))
}

fn extra_fields(entry: Keys<'_>) -> Vec<AdditionalField> {
    let formatted = entry
        .entries()
        .map(|(key, format)| AdditionalField::Formatted {
            key: key.into(),
            format,
        });
    formatted
        .chain(entry.scalar().map(AdditionalField::Field))
        .collect()
}

/// Reads the output sections, such as `file_output`.
fn outputs(keys: Keys<'_>, json_output: bool) -> anyhow::Result<OutputsConfig> {
    let format = if json_output {
        Format::Json
    } else {
        Format::Text
    };
    let is_enabled = |name: &str| keys.boolean(&format!("{name}.enabled"), false);

    let mut outputs = OutputsConfig::default();
    if is_enabled("stdout_output")? {
        outputs.stdout = Some(format);
    }
    if is_enabled("file_output")? {
        let path = required_string(keys, "file_output.filename")?.into();
        outputs.file = Some(FileOutput { path, format });
    }
    if is_enabled("syslog_output")? {
        let socket = SYSLOG_SOCKET.into();
        outputs.syslog = Some(SyslogOutput { socket, format });
    }
    if is_enabled("program_output")? {
        outputs.program = Some(ProgramOutput {
            command: required_string(keys, "program_output.program")?,
            keep_alive: keys.boolean("program_output.keep_alive", false)?,
            timeout: PROGRAM_OUTPUT_TIMEOUT,
            format,
        });
    }
    if is_enabled("http_output")? {
        outputs.http = Some(http_output(
            keys,
            required_string(keys, "http_output.url")?,
            format,
        )?);
    }

    match (is_enabled("grpc")?, is_enabled("grpc_output")?) {
        (true, true) => outputs.grpc.push(grpc_output(keys)?),
        (false, false) => {}
        (true, false) | (false, true) => keys.warn(
            "grpc.enabled and grpc_output.enabled have no effect unless both are true".to_owned(),
        ),
    }

    outputs.json_keys = json_keys(keys)?;
    Ok(outputs)
}

/// Reads a string that is required when its output is enabled.
fn required_string(keys: Keys<'_>, path: &str) -> anyhow::Result<String> {
    let text = keys.string(path).filter(|text| !text.is_empty());
    text.with_context(|| {
        format!("Error reading config file: {path} is required when the output is enabled")
    })
}

fn grpc_output(keys: Keys<'_>) -> anyhow::Result<GrpcOutput> {
    let address = keys
        .string("grpc.bind_address")
        .unwrap_or_else(|| "0.0.0.0:5060".to_owned());
    if let Some(path) = address.strip_prefix("unix://") {
        return Ok(GrpcOutput::Unix(path.into()));
    }

    let directory = Path::new("/etc/falco/certs");
    let file = |key, default| {
        keys.string(key)
            .map_or(directory.join(default), PathBuf::from)
    };
    let tls = TlsFiles {
        ca: file("grpc.root_certs", "ca.crt"),
        certificate: file("grpc.cert_chain", "server.crt"),
        key: file("grpc.private_key", "server.key"),
    };
    let address = address.parse().map_err(|_| {
        anyhow!("grpc.bind_address: expected address:port or unix://PATH, found `{address}`")
    })?;
    Ok(GrpcOutput::Tcp { address, tls })
}

fn http_output(keys: Keys<'_>, url: String, format: Format) -> anyhow::Result<HttpOutput> {
    if keys.boolean("http_output.insecure", false)? {
        bail!(
            "http_output.insecure: not supported; add the server's certificate to \
             http_output.ca_cert"
        );
    }

    let use_mtls = keys.boolean("http_output.mtls", false)?;
    let mut options = HttpOptions {
        url: Some(url),
        ca_file: optional_path(keys, "http_output.ca_cert"),
        ..HttpOptions::default()
    };
    if use_mtls {
        options.cert_file = optional_path(keys, "http_output.client_cert");
        options.key_file = optional_path(keys, "http_output.client_key");
    }

    let output = HttpOutput { options, format };
    output.client().context("invalid http_output")?;
    Ok(output)
}

/// Reads a path, treating an empty string as unset.
fn optional_path(keys: Keys<'_>, key: &str) -> Option<PathBuf> {
    let path = keys.string(key).filter(|path| !path.is_empty());
    path.map(PathBuf::from)
}

fn json_keys(keys: Keys<'_>) -> anyhow::Result<JsonKeys> {
    let JsonKeys {
        output,
        message,
        output_fields,
        tags,
    } = JsonKeys::default();
    Ok(JsonKeys {
        output: keys.boolean("json_include_output_property", output)?,
        message: keys.boolean("json_include_message_property", message)?,
        output_fields: keys.boolean("json_include_output_fields_property", output_fields)?,
        tags: keys.boolean("json_include_tags_property", tags)?,
    })
}

fn web_listen(keys: Keys<'_>) -> anyhow::Result<Option<SocketAddr>> {
    if !keys.boolean("webserver.enabled", false)? {
        return Ok(None);
    }
    let address = keys
        .string("webserver.listen_address")
        .unwrap_or_else(|| "0.0.0.0".to_owned());
    let port = keys
        .string("webserver.listen_port")
        .unwrap_or_else(|| "8765".to_owned());
    let address: IpAddr = address
        .parse()
        .map_err(|_| anyhow!("webserver.listen_address: expected an address, found `{address}`"))?;
    let port = port
        .parse()
        .map_err(|_| anyhow!("webserver.listen_port: expected a port, found `{port}`"))?;
    Ok(Some(SocketAddr::new(address, port)))
}

fn webserver(keys: Keys<'_>) -> anyhow::Result<WebserverOptions> {
    let default = WebserverOptions::default();
    let certificate = || {
        keys.string("webserver.ssl_certificate")
            .unwrap_or_else(|| DEFAULT_CERTIFICATE.to_owned())
            .into()
    };
    Ok(WebserverOptions {
        health_path: keys
            .string("webserver.k8s_healthz_endpoint")
            .unwrap_or(default.health_path),
        serves_metrics: keys.boolean(
            "webserver.prometheus_metrics_enabled",
            default.serves_metrics,
        )?,
        certificate: keys
            .boolean("webserver.ssl_enabled", false)?
            .then(certificate),
        workers: keys.number::<u8>("webserver.threadiness", 0)?.max(1).into(),
    })
}

/// Reads the `metrics` section, which configures periodic metrics snapshots.
fn snapshots(keys: Keys<'_>) -> anyhow::Result<SnapshotConfig> {
    let text = keys
        .string("metrics.interval")
        .unwrap_or_else(|| "5s".to_owned());
    // A number without a unit is in milliseconds.
    let interval = text
        .parse()
        .map(Duration::from_millis)
        .ok()
        .or_else(|| humantime::parse_duration(&text).ok());
    let interval = interval.filter(|interval| *interval >= SNAPSHOT_INTERVAL_MIN);

    let mut omitted_prefixes = Vec::new();
    for (key, prefixes) in SNAPSHOT_GROUPS {
        if !keys.boolean(key, true)? {
            omitted_prefixes.extend(prefixes);
        }
    }

    Ok(SnapshotConfig {
        interval: interval.with_context(|| {
            format!(
                "metrics.interval: expected a duration of at least 100ms (for example, 1h), found \
                 `{text}`"
            )
        })?,
        as_alert: keys.boolean("metrics.output_rule", false)?,
        file: optional_path(keys, "metrics.output_file"),
        omitted_prefixes,
        include_zeros: keys.boolean("metrics.include_empty_values", false)?,
        memory_in_megabytes: keys.boolean("metrics.convert_memory_to_mb", true)?,
    })
}

fn drop_policy(keys: Keys<'_>) -> anyhow::Result<DropPolicy> {
    let threshold = keys.number("syscall_event_drops.threshold", 0.1)?;
    if !(0.0..=1.0).contains(&threshold) {
        bail!("syscall event drops threshold must be a double in the range [0, 1]");
    }
    Ok(DropPolicy {
        threshold,
        actions: drop_actions(&keys.strings("syscall_event_drops.actions"))?,
        rate: keys.number("syscall_event_drops.rate", 0.03333)?,
        max_burst: keys.number("syscall_event_drops.max_burst", 1.0)?,
    })
}

fn drop_actions(names: &[String]) -> anyhow::Result<Vec<DropAction>> {
    let mut actions = Vec::new();
    for name in names {
        let Some(action) = DropAction::from_name(name) else {
            bail!(
                "available actions for syscall event drops are \"ignore\", \"log\", \"alert\", and \"exit\", found \"{name}\""
            );
        };
        actions.push(action);
    }

    if let Some(other) = names.iter().find(|name| *name != "ignore")
        && actions.contains(&DropAction::Ignore)
    {
        bail!(
            "syscall event drop action \"{other}\" does not make sense with the \"ignore\" action"
        );
    }
    Ok(actions)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::falco::document;
    use crate::cli::falco::keys::DEFAULTS;

    #[test]
    fn invalid_drop_policy_is_rejected() {
        let parse = |drops| {
            drop_policy(Keys {
                tree: &json!({"syscall_event_drops": drops}),
                usage: &Usage::default(),
            })
        };
        assert!(parse(json!({"actions": ["ignore", "log"]})).is_err());
        assert!(parse(json!({"actions": ["shout"]})).is_err());
        assert_eq!(
            parse(json!({"actions": ["log", "alert"]})).unwrap().actions,
            [DropAction::Log, DropAction::Alert]
        );
        assert!(
            parse(json!({"threshold": 1.1})).is_err() && parse(json!({"threshold": -1})).is_err()
        );
    }

    /// Returns the JSON pointers of all scalars.
    fn scalar_pointers(tree: &Value) -> Vec<String> {
        let children: Vec<(String, &Value)> = match tree {
            Value::Object(entries) => entries
                .iter()
                .map(|(key, child)| (key.clone(), child))
                .collect(),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .map(|(index, child)| (index.to_string(), child))
                .collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                return vec![String::new()];
            }
        };
        children
            .iter()
            .flat_map(|(key, child)| {
                scalar_pointers(child)
                    .into_iter()
                    .map(move |suffix| format!("/{key}{suffix}"))
            })
            .collect()
    }

    /// No `falco.yaml` key is silently ignored: changing a value must change the settings, cause an
    /// error or trigger a warning about that key. Set `TIERCEL_FALCO_YAML` to test the `falco.yaml`
    /// from a Falco release instead of our own key list.
    #[test]
    fn no_key_is_silently_ignored() {
        const ALWAYS_READ: &str = "append_output[0].suggested_output=true engine.kind=modern_ebpf file_output.enabled=false \
            http_output.enabled=false json_include_message_property=false json_include_output_fields_property=true \
            json_include_output_property=true json_include_tags_property=true json_output=false log_level=info log_stderr=true \
            metrics.enabled=false priority=debug program_output.enabled=false rule_matching=first rules_files[0]=a \
            stdout_output.enabled=true syscall_event_drops.actions[0]=log syscall_event_drops.max_burst=1 \
            syscall_event_drops.rate=0 syscall_event_drops.simulate_drops=false syscall_event_drops.threshold=0 \
            syslog_output.enabled=true time_format_iso_8601=false watch_config_files=true webserver.enabled=true";

        // Start from a configuration that sets every known key and produces no warnings.
        let mut tree = json!({});
        for option in ALWAYS_READ
            .split(' ')
            .chain(DEFAULTS.split(' '))
            .filter(|option| !option.starts_with("plugins."))
        {
            document::apply_option(&mut tree, option).unwrap();
        }
        if let Some(file) = std::env::var_os("TIERCEL_FALCO_YAML") {
            tree = document::read(file.as_ref()).unwrap().0;
        }
        tree.as_object_mut().unwrap().remove("config_files");
        let before = Settings::parse(&tree).unwrap();
        assert_eq!(before.warnings, [""; 0]);

        // Change one value at a time and look for changes that go unnoticed. The length check keeps
        // the test from passing trivially on a nearly empty tree.
        let pointers = scalar_pointers(&tree);
        assert!(pointers.len() > 90, "{pointers:?}");
        let has_no_effect = |pointer: &&String| {
            let mut tree = tree.clone();
            let value = tree.pointer_mut(pointer).unwrap();
            let text = value.to_string().replace('"', "");
            *value = match (text.parse::<bool>(), text.parse::<u64>()) {
                (Ok(value), _) => json!(!value),
                (_, Ok(value)) => json!(value + 2),
                _ => json!("other"),
            };

            // The key is the last pointer segment that isn't a list index.
            let key = pointer
                .rsplit('/')
                .find(|key| key.parse::<usize>().is_err())
                .unwrap();
            Settings::parse(&tree).is_ok_and(|after| {
                let has_warning = after.warnings.iter().any(|warning| warning.contains(key));
                !has_warning
                    && Settings {
                        warnings: Vec::new(),
                        ..after
                    } == before
            })
        };
        assert_eq!(
            pointers.iter().filter(has_no_effect).collect::<Vec<_>>(),
            [""; 0]
        );
    }
}
