//! `plugins` and `load_plugins`: Falco's plugins whose features are built in.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use tiercel_agent_enrich::containers::Engine;

use super::keys::Keys;

/// The plugin that reads Kubernetes audit events.
const AUDIT: &str = "k8saudit";

/// The default file for the certificate and the key of each server.
pub(super) const CERTIFICATE: &str = "/etc/falco/falco.pem";

/// The engines of the container plugin, with the protocols of their sockets.
const ENGINES: [(&str, Engine); 4] = [
    ("docker", Engine::Docker),
    ("podman", Engine::Podman),
    ("cri", Engine::Cri),
    ("containerd", Engine::Cri),
];

/// The settings of all plugins.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Plugins {
    /// The source of Kubernetes audit events, if it is enabled.
    pub(super) audit: Option<AuditInput>,
    pub(super) label_max_len: Option<usize>,
    /// The configured sockets, which replace the default sockets of their protocol.
    pub(super) sockets: Vec<(Engine, Vec<PathBuf>)>,
    /// Set if `k8smeta` is loaded: the name of this node, or an empty text for the host name.
    pub(super) kubernetes_node: Option<String>,
    pub(super) has_unsupported: bool,
}

/// The source of Kubernetes audit events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AuditInput {
    /// A log file, which is read from its start.
    File(PathBuf),
    /// A log file, of which only new events are read.
    Tail(PathBuf),
    /// A webhook for the API server.
    Webhook {
        /// The address to listen on.
        listen: SocketAddr,
        /// The path of the URL.
        path: String,
        /// A PEM file with the certificate and the key, for TLS.
        certificate: Option<PathBuf>,
    },
}

impl Plugins {
    /// Reads the entries of `plugins` that `load_plugins` selects, and warns about the others.
    /// Without `load_plugins`, all entries are selected.
    pub(super) fn read(keys: Keys<'_>) -> anyhow::Result<Self> {
        let entries = keys.list("plugins").into_iter();
        let mut entries: Vec<_> = entries
            .map(|entry| (entry.text("name").unwrap_or_default(), entry))
            .collect();
        let loaded = match keys.get("load_plugins") {
            None => entries.iter().map(|(name, _)| name.clone()).collect(),
            Some(names) if names.tree.is_array() => keys.texts("load_plugins"),
            Some(other) => bail!(
                "load_plugins: expected a list of names, found {}",
                other.tree
            ),
        };

        let mut plugins = Self::default();
        // The container plugin counts even if it is not loaded, because its fields are built in.
        for (_, entry) in entries.extract_if(.., |(name, _)| name == "container") {
            plugins.read_container(entry)?;
        }

        for name in &loaded {
            let entry = entries.iter().find(|(known, _)| known == name);
            match (name.as_str(), entry.map(|(_, entry)| *entry)) {
                // Built-in plugins need no entry with the path of their library.
                ("container" | "json", _) => {}
                (_, None) => {
                    bail!("Cannot load plugin '{name}': plugin config not found for given name")
                }
                (AUDIT, Some(entry)) => plugins.audit = Some(audit_input(entry)?),
                ("k8smeta", Some(entry)) => {
                    plugins.kubernetes_node =
                        Some(entry.text("init_config.nodeName").unwrap_or_default());
                }
                (_, Some(entry)) => {
                    // Marks the entry as read, so that its keys cause no further warnings.
                    entry.take();
                    keys.warn(format!("plugin {name} is not supported: its rules are omitted, all others are loaded"));
                    plugins.has_unsupported = true;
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

    /// Reads the length limit for labels and the runtime sockets from the entry of the container
    /// plugin.
    fn read_container(&mut self, entry: Keys<'_>) -> anyhow::Result<()> {
        const LIMIT: &str = "init_config.label_max_len";

        // Without the key, the limit is `None`. So the default of 0 is never used.
        self.label_max_len = entry
            .get(LIMIT)
            .map(|_| entry.number(LIMIT, 0))
            .transpose()?;

        for (name, engine) in ENGINES {
            let Some(keys) = entry.get(&format!("init_config.engines.{name}")) else {
                continue;
            };
            let is_enabled = keys.boolean("enabled", true)?;
            let sockets = if is_enabled {
                keys.texts("sockets")
            } else {
                Vec::new()
            };

            // An empty list disables the default sockets of a protocol. Disabling containerd must
            // not do that, because containerd shares the CRI protocol with other engines.
            let disables_defaults = !is_enabled && name != "containerd";
            if !sockets.is_empty() || disables_defaults {
                self.sockets
                    .push((engine, sockets.into_iter().map(PathBuf::from).collect()));
            }
        }
        Ok(())
    }
}

/// Reads the entry of the plugin `k8saudit`.
fn audit_input(entry: Keys<'_>) -> anyhow::Result<AuditInput> {
    let parameters = entry.text("open_params").unwrap_or_default();
    let parameters = parameters.trim();
    match parameters.split_once("://") {
        Some(("http", rest)) => webhook(rest, None),
        Some(("https", rest)) => {
            let certificate = entry.text("init_config.sslCertificate");
            webhook(
                rest,
                Some(certificate.as_deref().unwrap_or(CERTIFICATE).into()),
            )
        }
        Some(("tail", path)) => Ok(AuditInput::Tail(path.into())),
        Some((scheme, _)) => bail!("plugin {AUDIT}: scheme \"{scheme}\" is not supported"),
        None if parameters.is_empty() => {
            bail!("plugin {AUDIT}: open_params names neither a file nor a URL")
        }
        None => Ok(AuditInput::File(parameters.into())),
    }
}

fn webhook(address: &str, certificate: Option<PathBuf>) -> anyhow::Result<AuditInput> {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let listen = match host.strip_prefix(':') {
        // As in Go, a port without a host means all addresses of this machine.
        Some(port) => port
            .parse()
            .map(|port| SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port))
            .ok(),
        None => host.parse().ok(),
    };
    let listen = listen.with_context(|| {
        format!("plugin {AUDIT}: open_params: expected address:port, found `{host}`")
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
        let found = Plugins::read(Keys {
            tree: &tree,
            usage: &Usage::default(),
        });
        let found = found
            .map(|plugins| plugins.audit)
            .map_err(|error| error.to_string());
        match (&found, &expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{tree}"),
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{tree}: {found}"),
            _ => panic!("{tree}: {found:?}"),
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

        // `tree` is a `falco.yaml` with these `open_params` for the audit plugin, and `check`
        // compares the input that is read from it. A path selects a file, and a URL selects a
        // webhook. A URL without a host listens on all addresses, and `https` uses Falco's default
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

        // Invalid parameters cause an error with this text.
        check(tree("ftp://x"), Err("scheme \"ftp\" is not supported"));
        check(tree(""), Err("neither a file nor a URL"));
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
