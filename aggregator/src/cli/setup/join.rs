//! `join --server`: adds this host to an existing cluster.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tiercel_aggregator_config::{Config, DEFAULT_DATA_DIR, DEFAULT_PATH};
use tiercel_certs::split_token;
use tiercel_raft::{JoinToken, MemberId};
use tiercel_rest as rest;

use super::api::ApiClient;
use super::host::{
    Member, NewHost, PRIVATE_MODE, PUBLIC_MODE, cert_path, is_set_up, local_api,
    member_credentials, write,
};
use super::waiter::Waiter;
use super::{API_PORT, INGEST_PORT, RAFT_PORT, service};

/// Allows time for the new member to copy the entire state.
const PROMOTION_TIMEOUT: Duration = Duration::from_mins(10);

/// Sets up this host and joins the cluster as a learner. If the service can be started, also
/// promotes the new member to a voter. `server` is the API address of any existing member. The
/// token in `token_file` includes the CA certificate.
pub(in crate::cli) fn join(server: &str, token_file: &Path) -> anyhow::Result<()> {
    let text = tiercel_disk::read_to_string(token_file)
        .with_context(|| format!("failed to read token file {}", token_file.display()))?;
    let (secret, ca) = split_token(text.trim());
    let token: JoinToken = secret.parse()?;
    let ca = ca.context(
        "this token cannot be used to set up a host; run `tiercelctl cluster add HOST` without \
         --raft",
    )?;

    let waiter = Waiter::new()?;
    if is_set_up() {
        check_same_member(&token, &ca)?;
        if !service::needs_start() && is_voter(&local_api(&waiter)?, token.member_id) {
            println!("already joined as member {}", token.member_id);
            return Ok(());
        }
    } else {
        set_up(&waiter, server, &token, &ca)?;
    }

    let id = token.member_id;
    let promote_command = format!("tiercelctl cluster promote {id} --wait");
    if !service::start()? {
        println!(
            "This host joined as member {id}. Once it is running, promote it with: \
             {promote_command}"
        );
        return Ok(());
    }

    let message = become_voter(&waiter, id).with_context(|| {
        format!(
            "this host joined as a learner but was not promoted; check that the other members can \
             reach it on port {RAFT_PORT}, then run `{promote_command}` on one of them"
        )
    })?;
    println!("joined the cluster: {message}");
    Ok(())
}

/// Fails unless this host was set up with a token for the same cluster and member.
fn check_same_member(token: &JoinToken, ca: &str) -> anyhow::Result<()> {
    let trusted = tiercel_disk::read_to_string(&cert_path("ca.pem"))?;
    let is_same_cluster = ca.lines().all(|line| trusted.contains(line));
    let member_id = Config::load(Path::new(DEFAULT_PATH))?.member_id;

    ensure!(
        is_same_cluster && member_id == Some(token.member_id),
        "this host was set up as a different member than the token is for; run the command on the \
         host that you passed to `tiercelctl cluster add`, or to reuse this host, see \"Replace or \
         remove a member\" in the manual"
    );
    Ok(())
}

/// Writes the member's files and joins as a learner.
fn set_up(waiter: &Waiter, server: &str, token: &JoinToken, ca: &str) -> anyhow::Result<()> {
    let new_host = NewHost::prepare()?;
    check_ports()?;
    write(&cert_path("ca.pem"), ca, PUBLIC_MODE)?;
    let member = fetch_keys(waiter, server, token)?;
    new_host.issue_certificates(&member)?;

    become_learner(waiter, token).inspect_err(|_| {
        eprintln!(
            "This join token has been used. To try again, get a new command from `tiercelctl \
             cluster add {}`.",
            member.host
        );
    })?;
    new_host.chown_to_service_user()?;
    new_host.commit(&member)
}

/// Checks that the ports are free, so that a port conflict is caught before the cluster admits this
/// host.
fn check_ports() -> anyhow::Result<()> {
    for port in [API_PORT, INGEST_PORT, RAFT_PORT] {
        TcpListener::bind(("0.0.0.0", port))
            .with_context(|| format!("failed to listen on port {port}"))?;
    }
    Ok(())
}

/// Fetches and saves the certificates and keys of the cluster CA and the agent CA. Returns the
/// cluster's record of this host.
fn fetch_keys(waiter: &Waiter, server: &str, token: &JoinToken) -> anyhow::Result<Member> {
    let request = rest::MemberKeysRequest {
        token: rest::Secret(token.to_string()),
    };
    let keys: rest::MemberKeys = ApiClient::new(waiter, server, cert_path("ca.pem"), None)?
        .post("cluster/keys", &request)
        .context("failed to fetch the cluster keys")?;

    for (name, text, mode) in [
        ("ca.pem", &keys.ca_certificate, PUBLIC_MODE),
        ("ca.key", &keys.ca_key.0, PRIVATE_MODE),
        ("agent-ca.pem", &keys.agent_ca_certificate, PUBLIC_MODE),
        ("agent-ca.key", &keys.agent_ca_key.0, PRIVATE_MODE),
    ] {
        write(&cert_path(name), text, mode)?;
    }

    let host = keys
        .raft
        .strip_suffix(&format!(":{RAFT_PORT}"))
        .with_context(|| format!("{} does not use the default port", keys.raft))?;
    Ok(Member {
        id: token.member_id,
        name: keys.name,
        host: host.trim_matches(['[', ']']).to_owned(),
    })
}

fn become_learner(waiter: &Waiter, token: &JoinToken) -> anyhow::Result<()> {
    let credentials = member_credentials()?;

    eprintln!("waiting for the cluster to admit this host");
    let request = tiercel_raft::join(Path::new(DEFAULT_DATA_DIR), token, &credentials);
    waiter
        .block_on(request)?
        .context("failed to join the cluster")?;
    Ok(())
}

/// Promotes the member and returns the response message, which describes the cluster's new fault
/// tolerance.
fn become_voter(waiter: &Waiter, id: MemberId) -> anyhow::Result<String> {
    let api = local_api(waiter)?;
    let path = format!("cluster/members/{id}/promote");
    let goal = "this host has received the cluster state from the leader";

    waiter.until(goal, PROMOTION_TIMEOUT, || {
        let response = api.post::<rest::ClusterChange>(&path, &rest::MembershipOptions::default());
        Ok(response.map(|response| response.message))
    })
}

fn is_voter(api: &ApiClient<'_>, id: MemberId) -> bool {
    let status = api.get::<rest::Status>("status").unwrap_or_default();
    let mut members = status.members.iter();
    members.any(|member| member.id == id && member.voter)
}
