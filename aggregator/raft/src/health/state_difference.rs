//! Compares the state checksums of the members. A node is wrong, whatever the cause, if a majority
//! of the voters agrees on a state that differs from the node's state.

use crate::protocol::peer_info::{PeerInfo, StateChecksum};
use crate::protocol::types::NodeId;
use crate::quorum::majority;
use crate::transport::probe::PeerStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A log index at which members have different states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Log index of the checksums.
    pub(crate) log_index: u64,
    /// Nodes grouped by checksum, the largest group first.
    pub(crate) groups: Vec<BTreeSet<NodeId>>,
}

impl Difference {
    /// Returns why `node` must be quarantined, if a majority of the voters agrees on another state.
    pub(crate) fn objection(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> Option<String> {
        let majority_group = self
            .groups
            .iter()
            .find(|group| group.intersection(voters).count() >= majority(voters.len()))?;
        if majority_group.contains(&node) {
            return None;
        }
        Some(format!(
            "the state of node {node} differs from that of {} since log index {} or earlier: add a new node with `tiercelctl cluster add`, \
             then run `tiercelctl cluster replace {node} --with NEW`; keep the data directory of node {node} to find the cause",
            named(majority_group),
            self.log_index,
        ))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<String> = self.groups.iter().map(named).collect();
        write!(
            formatter,
            "the states of {} differ since log index {} or earlier",
            groups.join(" and "),
            self.log_index
        )
    }
}

/// Formats node IDs, for example as `nodes 1, 3`.
fn named(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!(
        "node{} {}",
        if names.len() == 1 { "" } else { "s" },
        names.join(", ")
    )
}

/// Returns the last log index at which members that are not quarantined have different states, with
/// the groups of members that agree there, the largest first.
pub(crate) fn difference(
    own: &PeerInfo,
    nodes: &BTreeMap<NodeId, PeerStatus>,
) -> Option<Difference> {
    let comparable =
        |peer_info: &&PeerInfo| peer_info.quarantine.is_none() && peer_info.cluster == own.cluster;

    // A response is ignored if another node than the expected one has sent it.
    let others = nodes.iter().filter_map(|(node, peer_status)| {
        peer_status
            .response
            .as_ref()
            .ok()
            .filter(|peer_info| peer_info.node == *node && *node != own.node)
    });

    // The nodes by log index and by their checksum at that index.
    let mut states: BTreeMap<u64, BTreeMap<&str, BTreeSet<NodeId>>> = BTreeMap::new();
    for peer_info in others.chain([own]).filter(comparable) {
        for StateChecksum { log_index, sha256 } in &peer_info.checksums {
            states
                .entry(*log_index)
                .or_default()
                .entry(sha256)
                .or_default()
                .insert(peer_info.node);
        }
    }

    let (log_index, groups) = states
        .into_iter()
        .rev()
        .find(|(_, groups)| groups.len() > 1)?;
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    Some(Difference { log_index, groups })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn peer_info(node: NodeId, checksums: &[(u64, &str)]) -> PeerInfo {
        let text = format!(
            r#"{{"node": {node}, "name": "n", "disk": "{}", "version": "1"}}"#,
            uuid::Uuid::nil()
        );
        let checksums = checksums.iter().map(|(log_index, sum)| StateChecksum {
            log_index: *log_index,
            sha256: (*sum).to_owned(),
        });
        PeerInfo {
            checksums: checksums.collect(),
            ..serde_json::from_str(&text).unwrap()
        }
    }

    /// Returns the difference that node 1 detects among three voters.
    fn found(nodes: [PeerInfo; 3]) -> Option<Difference> {
        let [own, others @ ..] = nodes;
        let response = others.map(|peer_info| {
            let node = peer_info.node;
            (
                node,
                PeerStatus {
                    response: Ok(peer_info),
                    round_trip: Duration::ZERO,
                    clock_skew_ms: 0,
                },
            )
        });
        difference(&own, &response.into())
    }

    fn is_out(found: Option<&Difference>, node: NodeId) -> bool {
        found.is_some_and(|difference| difference.objection(node, &[1, 2, 3].into()).is_some())
    }

    #[test]
    fn only_member_that_differs_from_a_quorum_is_quarantined() {
        let same = [1, 2, 3].map(|node| peer_info(node, &[(10, "a"), (20, "b")]));
        assert_eq!(found(same.clone()), None);
        let [_, two, three] = same.clone();
        let difference = found([peer_info(1, &[(10, "a"), (20, "x")]), two.clone(), three]);
        assert!(is_out(difference.as_ref(), 1) && !is_out(difference.as_ref(), 2));
        let reason = difference.unwrap().objection(1, &[1, 2, 3].into()).unwrap();
        assert!(
            reason.starts_with(
                "the state of node 1 differs from that of nodes 2, 3 since log index 20"
            ),
            "{reason}"
        );

        // Node 3 has no checksum for index 20. Nodes 1 and 2 differ, but neither has a majority.
        let behind = peer_info(3, &[(15, "c")]);
        let difference = found([peer_info(1, &[(20, "x")]), two.clone(), behind]);
        assert!(
            difference.is_some()
                && !is_out(difference.as_ref(), 1)
                && !is_out(difference.as_ref(), 2)
        );
    }

    #[test]
    fn nodes_in_quarantine_have_no_say() {
        let two = peer_info(2, &[(20, "b")]);
        let one = peer_info(1, &[(20, "x")]);
        let quarantined = PeerInfo {
            quarantine: Some("why".to_owned()),
            ..peer_info(3, &[(20, "b")])
        };
        assert!(!is_out(
            found([one.clone(), two.clone(), quarantined]).as_ref(),
            1
        ));
        let newer = PeerInfo {
            version: "2".to_owned(),
            ..peer_info(3, &[(20, "b")])
        };
        assert!(
            is_out(found([one, two, newer]).as_ref(), 1),
            "a member of another release has a say"
        );
    }
}
