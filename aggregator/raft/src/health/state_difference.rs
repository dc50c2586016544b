//! Compares state checksums across members. If a quorum agrees on a state, any member with a
//! different state is considered wrong, whatever the cause.

use crate::protocol::peer_info::{PeerInfo, StateChecksum};
use crate::protocol::types::MemberId;
use crate::quorum::majority;
use crate::transport::probe::PeerStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A log index at which members have different states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Log index of the checksums.
    pub(crate) log_index: u64,
    /// Members grouped by checksum, largest group first.
    pub(crate) groups: Vec<BTreeSet<MemberId>>,
}

impl Difference {
    /// Returns a reason to quarantine `member_id` if a quorum agrees on a different state.
    pub(crate) fn quarantine_reason(
        &self,
        member_id: MemberId,
        voters: &BTreeSet<MemberId>,
    ) -> Option<String> {
        let majority_group = self
            .groups
            .iter()
            .find(|group| group.intersection(voters).count() >= majority(voters.len()))?;
        if majority_group.contains(&member_id) {
            return None;
        }
        Some(format!(
            "member {member_id}'s state diverged from {} at or before log index {}: add a new member \
             with `tiercelctl cluster add`, then run `tiercelctl cluster replace {member_id} --with \
             NEW`; keep member {member_id}'s data directory for debugging",
            format_members(majority_group),
            self.log_index,
        ))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<String> = self.groups.iter().map(format_members).collect();
        write!(
            formatter,
            "state diverged between {} at or before log index {}",
            groups.join(" and "),
            self.log_index
        )
    }
}

/// Formats member IDs, such as `members 1, 3`.
fn format_members(members: &BTreeSet<MemberId>) -> String {
    let ids: Vec<String> = members.iter().map(ToString::to_string).collect();
    format!(
        "member{} {}",
        if ids.len() == 1 { "" } else { "s" },
        ids.join(", ")
    )
}

/// Finds the latest log index at which members' states differ, ignoring quarantined members.
pub(crate) fn find_difference(
    local_info: &PeerInfo,
    probes: &BTreeMap<MemberId, PeerStatus>,
) -> Option<Difference> {
    let is_comparable = |peer_info: &&PeerInfo| {
        peer_info.quarantine.is_none() && peer_info.cluster == local_info.cluster
    };

    // Ignore a response if it came from a different member than the one that was probed.
    let others = probes.iter().filter_map(|(id, peer_status)| {
        peer_status
            .response
            .as_ref()
            .ok()
            .filter(|peer_info| peer_info.member_id == *id && *id != local_info.member_id)
    });

    // Group members by log index, then by checksum.
    let mut states: BTreeMap<u64, BTreeMap<&str, BTreeSet<MemberId>>> = BTreeMap::new();
    for peer_info in others.chain([local_info]).filter(is_comparable) {
        for StateChecksum { log_index, sha256 } in &peer_info.checksums {
            states
                .entry(*log_index)
                .or_default()
                .entry(sha256)
                .or_default()
                .insert(peer_info.member_id);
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

    fn peer_info(member_id: MemberId, checksums: &[(u64, &str)]) -> PeerInfo {
        let text = format!(
            r#"{{"member_id": {member_id}, "name": "n", "disk": "{}", "version": "1"}}"#,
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

    /// Returns the difference that member 1 detects among three voters.
    fn detect(members: [PeerInfo; 3]) -> Option<Difference> {
        let [local_info, others @ ..] = members;
        let probes = others.map(|peer_info| {
            let member_id = peer_info.member_id;
            (
                member_id,
                PeerStatus {
                    response: Ok(peer_info),
                    round_trip: Duration::ZERO,
                    clock_skew_ms: 0,
                },
            )
        });
        find_difference(&local_info, &probes.into())
    }

    fn should_quarantine(detected: Option<&Difference>, member_id: MemberId) -> bool {
        detected.is_some_and(|difference| {
            difference
                .quarantine_reason(member_id, &[1, 2, 3].into())
                .is_some()
        })
    }

    #[test]
    fn quarantines_member_only_if_it_differs_from_quorum() {
        let same = [1, 2, 3].map(|id| peer_info(id, &[(10, "a"), (20, "b")]));
        assert_eq!(detect(same.clone()), None);
        let [_, two, three] = same.clone();
        let difference = detect([peer_info(1, &[(10, "a"), (20, "x")]), two.clone(), three]);
        assert!(
            should_quarantine(difference.as_ref(), 1) && !should_quarantine(difference.as_ref(), 2)
        );
        let reason = difference
            .unwrap()
            .quarantine_reason(1, &[1, 2, 3].into())
            .unwrap();
        assert!(
            reason.starts_with(
                "member 1's state diverged from members 2, 3 at or before log index 20"
            ),
            "{reason}"
        );

        // Member 3 has no checksum for index 20. Members 1 and 2 differ, but neither has a
        // majority.
        let behind = peer_info(3, &[(15, "c")]);
        let difference = detect([peer_info(1, &[(20, "x")]), two.clone(), behind]);
        assert!(
            difference.is_some()
                && !should_quarantine(difference.as_ref(), 1)
                && !should_quarantine(difference.as_ref(), 2)
        );
    }

    #[test]
    fn quarantined_members_do_not_count_toward_quorum() {
        let two = peer_info(2, &[(20, "b")]);
        let one = peer_info(1, &[(20, "x")]);
        let quarantined = PeerInfo {
            quarantine: Some("why".to_owned()),
            ..peer_info(3, &[(20, "b")])
        };
        assert!(!should_quarantine(
            detect([one.clone(), two.clone(), quarantined]).as_ref(),
            1
        ));
        let newer = PeerInfo {
            version: "2".to_owned(),
            ..peer_info(3, &[(20, "b")])
        };
        assert!(
            should_quarantine(detect([one, two, newer]).as_ref(), 1),
            "a member running a different release should still count"
        );
    }
}
