//! `init`: founds a cluster with this host as its first member.

use std::io::Read as _;
use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::num::NonZeroU32;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User};
use tiercel_aggregator::app::FIRST_NODE;
use tiercel_aggregator_config::DEFAULT_DATA_DIR;
use tiercel_certs::{CA_DAYS, Ca, DEFAULT_TRUST_DOMAIN, Validity};
use tiercel_rest as rest;

use super::api::Api;
use super::host::{CERTIFICATES, Member, NewHost, PUBLIC_MODE, local_api, write};
use super::waiter::Waiter;
use super::{API_PORT, service, with_port};

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How many hosts can join with the printed command.
const AGENTS_MAX: NonZeroU32 = NonZeroU32::new(100).expect("it is not zero");

#[derive(Debug, Args)]
pub(in crate::cli) struct InitArguments {
    /// DNS name or IP address at which agents, browsers and other members reach this host. Default:
    /// the IP address of its default route
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
}

/// The secrets with which the first person and the first agents get in.
struct Invitations {
    /// A path below the URL of the web UI.
    link: String,
    agent_token: rest::Secret,
}

pub(in crate::cli) fn init(arguments: &InitArguments) -> anyhow::Result<()> {
    let host = match &arguments.address {
        Some(address) => check_address(address)?,
        None => address_of_default_route()?.to_string(),
    };
    let member = Member {
        id: FIRST_NODE,
        name: host.replace(':', "-"),
        host,
    };

    let waiter = Waiter::new()?;
    let new_host = NewHost::prepare()?;
    create_authorities()?;
    new_host.issue_certificates(&member)?;

    let api = local_api(&waiter)?;
    let invitations = found_cluster(&member, &new_host, &api, &waiter)?;
    new_host.keep(&member)?;

    if service::start()? {
        waiter
            .until("the service is ready", START_TIMEOUT, || Ok(is_ready(&api)))
            .context("this host is set up, but see `journalctl --unit tiercel-aggregator`")?;
    }
    print_next_steps(&member, &invitations);
    Ok(())
}

fn check_address(address: &str) -> anyhow::Result<String> {
    let mut found = (address, API_PORT).to_socket_addrs().with_context(|| {
        format!(
            "failed to resolve `{address}`; --address needs a name or an IP address without a port"
        )
    })?;
    ensure!(
        !found.any(|found| found.ip().is_unspecified()),
        "others cannot reach this host at {address}"
    );
    Ok(address.to_owned())
}

/// Returns the IPv4 address that this host uses for its default route. Connecting a UDP socket
/// selects that route, and sends nothing.
fn address_of_default_route() -> anyhow::Result<IpAddr> {
    const ANY_REMOTE: &str = "192.0.2.1:9";

    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket
        .connect(ANY_REMOTE)
        .context("this host has no default route for IPv4; set --address")?;
    Ok(socket.local_addr()?.ip())
}

fn create_authorities() -> anyhow::Result<()> {
    let directory = Path::new(CERTIFICATES);
    let validity = Validity::days(SystemTime::now(), CA_DAYS);

    let ca = Ca::create(DEFAULT_TRUST_DOMAIN, validity)?;
    ca.save(directory)?;
    ca.create_agent_ca(directory, validity)?;
    Ok(())
}

/// Runs the member once with `cluster.bootstrap`, and with the first shared configuration.
fn found_cluster(
    member: &Member,
    host: &NewHost,
    api: &Api<'_>,
    waiter: &Waiter,
) -> anyhow::Result<Invitations> {
    let file = Path::new(DEFAULT_DATA_DIR).join("init.yaml");
    let text = format!(
        "{}  bootstrap: true
external_url: {}
route: {{receiver: log}}
receivers: [{{name: log, stdout: {{}}}}]
",
        member.config(),
        member.url()
    );
    write(&file, &text, PUBLIC_MODE)?;
    host.hand_over()?;

    let mut founder = Founder::start(&file, &host.user)?;
    let invitations = waiter.until("the cluster has formed", START_TIMEOUT, || {
        founder.check_running()?;
        Ok(invite(api))
    })?;

    drop(founder);
    std::fs::remove_file(&file)?;
    Ok(invitations)
}

/// Fails until the cluster has its first configuration and its first user.
fn invite(api: &Api<'_>) -> anyhow::Result<Invitations> {
    api.get::<rest::Config>("config")?;

    let reset = rest::PasswordReset { password: None };
    let rest::PasswordLink { link, .. } = api.post("users/admin/reset-password", &reset)?;

    let token = rest::NewAgentToken {
        uses: Some(AGENTS_MAX),
        expires_in: None,
    };
    let rest::TokenAdded { token, .. } = api.post("agent-tokens", &token)?;

    Ok(Invitations {
        link: link.context("the response has no link")?.0,
        agent_token: token,
    })
}

/// Succeeds when `tiercelctl` can change the shared configuration.
fn is_ready(api: &Api<'_>) -> anyhow::Result<()> {
    let config: rest::Config = api.get("config")?;
    ensure!(!config.from_files, "it has not reported its file yet");
    Ok(())
}

fn print_next_steps(member: &Member, invitations: &Invitations) {
    let Invitations { link, agent_token } = invitations;
    let url = member.url();
    let join = rest::agent_join_command(&with_port(&member.host, API_PORT), agent_token);
    println!(
        "
The cluster has one member, {name}.

Open this link within a day to set the password of the user admin:

  {url}/{link}

Run this as root on up to {AGENTS_MAX} hosts within a day:

  {join}

Nobody is notified yet. For Slack, run this here and paste the URL of a webhook:

  tiercelctl receiver add chat slack --secret url",
        name = member.name
    );
}

/// The process that founds the cluster. It is stopped when this value is dropped.
struct Founder(Child);

impl Founder {
    fn start(config_file: &Path, user: &User) -> anyhow::Result<Self> {
        let child = Command::new(std::env::current_exe()?)
            .args(["run", "--log-level", "off", "--config"])
            .arg(config_file)
            .env_clear()
            .current_dir("/")
            .uid(user.uid.as_raw())
            .gid(user.gid.as_raw())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        Ok(Self(child.context("failed to start the aggregator")?))
    }

    /// Fails with the error of the process if it has ended.
    fn check_running(&mut self) -> anyhow::Result<()> {
        if self.0.try_wait()?.is_none() {
            return Ok(());
        }

        let mut message = String::new();
        if let Some(stderr) = &mut self.0.stderr {
            stderr.read_to_string(&mut message)?;
        }
        bail!("{}", message.trim().trim_start_matches("error: "))
    }
}

impl Drop for Founder {
    fn drop(&mut self) {
        // The PID of a process that was reaped may belong to another one by now.
        if let Ok(None) = self.0.try_wait() {
            kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM).ok();
            drop(self.0.wait());
        }
    }
}
