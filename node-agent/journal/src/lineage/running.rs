//! Divides the process table into tracked processes, other new ones, and the rest.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use rustc_hash::FxHashMap;
use tiercel_detection::event::{CodeSource, Origin, Process};
use tiercel_proto::v1::{Assessment, JournalEntry, Relation};

use super::evidence::EXEC_DELAY_MICROS;
use super::{Attribution, Tracer};
use crate::entry::micros;
use crate::facts::{facts, process_id, role};
use crate::observation::{Action, Observation};
use crate::root::runs_same_program;

/// The running processes that are, or may be, involved in an incident.
#[derive(Debug, Clone, Default)]
pub struct Lineage {
    /// The tracked processes and the entry point ([`Relation::Server`]), oldest first.
    pub members: Vec<Member>,
    /// Every other process that is new or has strong evidence against it, most suspicious first.
    pub others: Vec<OtherProcess>,
    /// Why processes or effects may be missing.
    pub gaps: Vec<String>,
    /// The short IDs of the containers in which alerts were raised.
    pub alerted_containers: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Member {
    pub process: Arc<Process>,
    pub relation: Relation,
    pub alerted: bool,
}

#[derive(Debug, Clone)]
pub struct OtherProcess {
    pub process: Arc<Process>,
    /// [`Relation::Inferred`] if the evidence is strong.
    pub relation: Relation,
    /// Empty if the process is merely new.
    pub evidence: String,
    /// Whether it's another instance of what its service was running before the attack.
    pub is_routine: bool,
    /// Whether the node's own records place it within the attack's time. Only then can it be killed.
    pub is_confirmed: bool,
    suspicion: u8,
}

/// A process that isn't tracked.
struct Outsider<'a> {
    process: &'a Arc<Process>,
    entry: JournalEntry,
    attribution: Attribution,
    is_fork: bool,
}

impl Tracer {
    /// Returns the lineage's processes in `table`. This can be repeated with newer tables.
    pub fn lineage(&mut self, table: &[Arc<Process>]) -> Lineage {
        let by_pid = FxHashMap::from_iter(table.iter().map(|process| (process.pid, &**process)));
        let mut oldest_first = Vec::from_iter(table);
        oldest_first.sort_by_key(|process| (process.key.started_boot_ns, process.fork_chain.len()));

        let mut members = Vec::new();
        let mut outsiders = Vec::new();
        for process in oldest_first {
            let action = last_action(process, by_pid.get(&process.parent_pid).copied());
            let is_fork = matches!(action, Action::Fork);
            let entry = self.describe(process, action);
            let link = self.find_link(&entry);
            if let Some(link) = &link {
                self.remember(&entry, link);
            }

            let attribution = self.attribute(&entry, link.as_ref());
            let is_server = self.servers.contains(&facts(&entry).process);
            if attribution.is_tracked() || is_server {
                self.reach.extend(&entry);
                members.push(Member {
                    process: Arc::clone(process),
                    relation: if attribution.is_tracked() {
                        attribution.relation
                    } else {
                        Relation::Server
                    },
                    alerted: self.has_alerted(&entry),
                });
            }
            // Kernel threads have no executable.
            if !attribution.is_tracked()
                && !(process.exe_path.is_empty() && process.parent_pid == 2)
            {
                outsiders.push(Outsider {
                    process,
                    entry,
                    attribution,
                    is_fork,
                });
            }
        }

        // If no login was found, a gap at any plausible time could be why.
        let since = match self.began_micros {
            u64::MAX => self.roots.since_unix_micros,
            began => began,
        };
        Lineage {
            members,
            others: self.sort_others(outsiders),
            gaps: self.gaps.after(since),
            alerted_containers: self.alerted_containers.iter().cloned().collect(),
        }
    }

    /// Returns an assessment without its processes. This looks up each changed file.
    pub fn effects(&self, table: &[Arc<Process>], deadline: Instant) -> Assessment {
        Assessment {
            effects: self
                .effects
                .list(table, self.roots.since_unix_micros, deadline),
            connections: self.logins.outgoing.clone(),
            found_logins: self.logins.found.clone(),
            ..Assessment::default()
        }
    }

    /// Returns whether a kill should include an untracked process by default: it runs a file that
    /// the attack created, and belongs neither to a login nor to an older service.
    pub fn should_check(&self, other: &OtherProcess) -> bool {
        let process = &other.process;
        let is_unowned = match process.origin.as_deref() {
            Some(Origin::Job { .. }) => true,
            _ if process.container.is_some() => false,
            Some(Origin::Service { .. }) => self.effects.files.is_new_unit(&process.cgroup),
            Some(_) | None => false,
        };
        other.is_confirmed && is_unowned && self.effects.files.runs_created_file(process)
    }

    fn sort_others(&self, outsiders: Vec<Outsider<'_>>) -> Vec<OtherProcess> {
        let mut older_programs = HashSet::new();
        let mut older_commands = HashSet::new();
        for Outsider {
            process,
            attribution,
            is_fork,
            ..
        } in &outsiders
        {
            // What the attacked server ran before the first alert may have been the intruder's.
            let is_servers_command = self.attacked_cgroups.contains(&*process.cgroup)
                && attribution.relation != Relation::Server
                && !is_fork;
            if self.last_exec_micros(process) < self.began_micros && !is_servers_command {
                older_programs.insert(program(process));
                older_commands.insert((program(process), &process.arguments));
            }
        }

        let mut others = Vec::new();
        for outsider in outsiders.iter().filter(|outsider| self.is_listed(outsider)) {
            let Outsider {
                process,
                attribution,
                ..
            } = outsider;
            let (suspicion, evidence) = self.weigh(outsider);

            // A worker can change its title, so it's compared without its arguments.
            let is_repeat = older_commands.contains(&(program(process), &process.arguments))
                || (outsider.is_fork && older_programs.contains(&program(process)));
            let is_suspect = matches!(attribution.relation, Relation::Inferred | Relation::Server);
            let earliest = self.confirmed_micros.map(|time| self.widen(time));
            others.push(OtherProcess {
                process: Arc::clone(process),
                relation: attribution.relation,
                evidence: evidence.join("; "),
                is_routine: is_repeat && !is_suspect && !runs_passed_code(process),
                is_confirmed: is_suspect
                    || self.attacked_cgroups.contains(&*process.cgroup)
                    || earliest.is_some_and(|time| self.last_exec_micros(process) >= time),
                suspicion,
            });
        }
        others.sort_by_key(|other| (other.is_routine, Reverse(other.suspicion)));
        others
    }

    fn is_listed(&self, outsider: &Outsider<'_>) -> bool {
        let Outsider {
            process,
            entry,
            attribution,
            ..
        } = outsider;
        let last_exec = self.last_exec_micros(process);
        match attribution.relation {
            Relation::Inferred => true,
            Relation::Server if self.has_alerted(entry) => true,
            // It's still the server, unless it has become another program since the first alert.
            Relation::Server => {
                let late_exec = self.evidence.late_exec_micros(facts(entry).process);
                late_exec.is_some_and(|time| time > self.roots.since_unix_micros)
            }
            // An intruder can use a service quietly for a long time before the first alert.
            _ if is_detached(process)
                && process.virtual_pid != 1
                && self.may_act_for_intruder(entry) =>
            {
                true
            }
            Relation::Unrelated
            | Relation::SessionStartup
            | Relation::Descendant
            | Relation::Runtime
            | Relation::Probe => {
                last_exec >= self.widen(self.began_micros) && self.reach.contains(entry)
            }
        }
    }

    fn has_alerted(&self, entry: &JournalEntry) -> bool {
        self.alerted_indices(entry).next().is_some()
    }

    /// Returns the earliest start time of a process that counts as new.
    pub(super) fn widen(&self, began_micros: u64) -> u64 {
        began_micros.saturating_sub(self.lookback_micros() + EXEC_DELAY_MICROS)
    }

    fn last_exec_micros(&self, process: &Process) -> u64 {
        let late_exec = self.evidence.late_exec_micros(process_id(process.key));
        late_exec.unwrap_or(micros(process.started_at))
    }

    /// Returns how suspicious a process is, and the evidence. Strong evidence outweighs all the rest.
    fn weigh(&self, outsider: &Outsider<'_>) -> (u8, Vec<String>) {
        let Outsider {
            process,
            entry,
            attribution,
            ..
        } = outsider;
        let strong = attribution.evidence.as_deref();
        let is_server = attribution.relation == Relation::Server;
        let has_alerted = self.has_alerted(entry);
        let signs = [
            (strong.is_some(), 16, strong.unwrap_or_default()),
            (
                is_server && has_alerted,
                8,
                "it is the server, and raised an alert",
            ),
            (
                is_server && !has_alerted,
                8,
                "it was the server, but has run another program",
            ),
            (
                self.evidence.follows_request(entry),
                2,
                "it started right after the attack used a local service",
            ),
            (
                self.evidence.shares_account(entry),
                1,
                "it has the attack's account",
            ),
            (
                self.attacked_cgroups.contains(&*process.cgroup),
                1,
                "it runs in the attacked service",
            ),
            (runs_passed_code(process) || !process.is_installed, 3, ""),
            (is_detached(process), 2, ""),
        ];

        let present = signs.into_iter().filter(|(is_present, ..)| *is_present);
        let described = present.clone().filter(|(.., text)| !text.is_empty());
        (
            present.map(|(_, weight, _)| weight).sum(),
            described.map(|(.., text)| text.to_owned()).collect(),
        )
    }

    /// Returns the entry that the journal would have for a running process.
    pub(super) fn describe(&mut self, process: &Arc<Process>, action: Action) -> JournalEntry {
        self.builder.build(&Observation {
            time: process.started_at,
            process: Arc::clone(process),
            action,
        })
    }
}

fn program(process: &Process) -> (&str, &str, Option<&str>) {
    (
        &process.cgroup,
        &process.exe_path,
        process.script.as_deref(),
    )
}

fn runs_passed_code(process: &Process) -> bool {
    process.is_shell()
        || matches!(
            process.code_source(),
            Some(CodeSource::Inline | CodeSource::Stdin)
        )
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
