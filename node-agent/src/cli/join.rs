//! `join`: adds this machine to a cluster.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_agent::config::{DEFAULT_PATH, TlsFiles, UplinkConfig};
use tiercel_agent_uplink::{has_certificate, is_rejected};
use tiercel_certs::split_token;
use tiercel_http_client::{RequestError, StatusCode, read_secret};
use tiercel_proto::bundle::PublicKey;
use tiercel_tls::verify_issued;

use super::shared::{ConfigArguments, stdout};

/// The directory for the certificates of a new configuration. It is not in `/etc`, which is
/// read-only for the service, because the agent renews its own certificate.
const CERTIFICATES: &str = "/var/lib/tiercel/certs";

/// The default port of aggregators for agents. An agent learns the other addresses from the first
/// one that answers.
const INGEST_PORT: u16 = 5050;

/// This directory exists if the machine was started by systemd (`sd_booted(3)`).
const SYSTEMD: &str = "/run/systemd/system";

/// What the line with the keys for rule bundles begins with.
const RULES_KEYS: &str = "rules: {public_keys: ";

const CONFIG_MODE: u32 = 0o644;
const TOKEN_MODE: u32 = 0o600;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// API address of any aggregator
    #[arg(long, value_name = "HOST:PORT")]
    server: String,
    /// Token from `tiercelctl agents token create`
    #[arg(long, required_unless_present = "token_file")]
    token: Option<String>,
    /// File with the token
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Public key from `tiercelctl rules keygen`. The agent accepts the rule bundles that are signed
    /// with it. Can be repeated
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

/// Gets a certificate, writes the configuration if there is none, and starts the service.
///
/// A valid certificate is kept, so that the command can be repeated. If no aggregator can answer
/// now, the service starts all the same, and joins later.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn join(arguments: &Arguments) -> anyhow::Result<bool> {
    let config = arguments.config.load()?;
    let file = arguments
        .config
        .config
        .as_deref()
        .unwrap_or(Path::new(DEFAULT_PATH));

    // An existing file is never extended, so it must already have an `uplink`. Without a file, the
    // certificate and its key get default paths.
    let uplink = config.uplink.as_ref();
    ensure!(
        uplink.is_some() || !file.exists(),
        "{} has no `uplink`; add it, or move the file away and omit --config to get a new one",
        file.display()
    );
    let tls = uplink.map_or_else(new_files, |uplink| uplink.tls.clone());
    let name = &config.node_name;

    // An earlier attempt may have written a configuration with which the agent is still waiting to
    // join. Ignore that one, so that it is replaced: its server address may be wrong.
    let is_waiting = uplink.is_some_and(|uplink| is_waiting_to_join(uplink, file, name));
    let uplink = uplink.filter(|_| !is_waiting);

    if uplink.is_some() {
        let known = config
            .bundles
            .as_ref()
            .map_or(&[][..], |bundles| &bundles.public_keys);
        for key in &arguments.rules_keys {
            ensure!(
                key.parse().is_ok_and(|key| known.contains(&key)),
                "{} exists and is never changed; add {key} to its `rules.public_keys`",
                file.display()
            );
        }
    }

    // A certificate is needed if there is none, or if it is rejected. `None` means that there is a
    // certificate, but no aggregator has said whether it is rejected; it is then kept, unless the
    // token shows that the cluster has another CA by now.
    let needs_certificate = match uplink {
        Some(uplink) if has_certificate(&tls, name) => {
            let is_rejected = is_rejected(
                &uplink.tls,
                &uplink.aggregators,
                uplink.server_name.as_deref(),
                &uplink.spool.directory,
            )
            .await;
            is_rejected.or_else(|| has_other_ca(arguments, &tls).then_some(true))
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

    if Path::new(SYSTEMD).exists() {
        systemctl("enable")?;
        writeln!(stdout(), "waiting until the agent has started")?;
        systemctl(if is_waiting { "restart" } else { "start" })?;

        // `systemctl start` succeeds even if systemd has skipped the unit because the configuration
        // file is missing. So check that the service runs.
        ensure!(
            systemctl("is-active").is_ok(),
            "the service is not running. It reads {DEFAULT_PATH}; see `systemctl status tiercel-agent`"
        );
        writeln!(stdout(), "the agent watches this host")?;
    }
    Ok(true)
}

/// Returns whether the token has a CA that does not accept the certificate of this host.
fn has_other_ca(arguments: &Arguments, tls: &TlsFiles) -> bool {
    let ca = arguments.token().ok().and_then(|it| split_token(&it).1);
    let certificate = fs::read_to_string(&tls.certificate).unwrap_or_default();
    ca.is_some_and(|ca| verify_issued(&certificate, &ca).is_err())
}

/// Returns whether `file` is the unchanged [`waiting_config`] of an earlier attempt, and the agent
/// has not joined since.
fn is_waiting_to_join(uplink: &UplinkConfig, file: &Path, name: &str) -> bool {
    let Some(join) = &uplink.join else {
        return false;
    };
    let waiting = waiting_config(&join.server, &uplink.tls);
    let is_unchanged = |text: String| {
        let keys = text.strip_prefix(&waiting);
        keys.is_some_and(|keys| {
            keys.is_empty() || keys.starts_with(RULES_KEYS) && keys.lines().count() == 1
        })
    };
    fs::read_to_string(file).is_ok_and(is_unchanged) && !has_certificate(&uplink.tls, name)
}

/// Joins the cluster, and returns the message for the user. Without a configured `uplink`, also
/// writes the configuration to `file`.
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

    // The cluster cannot answer now. The token is saved so that the agent can join by itself,
    // unless its configuration has no `uplink.join`.
    if let Some(uplink) = uplink {
        let Some(join) = &uplink.join else {
            return Err(error);
        };
        write(&join.token_file, &token, TOKEN_MODE)?;
    } else {
        write(&new_token_file(), &token, TOKEN_MODE)?;
        let config = waiting_config(server, tls) + &arguments.rules_section();
        write(file, &config, CONFIG_MODE)?;
    }
    Ok(format!(
        "not joined yet: {error:#}\nThe agent keeps its alerts, and joins as soon as it can."
    ))
}

/// Checks that the token is for the cluster of the existing certificate, and returns the message
/// for the user. `is_confirmed` says whether an aggregator has accepted the certificate.
fn keep_certificate(
    arguments: &Arguments,
    name: &str,
    tls: &TlsFiles,
    is_confirmed: bool,
) -> anyhow::Result<String> {
    let file = tls.certificate.display();
    let own_ca = fs::read_to_string(&tls.ca).unwrap_or_default();

    // A token can contain the CA certificate of its cluster. Without one, nothing is checked.
    let token_ca = arguments
        .token()
        .ok()
        .and_then(|token| split_token(&token).1);
    ensure!(
        token_ca.is_none_or(|ca| shares_a_ca(&own_ca, &ca)),
        "this host belongs to another cluster; remove {file} and move agent.yaml away first"
    );

    Ok(if is_confirmed {
        format!("{file} is still valid for {name}, so the token was not used")
    } else {
        format!(
            "{file} has not expired, so the token was not used. No aggregator has said whether it is revoked; if it \
             is, remove the file and run this command again"
        )
    })
}

/// Runs a command of systemctl for the service of the agent.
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

fn new_files() -> TlsFiles {
    let [ca, own] = ["ca.pem", "agent.pem"].map(|name| Path::new(CERTIFICATES).join(name));
    TlsFiles {
        ca,
        certificate: own.clone(),
        key: own,
    }
}

/// Returns whether two PEM lists of certificates have a certificate in common.
fn shares_a_ca(first: &str, second: &str) -> bool {
    let bare = |text: &str| text.split_whitespace().collect::<String>();
    bare(second)
        .split_inclusive("-----ENDCERTIFICATE-----")
        .any(|certificate| bare(first).contains(certificate))
}

fn new_token_file() -> PathBuf {
    Path::new(CERTIFICATES).join("token")
}

impl Arguments {
    /// Returns the last line of a new configuration, or nothing without `--rules-key`.
    fn rules_section(&self) -> String {
        if self.rules_keys.is_empty() {
            return String::new();
        }
        format!("{RULES_KEYS}{:?}}}\n", self.rules_keys)
    }

    fn token(&self) -> anyhow::Result<String> {
        match (&self.token, &self.token_file) {
            (Some(token), _) => Ok(token.clone()),
            (None, Some(path)) => read_secret(path).map_err(anyhow::Error::msg),
            (None, None) => bail!("--token or --token-file is required"),
        }
    }
}

/// Returns whether a later attempt to join may succeed. A conflict is temporary: the aggregators
/// have not noticed yet that the previous agent of this name is gone.
fn is_temporary(error: &anyhow::Error) -> bool {
    let Some(error) = error.downcast_ref::<RequestError>() else {
        return false;
    };
    !error.is_tls_error
        && error
            .status
            .is_none_or(|status| status.is_server_error() || status == StatusCode::CONFLICT)
}

/// Writes a file, and creates its directory if necessary.
fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let failed = || format!("failed to write {}", path.display());
    fs::create_dir_all(path.parent().unwrap_or(Path::new(""))).with_context(failed)?;
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(mode)
        .open(path)
        .with_context(failed)?;
    file.write_all(text.as_bytes()).with_context(failed)
}

/// Returns an address at which the agent can reach an aggregator. A single aggregator may report an
/// address such as `0.0.0.0:5050`; the host of the API `server` then replaces the IP address.
fn reachable(address: &str, server: &str) -> String {
    match (address.parse::<SocketAddr>(), server.rsplit_once(':')) {
        (Ok(listen), Some((host, _))) if listen.ip().is_unspecified() => {
            format!("{host}:{}", listen.port())
        }
        _ => address.to_owned(),
    }
}

/// Returns a configuration with which the agent joins by itself.
fn waiting_config(server: &str, tls: &TlsFiles) -> String {
    let known = new_config(&[format!("0.0.0.0:{INGEST_PORT}")], server, tls);
    format!(
        "{known}  join: {{server: {server:?}, token_file: {}}}\n",
        new_token_file().display()
    )
}

/// Returns the text of `agent.yaml` for an agent of this cluster.
fn new_config(aggregators: &[String], server: &str, tls: &TlsFiles) -> String {
    let aggregators: Vec<_> = aggregators
        .iter()
        .map(|address| reachable(address, server))
        .collect();
    format!(
        "# Created by `tiercel-agent join`. More keys: /usr/share/doc/tiercel-agent/examples/agent.yaml
uplink:
  aggregators: {aggregators:?}
  tls: {{ca_file: {}, cert_file: {}, key_file: {}}}
",
        tls.ca.display(),
        tls.certificate.display(),
        tls.key.display()
    )
}
