//! Selects a target's processes, once for the request and again for each round of a kill or pause.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_journal::{Lineage, Tracer};
use tiercel_alert::{Redactor, SharedSession};
use tiercel_detection::event::{INIT_PID, LINEAGE_DEPTH_MAX, Origin, Process, ProcessKey};
use tiercel_proto::v1::{LineageRoots, Relation};

use super::config::Protect;
use super::messages::Selection;
use super::responder::protection;
use super::targets::{Extent, identity, is_shared_session, is_within, member};

/// The agent's knowledge of processes. Both methods may block, and return `None` if the agent is
/// too busy.
pub trait ProcessSource: Send + Sync {
    fn table(&self, deadline: Instant) -> Option<Vec<Arc<Process>>>;
    fn load_tracer(&self, roots: &LineageRoots, deadline: Instant) -> Option<Tracer>;
}

#[derive(Debug)]
pub(super) struct Selector {
    extent: Extent,
    tracer: Option<Tracer>,
    /// For a policy, the lineage to load once the action has started. The detection thread can't
    /// wait for the journal.
    unloaded_roots: Option<LineageRoots>,
    /// Includes exited members, whose descendants still belong to the target.
    past_members: BTreeSet<ProcessKey>,
    /// The cgroups of the members that init started as services.
    units: BTreeSet<String>,
    /// Caveats about the jobs and units that started members.
    launchers: BTreeSet<String>,
    created_boot_ns: u64,
}

impl Selector {
    pub(super) fn for_user(extent: Extent, tracer: Tracer) -> Self {
        Self {
            tracer: Some(tracer),
            ..Self::for_policy(extent, None)
        }
    }

    pub(super) fn for_policy(extent: Extent, roots: Option<LineageRoots>) -> Self {
        Self {
            extent,
            tracer: None,
            unloaded_roots: roots,
            past_members: BTreeSet::new(),
            units: BTreeSet::new(),
            launchers: BTreeSet::new(),
            created_boot_ns: boot_ns(),
        }
    }

    /// Returns `None` if the lineage is needed but unavailable.
    pub(super) fn load_lineage(
        &mut self,
        source: &dyn ProcessSource,
        deadline: Instant,
    ) -> Option<()> {
        if let Some(roots) = self.unloaded_roots.take() {
            self.tracer = Some(source.load_tracer(&roots, deadline)?);
        }
        Some(())
    }

    pub(super) fn select(
        &mut self,
        table: &[Arc<Process>],
        redactor: Option<&Redactor>,
        protect: &Protect,
    ) -> Selection {
        let lineage = self.tracer.as_mut().map(|tracer| tracer.lineage(table));
        let lineage = lineage.unwrap_or_default();
        let standings = standings(&lineage);

        // Parents must be visited before their children.
        let mut oldest_first = Vec::from_iter(table);
        oldest_first.sort_by_key(|process| (process.key.started_boot_ns, process.key.pid));

        let mut selection = Selection::default();
        let mut member_pids = BTreeSet::new();
        let mut protected = Vec::new();
        for process in oldest_first {
            let standing = standings.get(&process.key).copied();
            let is_included = self.includes(process, standing, &member_pids);
            if is_included && !protected.iter().any(|key| process.fork_chain.contains(key)) {
                selection.members.push(member(process, redactor));
                member_pids.insert(process.pid);
                self.remember(process, table);
                if self.protects_descendants(process, protect) {
                    protected.push(process.key);
                }
                continue;
            }

            selection.bystanders.insert(process.key.pid);
            if is_included || self.leaves_behind(process, standing) {
                selection.excluded.push(member(process, redactor));
            }
        }

        selection.caveats = self.launchers.iter().cloned().collect();
        if self.relies_on_journal() {
            let gaps = lineage.gaps.iter();
            selection
                .caveats
                .extend(gaps.map(|gap| format!("processes may be missing: {gap}")));
        }
        selection
    }

    fn relies_on_journal(&self) -> bool {
        match &self.extent {
            Extent::Single(_) | Extent::Tree(_) | Extent::Cgroup(_) => false,
            Extent::LoginOf(_) | Extent::Login => true,
            Extent::Lineage { previewed, .. } => previewed.is_empty(),
        }
    }

    fn includes(
        &self,
        process: &Process,
        standing: Option<Standing>,
        member_pids: &BTreeSet<i64>,
    ) -> bool {
        let is_observed = standing == Some(Standing::Tracked);
        let is_child = process.parent_pid > 0 && member_pids.contains(&process.parent_pid);
        match &self.extent {
            Extent::Single(key) => process.key == *key,
            Extent::Tree(root) => {
                process.key == root.key || is_child || self.descends(process, root)
            }
            // An incident can span several tmux servers, and a server can have other people's panes.
            Extent::LoginOf(root) if is_shared_session(root) => {
                process.key == root.key
                    || self.descends(process, root)
                    || is_observed && is_same_login(root, process)
            }
            Extent::LoginOf(root) => {
                is_observed || is_same_login(root, process) || self.descends(process, root)
            }
            Extent::Cgroup(cgroup) => is_within(&process.cgroup, cgroup),
            Extent::Login => is_observed,
            Extent::Lineage { previewed, .. } => self.is_chosen(process, standing, previewed),
        }
    }

    /// The cluster can choose only among the processes that the node itself lists.
    fn is_chosen(
        &self,
        process: &Process,
        standing: Option<Standing>,
        previewed: &BTreeMap<ProcessKey, bool>,
    ) -> bool {
        let is_tracked = standing == Some(Standing::Tracked);
        match nearest_choice(process, previewed) {
            // A fork loop soon leaves every known ancestor behind.
            None => {
                is_tracked
                    && (previewed.is_empty() || process.fork_chain.len() >= LINEAGE_DEPTH_MAX)
            }
            Some((_, false)) => false,
            Some((key, true)) if is_tracked || key == process.key => standing.is_some(),
            // An untracked descendant of a tracked process is a service or someone else's window.
            Some((ancestor, true)) => {
                standing.is_some()
                    && previewed
                        .keys()
                        .all(|key| key.started_boot_ns <= process.key.started_boot_ns)
                    && !self
                        .tracer
                        .as_ref()
                        .is_some_and(|tracer| tracer.is_tracked(ancestor))
            }
        }
    }

    /// Returns whether a process descends from a member, even if it was reparented. If a member
    /// started a server such as sshd or cron, that server's logins and jobs don't count.
    fn descends(&self, process: &Process, root: &Process) -> bool {
        let has_other_origin = matches!(
            process.origin.as_deref(),
            Some(Origin::RemoteLogin { .. } | Origin::LocalLogin { .. } | Origin::Job { .. })
        ) && process.origin != root.origin;
        let mut ancestors = process.fork_chain.iter();
        let has_known_ancestor =
            ancestors.any(|key| *key == root.key || self.past_members.contains(key));

        // Between two selections, a fork loop can push every known ancestor out of the fork chain.
        let continues_fork_loop = process.fork_chain.len() >= LINEAGE_DEPTH_MAX
            && process.key.started_boot_ns > root.key.started_boot_ns
            && (&process.cgroup, &process.origin, process.user.id)
                == (&root.cgroup, &root.origin, root.user.id)
            && process.container_entry == root.container_entry;
        has_known_ancestor && !has_other_origin || continues_fork_loop
    }

    fn remember(&mut self, member: &Process, table: &[Arc<Process>]) {
        if matches!(self.extent, Extent::Tree(_) | Extent::LoginOf(_)) {
            self.past_members.insert(member.key);
        }

        // An orphan that predates the agent also appears to have been started by init.
        let is_main_process = is_started_as_service(member)
            && !table.iter().any(|other| {
                other.cgroup == member.cgroup
                    && other.key.started_boot_ns < member.key.started_boot_ns
            });
        if is_main_process {
            self.units.insert(member.cgroup.to_string());
        }

        // For a lineage, the assessment lists the job or unit.
        if matches!(self.extent, Extent::Tree(_)) {
            if matches!(member.origin.as_deref(), Some(Origin::Job { .. })) {
                self.launchers
                    .insert("its scheduled job may run again".to_owned());
            } else if is_main_process {
                let unit = member.cgroup.rsplit('/').next().unwrap_or_default();
                self.launchers.insert(format!("systemd may restart {unit}"));
            }
        }
    }

    /// A protected process's descendants, such as a runtime's containers, are spared along with it.
    /// The exception is a login's lineage, because that login started the runtime itself.
    fn protects_descendants(&self, member: &Process, protect: &Protect) -> bool {
        !matches!(
            self.extent,
            Extent::Cgroup(_) | Extent::Lineage { is_login: true, .. }
        ) && protection::for_program(&identity(member, None), None, protect).is_some()
    }

    /// Returns whether a process outside the target may carry on the target's activity.
    fn leaves_behind(&self, process: &Process, standing: Option<Standing>) -> bool {
        let is_new = process.key.started_boot_ns > self.created_boot_ns;
        match &self.extent {
            Extent::Single(_) | Extent::Cgroup(_) => false,
            _ if is_new
                && is_started_as_service(process)
                && self.units.contains(&*process.cgroup) =>
            {
                true
            }
            // Policies skip this, because a command that runs twice is simply two alerts to them.
            Extent::Tree(root) => {
                is_new
                    && self.tracer.is_some()
                    && (process.parent_pid, &process.command_line)
                        == (root.parent_pid, &root.command_line)
            }
            Extent::LoginOf(root) if is_same_login(root, process) => true,
            Extent::Lineage { previewed, .. }
                if let Some((key, is_checked)) = nearest_choice(process, previewed) =>
            {
                is_checked && key == process.key
            }
            Extent::Lineage { .. } if standing == Some(Standing::Tracked) => true,
            Extent::LoginOf(_) | Extent::Login | Extent::Lineage { .. } => {
                standing == Some(Standing::Suspect)
            }
        }
    }
}

/// Where a process appears in an assessment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Tracked,
    /// It has strong evidence against it, or is a server that alerted.
    Suspect,
    New,
}

fn standings(lineage: &Lineage) -> BTreeMap<ProcessKey, Standing> {
    let tracked = lineage
        .members
        .iter()
        .filter(|member| member.relation != Relation::Server);
    let others = lineage.others.iter().filter(|other| other.is_confirmed);
    let others = others.map(|other| {
        let is_suspect = matches!(other.relation, Relation::Inferred | Relation::Server);
        let standing = if is_suspect {
            Standing::Suspect
        } else {
            Standing::New
        };
        (other.process.key, standing)
    });
    others
        .chain(tracked.map(|member| (member.process.key, Standing::Tracked)))
        .collect()
}

/// Returns the process or its nearest ancestor that the user saw, and whether they checked it.
fn nearest_choice(
    process: &Process,
    previewed: &BTreeMap<ProcessKey, bool>,
) -> Option<(ProcessKey, bool)> {
    let mut chain = std::iter::once(&process.key).chain(&*process.fork_chain);
    chain.find_map(|key| Some((*key, *previewed.get(key)?)))
}

fn is_started_as_service(process: &Process) -> bool {
    let creator = process.fork_chain.first();
    creator.is_some_and(|creator| creator.pid == INIT_PID) && process.cgroup.ends_with(".service")
}

/// Returns whether two processes belong to the same login. All of a user's connections from one
/// address count as a single login, but each tmux or screen server and each user unit is separate.
fn is_same_login(a: &Process, b: &Process) -> bool {
    if let Some(session) = a.exec_session() {
        return b
            .exec_session()
            .is_some_and(|other| other.name() == session.name());
    }

    let (Some(origin), Some(other)) = (&a.origin, &b.origin) else {
        return false;
    };
    let is_same_user = origin.user().map(|user| user.id) == other.user().map(|user| user.id);
    match (&**origin, &**other) {
        (
            Origin::RemoteLogin { connection, .. },
            Origin::RemoteLogin {
                connection: other, ..
            },
        ) => is_same_user && connection.address == other.address,
        (Origin::LocalLogin { name, .. }, Origin::LocalLogin { name: other, .. }) => {
            is_same_user && name == other
        }
        // Each server allocates its own origin, which its descendants share.
        (Origin::SharedSession { program, .. }, _) => {
            Arc::ptr_eq(origin, other)
                && (*program != SharedSession::UserManager || a.cgroup == b.cgroup)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::{SshConnection, User};

    use super::*;
    use crate::messages::Member;

    fn process(pid: u32, ancestors: &[u32]) -> Process {
        Process {
            fork_chain: ancestors
                .iter()
                .map(|pid| Process::unknown(*pid).key)
                .collect(),
            ..Process::unknown(pid)
        }
    }

    /// Returns the PIDs of the members and of the excluded processes.
    fn select(extent: Extent, table: &[Arc<Process>]) -> String {
        let selection = Selector::for_policy(extent, None).select(table, None, &Protect::default());
        let pids = |list: &[Member]| Vec::from_iter(list.iter().map(|member| member.instance.pid));
        format!(
            "{:?} {:?}",
            pids(&selection.members),
            pids(&selection.excluded)
        )
    }

    #[test]
    fn excludes_processes_started_by_a_runtime() {
        let program = |pid, exe_path: &str, ancestors: &[u32]| {
            Arc::new(Process {
                exe_path: exe_path.into(),
                user: Arc::new(User {
                    id: 0,
                    ..User::default()
                }),
                ..process(pid, ancestors)
            })
        };
        let table = [
            program(2, "/usr/bin/bash", &[]),
            program(3, "/usr/bin/containerd", &[2]),
            program(4, "/coredns", &[3, 2]),
            program(5, "/tmp/containerd", &[2]),
            program(6, "/tmp/miner", &[5, 2]),
        ];
        assert_eq!(
            select(Extent::Tree(Arc::clone(&table[0])), &table),
            "[2, 3, 5, 6] [4]"
        );
    }

    #[test]
    fn kill_covers_checked_processes_and_their_new_descendants() {
        let started = |pid, ancestors: &[u32]| {
            let key = |pid: u32| ProcessKey {
                pid,
                started_boot_ns: pid.into(),
            };
            Process {
                key: key(pid),
                fork_chain: ancestors.iter().copied().map(key).collect(),
                ..Process::unknown(pid)
            }
        };
        let previewed = [(10, true), (11, false), (12, true)]
            .map(|(pid, is_checked)| (started(pid, &[]).key, is_checked));
        let extent = Extent::Lineage {
            is_login: true,
            previewed: previewed.into(),
        };
        let selector = Selector::for_policy(extent, None);

        let (tracked, new) = (Some(Standing::Tracked), Some(Standing::New));
        for (pid, ancestors, standing, expected, reason) in [
            (10, &[][..], tracked, true, "checked"),
            (
                11,
                &[10],
                tracked,
                false,
                "unchecked below a checked parent",
            ),
            (12, &[], new, true, "checked by the user"),
            (12, &[], None, false, "not in the node's own lists"),
            (20, &[12], new, true, "started by a checked process"),
            (
                21,
                &[11, 10],
                tracked,
                false,
                "started by an unchecked process",
            ),
            (22, &[], tracked, false, "logged in after the preview"),
            (9, &[], tracked, false, "tracked only since the preview"),
            (9, &[12], new, false, "already running, but never shown"),
            (9, &[], new, false, "never shown"),
        ] {
            let is_included =
                selector.includes(&started(pid, ancestors), standing, &BTreeSet::new());
            assert_eq!(is_included, expected, "{reason}");
        }
    }

    #[test]
    fn job_or_unit_remains_a_caveat_after_its_process_exits() {
        let job = Origin::Job {
            user: Arc::default(),
            name: "sync".into(),
        };
        let job = Process {
            origin: Some(Arc::new(job)),
            ..process(3, &[2])
        };
        let unit = Process {
            cgroup: "/system.slice/a.service".into(),
            ..process(3, &[INIT_PID])
        };

        for (root, expected) in [
            (job, "its scheduled job may run again"),
            (unit, "systemd may restart a.service"),
        ] {
            let root = Arc::new(root);
            let mut selector = Selector::for_policy(Extent::Tree(Arc::clone(&root)), None);
            selector.select(&[root], None, &Protect::default());
            assert_eq!(
                selector.select(&[], None, &Protect::default()).caveats,
                [expected]
            );
        }
    }

    #[test]
    fn login_includes_its_own_tmux_server_but_no_other() {
        let user = || Arc::new(User::default());
        let login = |pid, address: &str| {
            let connection = Arc::new(SshConnection {
                address: address.into(),
                server: Process::unknown(pid).key,
                socket: None,
            });
            Arc::new(Origin::RemoteLogin {
                user: user(),
                connection,
            })
        };
        let [own_tmux, other_tmux] = [user(), user()].map(|user| {
            Arc::new(Origin::SharedSession {
                user,
                program: SharedSession::Tmux,
            })
        });
        let with_origin = |pid, origin: &Arc<Origin>, ancestors: &[u32]| {
            Arc::new(Process {
                origin: Some(Arc::clone(origin)),
                ..process(pid, ancestors)
            })
        };
        let table = [
            with_origin(2, &login(2, "a"), &[]),
            with_origin(3, &login(3, "a"), &[]),
            with_origin(4, &login(4, "b"), &[]),
            with_origin(5, &own_tmux, &[3]),
            with_origin(6, &own_tmux, &[5, 3]),
            with_origin(7, &other_tmux, &[4]),
        ];

        let login_of = |index: usize| select(Extent::LoginOf(Arc::clone(&table[index])), &table);
        assert_eq!(login_of(0), "[2, 3, 5, 6] []");
        assert_eq!(login_of(4), "[6] [5]");
    }
}
