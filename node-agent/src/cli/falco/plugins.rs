//! Maps Falco's `plugins` and `load_plugins` settings to the equivalent built-in features.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use tiercel_agent_enrich::containers::Engine;

use super::keys::Keys;

/// The plugin that reads Kubernetes audit events.
const AUDIT_PLUGIN: &str = "k8saudit";

/// The PEM file (certificate and key) that the web server and the audit webhook use by default.
pub(super) const DEFAULT_CERTIFICATE: &str = "/etc/falco/falco.pem";

/// The container engines that the container plugin can configure, and the API that each one uses.
const ENGINES: [(&str, Engine); 4] = [
    ("docker", Engine::Docker),
    ("podman", Engine::Podman),
    ("cri", Engine::Cri),
    ("containerd", Engine::Cri),
];

/// Settings from all configured plugins.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Plugins {
    /// The source of Kubernetes audit events, if it is enabled.
    pub(super) audit: Option<AuditInput>,
    pub(super) label_max_len: Option<usize>,
    /// The configured sockets for each container engine API. They replace that API's default
    /// sockets.
    pub(super) sockets: Vec<(Engine, Vec<PathBuf>)>,
    /// The node name, if `k8smeta` is loaded. An empty string means the hostname.
    pub(super) kubernetes_node: Option<String>,
    pub(super) has_unsupported_plugin: bool,
}

/// The source of Kubernetes audit events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AuditInput {
    /// A log file, read from the beginning.
    File(PathBuf),
    /// A log file, tailed for new events only.
    Tail(PathBuf),
    /// A webhook for the API server.
    Webhook {
        /// The address to listen on.
        listen: SocketAddr,
        /// The URL path.
        path: String,
        /// A PEM file containing the TLS certificate and key.
        certificate: Option<PathBuf>,
    },
}

impl Plugins {
    /// Reads the `plugins` entries listed in `load_plugins` and warns about the rest. If
    /// `load_plugins` is unset, all entries are loaded.
    pub(super) fn read(keys: Keys<'_>) -> anyhow::Result<Self> {
        let entries = keys.list("plugins").into_iter();
        let mut entries: Vec<_> = entries
            .map(|entry| (entry.string("name").unwrap_or_default(), entry))
            .collect();
        let loaded = match keys.get("load_plugins") {
            None => entries.iter().map(|(name, _)| name.clone()).collect(),
            Some(names) if names.tree.is_array() => keys.strings("load_plugins"),
            Some(other) => bail!(
                "load_plugins: expected a list of names, found {}",
                other.tree
            ),
        };

        let mut plugins = Self::default();
        // The container plugin's settings apply even if it isn't loaded, because its fields are
        // built in.
        for (_, entry) in entries.extract_if(.., |(name, _)| name == "container") {
            plugins.read_container(entry)?;
        }

        for name in &loaded {
            let entry = entries.iter().find(|(entry_name, _)| entry_name == name);
            match (name.as_str(), entry.map(|(_, entry)| *entry)) {
                // These two plugins are built in and have no required settings, so they don't need
                // an entry.
                ("container" | "json", _) => {}
                (_, None) => {
                    bail!("Cannot load plugin '{name}': plugin config not found for given name")
                }
                (AUDIT_PLUGIN, Some(entry)) => plugins.audit = Some(audit_input(entry)?),
                ("k8smeta", Some(entry)) => {
                    plugins.kubernetes_node =
                        Some(entry.string("init_config.nodeName").unwrap_or_default());
                }
                (_, Some(entry)) => {
                    // Mark the entry as read to avoid an additional warning for each key.
                    entry.take();
                    keys.warn(format!(
                        "plugin {name} is not supported: skipping its rules and loading the rest"
                    ));
                    plugins.has_unsupported_plugin = true;
                }
            }
        }

        for (name, entry) in entries.iter().filter(|(name, _)| !loaded.contains(name)) {
            entry.take();
            keys.warn(format!(
                "plugins.name: {name} has no effect: it is not in load_plugins"
            ));
        }
        Ok(plugins)
    }

    /// Reads the label length limit and runtime sockets from the container plugin's entry.
    fn read_container(&mut self, entry: Keys<'_>) -> anyhow::Result<()> {
        const LIMIT_KEY: &str = "init_config.label_max_len";

        // The default of 0 is never used, because a missing key yields `None`.
        self.label_max_len = entry
            .get(LIMIT_KEY)
            .map(|_| entry.number(LIMIT_KEY, 0))
            .transpose()?;

        for (name, engine) in ENGINES {
            let Some(keys) = entry.get(&format!("init_config.engines.{name}")) else {
                continue;
            };
            let is_enabled = keys.boolean("enabled", true)?;
            let sockets = if is_enabled {
                keys.strings("sockets")
            } else {
                Vec::new()
            };

            // An empty list disables an API's default sockets. Don't add one for containerd,
            // because that would also disable the `cri` engine, which uses the same API.
            let disables_defaults = !is_enabled && name != "containerd";
            if !sockets.is_empty() || disables_defaults {
                self.sockets
                    .push((engine, sockets.into_iter().map(PathBuf::from).collect()));
            }
        }
        Ok(())
    }
}

/// Reads the `k8saudit` plugin's entry.
fn audit_input(entry: Keys<'_>) -> anyhow::Result<AuditInput> {
    let parameters = entry.string("open_params").unwrap_or_default();
    let parameters = parameters.trim();
    match parameters.split_once("://") {
        Some(("http", rest)) => webhook(rest, None),
        Some(("https", rest)) => {
            let certificate = entry.string("init_config.sslCertificate");
            webhook(
                rest,
                Some(certificate.as_deref().unwrap_or(DEFAULT_CERTIFICATE).into()),
            )
        }
        Some(("tail", path)) => Ok(AuditInput::Tail(path.into())),
        Some((scheme, _)) => bail!("plugin {AUDIT_PLUGIN}: scheme \"{scheme}\" is not supported"),
        None if parameters.is_empty() => {
            bail!("plugin {AUDIT_PLUGIN}: open_params must be a file path or URL")
        }
        None => Ok(AuditInput::File(parameters.into())),
    }
}

fn webhook(address: &str, certificate: Option<PathBuf>) -> anyhow::Result<AuditInput> {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let listen = match host.strip_prefix(':') {
        // As in Go, a port without a host listens on all addresses.
        Some(port) => port
            .parse()
            .map(|port| SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port))
            .ok(),
        None => host.parse().ok(),
    };
    let listen = listen.with_context(|| {
        format!("plugin {AUDIT_PLUGIN}: open_params: expected address:port, found `{host}`")
    })?;
    Ok(AuditInput::Webhook {
        listen,
        path: format!("/{path}"),
        certificate,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::falco::keys::Usage;

    fn check(tree: Value, expected: Result<Option<AuditInput>, &str>) {
        let actual = Plugins::read(Keys {
            tree: &tree,
            usage: &Usage::default(),
        });
        let actual = actual
            .map(|plugins| plugins.audit)
            .map_err(|error| error.to_string());
        match (&actual, &expected) {
            (Ok(actual), Ok(expected)) => assert_eq!(actual, expected, "{tree}"),
            (Err(actual), Err(expected)) => assert!(actual.contains(expected), "{tree}: {actual}"),
            _ => panic!("{tree}: {actual:?}"),
        }
    }

    #[test]
    fn open_params_select_the_audit_input() {
        let tree = |parameters: &str| {
            json!({
                "plugins": [{"name": "k8saudit", "library_path": "x.so", "open_params": parameters}, {"name": "json"}],
                "load_plugins": ["k8saudit", "json"],
            })
        };
        let webhook = |listen: &str, path: &str, certificate: Option<&str>| {
            Ok(Some(AuditInput::Webhook {
                listen: listen.parse().unwrap(),
                path: path.to_owned(),
                certificate: certificate.map(PathBuf::from),
            }))
        };

        // A URL without a host listens on all addresses, and `https` uses Falco's default
        // certificate.
        check(
            tree(" /var/log/audit.json "),
            Ok(Some(AuditInput::File("/var/log/audit.json".into()))),
        );
        check(
            tree("http://:9765/k8s-audit"),
            webhook("[::]:9765", "/k8s-audit", None),
        );
        check(
            tree("https://127.0.0.1:1/a"),
            webhook("127.0.0.1:1", "/a", Some("/etc/falco/falco.pem")),
        );

        check(tree("ftp://x"), Err("scheme \"ftp\" is not supported"));
        check(tree(""), Err("must be a file path or URL"));
        check(tree("http://nowhere/"), Err("expected address:port"));
    }

    #[test]
    fn only_loaded_plugins_are_used() {
        let plugins = json!([{"name": "k8saudit", "open_params": "a"}]);
        check(json!({}), Ok(None));
        check(
            json!({"plugins": plugins}),
            Ok(Some(AuditInput::File("a".into()))),
        );
        check(json!({"plugins": plugins, "load_plugins": []}), Ok(None));
        check(
            json!({"plugins": plugins, "load_plugins": ["container", "json"]}),
            Ok(None),
        );
        check(
            json!({"load_plugins": ["k8saudit"]}),
            Err("plugin config not found"),
        );
    }
}
