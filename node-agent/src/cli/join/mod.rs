//! `join`: adds this machine to a cluster.

mod config_file;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_agent::config::{Config, DEFAULT_PATH, TlsFiles, UplinkConfig};
use tiercel_agent_uplink::{ProbeError, has_valid_certificate, known_members, probe};
use tiercel_certs::split_token;
use tiercel_http_client::{RequestError, read_secret};
use tiercel_proto::bundle::PublicKey;
use tiercel_tls::{Credentials, Role, verify_issued};

use self::config_file::{default_tls_files, default_token_file, ingest_address, ingest_addresses};
use super::shared::{ConfigArguments, stdout};

/// How long to keep retrying the ingest port, for example during a leader election.
const CONNECT_RETRY_PERIOD: Duration = Duration::from_secs(5);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// This directory exists if the machine was booted with systemd; see `sd_booted(3)`.
const SYSTEMD_RUN_DIRECTORY: &str = "/run/systemd/system";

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
    /// API address of any aggregator, or of a TCP load balancer. An agent that has already joined
    /// moves to this host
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

/// Gets a certificate, writes or updates the configuration file, and starts the service. Succeeds
/// only if an aggregator responds on its ingest port.
///
/// An existing valid certificate is kept, so the command is idempotent.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn join(arguments: &Arguments) -> anyhow::Result<bool> {
    let config = arguments.config.load()?;
    let host = Host::new(arguments, &config)?;

    let outcome = match host.uplink {
        Some(uplink) if has_valid_certificate(&host.tls, host.name) => host.rejoin(uplink).await?,
        Some(_) | None => host.enroll().await?,
    };
    if let Outcome::Connected(message) = &outcome {
        writeln!(stdout(), "{message}")?;
    }

    if let Some(warning) = host.not_moved_warning() {
        writeln!(io::stderr(), "warning: {warning}")?;
    }

    let needs_restart = host.was_config_replaced();
    let has_systemd = Path::new(SYSTEMD_RUN_DIRECTORY).exists();
    if has_systemd {
        start_service(needs_restart)?;
    } else if needs_restart {
        writeln!(stdout(), "restart the agent to use the new address")?;
    }

    if let Outcome::Unreachable(reason) = outcome {
        bail!("{reason}\nWhile the agent is running, it spools its alerts and keeps trying.");
    }
    if has_systemd {
        writeln!(stdout(), "the agent is now monitoring this host")?;
    }
    Ok(true)
}

/// The result of setting up this host, with a message for the user.
enum Outcome {
    Connected(String),
    /// The service starts anyway, so that the host is monitored until the cluster is reachable.
    Unreachable(String),
}

impl Outcome {
    fn not_connected(name: &str, error: &ProbeError) -> Self {
        Self::Unreachable(format!(
            "{name} is enrolled but cannot deliver alerts: {error}; check the firewall and \
             `uplink.aggregators`, then run this command again"
        ))
    }
}

/// This host, as it was when the command started.
struct Host<'a> {
    arguments: &'a Arguments,
    name: &'a str,
    file: &'a Path,
    /// The contents of `file`, if it exists.
    text: Option<String>,
    /// `None` if the configuration has to be generated.
    uplink: Option<&'a UplinkConfig>,
    tls: TlsFiles,
}

impl<'a> Host<'a> {
    fn new(arguments: &'a Arguments, config: &'a Config) -> anyhow::Result<Self> {
        let file = arguments
            .config
            .config
            .as_deref()
            .unwrap_or(Path::new(DEFAULT_PATH));
        let text = tiercel_disk::read_to_string(file).ok();
        let name = &*config.node_name;

        // We never add to an existing file, so it must already have an `uplink` section.
        let uplink = config.uplink.as_ref();
        ensure!(
            uplink.is_some() || !file.exists(),
            "{} has no `uplink` section; add one, or move the file aside and omit --config to \
             generate a new file",
            file.display()
        );
        let tls = uplink.map_or_else(default_tls_files, |uplink| uplink.tls.clone());

        // If a previous attempt couldn't reach an aggregator, it left a configuration that makes
        // the agent join later. Replace that configuration, since its server address may be wrong.
        let join = uplink.and_then(|uplink| uplink.join.as_ref());
        let is_pending = join
            .zip(text.as_ref())
            .is_some_and(|(join, text)| config_file::is_pending(text, &join.server));
        let uplink = uplink.filter(|_| !is_pending || has_valid_certificate(&tls, name));
        if uplink.is_some() {
            ensure_rules_keys_are_configured(arguments, config, file)?;
        }

        Ok(Self {
            arguments,
            name,
            file,
            text,
            uplink,
            tls,
        })
    }

    /// Keeps the existing certificate unless the cluster rejects it or has a different CA.
    async fn rejoin(&self, uplink: &UplinkConfig) -> anyhow::Result<Outcome> {
        let given = [ingest_address(&self.arguments.server, &uplink.aggregators)];
        let moved = self.moved_config(uplink, &given);
        let addresses = if moved.is_some() {
            given.into()
        } else {
            current_addresses(uplink)
        };

        let address = match self.connect(&addresses).await {
            Ok(address) => address,
            Err(ProbeError::CertificateRejected(_)) => return self.enroll().await,
            Err(_) if self.has_different_ca() => {
                // Never take a host away from a cluster that still works.
                if moved.is_some() && self.connect(&current_addresses(uplink)).await.is_ok() {
                    self.ensure_same_cluster()?;
                }
                return self.enroll().await;
            }
            Err(error) if moved.is_some() => {
                bail!(
                    "failed to move the agent: {error}; {} was not changed",
                    self.file.display()
                )
            }
            Err(error) => return Ok(Outcome::not_connected(self.name, &error)),
        };

        self.ensure_same_cluster()?;
        if let Some(text) = moved {
            write(self.file, &text, CONFIG_MODE)?;
        }
        Ok(Outcome::Connected(format!(
            "{address} accepted the existing certificate for {}, so the token was not used",
            self.name
        )))
    }

    /// Requests a new certificate and tries it on the ingest port.
    async fn enroll(&self) -> anyhow::Result<Outcome> {
        let server = &self.arguments.server;
        let token = self.arguments.token()?;
        let members = match tiercel_agent_uplink::join(server, &token, self.name, &self.tls).await {
            Ok(members) => members,
            Err(error) if is_temporary(&error) => return self.enroll_later(&token, error),
            Err(error) => return Err(error),
        };

        // The members' own addresses are needed if `server` forwards only the API port. Save them
        // before connecting, since the token may be used up if this command is interrupted.
        let addresses = ingest_addresses(server, members);
        self.save_addresses(&addresses)?;
        let result = match self.uplink {
            Some(uplink) if self.moved_config(uplink, &addresses).is_none() => {
                self.connect(&current_addresses(uplink)).await
            }
            Some(_) | None => self.connect(&addresses).await,
        };

        // If the given address works, keep only that one. The agent discovers the members itself.
        match result {
            Ok(address) if address == addresses[0] => self.save_addresses(&[address])?,
            Ok(_) => {}
            Err(error) => return Ok(Outcome::not_connected(self.name, &error)),
        }
        Ok(Outcome::Connected(format!("joined as {}", self.name)))
    }

    /// Saves the token so that the agent can join by itself. An existing configuration needs
    /// `uplink.join` for this to work.
    fn enroll_later(&self, token: &str, error: anyhow::Error) -> anyhow::Result<Outcome> {
        match self.uplink.map(|uplink| &uplink.join) {
            Some(Some(join)) => write(&join.token_file, token, TOKEN_MODE)?,
            Some(None) => return Err(error),
            None => {
                write(&default_token_file(), token, TOKEN_MODE)?;
                let text =
                    config_file::generate_pending(&self.arguments.server) + &self.rules_line();
                write(self.file, &text, CONFIG_MODE)?;
            }
        }
        Ok(Outcome::Unreachable(format!("not joined yet: {error:#}")))
    }

    /// Returns the first address that is ready for this agent, or the first error if none is.
    async fn connect(&self, addresses: &[String]) -> Result<String, ProbeError> {
        let credentials = Credentials::load(self.tls.clone(), Role::Agent)
            .map_err(|error| ProbeError::CertificateRejected(error.to_string()))?;
        let server_name = self.uplink.and_then(|uplink| uplink.server_name.as_deref());

        let started_at = Instant::now();
        let mut first_error = None;
        while started_at.elapsed() < CONNECT_RETRY_PERIOD {
            for address in addresses {
                match probe(&credentials, address, server_name).await {
                    Ok(()) => return Ok(address.clone()),
                    Err(ProbeError::Unavailable(error)) => {
                        first_error = first_error.or(Some(error))
                    }
                    Err(error @ ProbeError::CertificateRejected(_)) => return Err(error),
                }
            }
            tokio::time::sleep(CONNECT_RETRY_DELAY).await;
        }
        Err(ProbeError::Unavailable(first_error.unwrap_or_default()))
    }

    /// Writes a new configuration with these addresses, or moves the existing one if possible.
    fn save_addresses(&self, addresses: &[String]) -> anyhow::Result<()> {
        let text = match self.uplink {
            Some(uplink) => self.moved_config(uplink, addresses),
            None => Some(config_file::generate(addresses) + &self.rules_line()),
        };
        text.map_or(Ok(()), |text| write(self.file, &text, CONFIG_MODE))
    }

    /// Returns the configuration with new addresses. Returns `None` if it already has the first of
    /// them, or if this command didn't generate it.
    fn moved_config(&self, uplink: &UplinkConfig, addresses: &[String]) -> Option<String> {
        if uplink.aggregators.contains(addresses.first()?) {
            return None;
        }

        let text =
            config_file::replace_aggregators(self.text.as_ref()?, &uplink.aggregators, addresses)?;
        Some(match &uplink.join {
            Some(join) => {
                config_file::replace_join_server(&text, &join.server, &self.arguments.server)
            }
            None => text,
        })
    }

    /// Returns a warning if `--server` names a new host, but this command can't edit the file.
    fn not_moved_warning(&self) -> Option<String> {
        let uplink = self.uplink?;
        let given = ingest_address(&self.arguments.server, &uplink.aggregators);
        let moved = self.moved_config(uplink, std::slice::from_ref(&given));
        if uplink.aggregators.contains(&given) || moved.is_some() {
            return None;
        }

        Some(format!(
            "the agent was not moved to {given}, because {} was edited by hand; it still uses {}; \
             to move it, change `uplink.aggregators` and restart it",
            self.file.display(),
            uplink.aggregators.join(", ")
        ))
    }

    fn was_config_replaced(&self) -> bool {
        self.text.is_some() && self.text != tiercel_disk::read_to_string(self.file).ok()
    }

    fn rules_line(&self) -> String {
        config_file::rules_line(&self.arguments.rules_keys)
    }

    /// Returns whether this host's certificate fails verification against the token's CA.
    fn has_different_ca(&self) -> bool {
        let certificate = tiercel_disk::read_to_string(&self.tls.certificate).unwrap_or_default();
        let ca = self.arguments.token_ca();
        ca.is_some_and(|ca| verify_issued(&certificate, &ca).is_err())
    }

    fn ensure_same_cluster(&self) -> anyhow::Result<()> {
        let local_ca = tiercel_disk::read_to_string(&self.tls.ca).unwrap_or_default();
        let token_ca = self.arguments.token_ca();
        ensure!(
            token_ca.is_none_or(|ca| have_common_ca(&local_ca, &ca)),
            "this host belongs to another cluster; remove {} and move agent.yaml aside first",
            self.tls.certificate.display()
        );
        Ok(())
    }
}

fn ensure_rules_keys_are_configured(
    arguments: &Arguments,
    config: &Config,
    file: &Path,
) -> anyhow::Result<()> {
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
    Ok(())
}

/// Returns the addresses that an agent with this configuration tries.
fn current_addresses(uplink: &UplinkConfig) -> Vec<String> {
    let mut members = known_members(&uplink.spool.directory);
    members.retain(|member| !uplink.aggregators.contains(member));
    [uplink.aggregators.clone(), members].concat()
}

fn start_service(needs_restart: bool) -> anyhow::Result<()> {
    systemctl("enable")?;
    writeln!(stdout(), "waiting for the agent to start")?;
    systemctl(if needs_restart { "restart" } else { "start" })?;

    // `systemctl start` succeeds even if systemd skipped the unit because the configuration file is
    // missing, so verify that the service is running.
    ensure!(
        systemctl("is-active").is_ok(),
        "the service is not running; check {DEFAULT_PATH} and `systemctl status tiercel-agent`"
    );
    Ok(())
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

/// Returns whether two PEM bundles have a certificate in common.
fn have_common_ca(first: &str, second: &str) -> bool {
    let strip_whitespace = |text: &str| text.split_whitespace().collect::<String>();
    strip_whitespace(second)
        .split_inclusive("-----ENDCERTIFICATE-----")
        .any(|certificate| strip_whitespace(first).contains(certificate))
}

impl Arguments {
    /// Returns the CA certificate in the token, if it has one.
    fn token_ca(&self) -> Option<String> {
        split_token(&self.token().ok()?).1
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

/// Returns whether a failed join is worth retrying.
fn is_temporary(error: &anyhow::Error) -> bool {
    let Some(error) = error.downcast_ref::<RequestError>() else {
        return false;
    };
    !error.is_tls_error && error.status.is_none_or(|status| status.is_server_error())
}

/// Writes a file, creating its parent directory if necessary.
fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let write_error = || format!("failed to write {}", path.display());
    tiercel_disk::create_public_directory(path.parent().unwrap_or(Path::new("")))
        .with_context(write_error)?;
    let mut file = tiercel_disk::create(path, mode).with_context(write_error)?;
    file.write_all(text.as_bytes()).with_context(write_error)
}
