//! Health check of all members, with warnings for operators.

use crate::clock::wall_clock;
use crate::cluster::Cluster;
use crate::cluster::status::{ClusterStatus, MemberStatus};
use crate::health::state_difference::difference;
use crate::health::{components_of_cluster, describe_component};
use crate::membership::bootstrap::{Decision, decide};
use crate::protocol::peer_info::{PeerInfo, PeerInfoRequest};
use crate::protocol::types::NodeId;
use crate::quorum::{majority, strength};
use crate::transport::probe::{PeerStatus, others, probe_peers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tiercel_health::State;
use tiercel_state::UnixMillis;

/// Maximum clock skew without a warning. The round-trip time is added to it, because that limits
/// the accuracy of the measurement.
const CLOCK_SKEW_MAX_MS: i64 = 1_000;

const DAY_MS: u64 = 24 * 3_600_000;

/// A certificate that expires within this time causes a warning.
const CERTIFICATE_LEFT_MIN_MS: u64 = 30 * DAY_MS;

/// Maximum round-trip time without a warning. A longer round trip delays every ack.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(150);

/// Result of a health check.
#[derive(Debug, Clone, PartialEq)]
pub struct HealthReport {
    /// ID of the node that ran the check.
    pub by: NodeId,
    /// Status of all members, including the node that ran the check.
    pub nodes: BTreeMap<NodeId, PeerStatus>,
    /// IDs of the voters.
    pub voters: BTreeSet<NodeId>,
    /// Number of voters that form a quorum.
    pub majority: usize,
    /// Warnings for the operator; empty if the cluster is healthy.
    pub warnings: Vec<String>,
}

impl Cluster {
    /// Probes all members and checks the health of the cluster.
    pub async fn check_health(&self) -> HealthReport {
        // The report says by which node it was made.
        let by = self.node();
        let status = self.status();

        let mut others = others(&self.inner.raft, by).await;
        if status.members.is_empty() {
            // The cluster has not formed yet, so the configured members are probed instead.
            others.clone_from(&self.inner.founders);
            others.remove(&by);
        }
        let mut nodes = probe_peers(&self.inner.peers, others).await;
        let why_not_formed = status
            .members
            .is_empty()
            .then(|| self.why_not_formed(&nodes));

        // This node is in the report too, as if it had responded to its own probe at once.
        let own = self.peer_info(&PeerInfoRequest {
            node: by,
            ..self.inner.peers.peer_info_request()
        });
        let own_status = PeerStatus {
            response: Ok(own.clone()),
            round_trip: Duration::ZERO,
            clock_skew_ms: 0,
        };
        nodes.insert(by, own_status);

        if let Some(warning) = why_not_formed {
            return HealthReport {
                by,
                nodes,
                majority: 0,
                voters: BTreeSet::new(),
                warnings: vec![warning],
            };
        }

        let voters = voters_of(&status);
        // Ten slow writes in a row must not take longer than the leader lease, or an election
        // starts.
        let write_max = self.inner.quorum_contact_max / 10;
        let mut warnings = warnings(&nodes, &status, wall_clock(), write_max);

        // A node quarantines itself if a majority of the voters agrees on another state. Without
        // such a majority, an operator must decide.
        if let Some(difference) = difference(&own, &nodes) {
            warnings.push(format!(
                "{difference}; run `tiercelctl cluster doctor` again in a minute, then replace the member that differs"
            ));
        }
        if let Some(error) = self.health().certificate_error {
            warnings.push(format!("node {by}: {error}"));
        }

        HealthReport {
            by,
            nodes,
            majority: majority(voters.len()),
            voters,
            warnings,
        }
    }

    /// Describes what a node without members waits for.
    fn why_not_formed(&self, others: &BTreeMap<NodeId, PeerStatus>) -> String {
        let own = self.node();
        if self.inner.founders.is_empty() {
            return format!(
                "node {own} has joined, but no leader has contacted it: check that the members reach its Raft address"
            );
        }
        let reason = match decide(own, &self.inner.founders, self.inner.may_bootstrap, others) {
            Decision::Bootstrap(_) => {
                "all members have responded, and it will form in a moment".to_owned()
            }
            Decision::Wait(obstacles) => obstacles.join("; "),
            Decision::GiveUp(objection) => objection,
        };
        format!("the cluster has not formed: {reason}")
    }
}

fn voters_of(status: &ClusterStatus) -> BTreeSet<NodeId> {
    let voters = status.members.iter().filter(|member| member.is_voter);
    voters.map(|member| member.node).collect()
}

/// Returns the warnings that follow from the responses of the members. `write_max` is the longest
/// acceptable duration of a write to the log.
fn warnings(
    nodes: &BTreeMap<NodeId, PeerStatus>,
    status: &ClusterStatus,
    now: UnixMillis,
    write_max: Duration,
) -> Vec<String> {
    let mut found = Vec::new();
    for member in &status.members {
        if let Some(peer_status) = nodes.get(&member.node) {
            found.extend(member_warnings(member, peer_status, now, write_max));
        }
    }
    for (node, member) in &status.joining {
        found.push(format!(
            "node {node} ({}) was added, but has not joined: start it with its join token",
            member.name
        ));
    }

    found.extend(clock_warnings(nodes));
    found.extend(quorum_warnings(nodes, status));
    found.extend(version_warning(nodes));
    found.extend(component_warnings(nodes, status));
    found
}

fn member_warnings(
    member: &MemberStatus,
    peer_status: &PeerStatus,
    now: UnixMillis,
    write_max: Duration,
) -> Vec<String> {
    let node = member.node;
    let address = &member.member.raft;
    let mut found = match &peer_status.response {
        Ok(peer_info) if peer_info.node != node => vec![format!(
            "node {} responds at {address}, the address of node {node}: correct it with `tiercelctl cluster update`",
            peer_info.node
        )],
        Ok(peer_info) => warnings_about(node, peer_status, peer_info, now, write_max),
        Err(_) => Vec::from_iter(peer_status.failure(node, address)),
    };

    if !member.is_voter && peer_status.takes_part() {
        found.push(format!(
            "node {node} is a learner: promote it with `tiercelctl cluster promote {node} --wait`"
        ));
    }
    found
}

/// Returns warnings about a missing quorum or leader, and about too little tolerance for failures.
fn quorum_warnings(nodes: &BTreeMap<NodeId, PeerStatus>, status: &ClusterStatus) -> Vec<String> {
    let voters = voters_of(status);
    let takes_part = |node: &NodeId| nodes.get(node).is_some_and(PeerStatus::takes_part);
    let answering = voters.iter().filter(|node| takes_part(node)).count();
    let needed = majority(voters.len());

    let mut found = Vec::new();
    if answering < needed {
        found.push(format!(
            "no quorum: {answering} of {} voters take part, {needed} are needed: start the others",
            voters.len()
        ));
    } else if status.leader.is_none() {
        found.push(
            "no leader, although a quorum responds: if this persists for a minute, check that all voters reach each \
             other's Raft address"
                .to_owned(),
        );
    } else if answering == needed && voters.len() > 2 {
        // One voter never tolerates a failure, and two voters get the warning below.
        found.push(
            "no failure is tolerated: if one more voter fails, the cluster loses its quorum"
                .to_owned(),
        );
    }

    // `strength` is a text such as "2 voters tolerate no failure".
    if voters.len().is_multiple_of(2) {
        found.push(format!(
            "{}: an even number of voters tolerates no more failures than one voter less",
            strength(voters.len())
        ));
    }
    found
}

/// Returns a warning if the members run different releases.
fn version_warning(nodes: &BTreeMap<NodeId, PeerStatus>) -> Option<String> {
    let versions: BTreeSet<&str> = nodes
        .values()
        .filter_map(|peer_status| peer_status.response.as_ref().ok())
        .map(|peer_info| peer_info.version.as_str())
        .collect();
    if versions.len() <= 1 {
        return None;
    }
    Some(format!(
        "the members run different releases: {}; complete the upgrade",
        Vec::from_iter(versions).join(", ")
    ))
}

/// Returns a warning for each component that is not ok.
fn component_warnings(nodes: &BTreeMap<NodeId, PeerStatus>, status: &ClusterStatus) -> Vec<String> {
    let members = nodes
        .iter()
        .filter_map(|(node, known)| Some((*node, &known.response.as_ref().ok()?.components)));
    // Only the leader sends to receivers, so their states are taken from the leader if it responds.
    let leader = members
        .clone()
        .map(|(node, _)| node)
        .find(|node| status.leader == Some(*node));

    components_of_cluster(members, leader.unwrap_or(status.node))
        .into_iter()
        .filter(|(_, component)| component.state != State::Ok)
        .map(|(node, component)| describe_component(node, component))
        .collect()
}

/// Returns a warning for each member whose clock differs from the clocks of most members. That
/// member can also be this node.
fn clock_warnings(nodes: &BTreeMap<NodeId, PeerStatus>) -> Vec<String> {
    let responding = nodes
        .iter()
        .filter(|(_, peer_status)| peer_status.response.is_ok());
    let mut skews: Vec<_> = responding
        .clone()
        .map(|(_, peer_status)| peer_status.clock_skew_ms)
        .collect();
    skews.sort_unstable();

    // The median skew is the reference. With an even number of members there are two middle values,
    // and the reference is the point between them that is closest to the clock of this node.
    let skew_at = |index: usize| skews.get(index).copied().unwrap_or_default();
    let lower_median = skew_at(skews.len().saturating_sub(1) / 2);
    let upper_median = skew_at(skews.len() / 2);
    let reference = 0.clamp(lower_median, upper_median);

    // A slow round trip makes the measurement less accurate, so it widens the tolerance.
    let slowest = responding
        .clone()
        .map(|(_, peer_status)| peer_status.round_trip)
        .max()
        .unwrap_or_default();
    let skew_max_ms = CLOCK_SKEW_MAX_MS
        + i64::try_from(slowest.as_millis()).unwrap_or(i64::MAX - CLOCK_SKEW_MAX_MS);

    let mut found = Vec::new();
    for (node, peer_status) in responding {
        let skew_ms = peer_status.clock_skew_ms - reference;
        if skew_ms.abs() > skew_max_ms {
            let seconds = skew_ms.abs() / 1000;
            let direction = if skew_ms > 0 { "ahead" } else { "behind" };
            found.push(format!(
                "the clock of node {node} is {seconds} s {direction}: check its time synchronisation"
            ));
        }
    }
    found
}

/// Returns the warnings about the quarantine, network, certificate and disk of a responding member.
///
/// `write_max` is the longest acceptable time for a write to the log.
fn warnings_about(
    node: NodeId,
    peer_status: &PeerStatus,
    peer_info: &PeerInfo,
    now: UnixMillis,
    write_max: Duration,
) -> Vec<String> {
    let mut found = Vec::new();
    if let Some(reason) = &peer_info.quarantine {
        found.push(format!("node {node} is quarantined: {reason}"));
    }
    if peer_status.round_trip > ROUND_TRIP_MAX {
        found.push(format!(
            "the round trip to node {node} takes {} ms",
            peer_status.round_trip.as_millis()
        ));
    }

    let left_ms = peer_info.certificate_ends_at.since_ms(now);
    if left_ms < CERTIFICATE_LEFT_MIN_MS {
        let days = left_ms / DAY_MS;
        let state = if left_ms == 0 {
            "has expired".to_owned()
        } else {
            format!("expires in {days} days")
        };
        found.push(format!(
            "the certificate of node {node} {state}: renew it with `tiercel-certs renew`"
        ));
    }

    let p99 = Duration::from_micros(peer_info.fsync.p99_us);
    if p99 > write_max {
        let reason = "acks are delayed, and elections may start needlessly";
        found.push(format!(
            "the log of node {node} has an fsync p99 of {} ms: {reason}",
            p99.as_millis()
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use tiercel_proto::error::{ErrorCode, WireError};

    use super::*;
    use crate::{Member, Role};

    fn healthy(node: NodeId) -> (NodeId, PeerStatus) {
        let text = format!(
            r#"{{"node": {node}, "name": "n", "disk": "{}", "version": "1", "certificate_ends_at": {}}}"#,
            uuid::Uuid::nil(),
            u64::MAX
        );
        let response = Ok(serde_json::from_str(&text).unwrap());
        (
            node,
            PeerStatus {
                response,
                round_trip: Duration::from_millis(1),
                clock_skew_ms: 3,
            },
        )
    }

    #[track_caller]
    fn check(nodes: &BTreeMap<NodeId, PeerStatus>, expected: &[&str]) {
        check_with(nodes, |_| {}, expected);
    }

    /// Asserts the warnings for `nodes` in a cluster of three voters that node 1 leads, after
    /// `change` has modified the status of that cluster.
    #[track_caller]
    fn check_with(
        nodes: &BTreeMap<NodeId, PeerStatus>,
        change: fn(&mut ClusterStatus),
        expected: &[&str],
    ) {
        let member = |node| MemberStatus {
            node,
            member: Member::at(format!("{node}:5051"), format!("{node}:5050")),
            is_voter: true,
            match_index: None,
        };
        let mut status = ClusterStatus {
            node: 1,
            cluster_id: None,
            role: Role::Leader,
            term: 1,
            leader: Some(1),
            last_log_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            last_quorum_contact_ms: None,
            members: [1, 2, 3].map(member).into(),
            joining: Vec::new(),
        };
        change(&mut status);

        let now = UnixMillis(0);
        let write_max = Duration::from_millis(150);
        assert_eq!(warnings(nodes, &status, now, write_max), expected);
    }

    /// `nodes` has the responses of three healthy voters to the probes of node 1, their leader.
    /// `check` asserts all warnings that follow from such responses. `check_with` does the same
    /// after its closure has changed the status of the cluster.
    #[test]
    fn warning_names_the_member_that_needs_attention() {
        let nodes: BTreeMap<_, _> = [1, 2, 3].map(healthy).into();

        // Both other clocks seem 7.2 s ahead, so the clock of node 1 itself is blamed.
        let mut own_clock_is_wrong = nodes.clone();
        own_clock_is_wrong
            .iter_mut()
            .skip(1)
            .for_each(|(_, peer_status)| peer_status.clock_skew_ms = 7_200);
        check(
            &own_clock_is_wrong,
            &["the clock of node 1 is 7 s behind: check its time synchronisation"],
        );

        // Node 3 is only a learner, which leaves two voters.
        check_with(
            &nodes,
            |status| status.members[2].is_voter = false,
            &[
                "node 3 is a learner: promote it with `tiercelctl cluster promote 3 --wait`",
                "2 voters tolerate no failure: an even number of voters tolerates no more failures than one voter less",
            ],
        );

        // Node 3 is unreachable, which does not matter if node 1 is the only member.
        let mut down = nodes.clone();
        let refused = "tcp connect error: failed to connect to 3:5051: connection refused";
        down.get_mut(&3).unwrap().response = Err(WireError::new(ErrorCode::Unavailable, refused));
        check_with(&down, |status| status.members.truncate(1), &[]);

        // All three voters respond, but none of them leads.
        check_with(
            &nodes,
            |status| status.leader = None,
            &[
                "no leader, although a quorum responds: if this persists for a minute, check that all voters reach each \
             other's Raft address",
            ],
        );

        // Node 4 was added, but has not used its join token.
        check_with(
            &nodes,
            |status| {
                status.joining = vec![(
                    4,
                    Member {
                        name: "four".to_owned(),
                        ..Member::default()
                    },
                )]
            },
            &["node 4 (four) was added, but has not joined: start it with its join token"],
        );

        // Node 2 is quarantined while node 3 is unreachable, so the quorum is lost.
        down.get_mut(&2)
            .unwrap()
            .response
            .as_mut()
            .unwrap()
            .quarantine = Some("its state differs".to_owned());
        check(
            &down,
            &[
                "node 2 is quarantined: its state differs",
                "node 3 (3:5051) was not reached: connection refused",
                "no quorum: 1 of 3 voters take part, 2 are needed: start the others",
            ],
        );
    }

    /// `nodes` has the responses of three healthy voters to the probes of node 1, their leader.
    /// `check` asserts all warnings that follow from such responses.
    #[test]
    fn what_is_well_is_not_mentioned_and_what_is_not_is() {
        let mut nodes: BTreeMap<_, _> = [1, 2, 3].map(healthy).into();
        check(&nodes, &[]);

        // The clock of node 2 is wrong.
        nodes.get_mut(&2).unwrap().clock_skew_ms = -7_200;
        check(
            &nodes,
            &["the clock of node 2 is 7 s behind: check its time synchronisation"],
        );

        // Node 2 is unreachable, and components fail on nodes 1 and 3. The receiver that fails on
        // both nodes is mentioned once.
        nodes.get_mut(&2).unwrap().response =
            Err(WireError::new(ErrorCode::Unavailable, "connection refused"));
        let failed = |name: &str| tiercel_health::Component {
            name: name.to_owned(),
            state: State::Failed,
            reason: "no space left".to_owned(),
            since_ms: 0,
        };
        nodes
            .get_mut(&1)
            .unwrap()
            .response
            .as_mut()
            .unwrap()
            .components = vec![failed("receiver/file")];
        nodes
            .get_mut(&3)
            .unwrap()
            .response
            .as_mut()
            .unwrap()
            .components = ["backups", "receiver/file"].map(failed).into();
        check(
            &nodes,
            &[
                "node 2 (2:5051) was not reached: connection refused",
                "no failure is tolerated: if one more voter fails, the cluster loses its quorum",
                "receiver/file: failed since 1970-01-01T00:00:00.000Z: no space left",
                "backups of node 3: failed since 1970-01-01T00:00:00.000Z: no space left",
            ],
        );

        // The components recover, and only the warnings about node 2 remain.
        nodes
            .values_mut()
            .flat_map(|it| &mut it.response)
            .for_each(|it| it.components.clear());
        check(
            &nodes,
            &[
                "node 2 (2:5051) was not reached: connection refused",
                "no failure is tolerated: if one more voter fails, the cluster loses its quorum",
            ],
        );
    }
}
