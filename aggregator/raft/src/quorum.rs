//! Quorum calculations for membership changes.

use crate::protocol::types::NodeId;
use std::collections::BTreeSet;

/// Returns how many of these voters form a quorum.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns why the voters after a change would have no quorum, or `None` if they would have one.
pub(crate) fn objection(voters: &BTreeSet<NodeId>, alive: &BTreeSet<NodeId>) -> Option<String> {
    let answering = voters.intersection(alive).count();
    let needed = majority(voters.len());
    let unreachable: Vec<String> = voters.difference(alive).map(ToString::to_string).collect();
    (answering < needed).then(|| {
        format!(
            "the change would need a quorum of {} of {} voters, but only {answering} respond (not responding: {})",
            needed,
            voters.len(),
            unreachable.join(", ")
        )
    })
}

/// Describes how many failures a number of voters tolerates, as a message for the operator.
pub(crate) fn strength(voters: usize) -> String {
    match voters - majority(voters).min(voters) {
        0 => format!("{voters} voters tolerate no failure"),
        1 => format!("{voters} voters tolerate one failure"),
        spare => format!("{voters} voters tolerate {spare} failures"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_must_leave_a_reachable_quorum() {
        assert_eq!([1, 2, 3, 4, 5].map(majority), [1, 2, 2, 3, 3]);
        assert_eq!(objection(&[1, 2, 3].into(), &[1, 2].into()), None);
        let reason = objection(&[1, 2].into(), &[1, 3].into()).unwrap();
        assert_eq!(
            reason,
            "the change would need a quorum of 2 of 2 voters, but only 1 respond (not responding: 2)"
        );
        assert_eq!(strength(2), "2 voters tolerate no failure");
        assert_eq!(strength(5), "5 voters tolerate 2 failures");
    }
}
