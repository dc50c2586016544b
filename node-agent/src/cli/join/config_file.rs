//! Generates and updates the text of `agent.yaml`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tiercel_agent::config::TlsFiles;

/// The certificate directory for a generated configuration. The agent renews its own certificate,
/// so this can't be under `/etc`, which is read-only for the service.
const CERTIFICATE_DIRECTORY: &str = "/var/lib/tiercel/certs";

/// The aggregators' default port for agent connections.
const INGEST_PORT: &str = "5050";

const HEADER: &str = "# Created by `tiercel-agent join`. For more settings, see \
                      /usr/share/doc/tiercel-agent/examples/agent.yaml\n";

/// Prefix of the generated line that lists the rule bundle public keys.
const RULES_KEYS_PREFIX: &str = "rules: {public_keys: ";

pub(super) fn default_tls_files() -> TlsFiles {
    let [ca, agent_pem] =
        ["ca.pem", "agent.pem"].map(|name| Path::new(CERTIFICATE_DIRECTORY).join(name));
    TlsFiles {
        ca,
        certificate: agent_pem.clone(),
        key: agent_pem,
    }
}

pub(super) fn default_token_file() -> PathBuf {
    Path::new(CERTIFICATE_DIRECTORY).join("token")
}

/// Returns the ingest address on the same host as the API address `server`, which may be a load
/// balancer. The port comes from the `known` ingest addresses.
pub(super) fn ingest_address(server: &str, known: &[String]) -> String {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    let known = known.iter().filter_map(|address| address.rsplit_once(':'));
    let closest = known.min_by_key(|(other, _)| *other != host);
    format!("{host}:{}", closest.map_or(INGEST_PORT, |(_, port)| port))
}

/// Returns the ingest address for `server`, followed by the other members' addresses. Omits
/// wildcards such as `0.0.0.0:5050`, which a standalone aggregator may report.
pub(super) fn ingest_addresses(server: &str, mut members: Vec<String>) -> Vec<String> {
    let given = ingest_address(server, &members);
    members.retain(|member| {
        let address = member.parse::<SocketAddr>();
        *member != given && !address.is_ok_and(|address| address.ip().is_unspecified())
    });
    members.insert(0, given);
    members
}

/// Generates a configuration for an agent that has a certificate.
pub(super) fn generate(aggregators: &[String]) -> String {
    let tls = default_tls_files();
    format!(
        "{HEADER}uplink:\n{}  tls: {{ca_file: {}, cert_file: {}, key_file: {}}}\n",
        aggregators_line(aggregators),
        tls.ca.display(),
        tls.certificate.display(),
        tls.key.display()
    )
}

/// Generates a configuration that makes the agent join as soon as it can reach `server`.
pub(super) fn generate_pending(server: &str) -> String {
    generate(&[ingest_address(server, &[])]) + &join_line(server)
}

/// Returns the `rules` line, or an empty string if there are no keys.
pub(super) fn rules_line(keys: &[String]) -> String {
    if keys.is_empty() {
        return String::new();
    }
    format!("{RULES_KEYS_PREFIX}{keys:?}}}\n")
}

/// Returns whether `text` is the unmodified result of [`generate_pending`] and [`rules_line`].
pub(super) fn is_pending(text: &str, server: &str) -> bool {
    text.strip_prefix(&generate_pending(server))
        .is_some_and(|keys| {
            keys.is_empty() || keys.starts_with(RULES_KEYS_PREFIX) && keys.lines().count() == 1
        })
}

/// Replaces the addresses in a generated configuration, keeping any settings that were added.
/// Returns `None` if someone else wrote the file or reformatted the addresses.
pub(super) fn replace_aggregators(text: &str, old: &[String], new: &[String]) -> Option<String> {
    let old = aggregators_line(old);
    (text.starts_with(HEADER) && text.contains(&old))
        .then(|| text.replace(&old, &aggregators_line(new)))
}

pub(super) fn replace_join_server(text: &str, old: &str, new: &str) -> String {
    text.replace(&join_line(old), &join_line(new))
}

fn aggregators_line(aggregators: &[String]) -> String {
    format!("  aggregators: {aggregators:?}\n")
}

fn join_line(server: &str) -> String {
    let token_file = default_token_file();
    format!(
        "  join: {{server: {server:?}, token_file: {}}}\n",
        token_file.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(addresses: &str) -> Vec<String> {
        addresses.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn given_host_comes_first_with_the_members_port() {
        for (server, members, expected) in [
            ("lb:2802", "", "lb:5050"),
            ("lb:443", "a:6000 b:6000", "lb:6000 a:6000 b:6000"),
            ("b:2802", "a:6000 b:7000", "b:7000 a:6000"),
            ("[fd00::1]:2802", "[::]:6000", "[fd00::1]:6000"),
        ] {
            assert_eq!(ingest_addresses(server, list(members)), list(expected));
        }
    }

    #[test]
    fn only_generated_addresses_are_replaced() {
        let (old, new) = (list("a:5050"), list("b:5050"));
        let added = "node: {name: web-1}\n";
        let text = generate(&old) + added;
        assert_eq!(
            replace_aggregators(&text, &old, &new),
            Some(generate(&new) + added)
        );

        for text in [text.replace(HEADER, ""), text.replace('"', "'")] {
            assert_eq!(replace_aggregators(&text, &old, &new), None);
        }
    }
}
