//! Checks the health of every member and produces warnings for operators.

use crate::cluster::Cluster;
use crate::cluster::follower::describe_lost_commit;
use crate::cluster::status::{ClusterStatus, MemberStatus};
use crate::health::addresses::ingest_warnings;
use crate::health::state_difference::find_difference;
use crate::health::{checks_by_owner, describe_component, merge_components};
use crate::lag::Lag;
use crate::membership::bootstrap::{Decision, decide};
use crate::protocol::peer_info::PeerInfo;
use crate::protocol::types::MemberId;
use crate::quorum::{describe_fault_tolerance, majority};
use crate::transport::probe::{PeerStatus, other_members, probe_peers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tiercel_health::{ComponentKind, State};

/// The cluster timeouts that latency warnings are based on.
#[derive(Debug, Clone, Copy)]
struct Timeouts {
    /// `cluster.heartbeat_interval`, which is also the append timeout.
    heartbeat: Duration,
    /// The leader lease duration.
    lease: Duration,
}

/// Result of a health check.
#[derive(Debug, Clone, PartialEq)]
pub struct HealthReport {
    /// The member that ran the check.
    pub reported_by: MemberId,
    /// Status of every member, including the one that ran the check.
    pub members: BTreeMap<MemberId, PeerStatus>,
    /// IDs of the voters.
    pub voters: BTreeSet<MemberId>,
    /// Number of voters that form a quorum.
    pub quorum: usize,
    /// Warnings for the operator; empty if the cluster is healthy.
    pub warnings: Vec<String>,
}

impl Cluster {
    /// Probes all members and checks the health of the cluster.
    pub async fn check_health(&self) -> HealthReport {
        let reported_by = self.member_id();
        let status = self.status();

        let mut others = other_members(&self.inner.raft, reported_by);
        if status.members.is_empty() {
            // The cluster hasn't formed yet, so probe the initial members instead.
            others.clone_from(&self.inner.initial_members);
            others.remove(&reported_by);
        }
        let mut members = probe_peers(&self.inner.peers, others).await;
        let why_not_formed = status
            .members
            .is_empty()
            .then(|| self.why_not_formed(&members));

        self.compare_clocks(&members);
        self.update_components();
        members.insert(reported_by, self.probe_self());

        if let Some(warning) = why_not_formed {
            return HealthReport {
                reported_by,
                members,
                quorum: 0,
                voters: BTreeSet::new(),
                warnings: vec![warning],
            };
        }

        let voters = voter_ids(&status);
        let mut warnings = self.cluster_warnings(members.clone(), &status);
        warnings.extend(component_warnings(&members, &status));
        warnings.extend(ingest_warnings(&status.members, &members).await);

        HealthReport {
            reported_by,
            members,
            quorum: majority(voters.len()),
            voters,
            warnings,
        }
    }

    /// Returns this member's status as if it had responded instantly to its own probe.
    fn probe_self(&self) -> PeerStatus {
        PeerStatus {
            response: Ok(self.peer_info(&self.inner.peers.peer_info_request())),
            round_trip: Duration::ZERO,
            clock_skew_ms: 0,
        }
    }

    /// Returns warnings for every member, including this one, given a round of peer probes. The
    /// `members` component reports these warnings as the reason for being degraded.
    pub(super) fn cluster_warnings(
        &self,
        mut probes: BTreeMap<MemberId, PeerStatus>,
        status: &ClusterStatus,
    ) -> Vec<String> {
        let local_status = self.probe_self();
        let local_info = local_status.response.as_ref().ok();
        let difference = local_info.and_then(|info| find_difference(info, &probes));
        probes.insert(self.member_id(), local_status);

        let timeouts = Timeouts {
            heartbeat: self.inner.heartbeat,
            lease: self.inner.lease,
        };
        let mut warnings = probe_warnings(&probes, status, timeouts);

        let lost_commits = self.inner.lost_commits_by_peer.lock().clone();
        for MemberStatus { member_id, .. } in &status.members {
            let index = lost_commits.get(member_id);
            warnings.extend(index.map(|index| describe_lost_commit(*member_id, *index)));
        }

        // A diverged member quarantines itself if a quorum agrees on a different state. If no state
        // has a quorum, an operator has to decide which member diverged.
        if let Some(difference) = difference {
            warnings.push(format!(
                "{difference}; run `tiercelctl cluster doctor` again in a minute, then replace \
                 the member that diverged"
            ));
        }
        warnings
    }

    /// Explains what this member is waiting for while its membership list is still empty.
    fn why_not_formed(&self, others: &BTreeMap<MemberId, PeerStatus>) -> String {
        let local_id = self.member_id();
        if self.inner.initial_members.is_empty() {
            return format!(
                "member {local_id} has joined, but no leader has contacted it: check that the other \
                 members can reach its Raft address"
            );
        }
        let reason = match decide(
            local_id,
            &self.inner.initial_members,
            self.inner.may_bootstrap,
            others,
        ) {
            Decision::Bootstrap(_) => {
                "all members have responded, so it will form shortly".to_owned()
            }
            Decision::Wait(blockers) => blockers.join("; "),
            Decision::GiveUp(reason) => reason,
        };
        format!("the cluster has not formed: {reason}")
    }
}

fn voter_ids(status: &ClusterStatus) -> BTreeSet<MemberId> {
    let voters = status.members.iter().filter(|member| member.is_voter);
    voters.map(|member| member.member_id).collect()
}

/// Derives warnings from the members' probe responses.
fn probe_warnings(
    probes: &BTreeMap<MemberId, PeerStatus>,
    status: &ClusterStatus,
    timeouts: Timeouts,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for member in &status.members {
        if let Some(peer_status) = probes.get(&member.member_id) {
            warnings.extend(member_warnings(member, peer_status, timeouts));

            // Without a leader, every member falls behind.
            if let (Lag::Behind(lag), Some(_)) = (peer_status.lag(), status.leader) {
                warnings.push(format!(
                    "member {} ({}) is {}s behind: check its disk, CPU and connection to the \
                     leader",
                    member.member_id,
                    member.member.raft,
                    lag.as_secs()
                ));
            }
        }
    }
    for (member_id, member) in &status.joining {
        warnings.push(format!(
            "member {member_id} ({}) was added but has not joined: start it with its join token, \
             or cancel the token with `tiercelctl cluster remove {member_id}`",
            member.name
        ));
    }

    warnings.extend(quorum_warnings(probes, status));
    warnings.extend(version_warning(probes));
    warnings
}

fn member_warnings(
    member: &MemberStatus,
    peer_status: &PeerStatus,
    timeouts: Timeouts,
) -> Vec<String> {
    let member_id = member.member_id;
    let address = &member.member.raft;
    let mut warnings = match &peer_status.response {
        Ok(peer_info) if peer_info.member_id != member_id => vec![format!(
            "member {} is responding at {address}, which is member {member_id}'s address: fix the \
             address with `tiercelctl cluster update`",
            peer_info.member_id
        )],
        Ok(peer_info) => latency_warnings(member_id, peer_status, peer_info, timeouts),
        Err(_) => Vec::from_iter(peer_status.describe_failure(member_id, address)),
    };

    if !member.is_voter && peer_status.is_available() {
        warnings.push(format!(
            "member {member_id} is a learner: promote it with `tiercelctl cluster promote {member_id} \
             --wait`"
        ));
    }
    warnings
}

/// Warns about a missing quorum, a missing leader or low fault tolerance.
fn quorum_warnings(probes: &BTreeMap<MemberId, PeerStatus>, status: &ClusterStatus) -> Vec<String> {
    let voters = voter_ids(status);
    let responses = voters.iter().filter_map(|id| probes.get(id));
    let responses = responses.filter(|peer| peer.is_available());
    let available = responses.clone().count();
    let behind = responses.filter(|peer| peer.lag().is_behind()).count();
    let needed = majority(voters.len());

    let mut warnings = Vec::new();
    if available < needed {
        warnings.push(format!(
            "no quorum ({available} of {} voters available, {needed} required): start the other \
             voters",
            voters.len()
        ));
    } else if status.leader.is_none() {
        warnings.push(
            "no leader, although a quorum is responding: if this persists for a minute, check \
             connectivity and latency between the voters' Raft addresses"
                .to_owned(),
        );
    } else if available - behind <= needed && voters.len() > 2 {
        // A single voter never has fault tolerance, and two voters get the warning below.
        warnings.push(
            "no fault tolerance: if one more voter fails, the cluster loses quorum".to_owned(),
        );
    }

    if voters.len().is_multiple_of(2) {
        warnings.push(format!(
            "{}: use an odd number of voters, since the extra voter adds no fault tolerance",
            describe_fault_tolerance(voters.len())
        ));
    }
    warnings
}

/// Returns a warning if the members run different releases.
fn version_warning(probes: &BTreeMap<MemberId, PeerStatus>) -> Option<String> {
    let versions: BTreeSet<&str> = probes
        .values()
        .filter_map(|peer_status| peer_status.response.as_ref().ok())
        .map(|peer_info| peer_info.version.as_str())
        .collect();
    if versions.len() <= 1 {
        return None;
    }
    Some(format!(
        "members are running different releases: {}; complete the upgrade",
        Vec::from_iter(versions).join(", ")
    ))
}

/// Returns a warning for each unhealthy component. Skips the `members` component, which only
/// repeats the warnings that `cluster_warnings` produced for an earlier probe round.
fn component_warnings(
    probes: &BTreeMap<MemberId, PeerStatus>,
    status: &ClusterStatus,
) -> Vec<String> {
    let members = probes
        .iter()
        .filter_map(|(id, peer)| Some((*id, &peer.response.as_ref().ok()?.checks)));
    // Only the leader sends notifications, so take the health of the receivers from the leader if
    // it responded.
    let leader = members
        .clone()
        .map(|(id, _)| id)
        .find(|id| status.leader == Some(*id));

    merge_components(checks_by_owner(members, leader.unwrap_or(status.member_id)))
        .into_iter()
        .filter(|(_, component)| {
            component.state != State::Ok && component.kind != Some(ComponentKind::Members)
        })
        .map(|(id, component)| describe_component(id, &component))
        .collect()
}

/// Warns if a member's network or disk is slow.
fn latency_warnings(
    member_id: MemberId,
    peer_status: &PeerStatus,
    peer_info: &PeerInfo,
    timeouts: Timeouts,
) -> Vec<String> {
    let mut warnings = Vec::new();

    // Leave headroom, since an append must also reach the member's disk within one heartbeat
    // interval.
    if peer_status.round_trip > timeouts.heartbeat * 3 / 5 {
        let round_trip_ms = peer_status.round_trip.as_millis();
        let suggested_heartbeat_ms = (2 * round_trip_ms).next_multiple_of(100);
        warnings.push(format!(
            "round-trip time to member {member_id} is {round_trip_ms}ms, and replication fails above \
             {}ms: on all members, set `cluster.heartbeat_interval: {suggested_heartbeat_ms}ms` and \
             `cluster.election_timeout: {{min: {}ms, max: {}ms}}`",
            timeouts.heartbeat.as_millis(),
            8 * suggested_heartbeat_ms,
            12 * suggested_heartbeat_ms
        ));
    }

    // Warn unless ten consecutive slow writes fit within the lease, because a stall that outlasts
    // the lease can trigger an election.
    let p99 = Duration::from_micros(peer_info.fsync.p99_us);
    if p99 > timeouts.lease / 10 {
        let impact = "this delays acks and can trigger spurious elections";
        warnings.push(format!(
            "p99 log fsync latency on member {member_id} is {}ms: {impact}",
            p99.as_millis()
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use tiercel_health::{Check, CheckResult};
    use tiercel_proto::error::{ErrorCode, WireError};

    use super::*;
    use crate::{Member, Role};

    fn healthy(member_id: MemberId) -> (MemberId, PeerStatus) {
        let text = format!(
            r#"{{"member_id": {member_id}, "name": "n", "disk": "{}", "version": "1", "certificate_expires_at": {}}}"#,
            uuid::Uuid::nil(),
            u64::MAX
        );
        let response = Ok(serde_json::from_str(&text).unwrap());
        (
            member_id,
            PeerStatus {
                response,
                round_trip: Duration::from_millis(1),
                clock_skew_ms: 3,
            },
        )
    }

    #[track_caller]
    fn assert_warnings(probes: &BTreeMap<MemberId, PeerStatus>, expected: &[&str]) {
        assert_warnings_with(probes, |_| {}, expected);
    }

    /// Asserts the warnings for a three-voter cluster led by member 1, after applying `change` to
    /// its status.
    #[track_caller]
    fn assert_warnings_with(
        probes: &BTreeMap<MemberId, PeerStatus>,
        change: fn(&mut ClusterStatus),
        expected: &[&str],
    ) {
        let member = |member_id| MemberStatus {
            member_id,
            member: Member::at(format!("{member_id}:5051"), format!("{member_id}:5050")),
            is_voter: true,
            match_index: None,
        };
        let mut status = ClusterStatus {
            member_id: 1,
            cluster_id: None,
            role: Role::Leader,
            term: 1,
            leader: Some(1),
            last_log_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            last_quorum_contact_ms: None,
            lag: Lag::Unknown,
            members: [1, 2, 3].map(member).into(),
            joining: Vec::new(),
        };
        change(&mut status);

        let timeouts = Timeouts {
            heartbeat: Duration::from_millis(250),
            lease: Duration::from_millis(1_500),
        };
        let mut actual = probe_warnings(probes, &status, timeouts);
        actual.extend(component_warnings(probes, &status));
        assert_eq!(actual, expected);
    }

    #[test]
    fn warns_about_latency_membership_and_quorum_problems() {
        let probes: BTreeMap<_, _> = [1, 2, 3].map(healthy).into();

        let mut distant = probes.clone();
        distant.get_mut(&2).unwrap().round_trip = Duration::from_millis(301);
        assert_warnings(
            &distant,
            &[
                "round-trip time to member 2 is 301ms, and replication fails above 250ms: on \
                 all members, set `cluster.heartbeat_interval: 700ms` and \
                 `cluster.election_timeout: {min: 5600ms, max: 8400ms}`",
            ],
        );

        // Member 3 is only a learner, which leaves two voters.
        assert_warnings_with(
            &probes,
            |status| status.members[2].is_voter = false,
            &[
                "member 3 is a learner: promote it with `tiercelctl cluster promote 3 --wait`",
                "a 2-voter cluster cannot tolerate any failures: use an odd number of voters, \
                 since the extra voter adds no fault tolerance",
            ],
        );

        // An unreachable peer doesn't matter if it isn't a member.
        let mut down = probes.clone();
        let refused = "tcp connect error: failed to connect to 3:5051: connection refused";
        down.get_mut(&3).unwrap().response = Err(WireError::new(ErrorCode::Unavailable, refused));
        assert_warnings_with(&down, |status| status.members.truncate(1), &[]);

        // All three voters respond, but there is no leader.
        assert_warnings_with(
            &probes,
            |status| status.leader = None,
            &[
                "no leader, although a quorum is responding: if this persists for a minute, check \
                 connectivity and latency between the voters' Raft addresses",
            ],
        );

        // Member 4 was added but hasn't used its join token.
        assert_warnings_with(
            &probes,
            |status| {
                status.joining = vec![(
                    4,
                    Member {
                        name: "four".to_owned(),
                        ..Member::default()
                    },
                )]
            },
            &[
                "member 4 (four) was added but has not joined: start it with its join token, or cancel \
                 the token with `tiercelctl cluster remove 4`",
            ],
        );

        // Member 2 is quarantined while member 3 is unreachable, so quorum is lost.
        down.get_mut(&2)
            .unwrap()
            .response
            .as_mut()
            .unwrap()
            .quarantine = Some("its state differs".to_owned());
        assert_warnings(
            &down,
            &[
                "member 3 (3:5051) is unreachable: connection refused",
                "no quorum (1 of 3 voters available, 2 required): start the other voters",
            ],
        );
    }

    #[test]
    fn member_that_is_behind_adds_no_fault_tolerance() {
        let mut probes: BTreeMap<_, _> = [1, 2, 3].map(healthy).into();
        let response = probes.get_mut(&2).unwrap().response.as_mut().unwrap();
        response.lag = Lag::Behind(Duration::from_secs(12));
        assert_warnings(
            &probes,
            &[
                "member 2 (2:5051) is 12s behind: check its disk, CPU and connection to the leader",
                "no fault tolerance: if one more voter fails, the cluster loses quorum",
            ],
        );
    }

    #[test]
    fn warns_only_about_unhealthy_members_and_components() {
        let mut probes: BTreeMap<_, _> = [1, 2, 3].map(healthy).into();
        assert_warnings(&probes, &[]);

        // Member 2 is unreachable, and members 1 and 3 have failed components. The receiver that
        // fails on both is reported once.
        probes.get_mut(&2).unwrap().response =
            Err(WireError::new(ErrorCode::Unavailable, "connection refused"));
        let failed = |id| CheckResult {
            id,
            state: State::Failed,
            reason: "no space left".to_owned(),
            since_ms: 0,
        };
        probes
            .get_mut(&1)
            .unwrap()
            .response
            .as_mut()
            .unwrap()
            .checks = vec![failed(Check::Receiver.of("file"))];
        probes
            .get_mut(&3)
            .unwrap()
            .response
            .as_mut()
            .unwrap()
            .checks = [Check::Backups.into(), Check::Receiver.of("file")]
            .map(failed)
            .into();
        assert_warnings(
            &probes,
            &[
                "member 2 (2:5051) is unreachable: connection refused",
                "no fault tolerance: if one more voter fails, the cluster loses quorum",
                "receiver/file: failed since 1970-01-01T00:00:00.000Z: no space left",
                "backups of member 3: failed since 1970-01-01T00:00:00.000Z: no space left",
            ],
        );

        // The components recover, leaving only the warnings about member 2.
        probes
            .values_mut()
            .flat_map(|peer| &mut peer.response)
            .for_each(|info| info.checks.clear());
        assert_warnings(
            &probes,
            &[
                "member 2 (2:5051) is unreachable: connection refused",
                "no fault tolerance: if one more voter fails, the cluster loses quorum",
            ],
        );
    }
}
