//! `init`: bootstraps a cluster with this host as its first member.

use std::io::Read as _;
use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::num::NonZeroU32;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User};
use tiercel_aggregator_config::{DEFAULT_DATA_DIR, DEFAULT_SHARED_CONFIG};
use tiercel_certs::{CA_DAYS, Ca, DEFAULT_TRUST_DOMAIN, Validity};
use tiercel_rest as rest;

use super::api::ApiClient;
use super::host::{
    CERTS_DIR, Member, NewHost, PUBLIC_MODE, is_set_up, local_api, member_credentials, write,
};
use super::waiter::Waiter;
use super::{API_PORT, START_TIMEOUT, service, with_port};

/// How many agents can enroll with the token that `init` prints.
const AGENT_TOKEN_USES: NonZeroU32 = NonZeroU32::new(100).expect("100 is nonzero");

#[derive(Debug, Args)]
pub(in crate::cli) struct InitArguments {
    /// DNS name or IP address that agents, browsers and other members use to reach this host.
    /// Defaults to the host's IP address on its default route
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
}

/// The secrets that let the first user sign in and the first agents enroll.
struct Invitations {
    /// The link for setting the admin user's password, relative to the web UI's URL.
    link: String,
    agent_token: rest::Secret,
}

pub(in crate::cli) fn init(arguments: &InitArguments) -> anyhow::Result<()> {
    if is_set_up() {
        return repeat(arguments);
    }

    let host = match &arguments.address {
        Some(address) => check_address(address)?,
        None => default_route_address()?.to_string(),
    };
    let member = Member::first(host);

    let waiter = Waiter::new()?;
    let new_host = NewHost::prepare()?;
    create_cas()?;
    new_host.issue_certificates(&member)?;

    let api = local_api(&waiter)?;
    let invitations = bootstrap_cluster(&member, &new_host, &api, &waiter)?;
    new_host.commit(&member)?;

    service::start_and_wait(&waiter, &api)?;
    print_next_steps(&member, &invitations);
    Ok(())
}

/// Doesn't create new invitations, because that would reset the admin user's password.
fn repeat(arguments: &InitArguments) -> anyhow::Result<()> {
    if let Some(host) = &arguments.address {
        let address = with_port(host, API_PORT);
        member_credentials()?.verify(Some(&address)).with_context(|| {
            format!(
                "this host is a member, but cannot use the address {host}; to change its address, \
                 run `tiercelctl cluster update`"
            )
        })?;
    }

    if service::needs_start() {
        let waiter = Waiter::new()?;
        service::start_and_wait(&waiter, &local_api(&waiter)?)?;
        println!("started the service");
    } else {
        println!("already set up: this host is a member of a cluster");
    }
    println!(
        "For a new password link, run `tiercelctl user reset-password admin`. To enroll agents, \
         run `tiercelctl agents token create`."
    );
    Ok(())
}

pub(in crate::cli) fn check_address(address: &str) -> anyhow::Result<String> {
    let mut resolved = (address, API_PORT).to_socket_addrs().with_context(|| {
        format!(
            "failed to resolve `{address}`; --address must be a hostname or IP address without a \
             port"
        )
    })?;
    ensure!(
        !resolved.any(|candidate| candidate.ip().is_unspecified()),
        "other hosts cannot reach this host at {address}"
    );
    Ok(address.to_owned())
}

/// Returns the source IPv4 address for the default route. Connecting a UDP socket selects the route
/// without sending anything.
fn default_route_address() -> anyhow::Result<IpAddr> {
    const ANY_REMOTE: &str = "192.0.2.1:9";

    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket
        .connect(ANY_REMOTE)
        .context("this host has no default IPv4 route; set --address")?;
    Ok(socket.local_addr()?.ip())
}

fn create_cas() -> anyhow::Result<()> {
    let directory = Path::new(CERTS_DIR);
    let validity = Validity::days(SystemTime::now(), CA_DAYS);

    let ca = Ca::create(DEFAULT_TRUST_DOMAIN, validity)?;
    ca.save(directory)?;
    ca.create_agent_ca(directory, validity)?;
    Ok(())
}

/// Runs the member once with `cluster.bootstrap`.
fn bootstrap_cluster(
    member: &Member,
    host: &NewHost,
    api: &ApiClient<'_>,
    waiter: &Waiter,
) -> anyhow::Result<Invitations> {
    let file = Path::new(DEFAULT_DATA_DIR).join("init.yaml");
    let text = member.config() + &member.bootstrap_section();
    write(&file, &text, PUBLIC_MODE)?;
    host.chown_to_service_user()?;

    let mut process = BootstrapProcess::start(&file, &host.user)?;
    let invitations = waiter.until("the cluster has formed", START_TIMEOUT, || {
        process.check_running()?;
        Ok(set_external_url(member, api).and_then(|()| create_invitations(api)))
    })?;

    drop(process);
    std::fs::remove_file(&file)?;
    Ok(invitations)
}

fn set_external_url(member: &Member, api: &ApiClient<'_>) -> anyhow::Result<()> {
    let config = rest::NewConfig {
        text: format!("external_url: {}\n{DEFAULT_SHARED_CONFIG}", member.url()),
        ..rest::NewConfig::default()
    };
    api.post::<rest::ConfigChange>("config", &config).map(drop)
}

/// Creates the admin's password link and an agent join token. Fails until the cluster has its first
/// user.
fn create_invitations(api: &ApiClient<'_>) -> anyhow::Result<Invitations> {
    let reset = rest::PasswordReset { password: None };
    let rest::PasswordLink { link, .. } = api.post("users/admin/reset-password", &reset)?;

    let token = rest::NewAgentToken {
        cluster: None,
        uses: Some(AGENT_TOKEN_USES),
        expires_in: None,
        ephemeral: false,
    };
    let rest::TokenAdded { token, .. } = api.post("agent-tokens", &token)?;

    Ok(Invitations {
        link: link.context("the response has no link")?.0,
        agent_token: token,
    })
}

fn print_next_steps(member: &Member, invitations: &Invitations) {
    let Invitations { link, agent_token } = invitations;
    let url = member.url();
    let join = rest::agent_join_command(&with_port(&member.host, API_PORT), agent_token);
    println!(
        "
The cluster has one member, {name}.

Open this link within 24 hours to set the admin user's password:

  {url}/{link}

To enroll agents, run this as root on up to {AGENT_TOKEN_USES} hosts within 24 hours:

  {join}

Notifications aren't set up yet. To add Slack, run this on this host and paste a webhook URL:

  tiercelctl receiver add chat slack --secret url",
        name = member.name
    );
}

/// The child process that bootstraps the cluster. Terminated on drop.
struct BootstrapProcess(Child);

impl BootstrapProcess {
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

    /// Fails with the process's error message if it has exited.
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

impl Drop for BootstrapProcess {
    fn drop(&mut self) {
        // Don't signal a reaped process, since its PID may have been reused.
        if let Ok(None) = self.0.try_wait() {
            kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM).ok();
            drop(self.0.wait());
        }
    }
}
