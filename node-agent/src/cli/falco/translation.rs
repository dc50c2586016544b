//! Translates Falco's flags and `falco.yaml` into an agent configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use serde_json::{Value, json};
use tiercel_agent::config::{
    CaptureSource, Config, ConfigSource, KubernetesAuditConfig, RulesConfig, WebhookConfig,
    WebhookTls, system_hostname,
};
use tiercel_agent_enrich::containers::{ContainerOptions, Engine, RuntimeSockets};
use tiercel_detection::event::EventSource;
use tiercel_detection::rule::OutputAddition;
use tracing::{info, warn};

use super::arguments::Arguments;
use super::document;
use super::plugins::{AuditInput, Plugins};
use super::settings::{EngineKind, Settings};

const DEFAULT_CONFIG_PATH: &str = "/etc/falco/falco.yaml";

/// Legacy `-p` presets, which are now ignored.
const PRINT_PRESETS: [&str; 6] = ["c", "container", "k", "kubernetes", "m", "mesos"];

/// The keys that take effect on reload.
const RELOADABLE_KEYS: [&str; 9] = [
    "append_output",
    "config_files",
    "priority",
    "rule_matching",
    "rules",
    "rules_file",
    "rules_files",
    "static_fields",
    "watch_config_files",
];

/// Prefixes of the `TIERCEL_AGENT__...` environment variables that the `falco` command accepts.
/// These settings have no `falco.yaml` equivalent.
const ALLOWED_VARIABLE_PREFIXES: [&str; 4] = [
    "CAPTURE__RING_BUFFER_SIZE",
    "CAPTURE__SCOPE__",
    "CONTAINERS__",
    "SELF_PROTECTION__",
];

/// The command-line flags and the loaded Falco configuration.
#[derive(Debug)]
pub(super) struct FalcoConfig {
    arguments: Arguments,
    /// The merged configuration files, with the `-o` options applied.
    pub(super) tree: Value,
    pub(super) files: Vec<PathBuf>,
    pub(super) settings: Settings,
}

impl FalcoConfig {
    pub(super) fn read(arguments: &Arguments) -> anyhow::Result<Self> {
        let (tree, files) = load_falco_config(arguments)?;
        Ok(Self {
            arguments: arguments.clone(),
            settings: settings(arguments, &tree)?,
            tree,
            files,
        })
    }

    /// Selects the rule files. As in Falco, a missing file is skipped if it's listed in
    /// `falco.yaml`, but is an error if it's passed to `-r`.
    pub(super) fn rules(&self) -> anyhow::Result<RulesConfig> {
        let (files, missing): (Vec<_>, Vec<_>) = if self.arguments.rules.is_empty() {
            let configured = self.settings.rules_files.iter().cloned();
            configured.partition(|path| path.exists())
        } else {
            (self.arguments.rules.clone(), Vec::new())
        };
        for path in &missing {
            warn!("Skipping nonexistent rules path: {}", path.display());
        }
        if files.is_empty() {
            bail!(
                "You must specify at least one rules file/directory via -r or a rules_file entry in falco.yaml"
            );
        }

        Ok(RulesConfig {
            sigma_files: Vec::new(),
            files,
            skip_missing: false,
            builtin: false,
            pull: None,
            options: self.settings.load.clone(),
            watch: self.settings.watch_files,
            // Watch missing rule files along with the configuration files, so that they're loaded
            // when they appear.
            settings_files: [&self.files[..], &missing].concat(),
            with_audit_rules: self.settings.plugins.audit.is_some(),
        })
    }

    /// Builds the agent configuration.
    pub(super) fn translate(&self, rules: RulesConfig) -> anyhow::Result<Config> {
        let settings = &self.settings;
        let mut config = Config {
            rules,
            kubernetes_audit: settings
                .plugins
                .audit
                .clone()
                .map(audit_config)
                .unwrap_or_default(),
            outputs: settings.outputs.clone(),
            webserver_listen: settings.web_listen,
            webserver: settings.webserver.clone(),
            snapshots: settings.snapshots.clone(),
            time_format: settings.time_format,
            time_limit: self.arguments.seconds.map(Duration::from_secs),
            ..base_agent_config(settings.plugins.kubernetes_node.as_deref())?
        };

        configure_containers(&mut config.containers, &settings.plugins);
        config.capture.event_drops = settings.drops.clone();

        // Match Falco in two ways. Don't add executable hashes, because Falco's alerts contain only
        // the fields in the rule's output. Resolve hostnames in rules, because existing allowlists
        // rely on that.
        config.hash_timeout = Duration::ZERO;
        config.dns.resolve_names_in_rules = true;

        if !settings.syscalls_enabled || settings.engine != EngineKind::Live {
            config.capture.source = CaptureSource::Disabled;
        }

        // As in Falco, a missing syslog socket isn't an error.
        let syslog = &mut config.outputs.syslog;
        if let Some(syslog) = syslog.take_if(|syslog| !syslog.socket.exists()) {
            warn!(
                "syslog_output is disabled: {} does not exist",
                syslog.socket.display()
            );
        }
        Ok(config)
    }
}

impl ConfigSource for FalcoConfig {
    fn files(&self) -> Vec<PathBuf> {
        self.files.clone()
    }

    /// Reloads only the rules and their settings. Falco restarts itself instead, but we can't do
    /// that after dropping privileges.
    fn reload(&self) -> anyhow::Result<Option<RulesConfig>> {
        let new = Self::read(&self.arguments)?;
        // Keep Falco's "SIGHUP received, restarting" wording, because scripts search for it.
        info!("SIGHUP received, restarting... (reloading rules and rule settings only)");
        for warning in &new.settings.warnings {
            warn!("{warning}");
        }

        let keys = [&self.tree, &new.tree]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|tree| tree.keys());
        let changed: BTreeSet<_> = keys
            .filter(|key| self.tree.get(key) != new.tree.get(key))
            .collect();
        for key in changed
            .into_iter()
            .filter(|key| !RELOADABLE_KEYS.contains(&key.as_str()))
        {
            warn!("{key} changed, but only rules are reloaded; restart the agent to apply it");
        }
        new.rules().map(Some)
    }
}

/// Loads the configuration and applies the `-o` options. Also returns the files that were read.
fn load_falco_config(arguments: &Arguments) -> anyhow::Result<(Value, Vec<PathBuf>)> {
    let default = Path::new(DEFAULT_CONFIG_PATH);
    let (mut tree, files) = match &arguments.config {
        Some(path) => document::read(path)?,
        None if default.exists() => document::read(default)?,
        None => (stock_falco_config(), Vec::new()),
    };
    for option in &arguments.options {
        document::apply_option(&mut tree, option)?;
    }
    document::parse_init_configs(&mut tree);
    Ok((tree, files))
}

/// Returns the settings in Falco's stock `falco.yaml` that differ from its built-in defaults.
fn stock_falco_config() -> Value {
    json!({"stdout_output": {"enabled": true}, "append_output": [{"suggested_output": true}]})
}

fn settings(arguments: &Arguments, tree: &Value) -> anyhow::Result<Settings> {
    let mut settings = Settings::parse(tree)?;
    if let Some(text) = &arguments.print
        && !PRINT_PRESETS.contains(&text.as_str())
    {
        settings.load.output_additions.push(OutputAddition {
            text: text.clone(),
            ..OutputAddition::default()
        });
    }
    select_sources(arguments, &mut settings)?;
    Ok(settings)
}

/// Applies `--enable-source` and `--disable-source`.
fn select_sources(arguments: &Arguments, settings: &mut Settings) -> anyhow::Result<()> {
    let known: Vec<&str> = settings
        .load
        .sources
        .iter()
        .map(|source| source.name())
        .collect();
    let mut requested = arguments
        .disable_source
        .iter()
        .chain(&arguments.enable_source);
    if let Some(unknown) = requested.find(|source| !known.contains(&source.as_str())) {
        bail!("Attempted to enable or disable unknown event source: {unknown}");
    }

    settings.syscalls_enabled = is_enabled(EventSource::Syscall, arguments);
    if !is_enabled(EventSource::KubernetesAudit, arguments) {
        settings.plugins.audit = None;
    }
    if !settings.syscalls_enabled && settings.plugins.audit.is_none() {
        bail!("All event sources are disabled");
    }
    Ok(())
}

/// Returns whether `--enable-source` and `--disable-source` leave a source enabled.
fn is_enabled(source: EventSource, arguments: &Arguments) -> bool {
    let is_listed = |names: &[String]| names.iter().any(|name| name == source.name());
    !is_listed(&arguments.disable_source)
        && (arguments.enable_source.is_empty() || is_listed(&arguments.enable_source))
}

/// Applies the settings of Falco's container plugin.
fn configure_containers(options: &mut ContainerOptions, plugins: &Plugins) {
    options.label_max_len = plugins.label_max_len.unwrap_or(options.label_max_len);

    let RuntimeSockets {
        docker,
        podman,
        podman_rootless,
        cri,
    } = &mut options.sockets;
    for (engine, sockets) in [
        (Engine::Docker, docker),
        (Engine::Podman, podman),
        (Engine::Cri, cri),
    ] {
        let configured: Vec<_> = plugins
            .sockets
            .iter()
            .filter(|(other, _)| *other == engine)
            .map(|(_, paths)| &paths[..])
            .collect();
        if !configured.is_empty() {
            *sockets = configured.concat();
            // An empty socket list disables the engine. For Podman, that includes the rootless
            // sockets.
            if engine == Engine::Podman && sockets.is_empty() {
                *podman_rootless = false;
            }
        }
    }
}

/// Builds an agent configuration from defaults and the environment, without `agent.yaml`.
///
/// `kubernetes_node` is set if the `k8smeta` plugin is loaded. In that case, the agent gets pod
/// metadata from the API server instead of the plugin's collector.
fn base_agent_config(kubernetes_node: Option<&str>) -> anyhow::Result<Config> {
    let mut variables = Vec::new();
    match kubernetes_node {
        Some(node) if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() => {
            let prefix = "TIERCEL_AGENT__CONTAINERS__KUBERNETES_API__";
            variables.push((format!("{prefix}ENABLED"), "true".to_owned()));
            if !node.is_empty() {
                variables.push((format!("{prefix}NODE"), node.to_owned()));
            }
        }
        Some(_) => warn!(
            "plugin k8smeta: not running in a pod, so pod owners are unavailable unless \
             containers.kubernetes_api is set"
        ),
        None => {}
    }

    for (name, value) in tiercel_config::environment() {
        match name.strip_prefix("TIERCEL_AGENT__") {
            Some(key)
                if ALLOWED_VARIABLE_PREFIXES
                    .iter()
                    .any(|allowed| key.starts_with(allowed)) =>
            {
                variables.push((name, value))
            }
            Some(_) => warn!("{name} has no effect: use falco.yaml, or `tiercel-agent run`"),
            None => {}
        }
    }

    let node_name = std::env::var("FALCO_HOSTNAME")
        .ok()
        .filter(|name| !name.is_empty())
        .unwrap_or_else(system_hostname);

    // There is no file, so pass an empty name and contents.
    Ok(Config::parse("", "", variables, &node_name)?)
}

/// Translates the `k8saudit` plugin's input settings.
fn audit_config(input: AuditInput) -> KubernetesAuditConfig {
    match input {
        AuditInput::File(path) => KubernetesAuditConfig {
            file: Some(path),
            read_from_start: true,
            ..Default::default()
        },
        AuditInput::Tail(path) => KubernetesAuditConfig {
            file: Some(path),
            ..Default::default()
        },
        AuditInput::Webhook {
            listen,
            path,
            certificate,
        } => {
            // Falco expects the certificate and the key in one file.
            let tls = certificate.map(|file| WebhookTls {
                certificate: file.clone(),
                key: file,
                client_ca: None,
            });
            KubernetesAuditConfig {
                webhook: Some(WebhookConfig {
                    listen,
                    path,
                    tls,
                    bearer_token_file: None,
                }),
                ..Default::default()
            }
        }
    }
}
