//! `join`: hands a join token to the agent, which enrolls itself, and waits for the result.

mod config_file;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_agent::config::{Config, DEFAULT_PATH, UplinkConfig, is_host_and_port};
use tiercel_agent_uplink::{RunningState, SavedToken, install_ca, is_enrolled_as};
use tiercel_certs::{ca_certificates, split_token};
use tiercel_http_client::read_secret;
use tiercel_proto::bundle::PublicKey;
use tiercel_tls::is_same_host;

use self::config_file::ConfigFile;
use super::shared::{ConfigArguments, stdout};

/// This directory exists if the machine was booted with systemd; see `sd_booted(3)`.
const SYSTEMD_RUN_DIRECTORY: &str = "/run/systemd/system";

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// API addresses of the aggregators or of a TCP load balancer, separated by commas
    #[arg(
        long = "server",
        value_name = "HOST:PORT",
        required = true,
        value_delimiter = ',',
        value_parser = check_server
    )]
    servers: Vec<String>,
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
    /// Prepare a machine image: save the token and enable the service, but don't start it
    #[arg(long)]
    image: bool,
    /// How long to wait for the agent to connect. The agent keeps trying afterward
    #[arg(long, default_value = "1m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    config: ConfigArguments,
}

fn check_server(text: &str) -> Result<String, &'static str> {
    let server = is_host_and_port(text).then(|| text.to_owned());
    server.ok_or("expected host:port, such as aggregator-1.example.org:2802")
}

fn check_rules_key(text: &str) -> Result<String, String> {
    let key = text.parse::<PublicKey>();
    key.map(|_| text.to_owned())
        .map_err(|error| error.to_string())
}

pub(super) fn join(arguments: &Arguments) -> anyhow::Result<bool> {
    let token = arguments.token()?;
    let file = ConfigFile::plan(
        arguments.config.config.as_deref(),
        &arguments.servers,
        &arguments.rules_keys,
    )?;
    let uplink = file.config.uplink.as_ref();
    let host = Host {
        name: &file.config.node_name,
        uplink: uplink.context("the configuration has no `uplink` section")?,
        file: &file,
        token_ca: split_token(&token).1,
        token: SavedToken::new(arguments.servers.clone(), token),
    };
    ensure_rules_keys_are_configured(&arguments.rules_keys, &file.config, &file.path)?;

    if arguments.image {
        host.prepare_image()?;
    } else {
        host.join(arguments.timeout)?;
    }
    Ok(true)
}

struct Host<'a> {
    name: &'a str,
    uplink: &'a UplinkConfig,
    file: &'a ConfigFile,
    token: SavedToken,
    /// The CA certificates in the token. A preloaded token has none.
    token_ca: Option<String>,
}

impl Host<'_> {
    fn prepare_image(&self) -> anyhow::Result<()> {
        // Every copy would share the key, and report the spooled alerts as its own.
        for path in [&self.uplink.tls.key, &self.uplink.spool.directory] {
            ensure!(
                !path.exists(),
                "an image must not contain {}; stop the agent and delete it first",
                path.display()
            );
        }
        self.save()?;

        // Images are often built in a chroot, where systemd is installed but isn't running.
        let has_systemctl = Command::new("systemctl").arg("--version").output().is_ok();
        let next_step = if has_systemctl {
            systemctl("enable")?;
            "the agent will enroll at the next boot"
        } else {
            "have the agent start at boot"
        };
        Ok(writeln!(stdout(), "saved the token; {next_step}")?)
    }

    fn join(&self, timeout: Duration) -> anyhow::Result<()> {
        let state = RunningState::read(&self.uplink.spool.directory);
        let is_connected = matches!(state, Some(RunningState::Connected { .. }));
        ensure!(
            !is_connected || self.is_same_cluster(),
            "this host is connected to another cluster; to move it, stop the agent with \
             `systemctl stop tiercel-agent` and run this command again"
        );

        let is_set_up = !self.file.is_changed() && is_enrolled_as(&self.uplink.tls, self.name);
        let needs_restart = match &state {
            Some(RunningState::Connected { name })
                if is_set_up && is_same_host(name, self.name) =>
            {
                return Ok(writeln!(stdout(), "already joined as {name}")?);
            }
            // An enrolled agent that is between connections takes the token by itself, and uses it
            // only if the cluster rejects its certificate.
            Some(RunningState::Connecting | RunningState::Disconnected { .. }) => {
                !is_set_up || !self.has_same_ca()
            }
            Some(RunningState::Connected { .. }) | None => true,
        };

        let read_key = || tiercel_disk::read(&self.uplink.tls.key).ok();
        let old_key = read_key();
        self.save()?;
        if needs_restart {
            restart_agent()?;
        }

        let name = self.wait_until_connected(needs_restart, timeout)?;
        // The agent misses a token that is saved while it's opening a connection.
        SavedToken::delete(&self.uplink.tls);
        if needs_restart || read_key() != old_key {
            writeln!(stdout(), "joined as {name}")?;
        } else {
            writeln!(stdout(), "already joined as {name}")?;
        }
        Ok(())
    }

    fn save(&self) -> anyhow::Result<()> {
        // The agent enrolls again if its certificate doesn't verify against this CA.
        if let Some(ca) = &self.token_ca {
            install_ca(&self.uplink.tls, ca)?;
        }
        self.token.save(&self.uplink.tls)?;
        self.file.save()
    }

    /// Returns the name that the agent is connected under, and prints its failures until then.
    fn wait_until_connected(
        &self,
        needs_restart: bool,
        timeout: Duration,
    ) -> anyhow::Result<String> {
        let started_at = Instant::now();
        let mut last_failure = None;
        loop {
            // Until it deletes the token, the agent may still be connected to its previous cluster.
            let is_stale = needs_restart && SavedToken::path(&self.uplink.tls).exists();
            let problem = match RunningState::read(&self.uplink.spool.directory) {
                Some(RunningState::Connected { name })
                    if !is_stale && is_same_host(&name, self.name) =>
                {
                    return Ok(name);
                }
                Some(RunningState::Connected { name }) => {
                    format!("the agent is still connected as {name}; restart it")
                }
                Some(RunningState::Connecting) => "the agent is still connecting".to_owned(),
                Some(RunningState::Disconnected { reason }) => {
                    if last_failure.as_ref() != Some(&reason) {
                        writeln!(io::stderr(), "retrying: {reason}")?;
                    }
                    let reason = last_failure.insert(reason);
                    format!("{reason}\nThe agent keeps trying, and queues its alerts on disk.")
                }
                None => "the agent is not running; start it, or see its log".to_owned(),
            };

            if started_at.elapsed() >= timeout {
                bail!("not joined yet: {problem}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns whether the token is for the cluster that this host trusts. Only the addresses can
    /// tell if the token has no CA.
    fn is_same_cluster(&self) -> bool {
        let Some(token_ca) = &self.token_ca else {
            return self.file.had_server;
        };
        let local_ca = ca_certificates(&self.uplink.tls.ca).unwrap_or_default();
        token_ca
            .split_inclusive("-----END CERTIFICATE-----\n")
            .any(|certificate| local_ca.contains(certificate))
    }

    fn has_same_ca(&self) -> bool {
        self.token_ca.is_none() || self.token_ca == ca_certificates(&self.uplink.tls.ca).ok()
    }
}

fn ensure_rules_keys_are_configured(
    keys: &[String],
    config: &Config,
    file: &Path,
) -> anyhow::Result<()> {
    let configured_keys = config
        .bundles
        .as_ref()
        .map_or(&[][..], |bundles| &bundles.public_keys);
    for key in keys {
        ensure!(
            key.parse().is_ok_and(|key| configured_keys.contains(&key)),
            "{} already exists and will not be modified; add {key} to its `rules.public_keys`",
            file.display()
        );
    }
    Ok(())
}

fn restart_agent() -> anyhow::Result<()> {
    if !Path::new(SYSTEMD_RUN_DIRECTORY).exists() {
        let request = "this host has no systemd, so start or restart the agent now";
        return Ok(writeln!(io::stderr(), "{request}")?);
    }

    systemctl("enable")?;
    writeln!(io::stderr(), "waiting for the agent to start")?;
    systemctl("restart")?;

    // `systemctl restart` succeeds even if systemd skipped the unit because the configuration file
    // is missing.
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

impl Arguments {
    fn token(&self) -> anyhow::Result<String> {
        match (&self.token, &self.token_file) {
            (Some(token), _) => Ok(token.clone()),
            (None, Some(path)) => read_secret(path).map_err(anyhow::Error::msg),
            (None, None) => read_piped_token()
                .context("no join token; pipe it to standard input or set --token-file"),
        }
    }
}

fn read_piped_token() -> Option<String> {
    let stdin = Some(io::stdin()).filter(|stdin| !stdin.is_terminal())?;
    let line = stdin.lines().next()?.ok()?;
    Some(line.trim().to_owned()).filter(|token| !token.is_empty())
}
