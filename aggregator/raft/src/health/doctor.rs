//! Health check of all members, with warnings for operators.

use crate::cluster::Cluster;
use crate::cluster::status::{ClusterStatus, MemberStatus};
use crate::disk::disk_space;
use crate::health::state_difference::difference;
use crate::health::{MEMBERS, components_of_cluster, describe_component};
use crate::membership::bootstrap::{Decision, decide};
use crate::protocol::peer_info::PeerInfo;
use crate::protocol::types::NodeId;
use crate::quorum::{majority, strength};
use crate::transport::probe::{PeerStatus, others, probe_peers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tiercel_health::State;

/// The limits for the members, which follow from the timeouts of the cluster.
#[derive(Debug, Clone, Copy)]
struct Timeouts {
    /// `cluster.heartbeat_interval`, which is also the time limit of an append.
    heartbeat: Duration,
    /// The lease of the leader.
    lease: Duration,
}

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

        self.compare_clocks(&nodes);
        self.update_components(disk_space(&self.inner.data));
        nodes.insert(by, self.probe_self());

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
        let mut warnings = self.warnings_about_members(nodes.clone(), &status);
        warnings.extend(component_warnings(&nodes, &status));

        HealthReport {
            by,
            nodes,
            majority: majority(voters.len()),
            voters,
            warnings,
        }
    }

    /// Returns the status of this node, as if it had responded to its own probe at once.
    fn probe_self(&self) -> PeerStatus {
        PeerStatus {
            response: Ok(self.peer_info(&self.inner.peers.peer_info_request())),
            round_trip: Duration::ZERO,
            clock_skew_ms: 0,
        }
    }

    /// Returns the warnings about all members, including this node. `nodes` has the responses of
    /// the other members to a round of probes. The warnings become the reason of the component
    /// [`MEMBERS`].
    pub(super) fn warnings_about_members(
        &self,
        mut nodes: BTreeMap<NodeId, PeerStatus>,
        status: &ClusterStatus,
    ) -> Vec<String> {
        let own = self.probe_self();
        let own_info = own.response.as_ref().ok();
        let difference = own_info.and_then(|own| difference(own, &nodes));
        nodes.insert(self.node(), own);

        let timeouts = Timeouts {
            heartbeat: self.inner.heartbeat,
            lease: self.inner.quorum_contact_max,
        };
        let mut warnings = warnings(&nodes, status, timeouts);

        // A node quarantines itself if a majority of the voters agrees on another state. Without
        // such a majority, an operator must decide.
        if let Some(difference) = difference {
            warnings.push(format!(
                "{difference}; run `tiercelctl cluster doctor` again in a minute, then replace the member that differs"
            ));
        }
        warnings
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

/// Returns the warnings that follow from the responses of the members.
fn warnings(
    nodes: &BTreeMap<NodeId, PeerStatus>,
    status: &ClusterStatus,
    timeouts: Timeouts,
) -> Vec<String> {
    let mut found = Vec::new();
    for member in &status.members {
        if let Some(peer_status) = nodes.get(&member.node) {
            found.extend(member_warnings(member, peer_status, timeouts));
        }
    }
    for (node, member) in &status.joining {
        found.push(format!(
            "node {node} ({}) was added, but has not joined: start it with its join token",
            member.name
        ));
    }

    found.extend(quorum_warnings(nodes, status));
    found.extend(version_warning(nodes));
    found
}

fn member_warnings(
    member: &MemberStatus,
    peer_status: &PeerStatus,
    timeouts: Timeouts,
) -> Vec<String> {
    let node = member.node;
    let address = &member.member.raft;
    let mut found = match &peer_status.response {
        Ok(peer_info) if peer_info.node != node => vec![format!(
            "node {} responds at {address}, the address of node {node}: correct it with `tiercelctl cluster update`",
            peer_info.node
        )],
        Ok(peer_info) => warnings_about(node, peer_status, peer_info, timeouts),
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
             other's Raft address in time"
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

/// Returns a warning for each component that is not ok, except for [`MEMBERS`]: its reason is from
/// older probes than `nodes`.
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
        .filter(|(_, component)| component.state != State::Ok && component.name != MEMBERS)
        .map(|(node, component)| describe_component(node, component))
        .collect()
}

/// Returns the warnings about the speed of the network and the disk of a responding member.
fn warnings_about(
    node: NodeId,
    peer_status: &PeerStatus,
    peer_info: &PeerInfo,
    timeouts: Timeouts,
) -> Vec<String> {
    let mut found = Vec::new();

    // An append must also reach the disk of the member within one heartbeat interval.
    if peer_status.round_trip > timeouts.heartbeat * 3 / 5 {
        let round_trip_ms = peer_status.round_trip.as_millis();
        let heartbeat_ms = (2 * round_trip_ms).next_multiple_of(100);
        found.push(format!(
            "the round trip to node {node} takes {round_trip_ms} ms, and above {} ms nothing is stored: on all members, \
             set `cluster.heartbeat_interval: {heartbeat_ms}ms` and `cluster.election_timeout: {{min: {}ms, max: {}ms}}`",
            timeouts.heartbeat.as_millis(),
            8 * heartbeat_ms,
            12 * heartbeat_ms
        ));
    }

    // Ten slow writes in a row must not take longer than the lease, or an election starts.
    let p99 = Duration::from_micros(peer_info.fsync.p99_us);
    if p99 > timeouts.lease / 10 {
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

        let timeouts = Timeouts {
            heartbeat: Duration::from_millis(250),
            lease: Duration::from_millis(1_500),
        };
        let mut found = warnings(nodes, &status, timeouts);
        found.extend(component_warnings(nodes, &status));
        assert_eq!(found, expected);
    }

    /// `nodes` has the responses of three healthy voters to the probes of node 1, their leader.
    /// `check` asserts all warnings that follow from such responses. `check_with` does the same
    /// after its closure has changed the status of the cluster.
    #[test]
    fn warning_names_the_member_that_needs_attention() {
        let nodes: BTreeMap<_, _> = [1, 2, 3].map(healthy).into();

        let mut distant = nodes.clone();
        distant.get_mut(&2).unwrap().round_trip = Duration::from_millis(301);
        check(
            &distant,
            &[
                "the round trip to node 2 takes 301 ms, and above 250 ms nothing is stored: on all members, set \
                 `cluster.heartbeat_interval: 700ms` and `cluster.election_timeout: {min: 5600ms, max: 8400ms}`",
            ],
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
             other's Raft address in time",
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
                "backups of member 3: failed since 1970-01-01T00:00:00.000Z: no space left",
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
