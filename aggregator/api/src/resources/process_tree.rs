//! Joins the processes of alerts to a tree.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use tiercel_alert::ProcessSummary;
use tiercel_history::HistoryAlert;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use crate::resources::to_rest;

/// Joins the processes of alerts to a tree, which can have several roots. Returns the processes in
/// depth-first order, and for each of the `own` alerts the index of its process.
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
    let own_positions = nodes
        .into_iter()
        .map(|node| Some(positions[node?]))
        .collect();
    (processes, own_positions)
}

#[derive(Debug, Default)]
struct Tree<'a> {
    nodes: Vec<Node<'a>>,
    /// The indexes of the nodes by sender and PID. A PID can be reused by several processes.
    by_pid: HashMap<(&'a str, u32), Vec<usize>>,
}

#[derive(Debug)]
struct Node<'a> {
    process: &'a ProcessSummary,
    /// The first alert that named this process.
    alert: &'a HistoryAlert,
    parent: Option<usize>,
    /// Whether unknown processes may be between this process and its `parent`.
    is_indirect: bool,
    alerts: Vec<rest::ProcessAlert>,
}

impl<'a> Tree<'a> {
    /// Adds an alert and its chain of processes. Returns the node of the alert's own process.
    fn add(&mut self, alert: &'a HistoryAlert) -> Option<usize> {
        let mut parent = None;
        for process in alert.processes.iter().rev() {
            let node = self.find_or_insert(alert, process);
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

    /// Returns the node of a process, and creates the node if the process is new.
    fn find_or_insert(&mut self, alert: &'a HistoryAlert, process: &'a ProcessSummary) -> usize {
        let same_pid = self
            .by_pid
            .entry((&alert.sender.name, process.pid))
            .or_default();
        let known = same_pid
            .iter()
            .copied()
            .find(|node| self.nodes[*node].process.is_same(process));
        if let Some(node) = known {
            return node;
        }

        let node = self.nodes.len();
        same_pid.push(node);
        self.nodes.push(Node {
            process,
            alert,
            parent: None,
            is_indirect: false,
            alerts: Vec::new(),
        });
        node
    }

    /// Sets the parent of a node that has none, unless contradictory data would create a cycle.
    /// Returns whether the parent was set.
    fn adopt(&mut self, node: usize, parent: Option<usize>) -> bool {
        let mut ancestors = std::iter::successors(parent, |ancestor| self.nodes[*ancestor].parent);
        let is_set = parent.is_some()
            && self.nodes[node].parent.is_none()
            && ancestors.all(|ancestor| ancestor != node);
        if is_set {
            self.nodes[node].parent = parent;
        }
        is_set
    }

    /// Attaches each process whose parent is unknown to the first process of its tree
    /// (`proc.tree`), if another alert has named that first process.
    fn bridge_gaps(&mut self) {
        for node in 0..self.nodes.len() {
            let Node { alert, process, .. } = self.nodes[node];

            // `proc.tree` begins with the PID.
            let pid = alert.processes[0].tree.as_deref().and_then(|tree| {
                tree.split(|c: char| !c.is_ascii_digit())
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
                .find(|other| self.nodes[*other].process.started_at <= process.started_at);
            self.nodes[node].is_indirect = self.adopt(node, first);
        }
    }

    /// Returns the processes in depth-first order, and for each node its position in that order.
    fn depth_first(mut self) -> (Vec<rest::Process>, Vec<usize>) {
        let mut children: HashMap<Option<usize>, Vec<usize>> = HashMap::new();
        for (index, node) in self.nodes.iter().enumerate() {
            children.entry(node.parent).or_default().push(index);
        }
        // Siblings are pushed onto the stack youngest first, so that the oldest is visited first.
        for siblings in children.values_mut() {
            siblings.sort_by_key(|child| Reverse((self.nodes[*child].process.started_at, *child)));
        }

        let mut processes = Vec::new();
        let mut positions = vec![0; self.nodes.len()];

        // The roots are the children of `None`. A parent is visited before its children, so its
        // position is known when they need it.
        let mut stack = children.remove(&None).unwrap_or_default();
        while let Some(index) = stack.pop() {
            positions[index] = processes.len();
            stack.extend(children.remove(&Some(index)).into_iter().flatten());

            let Node {
                process,
                alert,
                parent,
                is_indirect,
                alerts,
            } = &mut self.nodes[index];

            // The start time is in nanoseconds, and is 0 if it is unknown.
            let started_at_ns = process.started_at.0;
            processes.push(rest::Process {
                pid: process.pid,
                started: (started_at_ns > 0)
                    .then(|| rfc3339(UnixMillis(started_at_ns / 1_000_000))),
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

    /// Builds the process tree of the first alert in `script`, and compares its drawing with
    /// `expected`. Each line of the script is an alert, such as `shell@1 30 20.5`. That is the rule
    /// `shell` in the tree of PID 1, caused by process 30, whose parent is process 20 with the
    /// start time 5. The tree and the start times are optional.
    #[track_caller]
    fn check(script: &str, expected: Expect) {
        let alerts: Vec<_> = (1..)
            .zip(script.trim().lines())
            .map(|(number, line)| alert(number, line))
            .collect();
        let (processes, process_of_alert) = build(&alerts[..1], alerts.iter());
        let alerted = process_of_alert[0];

        // Each process gets one line, indented by its depth. `RULExCOUNT` stands for its alerts,
        // `<` marks the process of the first alert, and `…` marks an indirect child.
        let mut depths: Vec<usize> = Vec::new();
        let mut text = String::new();
        for (index, process) in processes.iter().enumerate() {
            depths.push(process.parent.map_or(0, |parent| depths[parent] + 1));
            let mark = if alerted == Some(index) { " <" } else { "" };
            let alerts: String = process
                .alerts
                .iter()
                .map(|counted| format!(" {}x{}", counted.rule, counted.count))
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

    /// Creates an alert from a line such as `rule@1 30 20.5`. The first word is the rule,
    /// optionally with `@` and the PID that identifies the process tree. The other words are the
    /// alert's own process and then its ancestors, each as PID or `PID.START`, where START is a
    /// start time.
    fn alert(number: u64, line: &str) -> HistoryAlert {
        let mut words = line.split_whitespace();
        let (rule, tree) = words
            .next()
            .map(|word| word.split_once('@').unwrap_or((word, "")))
            .unwrap();
        let rule = rule.to_owned();

        // Without a START, the PID serves as one. START counts in steps of two seconds, because
        // start times within one second are treated as equal. Only the PID at the beginning of a
        // tree's ID matters; the 7 after it is arbitrary.
        let processes = words.map(|word| {
            let (pid, start) = word.split_once('.').unwrap_or((word, word));
            ProcessSummary {
                tree: (!tree.is_empty()).then(|| format!("{tree}-7").into()),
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
