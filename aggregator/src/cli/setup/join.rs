//! `join --server`: adds this host to an existing cluster.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tiercel_aggregator::app::load_credentials;
use tiercel_aggregator_config::DEFAULT_DATA_DIR;
use tiercel_certs::split_token;
use tiercel_raft::JoinToken;
use tiercel_rest as rest;
use tiercel_tls::TlsFiles;

use super::api::ApiClient;
use super::host::{Member, NewHost, PRIVATE_MODE, PUBLIC_MODE, cert_path, local_api, write};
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
    let new_host = NewHost::prepare()?;
    check_ports()?;
    write(&cert_path("ca.pem"), &ca, PUBLIC_MODE)?;
    let member = fetch_keys(&waiter, server, &token)?;
    new_host.issue_certificates(&member)?;

    become_learner(&waiter, &token).inspect_err(|_| {
        eprintln!(
            "This join token has been used. To try again, get a new command from `tiercelctl \
             cluster add {}`.",
            member.host
        );
    })?;
    new_host.chown_to_service_user()?;
    new_host.commit(&member)?;

    let promote_command = format!("tiercelctl cluster promote {} --wait", member.id);
    if !service::start()? {
        println!(
            "{} joined as a learner. Once it is running, promote it with: {promote_command}",
            member.name
        );
        return Ok(());
    }

    let message = become_voter(&waiter, &member).with_context(|| {
        format!(
            "this host joined as a learner but was not promoted; check that the other members can \
             reach it on port {RAFT_PORT}, then run `{promote_command}` on one of them"
        )
    })?;
    println!("{} joined the cluster: {message}", member.name);
    Ok(())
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
    let credentials = load_credentials(&TlsFiles {
        ca: cert_path("ca.pem"),
        certificate: cert_path("member.pem"),
        key: cert_path("member.key"),
    })?;

    eprintln!("waiting for the cluster to admit this host");
    let request = tiercel_raft::join(Path::new(DEFAULT_DATA_DIR), token, &credentials);
    waiter
        .block_on(request)?
        .context("failed to join the cluster")?;
    Ok(())
}

/// Promotes the member and returns the response message, which describes the cluster's new fault
/// tolerance.
fn become_voter(waiter: &Waiter, member: &Member) -> anyhow::Result<String> {
    let api = local_api(waiter)?;
    let path = format!("cluster/members/{}/promote", member.id);
    let goal = "this host has received the cluster state from the leader";

    waiter.until(goal, PROMOTION_TIMEOUT, || {
        // An earlier request may have succeeded although its response was lost.
        let status = api.get::<rest::Status>("status").unwrap_or_default();
        if status
            .members
            .iter()
            .any(|peer| peer.id == member.id && peer.voter)
        {
            return Ok(Ok(format!("member {} is now a voter", member.id)));
        }

        let response = api.post::<rest::ClusterChange>(&path, &rest::MembershipOptions::default());
        Ok(response.map(|response| response.message))
    })
}
