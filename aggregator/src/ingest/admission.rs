//! Checks agent certificates for expiration and revocation. The TLS handshake verifies everything
//! else.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tiercel_api::AgentCa;
use tiercel_health::{Check, CheckResult, State};
use tiercel_raft::Cluster;
use tiercel_state::{AgentReport, HeartbeatReport, Presence, UnixMillis, rfc3339};
use tiercel_tls::Peer;
use tonic::Status;
use tracing::warn;

use super::submit::AlertSubmitter;

const REJOIN_HINT: &str = AgentCa::JOIN_HINT;

/// Limits rejection logs to one per second, since a rejected agent can flood us with requests.
static LAST_LOGGED_SECOND: AtomicU64 = AtomicU64::new(0);

/// The reason a certificate can't be used to send alerts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Rejection {
    Revoked,
    /// Another host has enrolled under the certificate's name.
    Replaced,
    /// The certificate expired at the given time but can still be renewed.
    Expired(UnixMillis),
    /// The certificate expired at the given time and can't be renewed, for the given reason.
    Unrenewable(UnixMillis, &'static str),
}

impl Rejection {
    pub(super) fn for_peer(cluster: &Cluster, peer: &Peer, ca: Option<&AgentCa>) -> Option<Self> {
        if is_revoked(cluster, peer) {
            return Some(Self::Revoked);
        }
        if is_replaced(cluster, peer) {
            return Some(Self::Replaced);
        }

        let expired_at = UnixMillis::from(peer.not_after);
        let now = cluster.wall_time();
        if now <= expired_at {
            return None;
        }

        let reason = match ca {
            _ if is_removed(cluster, peer) => "the agent was removed",
            None => "this member has no `agent_ca`",
            Some(ca) if Duration::from_millis(now.since_ms(expired_at)) > ca.renewal_grace() => {
                "`agent_ca.renewal_grace` has elapsed"
            }
            Some(_) => return Some(Self::Expired(expired_at)),
        };
        Some(Self::Unrenewable(expired_at, reason))
    }

    /// Describes the problem and how to fix it.
    fn describe(&self) -> String {
        match self {
            Self::Revoked => format!("this agent's certificate was revoked; {REJOIN_HINT}"),
            Self::Replaced => format!(
                "another host has enrolled under this agent's name; give this host a unique name, \
                 {REJOIN_HINT}"
            ),
            Self::Expired(at) => format!(
                "this agent's certificate expired at {}; renew it with `tiercel-certs renew`, or \
                 {REJOIN_HINT}",
                rfc3339(*at)
            ),
            Self::Unrenewable(at, reason) => format!(
                "this agent's certificate expired at {} and can't be renewed because {reason}; \
                 {REJOIN_HINT}",
                rfc3339(*at)
            ),
        }
    }

    /// Logs the rejection, reports it to the leader so that it shows up in the agent list, and
    /// returns the gRPC status for the agent.
    pub(super) fn report(self, submitter: &AlertSubmitter, peer: &Peer) -> Status {
        let agent = peer.identity.name();
        let reason = self.describe();
        let second = submitter.cluster.now().0 / 1_000;
        if LAST_LOGGED_SECOND.swap(second, Ordering::Relaxed) != second {
            warn!(agent, address = %peer.address, reason, "rejected a certificate");
        }

        // A report would put a removed agent back on the agent list. Don't let the holder of a
        // revoked certificate trigger that.
        if self == Self::Revoked && is_removed(&submitter.cluster, peer) {
            return self.into();
        }

        let check = match self {
            // The agent list's entry belongs to the new host.
            Self::Replaced => return self.into(),
            Self::Revoked => Check::Revocation,
            Self::Expired(_) | Self::Unrenewable(..) => Check::Certificate,
        };
        let result = CheckResult {
            id: check.into(),
            state: State::Failed,
            reason,
            since_ms: submitter.cluster.now().0,
        };
        let heartbeat = HeartbeatReport {
            agent: agent.into(),
            age_ms: 0,
            report: AgentReport::default(),
            presence: Presence::Rejected(result),
            address: None,
        };
        submitter
            .heartbeats()
            .record(vec![heartbeat], Instant::now());
        self.into()
    }
}

/// Agents treat `PermissionDenied` as a signal to rejoin.
impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Expired(_) => Self::unauthenticated(rejection.describe()),
            Rejection::Revoked | Rejection::Replaced | Rejection::Unrenewable(..) => {
                Self::permission_denied(rejection.describe())
            }
        }
    }
}

/// Returns whether the agent was removed after this certificate was issued.
fn is_removed(cluster: &Cluster, peer: &Peer) -> bool {
    let removed_at = cluster.read(|state| state.agents().removed_at(peer.identity.name()));
    removed_at >= Some(peer.not_before.into())
}

pub(super) fn is_replaced(cluster: &Cluster, peer: &Peer) -> bool {
    let replaced_at = cluster.read(|state| state.revocations().replaced_at(peer.identity.name()));
    replaced_at >= Some(peer.not_before.into())
}

pub(super) fn is_revoked(cluster: &Cluster, peer: &Peer) -> bool {
    cluster.read(|state| {
        state
            .revocations()
            .contains(&peer.identity, peer.not_before)
    })
}
