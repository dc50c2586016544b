//! Applies a tracer to the process table.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tiercel_detection::event::Process;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, OpenEnd, Relation};

use super::{Link, Tracer};
use crate::facts::{facts, process_id, role};
use crate::observation::{Action, Observation};
use crate::root::{runs_same_program, service};

/// The running processes that are involved in an incident.
#[derive(Debug, Clone, Default)]
pub struct Lineage {
    /// Oldest first. Includes the entry point, as [`Relation::Server`].
    pub members: Vec<Member>,
    pub open_ends: Vec<OpenEnd>,
    /// The short IDs of the containers in which alerts were raised.
    pub alerted_containers: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Member {
    pub process: Arc<Process>,
    pub relation: Relation,
    /// The reason for [`Relation::Handoff`].
    pub handoff: String,
    pub alerted: bool,
}

impl Tracer {
    /// Returns the lineage's processes in `table`. This can be repeated with newer tables.
    pub fn lineage(&mut self, table: &[Arc<Process>]) -> Lineage {
        let by_pid = FxHashMap::from_iter(table.iter().map(|process| (process.pid, &**process)));
        let mut oldest_first = Vec::from_iter(table);
        oldest_first.sort_by_key(|process| (process.key.started_boot_ns, process.fork_chain.len()));

        let mut members = Vec::new();
        let mut outsiders = Vec::new();
        let mut servers: Vec<&Process> = Vec::new();
        let mut strays = Vec::new();
        for process in oldest_first {
            let parent = by_pid.get(&process.parent_pid).copied();
            let entry = self.describe(process, last_action(process, parent));
            let link = self.find_link(&entry);
            if let Some(link) = &link {
                self.remember(&entry, link);
            }

            let JournalEntry {
                pid, command_line, ..
            } = &entry;
            if link == Some(Link::Service) {
                if is_detached(process) || self.nearest_link(&entry) != Some(&Link::Service) {
                    strays.push(format!("PID {pid} is treated as a service, because an init script started it: {command_line}"));
                }
            } else if self.servers.contains(&process_id(process.key)) {
                servers.push(process);
                if link.is_none() && self.replaced_servers.contains(&process_id(process.key)) {
                    strays.push(format!("PID {pid} is treated as the server, but has since executed a program: {command_line}"));
                }
            } else if link.is_none() && self.is_stray(process, &entry, &servers) {
                strays.push(format!(
                    "PID {pid} raised no alert in this incident, but may be part of it: {command_line}"
                ));
            }

            let attribution = self.attribute(&entry, link);
            if !attribution.is_member() && attribution.relation != Relation::Server {
                outsiders.push(self.hide_foreign_command(entry));
                continue;
            }
            members.push(Member {
                process: Arc::clone(process),
                relation: attribution.relation,
                handoff: attribution
                    .handoff
                    .as_deref()
                    .unwrap_or_default()
                    .to_owned(),
                alerted: self.alerted_indices(&entry).next().is_some(),
            });
        }

        let mut open_ends = self.open_ends.clone();
        self.files.report(&outsiders, &mut open_ends);
        self.requests.report(&outsiders, &mut open_ends);
        for description in strays {
            open_ends.add_unfollowed(description);
        }
        self.configuration.report(&mut open_ends);
        Lineage {
            members,
            alerted_containers: self.alerted_containers.iter().cloned().collect(),
            open_ends: open_ends.into_list(self.began_micros),
        }
    }

    /// Open ends quote outsiders, and a container's incident may be read by users who can see only
    /// that container.
    fn hide_foreign_command(&self, mut outsider: JournalEntry) -> JournalEntry {
        let containers = &self.alerted_containers;
        if !containers.is_empty() && !containers.contains(&facts(&outsider).container_id) {
            "(outside the container)".clone_into(&mut outsider.command_line);
        }
        outsider
    }

    /// Returns the entry that the journal would have for a running process.
    pub(super) fn describe(&mut self, process: &Arc<Process>, action: Action) -> JournalEntry {
        self.builder.build(&Observation {
            time: process.started_at,
            process: Arc::clone(process),
            action,
        })
    }

    /// Returns whether a service's process was detached or started during the attack. An intruder
    /// can send a server many commands, and not all of them alert.
    fn is_stray(&self, process: &Process, entry: &JournalEntry, servers: &[&Process]) -> bool {
        let command = process
            .runtime_command()
            .filter(|command| command.process == process.key);
        let is_replaced = command.is_some_and(|command| command.exec_count != process.exec_count);
        let may_be_hijacked_probe = process.is_probe() && (is_replaced || !process.is_installed);

        // runc exits once it has started a probe, which makes the probe look detached.
        if process.is_probe() && command.is_some() && !may_be_hijacked_probe {
            return false;
        }

        let is_new_command = entry.kind() == Kind::Exec
            && (facts(entry).default_relation() == Relation::Unrelated || may_be_hijacked_probe)
            && entry.time_unix_micros >= self.began_micros;
        let has_running_server = service(process).is_some()
            && servers
                .iter()
                .any(|server| service(server) == service(process));
        if has_running_server {
            return is_detached(process) || is_new_command;
        }

        // The server has exited, tmux has changed the origin, or an exec session alerted.
        is_detached(process) && process.virtual_pid != 1 && self.may_act_for_intruder(entry)
    }
}

fn is_detached(process: &Process) -> bool {
    !process.exited_ancestors.is_empty() || process.parent_pid == 1
}

/// A process that was read from `/proc` has no exec count, so it's compared with its parent.
fn last_action(process: &Process, parent: Option<&Process>) -> Action {
    if process.exec_count == 0 && parent.is_some_and(|parent| runs_same_program(process, parent)) {
        return Action::Fork;
    }
    Action::Exec {
        parent: parent.map(role).unwrap_or_default(),
    }
}
