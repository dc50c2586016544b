//! Decides whether the certificate of an agent is accepted. The handshake has verified everything but
//! its expiration and its revocation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tiercel_api::AgentCa;
use tiercel_health::{Component, State};
use tiercel_raft::Cluster;
use tiercel_state::{AgentReport, HeartbeatReport, Presence, UnixMillis, rfc3339};
use tiercel_tls::Peer;
use tonic::Status;
use tracing::warn;

use super::submit::AlertSubmitter;

/// The failed component of an agent that is rejected because its certificate is revoked.
pub(crate) const REVOCATION_COMPONENT: &str = "revocation";

const JOIN_AGAIN: &str = AgentCa::JOIN_HINT;

/// The second in which a rejection was last logged. A rejected agent can send any number of requests.
static LOGGED_IN_SECOND: AtomicU64 = AtomicU64::new(0);

/// Why a certificate is not accepted for alerts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Rejection {
    Revoked,
    /// The certificate has expired at this time, and can be renewed.
    Expired(UnixMillis),
    /// The certificate has expired at this time, and cannot be renewed for this reason.
    Lapsed(UnixMillis, &'static str),
}

impl Rejection {
    pub(super) fn of(cluster: &Cluster, peer: &Peer, ca: Option<&AgentCa>) -> Option<Self> {
        if is_revoked(cluster, peer) {
            return Some(Self::Revoked);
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
                "that is longer ago than `agent_ca.renewal_grace`"
            }
            Some(_) => return Some(Self::Expired(expired_at)),
        };
        Some(Self::Lapsed(expired_at, reason))
    }

    /// Says what is wrong and what helps.
    fn describe(&self) -> String {
        match self {
            Self::Revoked => format!("the certificate of this agent is revoked; {JOIN_AGAIN}"),
            Self::Expired(at) => format!(
                "the certificate of this agent has expired at {}, and was not renewed; renew it with \
                 `tiercel-certs renew`, or {JOIN_AGAIN}",
                rfc3339(*at)
            ),
            Self::Lapsed(at, reason) => format!(
                "the certificate of this agent has expired at {}, and {reason}; {JOIN_AGAIN}",
                rfc3339(*at)
            ),
        }
    }

    /// Tells the leader of the rejection, so that the agent is listed, and returns the response.
    pub(super) fn report(self, submitter: &AlertSubmitter, peer: &Peer) -> Status {
        let agent = peer.identity.name();
        let reason = self.describe();
        let second = submitter.cluster.now().0 / 1_000;
        if LOGGED_IN_SECOND.swap(second, Ordering::Relaxed) != second {
            warn!(agent, address = %peer.address, reason, "rejected a certificate");
        }

        // Whoever still has a revoked certificate must not undo the removal of its agent.
        if self == Self::Revoked && is_removed(&submitter.cluster, peer) {
            return self.into();
        }

        let name = match self {
            Self::Revoked => REVOCATION_COMPONENT,
            Self::Expired(_) | Self::Lapsed(..) => "certificate",
        };
        let component = Component {
            name: name.to_owned(),
            state: State::Failed,
            reason,
            since_ms: submitter.cluster.now().0,
        };
        let heartbeat = HeartbeatReport {
            agent: agent.into(),
            ago_ms: 0,
            report: AgentReport::default(),
            presence: Presence::Rejected(component),
            address: None,
        };
        submitter
            .heartbeats()
            .record(vec![heartbeat], Instant::now());
        self.into()
    }
}

/// Agents take `PermissionDenied` as the request to join again.
impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Expired(_) => Self::unauthenticated(rejection.describe()),
            Rejection::Revoked | Rejection::Lapsed(..) => {
                Self::permission_denied(rejection.describe())
            }
        }
    }
}

/// Returns whether the agent was removed after it had got this certificate.
fn is_removed(cluster: &Cluster, peer: &Peer) -> bool {
    let removed_at = cluster.read(|state| state.agents().removed_at(peer.identity.name()));
    removed_at >= Some(peer.not_before.into())
}

pub(super) fn is_revoked(cluster: &Cluster, peer: &Peer) -> bool {
    cluster.read(|state| {
        state
            .revocations()
            .contains(&peer.identity, peer.not_before)
    })
}
