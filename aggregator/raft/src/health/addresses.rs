//! Tests the addresses that the cluster hands out to agents.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpStream;

use crate::cluster::status::MemberStatus;
use crate::protocol::types::MemberId;
use crate::transport::probe::PeerStatus;

/// Allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that `host:port` accepts TCP connections.
pub async fn check_reachable(address: &str) -> io::Result<()> {
    let connection = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address));
    connection.await?.map(drop)
}

/// Warns about members that are running, but not at their ingest address.
pub(super) async fn ingest_warnings(
    members: &[MemberStatus],
    probes: &BTreeMap<MemberId, PeerStatus>,
) -> Vec<String> {
    let mut checks = Vec::new();
    for member in members {
        if probes
            .get(&member.member_id)
            .is_some_and(PeerStatus::is_available)
        {
            checks.push(ingest_warning(member.member_id, &member.member.ingest));
        }
    }
    join_all(checks).await.into_iter().flatten().collect()
}

async fn ingest_warning(member_id: MemberId, address: &str) -> Option<String> {
    let error = check_reachable(address).await.err()?;
    Some(format!(
        "member {member_id}'s address for agents, {address}, is unreachable: {error}; check the \
         firewall, or run `tiercelctl cluster update {member_id} --address HOST` if it has moved"
    ))
}
