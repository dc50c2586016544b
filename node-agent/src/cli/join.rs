//! `join`: adds this machine to a cluster.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_agent::config::{DEFAULT_PATH, TlsFiles};
use tiercel_agent::uplink::{self, has_certificate, is_revoked};
use tiercel_certs::split_token;
use tiercel_http_client::{RequestError, StatusCode, read_secret};

use super::{ConfigArguments, stdout};

/// Certificates of a new configuration. The agent renews its own one, and `/etc` is read-only for the service.
const CERTIFICATES: &str = "/var/lib/tiercel/certs";

/// The default port of aggregators for agents. An agent learns the other addresses from the first one that answers.
const INGEST_PORT: u16 = 5050;

/// Exists if the machine was started by systemd (`sd_booted(3)`).
const SYSTEMD: &str = "/run/systemd/system";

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
    #[command(flatten)]
    config: ConfigArguments,
}

/// Does nothing if this machine has a valid certificate, so that it can be repeated. If no aggregator can answer now, the service
/// starts all the same, and joins later.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn join(arguments: &Arguments) -> anyhow::Result<bool> {
    let config = arguments.config.load()?;
    let file = arguments
        .config
        .config
        .as_deref()
        .unwrap_or(Path::new(DEFAULT_PATH));
    let uplink = config.uplink.as_ref();
    ensure!(
        uplink.is_some() || !file.exists(),
        "{} has no `uplink`; add it, or move the file away and omit --config to get a new one",
        file.display()
    );
    let tls = uplink.map_or_else(new_files, |uplink| uplink.tls.clone());
    let (server, name) = (&arguments.server, &config.node_name);
    // The file of an attempt that is still waiting is replaced, because its address may be wrong.
    let waiting =
        uplink.and_then(|uplink| Some(waiting_config(&uplink.join.as_ref()?.server, &tls)));
    let is_waiting = waiting.is_some()
        && waiting == fs::read_to_string(file).ok()
        && !has_certificate(&tls, name);
    let uplink = uplink.filter(|_| !is_waiting);
    let mut message = format!("joined as {name}");
    let is_revoked = match uplink.filter(|_| has_certificate(&tls, name)) {
        Some(uplink) => is_revoked(uplink).await,
        None => Some(true),
    };
    if is_revoked == Some(true) {
        let token = arguments.token()?;
        match (uplink::join(server, &token, name, &tls).await, uplink) {
            (Ok(aggregators), None) => write(file, &new_config(&aggregators, server, &tls), 0o644)?,
            (Ok(_), Some(_)) => {}
            (Err(error), _)
                if is_temporary(&error) && uplink.is_none_or(|uplink| uplink.join.is_some()) =>
            {
                let configured =
                    uplink.and_then(|uplink| Some(uplink.join.as_ref()?.token_file.clone()));
                write(&configured.unwrap_or_else(new_token_file), &token, 0o600)?;
                if uplink.is_none() {
                    write(file, &waiting_config(server, &tls), 0o644)?;
                }
                message = format!(
                    "not joined yet: {error:#}\nThe agent keeps its alerts, and joins as soon as it can."
                );
            }
            (Err(error), _) => return Err(error),
        }
    } else {
        let (file, own) = (
            tls.certificate.display(),
            fs::read_to_string(&tls.ca).unwrap_or_default(),
        );
        let of_token = arguments
            .token()
            .ok()
            .and_then(|token| split_token(&token).1);
        ensure!(
            of_token.is_none_or(|ca| shares_a_ca(&own, &ca)),
            "this host belongs to another cluster; remove {file} and move agent.yaml away first"
        );
        message = match is_revoked {
            Some(_) => format!("{file} is still valid for {name}, so the token was not used"),
            None => format!(
                "{file} has not expired, so the token was not used. No aggregator has said whether it is revoked; if it \
                 is, remove the file and run this command again"
            ),
        };
    }
    writeln!(stdout(), "{message}")?;
    if Path::new(SYSTEMD).exists() {
        for command in ["enable", if is_waiting { "restart" } else { "start" }] {
            let status = Command::new("systemctl")
                .args([command, "tiercel-agent"])
                .status();
            ensure!(
                status.context("failed to run systemctl")?.success(),
                "failed to {command} the service tiercel-agent"
            );
        }
    }
    Ok(true)
}

fn new_files() -> TlsFiles {
    let [ca, own] = ["ca.pem", "agent.pem"].map(|name| Path::new(CERTIFICATES).join(name));
    TlsFiles {
        ca,
        certificate: own.clone(),
        key: own,
    }
}

/// Compares two lists of certificates in PEM.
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
    fn token(&self) -> anyhow::Result<String> {
        match (&self.token, &self.token_file) {
            (Some(token), _) => Ok(token.clone()),
            (None, Some(path)) => read_secret(path).map_err(anyhow::Error::msg),
            (None, None) => bail!("--token or --token-file is required"),
        }
    }
}

/// A conflict means that the aggregators have not noticed yet that the previous agent of this name is gone.
fn is_temporary(error: &anyhow::Error) -> bool {
    let failed = error
        .downcast_ref::<RequestError>()
        .filter(|error| !error.is_tls_error);
    failed.is_some_and(|error| {
        error
            .status
            .is_none_or(|it| it.is_server_error() || it == StatusCode::CONFLICT)
    })
}

fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let open = |()| {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(path)
    };
    let file = fs::create_dir_all(path.parent().unwrap_or(Path::new(""))).and_then(open);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("failed to write {}", path.display()))
}

/// A single aggregator may only know that it listens on all interfaces.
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

fn new_config(
    aggregators: &[String],
    server: &str,
    TlsFiles {
        ca,
        certificate,
        key,
    }: &TlsFiles,
) -> String {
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
        ca.display(),
        certificate.display(),
        key.display()
    )
}
