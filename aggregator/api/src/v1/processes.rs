//! `/api/v1/alerts/{id}/process-tree`: which process started the one that caused an alert, and what else it started.

use std::collections::BTreeMap;

use actix_web::web;
use tiercel_alert::ProcessSummary;
use tiercel_history::{Filter, HistoryAlert, ProcessFilter, Query};
use tiercel_rest as rest;
use tiercel_state::{UnixMillis, rfc3339};

use crate::auth::Sender;
use crate::resources::alerts::specific;
use crate::resources::{alerts, search};
use crate::{Api, ApiError};

/// Related alerts are searched this long before and after the alert. An attack that lasts longer continues in the trees of
/// its later alerts.
const WINDOW_MS: u64 = 3_600_000;

/// Limit for related alerts. A tree with more of them cannot be read.
const RELATED_MAX: usize = 500;

/// Returns the process tree of an alert.
pub(crate) async fn tree(
    api: web::Data<Api>,
    principal: Sender,
    id: web::Path<String>,
) -> Result<web::Json<rest::ProcessTree>, ApiError> {
    let alert = alerts::by_id(&api, &principal, &id).await?;
    if alert.processes.is_empty() {
        return Ok(web::Json(rest::ProcessTree { complete: true, ..rest::ProcessTree::default() }));
    }
    let query = Query {
        filter: Filter {
            processes: Some(ProcessFilter {
                sender: alert.sender.clone(),
                processes: specific(&alert.processes).to_vec(),
            }),
            ..principal.filter()?
        },
        since: Some(UnixMillis(alert.cursor.received_at.0.saturating_sub(WINDOW_MS))),
        until: Some(alert.cursor.received_at.plus_ms(WINDOW_MS)),
        limit: RELATED_MAX,
        ..Query::default()
    };
    let page = search::run(&api, query, |history, query| history.query(query)).await?;
    Ok(web::Json(build(&alert, &page.alerts, page.next_cursor.is_none() && page.missing.is_none())))
}

/// Builds the tree from an alert and the related ones, the newest first.
fn build(alert: &HistoryAlert, related: &[HistoryAlert], complete: bool) -> rest::ProcessTree {
    let mut tree = Tree::default();
    tree.add(alert);
    let others = related.iter().rev().filter(|other| other.alert_id != alert.alert_id);
    others.for_each(|other| tree.add(other));
    let (processes, alerted) = tree.depth_first(&alert.processes[0]);
    rest::ProcessTree { processes, alerted, complete }
}

#[derive(Debug, Default)]
struct Tree<'a> {
    nodes: Vec<Node<'a>>,
    by_pid: BTreeMap<u32, Vec<usize>>,
}

#[derive(Debug)]
struct Node<'a> {
    process: &'a ProcessSummary,
    parent: Option<usize>,
    children: Vec<usize>,
    alerts: Vec<rest::ProcessAlert>,
}

impl<'a> Tree<'a> {
    /// Adds an alert and its processes. The first one determines the top of the tree. Known processes keep their parent, so
    /// contradictory data cannot create a cycle.
    fn add(&mut self, alert: &'a HistoryAlert) {
        let mut current = None;
        for process in alert.processes.iter().rev() {
            current = match self.find(process) {
                Some(known) => Some(known),
                None if current.is_some() || self.nodes.is_empty() => Some(self.insert(process, current)),
                None => None,
            };
        }
        let Some(node) = current.map(|index| &mut self.nodes[index]) else { return };
        match node.alerts.iter_mut().find(|known| known.rule == alert.rule) {
            Some(known) => known.count += 1,
            None => node.alerts.push(rest::ProcessAlert {
                id: alert.alert_id.to_string(),
                rule: alert.rule.clone(),
                priority: alert.priority.name().to_owned(),
                count: 1,
            }),
        }
    }

    fn find(&self, process: &ProcessSummary) -> Option<usize> {
        let same_pid = self.by_pid.get(&process.pid)?;
        same_pid.iter().copied().find(|index| self.nodes[*index].process.is_same(process))
    }

    fn insert(&mut self, process: &'a ProcessSummary, parent: Option<usize>) -> usize {
        let index = self.nodes.len();
        self.nodes.push(Node { process, parent, children: Vec::new(), alerts: Vec::new() });
        self.by_pid.entry(process.pid).or_default().push(index);
        if let Some(parent) = parent {
            self.nodes[parent].children.push(index);
        }
        index
    }

    /// Returns the processes in the order of the response, and the index of the alerted one.
    fn depth_first(mut self, alerted: &ProcessSummary) -> (Vec<rest::Process>, Option<usize>) {
        let alerted = self.find(alerted);
        let mut processes = Vec::with_capacity(self.nodes.len());
        let mut position = vec![0; self.nodes.len()];
        // Only the first process has no parent.
        let mut pending = vec![0];
        while let Some(index) = pending.pop() {
            position[index] = processes.len();
            let mut children = std::mem::take(&mut self.nodes[index].children);
            children.sort_by_key(|child| std::cmp::Reverse(self.nodes[*child].process.started_at));
            pending.append(&mut children);
            let Node { process, parent, alerts, .. } = &mut self.nodes[index];
            processes.push(rest::Process {
                pid: process.pid,
                started: started(process),
                parent: parent.map(|parent| position[parent]),
                exe: process.exe_path.to_string(),
                command: process.command_line.to_string(),
                user: process.user.to_string(),
                alerts: std::mem::take(alerts),
            });
        }
        (processes, alerted.map(|index| position[index]))
    }
}

fn started(process: &ProcessSummary) -> Option<String> {
    let is_known = process.started_at.0 > 0;
    is_known.then(|| rfc3339(UnixMillis(process.started_at.0 / 1_000_000)))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use tiercel_alert::{Fingerprint, Priority, Timestamp};
    use tiercel_history::{Cursor, Position};
    use tiercel_state::{AlertOutcome, Sender};

    use super::*;
    use crate::testing;

    /// Builds the tree of the first alert. Each line is an alert: its rule, and its processes as PID or `PID.START`.
    #[track_caller]
    fn check(script: &str, expected: Expect) {
        let alerts: Vec<_> = (1..).zip(script.trim().lines()).map(|(number, line)| alert(number, line)).collect();
        let related: Vec<_> = alerts.iter().rev().cloned().collect();
        let rest::ProcessTree { processes, alerted, .. } = build(&alerts[0], &related, true);
        let mut depths: Vec<usize> = Vec::new();
        let mut text = String::new();
        for (index, process) in processes.iter().enumerate() {
            depths.push(process.parent.map_or(0, |parent| depths[parent] + 1));
            let mark = if alerted == Some(index) { " <" } else { "" };
            let alerts: String = process.alerts.iter().map(|it| format!(" {}x{}", it.rule, it.count)).collect();
            text.push_str(&format!("{}{}{alerts}{mark}\n", "  ".repeat(depths[index]), process.command));
        }
        expected.assert_eq(&text);
    }

    fn alert(number: u64, line: &str) -> HistoryAlert {
        let mut words = line.split_whitespace();
        let rule = words.next().unwrap().to_owned();
        let processes = words.map(|word| {
            let (pid, start) = word.split_once('.').unwrap_or((word, word));
            ProcessSummary {
                tree: None,
                pid: pid.parse().unwrap(),
                started_at: Timestamp(start.parse::<u64>().unwrap() * 2_000_000_000),
                exe_path: "/bin/x".into(),
                command_line: word.into(),
                user: "root".into(),
            }
        });
        HistoryAlert {
            alert_id: testing::alert_id(number),
            cursor: Cursor { received_at: UnixMillis(number), position: Position { log_index: number, offset: 0 } },
            fingerprint: Fingerprint(0),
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
            "#]],
        );
    }

    #[test]
    fn services_are_not_specific() {
        let check = |line: &str, expected: usize| {
            assert_eq!(specific(&alert(1, line).processes).len(), expected, "{line}");
        };
        check("a 50 30 20 1", 2);
        check("a 20 1", 1);
        check("a 1", 1);
        check("a 50 40 30", 3);
    }
}
