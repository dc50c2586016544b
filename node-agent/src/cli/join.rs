//! `join`: adds this machine to a cluster.

use std::fs;
use std::io::{self, IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context as _, ensure};
use clap::Args;
use tiercel_agent::config::{DEFAULT_PATH, TlsFiles, UplinkConfig};
use tiercel_agent_uplink::{has_valid_certificate, is_certificate_rejected};
use tiercel_certs::split_token;
use tiercel_http_client::{RequestError, StatusCode, read_secret};
use tiercel_proto::bundle::PublicKey;
use tiercel_tls::verify_issued;

use super::shared::{ConfigArguments, stdout};

/// The certificate directory for a generated configuration. The agent renews its own certificate,
/// so this can't be under `/etc`, which is read-only for the service.
const CERTIFICATE_DIRECTORY: &str = "/var/lib/tiercel/certs";

/// The aggregators' default port for agent connections. One address is enough, because an agent
/// discovers the other aggregators from the first one that responds.
const INGEST_PORT: u16 = 5050;

/// This directory exists if the machine was booted with systemd; see `sd_booted(3)`.
const SYSTEMD_RUN_DIRECTORY: &str = "/run/systemd/system";

/// Prefix of the generated line that lists the rule bundle public keys.
const RULES_KEYS_PREFIX: &str = "rules: {public_keys: ";

const CONFIG_MODE: u32 = 0o644;
const TOKEN_MODE: u32 = 0o600;

/// The token on standard input, which can be read only once.
static PIPED_TOKEN: LazyLock<Option<String>> = LazyLock::new(|| {
    let stdin = Some(io::stdin()).filter(|stdin| !stdin.is_terminal())?;
    let line = stdin.lines().next()?.ok()?;
    Some(line.trim().to_owned()).filter(|token| !token.is_empty())
});

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// API address of any aggregator
    #[arg(long, value_name = "HOST:PORT")]
    server: String,
    /// Join token from `tiercelctl agents token create`. Other users can read arguments, so prefer
    /// standard input, which is the default
    #[arg(long)]
    token: Option<String>,
    /// File containing the join token
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Public key from `tiercelctl rules keygen`, used to verify rule bundles. Can be repeated
    #[arg(long = "rules-key", value_name = "KEY", value_parser = check_rules_key)]
    rules_keys: Vec<String>,
    #[command(flatten)]
    config: ConfigArguments,
}

fn check_rules_key(text: &str) -> Result<String, String> {
    let key = text.parse::<PublicKey>();
    key.map(|_| text.to_owned())
        .map_err(|error| error.to_string())
}

/// Gets a certificate, writes a configuration file if there isn't one, and starts the service.
///
/// An existing valid certificate is kept, so the command is idempotent. If no aggregator is
/// available, the service starts anyway and joins later.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn join(arguments: &Arguments) -> anyhow::Result<bool> {
    let config = arguments.config.load()?;
    let file = arguments
        .config
        .config
        .as_deref()
        .unwrap_or(Path::new(DEFAULT_PATH));

    // We never add to an existing file, so it must already have an `uplink` section. If there is no
    // file, use the default certificate and key paths.
    let uplink = config.uplink.as_ref();
    ensure!(
        uplink.is_some() || !file.exists(),
        "{} has no `uplink` section; add one, or move the file aside and omit --config to \
         generate a new file",
        file.display()
    );
    let tls = uplink.map_or_else(default_tls_files, |uplink| uplink.tls.clone());
    let name = &config.node_name;

    // If a previous attempt couldn't reach an aggregator, it left a configuration that makes the
    // agent join later. Replace that configuration, since its server address may be wrong.
    let is_pending = uplink.is_some_and(|uplink| is_join_pending(uplink, file, name));
    let uplink = uplink.filter(|_| !is_pending);

    if uplink.is_some() {
        let configured_keys = config
            .bundles
            .as_ref()
            .map_or(&[][..], |bundles| &bundles.public_keys);
        for key in &arguments.rules_keys {
            ensure!(
                key.parse().is_ok_and(|key| configured_keys.contains(&key)),
                "{} already exists and will not be modified; add {key} to its `rules.public_keys`",
                file.display()
            );
        }
    }

    // We need a new certificate if ours is missing, invalid or rejected by the cluster. If no
    // aggregator can confirm the certificate, we replace it only if the token shows that the
    // cluster's CA has changed. `needs_certificate` is `None` when we keep an unconfirmed
    // certificate.
    let needs_certificate = match uplink {
        Some(uplink) if has_valid_certificate(&tls, name) => {
            let is_rejected = is_certificate_rejected(
                &uplink.tls,
                &uplink.aggregators,
                uplink.server_name.as_deref(),
                &uplink.spool.directory,
            )
            .await;
            is_rejected.or_else(|| has_different_ca(arguments, &tls).then_some(true))
        }
        Some(_) | None => Some(true),
    };
    let message = if needs_certificate == Some(true) {
        request_certificate(arguments, name, &tls, uplink, file).await?
    } else {
        let is_confirmed = needs_certificate.is_some();
        keep_certificate(arguments, name, &tls, is_confirmed)?
    };
    writeln!(stdout(), "{message}")?;

    if Path::new(SYSTEMD_RUN_DIRECTORY).exists() {
        systemctl("enable")?;
        writeln!(stdout(), "waiting for the agent to start")?;
        systemctl(if is_pending { "restart" } else { "start" })?;

        // `systemctl start` succeeds even if systemd skipped the unit because the configuration
        // file is missing, so verify that the service is running.
        ensure!(
            systemctl("is-active").is_ok(),
            "the service is not running; check {DEFAULT_PATH} and `systemctl status tiercel-agent`"
        );
        writeln!(stdout(), "the agent is now monitoring this host")?;
    }
    Ok(true)
}

/// Returns whether the token includes a CA certificate and this host's certificate fails
/// verification against it.
fn has_different_ca(arguments: &Arguments, tls: &TlsFiles) -> bool {
    let ca = arguments
        .token()
        .ok()
        .and_then(|token| split_token(&token).1);
    let certificate = fs::read_to_string(&tls.certificate).unwrap_or_default();
    ca.is_some_and(|ca| verify_issued(&certificate, &ca).is_err())
}

/// Returns whether `file` is an unmodified [`pending_config`] from a previous attempt and the agent
/// still hasn't joined.
fn is_join_pending(uplink: &UplinkConfig, file: &Path, name: &str) -> bool {
    let Some(join) = &uplink.join else {
        return false;
    };
    let generated = pending_config(&join.server, &uplink.tls);
    let is_unchanged = |text: String| {
        let keys = text.strip_prefix(&generated);
        keys.is_some_and(|keys| {
            keys.is_empty() || keys.starts_with(RULES_KEYS_PREFIX) && keys.lines().count() == 1
        })
    };
    fs::read_to_string(file).is_ok_and(is_unchanged) && !has_valid_certificate(&uplink.tls, name)
}

/// Joins the cluster and returns a message for the user. If no `uplink` is configured, also writes
/// a configuration to `file`.
async fn request_certificate(
    arguments: &Arguments,
    name: &str,
    tls: &TlsFiles,
    uplink: Option<&UplinkConfig>,
    file: &Path,
) -> anyhow::Result<String> {
    let server = &arguments.server;
    let token = arguments.token()?;
    let error = match tiercel_agent_uplink::join(server, &token, name, tls).await {
        Ok(aggregators) => {
            if uplink.is_none() {
                let config = new_config(&aggregators, server, tls) + &arguments.rules_section();
                write(file, &config, CONFIG_MODE)?;
            }
            return Ok(format!("joined as {name}"));
        }
        Err(error) if is_temporary(&error) => error,
        Err(error) => return Err(error),
    };

    // The cluster is temporarily unavailable. Save the token so that the agent can join
    // automatically later. An existing configuration needs `uplink.join` for this to work.
    if let Some(uplink) = uplink {
        let Some(join) = &uplink.join else {
            return Err(error);
        };
        write(&join.token_file, &token, TOKEN_MODE)?;
    } else {
        write(&default_token_file(), &token, TOKEN_MODE)?;
        let config = pending_config(server, tls) + &arguments.rules_section();
        write(file, &config, CONFIG_MODE)?;
    }
    Ok(format!(
        "not joined yet: {error:#}\nThe agent will spool its alerts and join as soon as it can."
    ))
}

/// Checks that the token and the existing certificate belong to the same cluster, and returns a
/// message for the user. `is_confirmed` is true if an aggregator accepted the certificate.
fn keep_certificate(
    arguments: &Arguments,
    name: &str,
    tls: &TlsFiles,
    is_confirmed: bool,
) -> anyhow::Result<String> {
    let file = tls.certificate.display();
    let local_ca = fs::read_to_string(&tls.ca).unwrap_or_default();

    // The clusters can only be compared if the token includes a CA certificate.
    let token_ca = arguments
        .token()
        .ok()
        .and_then(|token| split_token(&token).1);
    ensure!(
        token_ca.is_none_or(|ca| have_common_ca(&local_ca, &ca)),
        "this host belongs to another cluster; remove {file} and move agent.yaml aside first"
    );

    Ok(if is_confirmed {
        format!("{file} is still valid for {name}, so the token was not used")
    } else {
        format!(
            "{file} has not expired, so the token was not used. No aggregator could confirm \
             whether the certificate was revoked; if it was, remove the file and run this command \
             again"
        )
    })
}

/// Runs a `systemctl` command on the agent service.
fn systemctl(command: &str) -> anyhow::Result<()> {
    let status = Command::new("systemctl")
        .args([command, "--quiet", "tiercel-agent"])
        .status();
    ensure!(
        status.context("failed to run systemctl")?.success(),
        "failed to {command} the service; see `journalctl -u tiercel-agent` and `tiercel-agent doctor`"
    );
    Ok(())
}

fn default_tls_files() -> TlsFiles {
    let [ca, agent_pem] =
        ["ca.pem", "agent.pem"].map(|name| Path::new(CERTIFICATE_DIRECTORY).join(name));
    TlsFiles {
        ca,
        certificate: agent_pem.clone(),
        key: agent_pem,
    }
}

/// Returns whether two PEM bundles have a certificate in common.
fn have_common_ca(first: &str, second: &str) -> bool {
    let strip_whitespace = |text: &str| text.split_whitespace().collect::<String>();
    strip_whitespace(second)
        .split_inclusive("-----ENDCERTIFICATE-----")
        .any(|certificate| strip_whitespace(first).contains(certificate))
}

fn default_token_file() -> PathBuf {
    Path::new(CERTIFICATE_DIRECTORY).join("token")
}

impl Arguments {
    /// Returns the `rules` line for a generated configuration, or an empty string if `--rules-key`
    /// wasn't passed.
    fn rules_section(&self) -> String {
        if self.rules_keys.is_empty() {
            return String::new();
        }
        format!("{RULES_KEYS_PREFIX}{:?}}}\n", self.rules_keys)
    }

    fn token(&self) -> anyhow::Result<String> {
        match (&self.token, &self.token_file) {
            (Some(token), _) => Ok(token.clone()),
            (None, Some(path)) => read_secret(path).map_err(anyhow::Error::msg),
            (None, None) => PIPED_TOKEN
                .clone()
                .context("no join token; pipe it to standard input or set --token-file"),
        }
    }
}

/// Returns whether a failed join is worth retrying. `409 Conflict` counts as temporary, because the
/// aggregators may not have noticed yet that the previous agent with this name is gone.
fn is_temporary(error: &anyhow::Error) -> bool {
    let Some(error) = error.downcast_ref::<RequestError>() else {
        return false;
    };
    !error.is_tls_error
        && error
            .status
            .is_none_or(|status| status.is_server_error() || status == StatusCode::CONFLICT)
}

/// Writes a file, creating its parent directory if necessary.
fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let write_error = || format!("failed to write {}", path.display());
    tiercel_disk::create_public_directory(path.parent().unwrap_or(Path::new("")))
        .with_context(write_error)?;
    let mut file = tiercel_disk::create(path, mode).with_context(write_error)?;
    file.write_all(text.as_bytes()).with_context(write_error)
}

/// Returns an address that the agent can connect to. A standalone aggregator may report a wildcard
/// address such as `0.0.0.0:5050`, in which case we substitute the host from `server`.
fn reachable_address(address: &str, server: &str) -> String {
    match (address.parse::<SocketAddr>(), server.rsplit_once(':')) {
        (Ok(listen), Some((host, _))) if listen.ip().is_unspecified() => {
            format!("{host}:{}", listen.port())
        }
        _ => address.to_owned(),
    }
}

/// Returns the configuration for a pending join, which makes the agent join as soon as it can reach
/// an aggregator.
fn pending_config(server: &str, tls: &TlsFiles) -> String {
    let base = new_config(&[format!("0.0.0.0:{INGEST_PORT}")], server, tls);
    format!(
        "{base}  join: {{server: {server:?}, token_file: {}}}\n",
        default_token_file().display()
    )
}

/// Generates the contents of `agent.yaml` for this cluster.
fn new_config(aggregators: &[String], server: &str, tls: &TlsFiles) -> String {
    let aggregators: Vec<_> = aggregators
        .iter()
        .map(|address| reachable_address(address, server))
        .collect();
    format!(
        "# Created by `tiercel-agent join`. For more settings, see /usr/share/doc/tiercel-agent/examples/agent.yaml
uplink:
  aggregators: {aggregators:?}
  tls: {{ca_file: {}, cert_file: {}, key_file: {}}}
",
        tls.ca.display(),
        tls.certificate.display(),
        tls.key.display()
    )
}
