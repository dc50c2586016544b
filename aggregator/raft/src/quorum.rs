//! Quorum calculations for membership changes.

use crate::protocol::types::MemberId;
use std::collections::BTreeSet;

/// Returns the quorum size for the given number of voters.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns an error message if too few of `voters` are available to form a quorum.
pub(crate) fn describe_shortfall(
    voters: &BTreeSet<MemberId>,
    available: &BTreeSet<MemberId>,
) -> Option<String> {
    let responding = voters.intersection(available).count();
    let needed = majority(voters.len());
    let unreachable: Vec<String> = voters
        .difference(available)
        .map(ToString::to_string)
        .collect();
    (responding < needed).then(|| {
        format!(
            "the change would need a quorum of {} out of {} voters, but only {responding} \
             responded (unreachable or behind: {})",
            needed,
            voters.len(),
            unreachable.join(", ")
        )
    })
}

/// Describes how many failures the given number of voters can tolerate.
pub(crate) fn describe_fault_tolerance(voters: usize) -> String {
    match voters - majority(voters).min(voters) {
        0 => format!("a {voters}-voter cluster cannot tolerate any failures"),
        1 => format!("a {voters}-voter cluster can tolerate one failure"),
        spare => format!("a {voters}-voter cluster can tolerate {spare} failures"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_must_leave_a_reachable_quorum() {
        assert_eq!([1, 2, 3, 4, 5].map(majority), [1, 2, 2, 3, 3]);
        assert_eq!(describe_shortfall(&[1, 2, 3].into(), &[1, 2].into()), None);
        let reason = describe_shortfall(&[1, 2].into(), &[1, 3].into()).unwrap();
        assert_eq!(
            reason,
            "the change would need a quorum of 2 out of 2 voters, but only 1 responded \
             (unreachable or behind: 2)"
        );
        assert_eq!(
            describe_fault_tolerance(2),
            "a 2-voter cluster cannot tolerate any failures"
        );
        assert_eq!(
            describe_fault_tolerance(5),
            "a 5-voter cluster can tolerate 2 failures"
        );
    }
}
