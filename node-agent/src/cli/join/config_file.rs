//! Generates and updates `agent.yaml`.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tiercel_agent::config::{Config, DEFAULT_PATH};

/// The certificate directory for a generated configuration. The agent writes its own certificate,
/// so this can't be under `/etc`, which is read-only for the service.
const CERTIFICATES: &str = "/var/lib/tiercel/certs";

/// The aggregators' default port for agent connections.
const INGEST_PORT: &str = "5050";

const HEADER: &str = "# Created by `tiercel-agent join`. For more settings, see \
                      /usr/share/doc/tiercel-agent/examples/agent.yaml\n";

const MODE: u32 = 0o644;

/// The configuration file, as it will be once it's saved.
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) config: Config,
    /// Whether the file already named the host of one of the servers.
    pub(super) had_server: bool,
    /// `None` if the file stays as it is.
    new_text: Option<String>,
}

impl ConfigFile {
    /// Generates a missing file, or puts the `servers` in one that was generated earlier.
    pub(super) fn plan(
        path: Option<&Path>,
        servers: &[String],
        rules_keys: &[String],
    ) -> anyhow::Result<Self> {
        let current = Config::load(path)?;
        let path = path.unwrap_or(Path::new(DEFAULT_PATH));
        let text = tiercel_disk::read_to_string(path).ok();
        ensure!(
            current.uplink.is_some() || text.is_none(),
            "{} has no `uplink` section; add one, or move the file aside and omit --config to \
             generate a new file",
            path.display()
        );

        let old = current.uplink.as_ref().map(|uplink| &*uplink.aggregators);
        let new = ingest_addresses(servers, old.unwrap_or_default());
        let is_listed = |address: &String| old.is_some_and(|old| old.contains(address));
        let had_server = new.iter().any(is_listed);
        let new_text = match old {
            None => Some(generate(&new, rules_keys)),
            Some(_) if new.iter().all(is_listed) => None,
            Some(old) => text.and_then(|text| replace_aggregators(&text, old, &new)),
        };

        if new_text.is_none() && !had_server {
            writeln!(
                io::stderr(),
                "warning: the agent was not moved to {}, because {} was edited by hand; to move \
                 it, change `uplink.aggregators` and restart it",
                new.join(", "),
                path.display()
            )?;
        }

        let config = match &new_text {
            Some(text) => Config::from_text(path, text)?,
            None => current,
        };
        Ok(Self {
            path: path.to_owned(),
            config,
            had_server,
            new_text,
        })
    }

    pub(super) fn is_changed(&self) -> bool {
        self.new_text.is_some()
    }

    pub(super) fn save(&self) -> anyhow::Result<()> {
        let Some(text) = &self.new_text else {
            return Ok(());
        };
        tiercel_disk::create_public_directory(self.path.parent().unwrap_or(Path::new("")))
            .and_then(|()| tiercel_disk::create(&self.path, MODE))
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("failed to write {}", self.path.display()))
    }
}

/// Returns the ingest addresses on the same hosts as the API addresses `servers`. The ports come
/// from the `known` ingest addresses. If one is wrong, the agent still learns the members' own
/// addresses when it enrolls.
fn ingest_addresses(servers: &[String], known: &[String]) -> Vec<String> {
    let ingest_address = |server: &String| {
        let host = server.rsplit_once(':').map_or(&**server, |(host, _)| host);
        let known = known.iter().filter_map(|address| address.rsplit_once(':'));
        let closest = known.min_by_key(|(other, _)| *other != host);
        format!("{host}:{}", closest.map_or(INGEST_PORT, |(_, port)| port))
    };
    servers.iter().map(ingest_address).collect()
}

fn generate(aggregators: &[String], rules_keys: &[String]) -> String {
    let agent_pem = format!("{CERTIFICATES}/agent.pem");
    let uplink = format!(
        "{HEADER}uplink:\n{}  tls: {{ca_file: {CERTIFICATES}/ca.pem, cert_file: {agent_pem}, \
         key_file: {agent_pem}}}\n",
        aggregators_line(aggregators)
    );
    if rules_keys.is_empty() {
        return uplink;
    }
    format!("{uplink}rules: {{public_keys: {rules_keys:?}}}\n")
}

/// Replaces the addresses in a generated configuration, keeping any settings that were added.
/// Returns `None` if someone else wrote the file or reformatted the addresses.
fn replace_aggregators(text: &str, old: &[String], new: &[String]) -> Option<String> {
    let old = aggregators_line(old);
    (text.starts_with(HEADER) && text.contains(&old))
        .then(|| text.replace(&old, &aggregators_line(new)))
}

fn aggregators_line(aggregators: &[String]) -> String {
    format!("  aggregators: {aggregators:?}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(addresses: &str) -> Vec<String> {
        addresses.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn servers_get_the_known_ingest_port() {
        for (servers, known, expected) in [
            ("a:2802 b:2802", "", "a:5050 b:5050"),
            ("lb:443", "a:6000 b:6000", "lb:6000"),
            ("b:2802", "a:6000 b:7000", "b:7000"),
            ("[fd00::1]:2802", "", "[fd00::1]:5050"),
        ] {
            let addresses = ingest_addresses(&list(servers), &list(known));
            assert_eq!(addresses, list(expected));
        }
    }

    #[test]
    fn only_generated_addresses_are_replaced() {
        let (old, new) = (list("a:5050"), list("b:5050"));
        let added = "node: {name: web-1}\n";
        let text = generate(&old, &[]) + added;
        assert_eq!(
            replace_aggregators(&text, &old, &new),
            Some(generate(&new, &[]) + added)
        );

        for text in [text.replace(HEADER, ""), text.replace('"', "'")] {
            assert_eq!(replace_aggregators(&text, &old, &new), None);
        }
    }
}
