//! `join --server`: makes this host a further member of a cluster.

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

use super::api::Api;
use super::host::{Member, NewHost, PRIVATE_MODE, PUBLIC_MODE, certificate, local_api, write};
use super::waiter::Waiter;
use super::{API_PORT, INGEST_PORT, RAFT_PORT, service};

/// The new member has to copy the whole state first.
const PROMOTION_TIMEOUT: Duration = Duration::from_mins(10);

/// Sets up this host and joins it to a cluster, as a learner and then, if the service can be
/// started, as a voter. `server` is the API address of any member. `token_file` has the join token,
/// which includes the certificate of the CA.
pub(in crate::cli) fn join(server: &str, token_file: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(token_file)
        .with_context(|| format!("failed to read token file {}", token_file.display()))?;
    let (secret, ca) = split_token(text.trim());
    let token: JoinToken = secret.parse()?;
    let ca = ca.context(
        "this token cannot set up a host; run `tiercelctl cluster add HOST` without --raft",
    )?;

    let waiter = Waiter::new()?;
    let new_host = NewHost::prepare()?;
    check_ports()?;
    write(&certificate("ca.pem"), &ca, PUBLIC_MODE)?;
    let member = fetch_keys(&waiter, server, &token)?;
    new_host.issue_certificates(&member)?;

    become_learner(&waiter, &token)?;
    new_host.hand_over()?;
    new_host.keep(&member)?;

    let promotion = format!("tiercelctl cluster promote {} --wait", member.id);
    if !service::start()? {
        println!(
            "{} is a learner. When it runs, make it a voter: {promotion}",
            member.name
        );
        return Ok(());
    }

    let message = become_voter(&waiter, &member).with_context(|| {
        format!(
            "this host is a learner, but no voter. Check that the members reach its port {RAFT_PORT}, \
             and run `{promotion}` on one of them"
        )
    })?;
    println!("{} has joined: {message}", member.name);
    println!(
        "If you have added keys to aggregator.yaml on the other members, such as for backups or single \
         sign-on, add them here too."
    );
    Ok(())
}

/// Checks that the ports of a member are free, so that a host that cannot listen fails before the
/// cluster has admitted it.
fn check_ports() -> anyhow::Result<()> {
    for port in [API_PORT, INGEST_PORT, RAFT_PORT] {
        TcpListener::bind(("0.0.0.0", port))
            .with_context(|| format!("failed to listen on port {port}"))?;
    }
    Ok(())
}

/// Writes the files of both CAs, and returns what the cluster has registered about this host.
fn fetch_keys(waiter: &Waiter, server: &str, token: &JoinToken) -> anyhow::Result<Member> {
    let request = rest::MemberKeysRequest {
        token: rest::Secret(token.to_string()),
    };
    let keys: rest::MemberKeys = Api::new(waiter, server, certificate("ca.pem"), None)?
        .post("cluster/keys", &request)
        .context("failed to get the keys of the cluster")?;

    for (name, text, mode) in [
        ("ca.pem", &keys.ca_certificate, PUBLIC_MODE),
        ("ca.key", &keys.ca_key.0, PRIVATE_MODE),
        ("agent-ca.pem", &keys.agent_ca_certificate, PUBLIC_MODE),
        ("agent-ca.key", &keys.agent_ca_key.0, PRIVATE_MODE),
    ] {
        write(&certificate(name), text, mode)?;
    }

    let host = keys
        .raft
        .strip_suffix(&format!(":{RAFT_PORT}"))
        .with_context(|| format!("{} does not have the default port", keys.raft))?;
    Ok(Member {
        id: token.node,
        name: keys.name,
        host: host.trim_matches(['[', ']']).to_owned(),
    })
}

fn become_learner(waiter: &Waiter, token: &JoinToken) -> anyhow::Result<()> {
    let credentials = load_credentials(&TlsFiles {
        ca: certificate("ca.pem"),
        certificate: certificate("member.pem"),
        key: certificate("member.key"),
    })?;

    eprintln!("waiting until the cluster has admitted this host");
    let joining = tiercel_raft::join(Path::new(DEFAULT_DATA_DIR), token, &credentials);
    waiter
        .finish(joining)?
        .context("failed to join the cluster")?;
    Ok(())
}

/// Returns the message of the cluster, which says how many failures it tolerates now.
fn become_voter(waiter: &Waiter, member: &Member) -> anyhow::Result<String> {
    let api = local_api(waiter)?;
    let path = format!("cluster/members/{}/promote", member.id);
    let goal = "the leader has reached this host, and has sent it the state of the cluster";

    waiter.until(goal, PROMOTION_TIMEOUT, || {
        // An earlier request may have succeeded although its response was lost.
        let status = api.get::<rest::Status>("status").unwrap_or_default();
        if status
            .members
            .iter()
            .any(|known| known.id == member.id && known.voter)
        {
            return Ok(Ok(format!("node {} is a voter", member.id)));
        }

        let response = api.post::<rest::Response>(&path, &rest::Force::default());
        Ok(response.map(|response| response.message))
    })
}
