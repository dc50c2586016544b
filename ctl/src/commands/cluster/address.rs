//! The `cluster update` command, and the effect of membership changes on `external_url`.

use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use reqwest::Url;
use tiercel_rest::{ClusterChange, Member, MemberAddresses, Status};

use super::{MEMBERS, RETRY_INTERVAL, member_id};
use crate::client::{Client, RequestError};
use crate::commands::receivers::draft::Draft;
use crate::output::{Output, message};

/// How long a member that has moved may take to reissue its certificate and hear from the leader.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct UpdateArguments {
    /// Name or ID.
    member: String,
    /// New DNS name or IP address. The ports don't change.
    #[arg(long, value_name = "HOST", value_parser = parse_host, required_unless_present_any = ["raft", "ingest"])]
    address: Option<String>,
    /// New address that other members connect to; overrides --address.
    #[arg(long, value_name = "HOST:PORT")]
    raft: Option<String>,
    /// New address that agents connect to; overrides --address.
    #[arg(long, value_name = "HOST:PORT")]
    ingest: Option<String>,
    /// Change the addresses even if too few members are reachable. The cluster may lose its quorum.
    #[arg(long)]
    force: bool,
}

/// Returns the host as it appears before a port.
fn parse_host(text: &str) -> Result<String, &'static str> {
    match text.parse::<Ipv6Addr>() {
        Ok(address) => Ok(format!("[{address}]")),
        Err(_) if text.contains([':', '/']) => {
            Err("expected a DNS name or IP address without a port")
        }
        Err(_) => Ok(text.to_owned()),
    }
}

pub(super) async fn update(
    client: &Client,
    arguments: &UpdateArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let id = member_id(client, &arguments.member).await?;
    let status: Status = client.get("/api/v1/status", &[]).await?;
    let old = status.members.iter().find(|member| member.id == id);
    let old =
        old.with_context(|| format!("unknown member {id}; see `tiercelctl cluster status`"))?;

    let with_new_host = |address: &str| match (&arguments.address, address.rsplit_once(':')) {
        (Some(host), Some((_, port))) => format!("{host}:{port}"),
        _ => address.to_owned(),
    };
    let new = MemberAddresses {
        raft: arguments
            .raft
            .clone()
            .unwrap_or_else(|| with_new_host(&old.raft)),
        ingest: arguments
            .ingest
            .clone()
            .unwrap_or_else(|| with_new_host(&old.ingest)),
        force: arguments.force,
    };

    // Repeating this request is harmless, even if an earlier attempt took effect.
    let path = format!("{MEMBERS}/{id}/addresses");
    let response: ClusterChange =
        retry_while_reconnecting(|| async { anyhow::Ok(client.post(&path, &new).await?) }).await?;
    output.document(&response, |response| vec![response.message.clone()])?;

    if let Some(url) = moved_url(&status, id, &new) {
        set_external_url(client, &url).await.with_context(|| {
            format!("the member's address was changed, but you need to set `external_url` to {url}")
        })?;
        message(&format!("`external_url` is now {url}"));
    }
    Ok(())
}

/// Returns a warning if removing this member would break `external_url`.
pub(super) async fn removal_warning(
    client: &Client,
    member: &str,
) -> anyhow::Result<Option<String>> {
    let id = member_id(client, member).await?;
    let status = client.get("/api/v1/status", &[]).await?;
    Ok(url_to_member(&status, id).map(|url| {
        format!(
            "`external_url` ({url}) points to the removed member; update the shared configuration \
             so that links in notifications work"
        )
    }))
}

/// Returns `external_url` if it points to this member and no other.
fn url_to_member(status: &Status, id: u64) -> Option<Url> {
    let url: Url = status.external_url.as_ref()?.parse().ok()?;
    let is_target =
        |member: &&Member| has_host(&url, &member.raft) || has_host(&url, &member.ingest);
    let targets = status
        .members
        .iter()
        .filter(is_target)
        .map(|member| member.id);
    targets.eq([id]).then_some(url)
}

/// Returns the new `external_url`, if it has to change when the member moves.
fn moved_url(status: &Status, id: u64, new: &MemberAddresses) -> Option<String> {
    let mut url = url_to_member(status, id)?;
    if has_host(&url, &new.raft) || has_host(&url, &new.ingest) {
        return None;
    }

    let (host, _) = new.ingest.rsplit_once(':')?;
    url.set_host(Some(host)).ok()?;
    Some(url.as_str().trim_end_matches('/').to_owned())
}

fn has_host(url: &Url, address: &str) -> bool {
    let (host, _) = address.rsplit_once(':').unwrap_or_default();
    url.host_str()
        .is_some_and(|other| other.eq_ignore_ascii_case(host))
}

async fn set_external_url(client: &Client, url: &str) -> anyhow::Result<()> {
    let mut draft = retry_while_reconnecting(|| Draft::fetch(client)).await?;
    draft.config["external_url"] = url.into();
    draft.apply(client).await.map(drop)
}

/// Retries transient errors. A member that has just moved can't reach the leader until the
/// connections from its old address have timed out.
async fn retry_while_reconnecting<T, F>(request: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let started_at = Instant::now();
    let can_retry = |error: &anyhow::Error| {
        matches!(error.downcast_ref(), Some(RequestError::Transient(_)))
            && started_at.elapsed() < RECONNECT_TIMEOUT
    };
    loop {
        match request().await {
            Err(error) if can_retry(&error) => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn external_url_follows_only_the_member_that_it_points_to() {
        for (url, new_host, expected) in [
            ("https://one:2802", "new", Some("https://new:2802")),
            ("https://ONE/ui/", "fd00::1", Some("https://[fd00::1]/ui")),
            ("https://one:2802", "one", None),
            ("https://two:2802", "new", None),
            ("https://one.example.org", "new", None),
        ] {
            let members = json!([{"id": 1, "ingest": "one:5050"}, {"id": 2, "ingest": "two:5050"}]);
            let status = from_value(json!({"external_url": url, "members": members})).unwrap();
            let host = parse_host(new_host).unwrap();
            let new = MemberAddresses {
                raft: format!("{host}:5051"),
                ingest: format!("{host}:5050"),
                force: false,
            };

            assert_eq!(moved_url(&status, 1, &new).as_deref(), expected, "{url}");
        }
    }
}
