//! The openraft type configuration and type aliases.

use std::fmt;
use std::net::SocketAddr;

use crate::protocol::snapshot_file::SnapshotFile;
use rustls_pki_types::DnsName;
use serde::{Deserialize, Serialize};
use tiercel_state::Reply;
use tiercel_state::codec::Encoded;
use uuid::Uuid;

openraft::declare_raft_types!(
    /// Replicates [commands](tiercel_state::Command), encoded in the cluster's format.
    pub TypeConfig:
        D = Encoded,
        R = Reply,
        NodeId = u64,
        Node = Member,
        SnapshotData = SnapshotFile,
);

/// A member ID. IDs are never reused.
pub type MemberId = u64;

/// A member's addresses and identity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The `host:port` address that peers connect to.
    pub raft: String,
    /// The `host:port` address that agents connect to.
    pub ingest: String,
    /// The name in the member's certificate. Empty for members read from the configuration, because
    /// the name isn't known until the member reports it.
    pub name: String,
    /// A random ID that is generated when the member's log is created. If it changes, peers know
    /// that the member lost its disk, and therefore its votes. Nil for members read from the
    /// configuration.
    pub disk_id: Uuid,
}

impl Member {
    /// Creates a member with the given addresses and no name or disk ID.
    pub fn at(raft: impl Into<String>, ingest: impl Into<String>) -> Self {
        Self {
            raft: raft.into(),
            ingest: ingest.into(),
            ..Self::default()
        }
    }

    /// Returns the hosts in the Raft and ingest addresses, without the brackets around an IPv6
    /// address.
    pub fn hosts(&self) -> [&str; 2] {
        [&self.raft, &self.ingest].map(|address| {
            let (host, _) = address.rsplit_once(':').unwrap_or_default();
            host.trim_matches(['[', ']'])
        })
    }

    /// Returns whether either address has a wildcard host or port, which peers can't connect to.
    pub fn has_wildcard_address(&self) -> bool {
        [&self.raft, &self.ingest].iter().any(|address| {
            address.starts_with("0.0.0.0:")
                || address.starts_with("[::]:")
                || address.ends_with(":0")
        })
    }
}

/// An address that is not `host:port`.
#[derive(Debug, thiserror::Error)]
pub enum InvalidAddress {
    #[error("expected host:port, found `{0}`")]
    Format(String),
    #[error("`{0}` is not a valid hostname or IP address")]
    Host(String),
}

/// Checks that an address has the form `host:port`, where the host is a DNS name or an IP address.
/// Hosts end up in certificates and in commands that are run as root.
pub fn check_address(text: &str) -> Result<(), InvalidAddress> {
    let (host, _) = text
        .rsplit_once(':')
        .filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        .ok_or_else(|| InvalidAddress::Format(text.to_owned()))?;
    if text.parse::<SocketAddr>().is_err() && DnsName::try_from(host).is_err() {
        return Err(InvalidAddress::Host(host.to_owned()));
    }
    Ok(())
}

impl fmt::Display for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} raft {} ingest {}",
            self.name, self.raft, self.ingest
        )
    }
}

/// A log entry.
pub type Entry = openraft::Entry<TypeConfig>;
/// Term and index of an entry.
pub type LogId = openraft::LogId<MemberId>;
/// A member's vote in a term.
pub type Vote = openraft::Vote<MemberId>;
/// The members as of a log entry.
pub type Membership = openraft::StoredMembership<MemberId, Member>;
/// A snapshot's last log ID and membership.
pub type SnapshotMeta = openraft::SnapshotMeta<MemberId, Member>;
/// A snapshot and its file.
pub type Snapshot = openraft::Snapshot<TypeConfig>;
/// A log or state machine error.
pub type StorageError = openraft::StorageError<MemberId>;
/// An error from an openraft call.
pub type RaftError<E = openraft::error::Infallible> = openraft::error::RaftError<MemberId, E>;
/// A running openraft instance.
pub type Raft = openraft::Raft<TypeConfig>;
/// Metrics from a running openraft instance.
pub(crate) type RaftMetrics = openraft::RaftMetrics<MemberId, Member>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_must_be_a_dns_name_or_an_ip_address() {
        for host in ["a-1.example.org.", "compose_a_1", "10.0.0.1", "[fd00::1]"] {
            assert!(check_address(&format!("{host}:5050")).is_ok(), "{host}");
        }
        for host in [
            "", "-a", "a..b", "a;id", "a$(id)", "[`id`]", "*.a", "a/b", "a@b", "ü",
        ] {
            assert!(check_address(&format!("{host}:5050")).is_err(), "{host}");
        }
    }
}
