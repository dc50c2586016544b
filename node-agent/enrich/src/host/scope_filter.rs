//! Restricts a snapshot to the capture scope.

use std::collections::{BTreeMap, BTreeSet};

use super::{ScannedProcess, Snapshot};

impl Snapshot {
    /// Keeps only in-scope processes, their descendants and their ancestors. Ancestors are needed
    /// because they appear in alerts. Processes that enter the scope later are looked up on their
    /// first event.
    pub fn retain_scope(&mut self, in_scope: impl Fn(&ScannedProcess) -> bool) {
        let parents: BTreeMap<u32, u32> = self
            .processes
            .iter()
            .map(|process| (process.pid, process.parent_pid))
            .collect();
        let selected: BTreeSet<u32> = self
            .processes
            .iter()
            .filter(|process| in_scope(process))
            .map(|process| process.pid)
            .collect();

        let descendants = parents
            .keys()
            .copied()
            .filter(|pid| ancestry(&parents, *pid).any(|pid| selected.contains(&pid)));
        let ancestors = selected.iter().flat_map(|pid| ancestry(&parents, *pid));
        let kept: BTreeSet<u32> = descendants.chain(ancestors).collect();
        self.processes.retain(|process| kept.contains(&process.pid));
    }
}

/// Iterates over `pid` and its ancestors. Terminates even if `parents` contains a cycle.
fn ancestry(parents: &BTreeMap<u32, u32>, pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(pid), |pid| {
        let parent = *parents.get(pid)?;
        parents.contains_key(&parent).then_some(parent)
    })
    .take(parents.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(selected: u32, expected: &[u32]) {
        let process = |(pid, parent_pid)| ScannedProcess {
            pid,
            parent_pid,
            ..ScannedProcess::default()
        };
        let processes = [(1, 0), (2, 1), (3, 2), (4, 3), (5, 4), (6, 2), (7, 1)]
            .map(process)
            .into();
        let mut snapshot = Snapshot {
            processes,
            ..Snapshot::default()
        };
        snapshot.retain_scope(|process| process.pid == selected);
        assert_eq!(
            snapshot
                .processes
                .iter()
                .map(|process| process.pid)
                .collect::<Vec<_>>(),
            expected
        );
    }

    #[test]
    fn ancestors_and_descendants_are_retained() {
        check(3, &[1, 2, 3, 4, 5]);
        check(7, &[1, 7]);
        check(9, &[]);
    }
}
