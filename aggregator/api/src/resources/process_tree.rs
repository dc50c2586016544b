//! Joins the processes of alerts to a tree.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use tiercel_alert::ProcessSummary;
use tiercel_history::HistoryAlert;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use crate::resources::to_rest;

/// Returns the processes of all alerts in the order of the response, and the index of the process
/// of each of the `own` alerts. There can be several topmost processes.
pub(crate) fn build<'a>(
    own: &'a [HistoryAlert],
    related: impl Iterator<Item = &'a HistoryAlert>,
) -> (Vec<rest::Process>, Vec<Option<usize>>) {
    let mut tree = Tree::default();
    let nodes: Vec<_> = own.iter().map(|alert| tree.add(alert)).collect();
    let known: HashSet<_> = own.iter().map(|alert| alert.cursor).collect();
    for alert in related.filter(|alert| !known.contains(&alert.cursor)) {
        tree.add(alert);
    }
    tree.bridge_gaps();
    let (processes, positions) = tree.depth_first();
    (
        processes,
        nodes
            .into_iter()
            .map(|node| Some(positions[node?]))
            .collect(),
    )
}

#[derive(Debug, Default)]
struct Tree<'a> {
    nodes: Vec<Node<'a>>,
    /// By sender and PID.
    by_pid: HashMap<(&'a str, u32), Vec<usize>>,
}

#[derive(Debug)]
struct Node<'a> {
    process: &'a ProcessSummary,
    /// The alert that has named it first.
    alert: &'a HistoryAlert,
    parent: Option<usize>,
    is_indirect: bool,
    alerts: Vec<rest::ProcessAlert>,
}

impl<'a> Tree<'a> {
    /// Adds an alert and its processes, and returns the node of its own one.
    fn add(&mut self, alert: &'a HistoryAlert) -> Option<usize> {
        let mut parent = None;
        for process in alert.processes.iter().rev() {
            let same_pid = self
                .by_pid
                .entry((&alert.sender.name, process.pid))
                .or_default();
            let node = same_pid
                .iter()
                .copied()
                .find(|it| self.nodes[*it].process.is_same(process))
                .unwrap_or_else(|| {
                    same_pid.push(self.nodes.len());
                    self.nodes.push(Node {
                        process,
                        alert,
                        parent: None,
                        is_indirect: false,
                        alerts: Vec::new(),
                    });
                    self.nodes.len() - 1
                });
            self.adopt(node, parent);
            parent = Some(node);
        }
        let alerts = &mut self.nodes[parent?].alerts;
        match alerts.iter_mut().find(|known| known.rule == alert.rule) {
            Some(known) => known.count += 1,
            None => alerts.push(rest::ProcessAlert {
                id: alert.alert_id.to_string(),
                rule: alert.rule.clone(),
                priority: to_rest::priority(alert.priority),
                count: 1,
            }),
        }
        parent
    }

    /// Sets the parent of a node without one, unless contradictory data would create a cycle.
    fn adopt(&mut self, node: usize, parent: Option<usize>) -> bool {
        let mut ancestors = std::iter::successors(parent, |it| self.nodes[*it].parent);
        let is_set =
            parent.is_some() && self.nodes[node].parent.is_none() && ancestors.all(|it| it != node);
        if is_set {
            self.nodes[node].parent = parent;
        }
        is_set
    }

    /// Puts processes whose ancestors are unknown below the first process of their tree, if another
    /// alert has named that.
    fn bridge_gaps(&mut self) {
        for node in 0..self.nodes.len() {
            let Node { alert, process, .. } = self.nodes[node];
            // `proc.tree` begins with the PID.
            let pid = alert.processes[0].tree.as_deref().and_then(|tree| {
                tree.split(|it: char| !it.is_ascii_digit())
                    .next()?
                    .parse()
                    .ok()
            });
            let same_pid = pid
                .and_then(|pid| self.by_pid.get(&(&*alert.sender.name, pid)))
                .into_iter()
                .flatten();
            let first = same_pid
                .copied()
                .find(|it| self.nodes[*it].process.started_at <= process.started_at);
            self.nodes[node].is_indirect = self.adopt(node, first);
        }
    }

    /// Also returns the position of each node.
    fn depth_first(mut self) -> (Vec<rest::Process>, Vec<usize>) {
        let mut children: HashMap<Option<usize>, Vec<usize>> = HashMap::new();
        self.nodes
            .iter()
            .enumerate()
            .for_each(|(index, node)| children.entry(node.parent).or_default().push(index));
        children.values_mut().for_each(|it| {
            it.sort_by_key(|child| Reverse((self.nodes[*child].process.started_at, *child)))
        });
        let (mut processes, mut positions) = (Vec::new(), vec![0; self.nodes.len()]);
        let mut pending = children.remove(&None).unwrap_or_default();
        while let Some(index) = pending.pop() {
            positions[index] = processes.len();
            pending.extend(children.remove(&Some(index)).into_iter().flatten());
            let Node {
                process,
                alert,
                parent,
                is_indirect,
                alerts,
            } = &mut self.nodes[index];
            processes.push(rest::Process {
                pid: process.pid,
                started: (process.started_at.0 > 0)
                    .then(|| rfc3339(UnixMillis(process.started_at.0 / 1_000_000))),
                parent: parent.map(|parent| positions[parent]),
                indirect: *is_indirect,
                agent: alert.sender.name.to_string(),
                exe: process.exe_path.to_string(),
                command: process.command_line.to_string(),
                user: process.user.to_string(),
                alerts: std::mem::take(alerts),
            });
        }
        (processes, positions)
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use tiercel_alert::{Fingerprint, Priority, Timestamp};
    use tiercel_history::{Cursor, Position};
    use tiercel_state::{AlertOutcome, Sender};

    use super::*;
    use crate::resources::alerts::specific;
    use crate::testing;

    /// Builds the tree of the first alert. Each line is an alert: its rule, with `@PID` if its tree
    /// is known, and its processes as PID or `PID.START`.
    #[track_caller]
    fn check(script: &str, expected: Expect) {
        let alerts: Vec<_> = (1..)
            .zip(script.trim().lines())
            .map(|(number, line)| alert(number, line))
            .collect();
        let (processes, own) = build(&alerts[..1], alerts.iter());
        let alerted = own[0];
        let mut depths: Vec<usize> = Vec::new();
        let mut text = String::new();
        for (index, process) in processes.iter().enumerate() {
            depths.push(process.parent.map_or(0, |parent| depths[parent] + 1));
            let mark = if alerted == Some(index) { " <" } else { "" };
            let alerts: String = process
                .alerts
                .iter()
                .map(|it| format!(" {}x{}", it.rule, it.count))
                .collect();
            let gap = if process.indirect { "… " } else { "" };
            text.push_str(&format!(
                "{}{gap}{}{alerts}{mark}\n",
                "  ".repeat(depths[index]),
                process.command
            ));
        }
        expected.assert_eq(&text);
    }

    fn alert(number: u64, line: &str) -> HistoryAlert {
        let mut words = line.split_whitespace();
        let (rule, tree) = words
            .next()
            .map(|word| word.split_once('@').unwrap_or((word, "")))
            .unwrap();
        let rule = rule.to_owned();
        let processes = words.map(|word| {
            let (pid, start) = word.split_once('.').unwrap_or((word, word));
            ProcessSummary {
                tree: (!tree.is_empty()).then(|| format!("{tree}-7").into()),
                origin: None,
                pid: pid.parse().unwrap(),
                started_at: Timestamp(start.parse::<u64>().unwrap() * 2_000_000_000),
                exe_path: "/bin/x".into(),
                command_line: word.into(),
                user: "root".into(),
            }
        });
        HistoryAlert {
            alert_id: testing::alert_id(number),
            cursor: Cursor {
                received_at: UnixMillis(number),
                position: Position {
                    log_index: number,
                    offset: 0,
                },
            },
            fingerprint: Fingerprint(0),
            incident: None,
            sender: Sender::cluster(),
            seen: 1,
            outcome: AlertOutcome::NoRoute,
            rule,
            priority: Priority::Notice,
            processes: processes.collect(),
            alert_json: String::new(),
        }
    }

    #[test]
    fn tree_contains_ancestors_and_what_they_started() {
        check(
            "
            shell 50 30 20 1
            read 61 60 50 30 20 1
            shell 50 30 20 1
            mining 55 50 30
            scan 40 30 20 1",
            expect![[r#"
                1
                  20
                    30
                      40 scanx1
                      50 shellx2 <
                        55 miningx1
                        60
                          61 readx1
            "#]],
        );
    }

    #[test]
    fn alert_below_the_known_ancestors_belongs_to_the_first_process_of_its_tree() {
        check(
            "
            deep@30 90 89 88
            shell@30 50 30 20 1
            other@31 70 69",
            expect![[r#"
                1
                  20
                    30
                      50 shellx1
                      … 88
                        89
                          90 deepx1 <
                69
                  70 otherx1
            "#]],
        );
    }

    #[test]
    fn reused_pid_is_another_process() {
        check(
            "
            a 50 20 1
            b 50.80 20 1",
            expect![[r#"
                1
                  20
                    50 ax1 <
                    50.80 bx1
            "#]],
        );
    }

    #[test]
    fn contradictory_processes_create_no_cycle() {
        check(
            "
            a 50 20
            b 20 50
            c 99 98",
            expect![[r#"
                20 bx1
                  50 ax1 <
                98
                  99 cx1
            "#]],
        );
    }

    #[test]
    fn services_are_not_specific() {
        let check = |line: &str, expected: usize| {
            assert_eq!(
                specific(&alert(1, line).processes).len(),
                expected,
                "{line}"
            );
        };
        check("a 50 30 20 1", 2);
        check("a 20 1", 1);
        check("a 1", 1);
        check("a 50 40 30", 3);
    }
}
