//! Builds a process tree from the process ancestry in alerts.

use std::cmp::Reverse;
use std::collections::HashMap;

use tiercel_alert::{Alert, ProcessSummary};
use tiercel_history::HistoryAlert;
use tiercel_investigation::describe::alert_container;
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use crate::resources::to_rest;

/// Merges the processes of the `primary` and `related` alerts into a tree, which may have multiple
/// roots. Returns the processes in depth-first order, along with the position of the `primary`
/// alert's process in that list.
pub(crate) fn build<'a>(
    primary: &'a HistoryAlert,
    related: impl Iterator<Item = &'a HistoryAlert>,
) -> (Vec<rest::Process>, Option<usize>) {
    let mut tree = Tree::default();
    let node = tree.add(primary);
    for alert in related.filter(|alert| alert.cursor != primary.cursor) {
        tree.add(alert);
    }

    tree.bridge_gaps();
    let (processes, positions) = tree.depth_first();
    (processes, node.map(|node| positions[node]))
}

#[derive(Debug, Default)]
struct Tree<'a> {
    nodes: Vec<Node<'a>>,
    /// Node indexes by sender and PID. PID reuse can produce multiple entries.
    by_pid: HashMap<(&'a str, u32), Vec<usize>>,
}

#[derive(Debug)]
struct Node<'a> {
    process: &'a ProcessSummary,
    /// The first alert that mentioned this process.
    alert: &'a HistoryAlert,
    parent: Option<usize>,
    /// Whether there may be unknown ancestors between this process and `parent`.
    is_indirect: bool,
    alerts: Vec<rest::ProcessAlert>,
    container: Option<rest::Container>,
}

impl<'a> Tree<'a> {
    /// Adds an alert and its process ancestry. Returns the node for the process that triggered the
    /// alert.
    fn add(&mut self, alert: &'a HistoryAlert) -> Option<usize> {
        let mut parent = None;
        for process in alert.processes.iter().rev() {
            let node = self.find_or_insert(alert, process);
            self.try_set_parent(node, parent);
            parent = Some(node);
        }

        let Node {
            alerts, container, ..
        } = &mut self.nodes[parent?];
        if alerts.is_empty()
            && let Ok(parsed) = Alert::from_falco_json(&alert.alert_json)
        {
            *container = alert_container(&parsed);
        }
        match alerts
            .iter_mut()
            .find(|existing| existing.rule == alert.rule)
        {
            Some(existing) => existing.count += 1,
            None => alerts.push(rest::ProcessAlert {
                id: alert.alert_id.to_string(),
                rule: alert.rule.clone(),
                priority: to_rest::priority(alert.priority),
                count: 1,
            }),
        }
        parent
    }

    fn find_or_insert(&mut self, alert: &'a HistoryAlert, process: &'a ProcessSummary) -> usize {
        let same_pid = self
            .by_pid
            .entry((&alert.sender.name, process.pid))
            .or_default();
        let existing = same_pid
            .iter()
            .copied()
            .find(|node| self.nodes[*node].process.is_same_process(process));
        if let Some(node) = existing {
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
            container: None,
        });
        node
    }

    /// Sets a node's parent, unless it already has one or inconsistent data would create a cycle.
    /// Returns whether the parent was set.
    fn try_set_parent(&mut self, node: usize, parent: Option<usize>) -> bool {
        let mut ancestors = std::iter::successors(parent, |ancestor| self.nodes[*ancestor].parent);
        let can_set_parent = parent.is_some()
            && self.nodes[node].parent.is_none()
            && ancestors.all(|ancestor| ancestor != node);
        if can_set_parent {
            self.nodes[node].parent = parent;
        }
        can_set_parent
    }

    /// Attaches each process with an unknown parent to the root of its process tree (`proc.tree`),
    /// if that root appears in another alert.
    fn bridge_gaps(&mut self) {
        for node in 0..self.nodes.len() {
            let Node { alert, process, .. } = self.nodes[node];

            // `proc.tree` starts with the root's PID.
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
            let root = same_pid
                .copied()
                .find(|other| self.nodes[*other].process.started_at <= process.started_at);
            self.nodes[node].is_indirect = self.try_set_parent(node, root);
        }
    }

    /// Returns the processes in depth-first order, along with each node's position in that order.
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

        // Roots are stored under `None`. Parents are visited first, so their positions are known by
        // the time their children need them.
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
                container,
            } = &mut self.nodes[index];

            // A start time of 0 means unknown.
            let started_at_ns = process.started_at.0;
            processes.push(rest::Process {
                pid: process.pid,
                started: (started_at_ns > 0)
                    .then(|| rfc3339(UnixMillis(started_at_ns / 1_000_000))),
                parent: parent.map(|parent| positions[parent]),
                indirect: *is_indirect,
                agent: alert.sender.name.to_string(),
                container: container.take(),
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
    use tiercel_history::{Cursor, LogPosition};
    use tiercel_state::{AlertOutcome, Sender};

    use super::*;
    use crate::resources::alerts::strip_shared_ancestors;
    use crate::testing;

    /// Builds a process tree from `script` and compares its rendering with `expected`. The script
    /// has one alert per line, and the first alert is the primary one.
    #[track_caller]
    fn check(script: &str, expected: Expect) {
        let alerts: Vec<_> = (1..)
            .zip(script.trim().lines())
            .map(|(number, line)| alert(number, line))
            .collect();
        let (processes, primary_position) = build(&alerts[0], alerts.iter());

        // `RULExCOUNT` shows a process's alerts, `<` marks the first alert's process, and `…` marks
        // an indirect child.
        let mut depths: Vec<usize> = Vec::new();
        let mut text = String::new();
        for (index, process) in processes.iter().enumerate() {
            depths.push(process.parent.map_or(0, |parent| depths[parent] + 1));
            let marker = if primary_position == Some(index) {
                " <"
            } else {
                ""
            };
            let alerts: String = process
                .alerts
                .iter()
                .map(|alert| format!(" {}x{}", alert.rule, alert.count))
                .collect();
            let gap = if process.indirect { "… " } else { "" };
            text.push_str(&format!(
                "{}{gap}{}{alerts}{marker}\n",
                "  ".repeat(depths[index]),
                process.command
            ));
        }
        expected.assert_eq(&text);
    }

    /// Parses a line in the format `RULE[@ROOT_PID] PID[.START]...`, which lists the alert's
    /// process followed by its ancestors.
    fn alert(number: u64, line: &str) -> HistoryAlert {
        let mut words = line.split_whitespace();
        let (rule, tree) = words
            .next()
            .map(|word| word.split_once('@').unwrap_or((word, "")))
            .unwrap();
        let rule = rule.to_owned();

        // START defaults to the PID and is in two-second units, because start times within one
        // second of each other compare equal. Only the tree ID's leading PID matters; the 7 is
        // arbitrary.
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
                position: LogPosition {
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
    fn includes_ancestors_and_their_descendants() {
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
    fn attaches_truncated_ancestry_to_tree_root() {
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
    fn distinguishes_reused_pids() {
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
    fn inconsistent_ancestry_does_not_create_cycle() {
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
    fn strips_init_and_service() {
        let check = |line: &str, expected: usize| {
            assert_eq!(
                strip_shared_ancestors(&alert(1, line).processes).len(),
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
