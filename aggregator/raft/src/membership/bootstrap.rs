//! Bootstraps a new cluster. Once every initial member has responded to a probe, the one with the
//! lowest ID initializes the log.
//!
//! Bootstrapping waits for every initial member because a member that lost its disk looks brand
//! new. Only its peers know that the cluster already exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::failure::{Failure, fail};
use crate::protocol::peer_info::{MembershipStatus, PeerInfo};
use crate::protocol::types::{Member, MemberId, Raft};
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, probe_peers};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// Number of probe rounds between warnings that the cluster hasn't formed.
const ROUNDS_PER_WARNING: u32 = 50;

pub(crate) struct Bootstrap {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    /// The members listed in `cluster.members`, including this one.
    pub(crate) initial_members: BTreeMap<MemberId, Member>,
    pub(crate) name: String,
    /// If false, this member only waits for a cluster to form.
    pub(crate) may_bootstrap: bool,
    pub(crate) failure: Arc<watch::Sender<Option<Failure>>>,
    pub(crate) stop: CancellationToken,
}

/// What to do next, given the peers' responses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Initialize the log with this member and these peers.
    Bootstrap(BTreeMap<MemberId, Member>),
    /// Wait until a leader makes contact or this member can bootstrap. Holds the reasons for
    /// waiting.
    Wait(Vec<String>),
    /// Stop, because this member's data or configuration prevents it from joining.
    GiveUp(String),
}

impl Bootstrap {
    /// Runs until this member joins a cluster, is rejected or shuts down.
    pub(crate) async fn run(self) {
        let local_id = self.peers.local_member.member_id;
        for round in 0_u32.. {
            // An error means Raft has stopped, so exit in that case too.
            if self.raft.is_initialized().await.unwrap_or(true) || self.stop.is_cancelled() {
                return;
            }

            let mut others = self.initial_members.clone();
            let local_entry = others.remove(&local_id);
            let responses = probe_peers(&self.peers, others).await;
            match decide(
                local_id,
                &self.initial_members,
                self.may_bootstrap,
                &responses,
            ) {
                // `members` holds only the peers, so add this member.
                Decision::Bootstrap(mut members) => {
                    let name = self.name.clone();
                    let disk_id = self.peers.local_member.disk;
                    if let Some(local_entry) = local_entry {
                        let member = Member {
                            name,
                            disk_id,
                            ..local_entry
                        };
                        members.insert(local_id, member);
                    }
                    return self.initialize(members).await;
                }
                Decision::Wait(blockers) => {
                    if round % ROUNDS_PER_WARNING == ROUNDS_PER_WARNING - 1 {
                        warn!(
                            member = local_id,
                            "the cluster has not formed: {}",
                            blockers.join("; ")
                        );
                    }
                }
                Decision::GiveUp(reason) => return fail(&self.failure, &Failure::removed(reason)),
            }

            tokio::select! {
                () = tokio::time::sleep(PROBE_INTERVAL) => {}
                () = self.stop.cancelled() => return,
            }
        }
    }

    async fn initialize(&self, members: BTreeMap<MemberId, Member>) {
        let count = members.len();
        match self.raft.initialize(members).await {
            Ok(()) => info!(
                member = self.peers.local_member.member_id,
                members = count,
                "bootstrapped the cluster"
            ),
            // Another member may have initialized the cluster first, or this one may be shutting
            // down.
            Err(error) => error!(%error, "failed to bootstrap the cluster"),
        }
    }
}

/// Decides whether to bootstrap, wait or give up, based on the peers' responses.
pub(crate) fn decide(
    local_id: MemberId,
    initial_members: &BTreeMap<MemberId, Member>,
    may_bootstrap: bool,
    responses: &BTreeMap<MemberId, PeerStatus>,
) -> Decision {
    let mut members = BTreeMap::new();
    let mut blockers = Vec::new();
    for (peer_id, peer_status) in responses {
        let Ok(peer_info) = &peer_status.response else {
            let address = initial_members
                .get(peer_id)
                .map_or("", |member| &member.raft);
            blockers.extend(peer_status.describe_failure(*peer_id, address));
            continue;
        };
        if let Some(reason) = find_conflict(local_id, *peer_id, initial_members, peer_info) {
            return Decision::GiveUp(reason);
        }

        if peer_info.has_members {
            blockers.push(format!(
                "member {peer_id} is already in a cluster, whose leader has not contacted member \
                 {local_id} yet"
            ));
        } else if let Some(member) = initial_members.get(peer_id) {
            let member = Member {
                name: peer_info.name.clone(),
                disk_id: peer_info.disk,
                ..member.clone()
            };
            members.insert(*peer_id, member);
        }
    }

    // Only the member with the lowest ID initializes the log, so that exactly one cluster is
    // created.
    let lowest_id = initial_members.keys().next().copied().unwrap_or(local_id);
    if blockers.is_empty() && lowest_id == local_id && may_bootstrap {
        return Decision::Bootstrap(members);
    }
    if blockers.is_empty() {
        blockers.push(format!(
            "member {lowest_id} has not bootstrapped it; `cluster.bootstrap` must be true on member \
             {lowest_id}"
        ));
    }
    Decision::Wait(blockers)
}

/// Returns the reason, if any, why this member can't form a cluster with `peer_id`.
fn find_conflict(
    local_id: MemberId,
    peer_id: MemberId,
    initial_members: &BTreeMap<MemberId, Member>,
    peer_info: &PeerInfo,
) -> Option<String> {
    let address = initial_members
        .get(&peer_id)
        .map_or("", |member| &member.raft);
    if peer_info.member_id != peer_id {
        let found = peer_info.member_id;
        return Some(format!(
            "member {found} is responding at {address}, but cluster.members lists that address \
             for member {peer_id}"
        ));
    }

    // A peer that is already in a cluster reports whether this member belongs to that cluster.
    if peer_info.has_members {
        return match peer_info.membership_status {
            MembershipStatus::Member => None,
            MembershipStatus::Unknown | MembershipStatus::OtherCluster => Some(format!(
                "member {peer_id} at {address} belongs to a cluster that does not include member \
                 {local_id}; add this member with `tiercelctl cluster add`"
            )),
            MembershipStatus::DiskMismatch
            | MembershipStatus::Removed
            | MembershipStatus::Superseded => peer_info.membership_status.stop_reason(local_id),
        };
    }

    // The peer is new too, so the two must agree on the initial members.
    let ours: BTreeMap<MemberId, String> = initial_members
        .iter()
        .map(|(id, member)| (*id, member.raft.clone()))
        .collect();
    (peer_info.initial_members != ours).then(|| {
        format!(
            "cluster.members mismatch: member {peer_id} has {:?}, but this member has {ours:?}; the \
             list must be identical on all members",
            peer_info.initial_members
        )
    })
}

#[cfg(test)]
mod tests {
    use tiercel_proto::error::{ErrorCode, WireError};
    use uuid::Uuid;

    use super::*;

    fn initial_members() -> BTreeMap<MemberId, Member> {
        (1..=3)
            .map(|id| (id, Member::at(format!("{id}:5051"), format!("{id}:5050"))))
            .collect()
    }

    fn new_member(member_id: MemberId) -> PeerInfo {
        let initial_members = initial_members()
            .iter()
            .map(|(id, member)| (*id, member.raft.clone()))
            .collect();
        let text = format!(
            r#"{{"member_id": {member_id}, "name": "member-{member_id}", "disk": "{}"}}"#,
            Uuid::from_u128(member_id.into())
        );
        PeerInfo {
            initial_members,
            ..serde_json::from_str(&text).unwrap()
        }
    }

    fn probe_results(infos: impl IntoIterator<Item = PeerInfo>) -> BTreeMap<MemberId, PeerStatus> {
        let timeout = Err(WireError::new(ErrorCode::Timeout, "timed out"));
        let unreachable = PeerStatus {
            response: timeout,
            round_trip: Duration::ZERO,
            clock_skew_ms: 0,
        };
        let mut all: BTreeMap<_, _> = (1..=3).map(|id| (id, unreachable.clone())).collect();
        for info in infos {
            all.insert(
                info.member_id,
                PeerStatus {
                    response: Ok(info),
                    ..unreachable.clone()
                },
            );
        }
        all
    }

    fn without(
        local_id: MemberId,
        mut responses: BTreeMap<MemberId, PeerStatus>,
    ) -> BTreeMap<MemberId, PeerStatus> {
        responses.remove(&local_id);
        responses
    }

    #[test]
    fn lowest_id_bootstraps_once_all_members_respond() {
        let partial_results = without(1, probe_results([new_member(2)]));
        let expected = Decision::Wait(vec![
            "member 3 (3:5051) is unreachable: timed out".to_owned(),
        ]);
        assert_eq!(
            decide(1, &initial_members(), true, &partial_results),
            expected
        );
        let all = probe_results([new_member(1), new_member(2), new_member(3)]);
        let Decision::Bootstrap(members) =
            decide(1, &initial_members(), true, &without(1, all.clone()))
        else {
            panic!("expected to bootstrap once all members responded")
        };
        assert_eq!(members[&3].disk_id, Uuid::from_u128(3));
        assert_eq!(members[&3].name, "member-3");
        for (local_id, may_bootstrap) in [(2, true), (1, false)] {
            let Decision::Wait(blockers) = decide(
                local_id,
                &initial_members(),
                may_bootstrap,
                &without(local_id, all.clone()),
            ) else {
                panic!("only member 1 may bootstrap, and only if configured to")
            };
            assert!(
                blockers[0].starts_with("member 1 has not bootstrapped it; "),
                "{blockers:?}"
            );
        }
    }

    #[test]
    fn any_peer_detects_a_lost_disk() {
        let existing_member = PeerInfo {
            has_members: true,
            membership_status: MembershipStatus::DiskMismatch,
            ..new_member(3)
        };
        let Decision::GiveUp(reason) = decide(
            1,
            &initial_members(),
            true,
            &without(1, probe_results([existing_member])),
        ) else {
            panic!("expected GiveUp")
        };
        assert!(reason.starts_with("member 1 lost its disk"), "{reason}");
    }

    #[test]
    fn mismatched_member_lists_prevent_bootstrap() {
        let mut other = new_member(2);
        other.initial_members.remove(&3);
        let Decision::GiveUp(reason) = decide(
            1,
            &initial_members(),
            true,
            &without(1, probe_results([other])),
        ) else {
            panic!("expected GiveUp")
        };
        assert!(
            reason.contains("cluster.members mismatch: member 2 has"),
            "{reason}"
        );
    }
}
