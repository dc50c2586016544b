//! Resolves a response action's target (a process, login or container) to processes and cgroups,
//! using the agent's process table.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_agent_journal::{mask_secrets, process_origin};
use tiercel_alert::Redactor;
use tiercel_detection::event::cgroup::{
    Membership, is_managed_by_user, membership, outermost_unit,
};
use tiercel_detection::event::{Container, Launcher, Origin, Process, ProcessKey};
use tiercel_proto::journal::truncate_with_ellipsis;
use tiercel_proto::response::{Action, Record, Target};
use tiercel_proto::v1::OriginFields;

use super::config::Protect;
use super::messages::{
    ActionScope, ContainerNames, Identity, ProcessInstance, ResponseEntry, Subject, Verdict,
};
use super::responder::protection;

/// The maximum command line length in a target description.
const COMMAND_BYTES_MAX: usize = 120;

/// The length of a pod UID without dashes.
const POD_UID_LENGTH_MIN: usize = 32;

/// The process that a request refers to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Suspect<'a> {
    pub(super) process: &'a Arc<Process>,
    /// The process's ancestors, starting with its parent.
    pub(super) lineage: &'a [Arc<Process>],
    pub(super) redactor: Option<&'a Redactor>,
    pub(super) protect: &'a Protect,
}

/// The reason that an action can't be applied to the requested target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TargetError {
    #[error("this action cannot target a {0}")]
    WrongKind(Target),
    #[error("the process is not in a container")]
    NoContainer,
    #[error("the process is not part of a login")]
    NoLogin,
    #[error("the process has left its container's cgroup; kill the process directly")]
    LeftCgroup,
    #[error("one of the pod's images is in `response.protect.images`")]
    ProtectedPod,
}

impl From<TargetError> for Verdict {
    fn from(error: TargetError) -> Self {
        Self::rejected(error.to_string())
    }
}

/// The processes and cgroups that an action would affect.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) scope: ActionScope,
    /// The target's processes, according to the process table.
    pub(super) members: Vec<Arc<Process>>,
}

/// Returns the targets that make sense for a process.
pub(super) fn applicable_targets(process: &Process) -> impl Iterator<Item = Target> {
    let is_login = process.origin.as_deref().is_some_and(Origin::is_login);
    let all = [
        (Target::Process, true),
        (Target::Login, is_login),
        (Target::Container, process.container.is_some()),
    ];
    all.into_iter()
        .filter_map(|(target, applies)| applies.then_some(target))
}

impl Suspect<'_> {
    /// Adds the origin and target description to a record.
    pub(super) fn entry(self, mut record: Record, target: Target) -> ResponseEntry {
        let origin = process_origin(self.process, self.redactor);
        record.target = self.describe(record.action, target, &origin);
        record.truncate();
        ResponseEntry {
            record,
            origin: origin.fields,
        }
    }

    fn describe(self, action: Action, target: Target, origin: &OriginFields) -> String {
        let process = self.process;
        match (target, &process.container) {
            (Target::Container, Some(container)) => {
                let name = container.name.as_ref().unwrap_or(&container.id);
                let Some((namespace, pod)) = pod_namespace_and_name(container) else {
                    return format!("container {name}");
                };
                if action == Action::Isolate && pod_cgroup(process, container).is_some() {
                    format!("pod {namespace}/{pod}")
                } else {
                    format!("container {name} in pod {namespace}/{pod}")
                }
            }
            (Target::Login, _)
                if applicable_targets(process).any(|candidate| candidate == Target::Login) =>
            {
                let identity = origin.to_alert("").identity("agent", "");
                format!("the {}", identity.origin.describe())
            }
            (Target::Process, _) => {
                format!("process {} ({})", process.key.pid, self.command(process))
            }
            (Target::Login | Target::Container, _) => {
                format!("the {target} of process {}", process.key.pid)
            }
        }
    }

    /// Returns a masked and truncated command line.
    pub(super) fn command(self, process: &Process) -> String {
        let mut command = mask_secrets(&process.command_line, self.redactor);
        truncate_with_ellipsis(&mut command, COMMAND_BYTES_MAX);
        command
    }

    pub(super) fn subject(self) -> Subject {
        // A user can name their own cgroup after a protected container. Processes in that cgroup
        // must not get the container's protection.
        let is_trusted = !is_managed_by_user(&self.process.cgroup);
        let container = self
            .process
            .container
            .as_ref()
            .map(|container| ContainerNames {
                namespace: name_if_trusted(container.pod_namespace.as_deref(), is_trusted),
                image: name_if_trusted(container.image_repository.as_deref(), is_trusted),
            });

        Subject {
            instance: instance(self.process.key),
            identity: Identity {
                is_agent_descendant: self
                    .lineage
                    .iter()
                    .any(|ancestor| ancestor.key.pid == std::process::id()),
                ..identity(self.process)
            },
            parent: self.lineage.first().map(|parent| identity(parent)),
            container,
        }
    }

    /// Selects the processes and cgroups that an action would affect.
    pub(super) fn select(
        self,
        action: Action,
        target: Target,
        table: &[Arc<Process>],
    ) -> Result<Selection, TargetError> {
        if !action.supports_target(target) {
            return Err(TargetError::WrongKind(target));
        }
        match (target, &self.process.container) {
            _ if action == Action::Collect => Ok(self.select_for_evidence()),
            (Target::Process, _) => Ok(self.select_process_tree(table)),
            (Target::Login, _) => self.select_login(table),
            (Target::Container, Some(container)) => self.select_container(action, container, table),
            (Target::Container, None) => Err(TargetError::NoContainer),
        }
    }

    fn select_for_evidence(self) -> Selection {
        let mut ancestors = String::new();
        for process in self.process.summarize(self.lineage) {
            let command = mask_secrets(&process.command_line, self.redactor);
            let fields = [&*process.user, &process.exe_path, &command];
            ancestors += &format!("{} {fields:?}\n", process.pid);
        }

        let script = self.process.script.as_deref().map(str::to_owned);
        Selection {
            scope: ActionScope::Evidence {
                ancestors,
                script,
                effective_uid: self.process.user.id,
            },
            members: vec![Arc::clone(self.process)],
        }
    }

    /// Selects the process and its descendants, including reparented ones such as daemons. If the
    /// process started a server such as sshd or cron, that server's logins and jobs are excluded.
    fn select_process_tree(self, table: &[Arc<Process>]) -> Selection {
        let root = self.process;
        let is_descendant = |other: &&Arc<Process>| {
            let has_other_origin = matches!(
                other.origin.as_deref(),
                Some(Origin::RemoteLogin { .. } | Origin::LocalLogin { .. } | Origin::Job { .. })
            ) && other.origin != root.origin;
            other.fork_chain.contains(&root.key) && !has_other_origin
        };

        let descendants = table.iter().filter(is_descendant);
        let members = self.prune_protected_descendants(
            std::iter::once(root).chain(descendants).cloned().collect(),
        );
        Selection {
            scope: ActionScope::Processes(instances(&members)),
            members,
        }
    }

    fn select_login(self, table: &[Arc<Process>]) -> Result<Selection, TargetError> {
        let origin = self
            .process
            .origin
            .as_deref()
            .filter(|origin| origin.is_login());
        let origin = origin.ok_or(TargetError::NoLogin)?;
        let is_member = |process: &Process| {
            let other = process.origin.as_deref();
            other.is_some_and(|other| is_same_login(origin, other))
        };

        // Only target a whole session cgroup if every process in it belongs to this login or to a
        // shared session such as tmux.
        let is_exclusive = |session: &&str| {
            let mut inside = table
                .iter()
                .filter(|process| is_within(&process.cgroup, session));
            inside.all(|process| {
                is_member(process)
                    || matches!(
                        process.origin.as_deref(),
                        Some(Origin::SharedSession { .. })
                    )
            })
        };
        let login_processes = table
            .iter()
            .filter(|process| is_member(process))
            .chain([self.process]);
        let sessions = BTreeSet::from_iter(
            login_processes.filter_map(|process| session_cgroup(&process.cgroup)),
        );
        let cgroups = Vec::from_iter(sessions.into_iter().filter(is_exclusive).map(str::to_owned));

        let is_inside = |process: &Process| {
            cgroups
                .iter()
                .any(|cgroup| is_within(&process.cgroup, cgroup))
        };

        let members = table
            .iter()
            .filter(|process| is_member(process) || is_inside(process));
        let members = self.prune_protected_descendants(members.cloned().collect());
        let processes = instances(&members);
        Ok(Selection {
            scope: ActionScope::Login { processes, cgroups },
            members,
        })
    }

    /// Removes the descendants of protected processes, such as a runtime's containers. The
    /// protected processes themselves are kept so that the responder reports them.
    fn prune_protected_descendants(self, mut members: Vec<Arc<Process>>) -> Vec<Arc<Process>> {
        let is_protected = |process: &&Arc<Process>| {
            protection::for_program(&identity(process), None, self.protect).is_some()
        };
        let protected =
            Vec::from_iter(members.iter().filter(is_protected).map(|member| member.key));

        members.retain(|member| {
            member.key == self.process.key
                || !protected.iter().any(|key| member.fork_chain.contains(key))
        });
        members
    }

    /// Selects the container. For isolation, selects the whole pod instead, because its containers
    /// share a loopback interface.
    fn select_container(
        self,
        action: Action,
        container: &Container,
        table: &[Arc<Process>],
    ) -> Result<Selection, TargetError> {
        let pod = pod_cgroup(self.process, container).filter(|_| action == Action::Isolate);
        let cgroup = pod.or_else(|| container_cgroup(self.process, container));
        let cgroup = cgroup.ok_or(TargetError::LeftCgroup)?;

        let members = Vec::from_iter(
            table
                .iter()
                .filter(|process| is_within(&process.cgroup, cgroup))
                .cloned(),
        );

        let mut images = members
            .iter()
            .filter_map(|member| member.container.as_ref()?.image_repository.as_deref());
        if pod.is_some()
            && images.any(|image| {
                self.protect
                    .images
                    .iter()
                    .any(|protected| protected == image)
            })
        {
            return Err(TargetError::ProtectedPod);
        }
        Ok(Selection {
            scope: ActionScope::Container(cgroup.to_owned()),
            members,
        })
    }

    /// Returns a warning to show the user before they take an action.
    pub(super) fn warning(self, action: Action, target: Target) -> &'static str {
        let is_in_pod = self
            .process
            .container
            .as_deref()
            .and_then(pod_namespace_and_name)
            .is_some();
        match (action, target) {
            (Action::Kill, _) if is_in_pod => "Kubernetes restarts killed containers.",
            (Action::Isolate | Action::Pause, _) if is_in_pod => {
                "Kubernetes restarts the container if its liveness probe fails."
            }
            (Action::Isolate, Target::Login) => {
                "The SSH connection stays open because its socket belongs to the server."
            }
            (Action::Kill | Action::Pause, Target::Login) => {
                "This affects all of this user's sessions from this address."
            }
            _ => "",
        }
    }
}

fn name_if_trusted(name: Option<&str>, is_trusted: bool) -> Option<String> {
    if is_trusted {
        name.map(str::to_owned)
    } else {
        Some(String::new())
    }
}

fn instance(key: ProcessKey) -> ProcessInstance {
    ProcessInstance {
        pid: key.pid,
        started_boot_ns: key.started_boot_ns,
    }
}

fn instances(processes: &[Arc<Process>]) -> Vec<ProcessInstance> {
    processes
        .iter()
        .map(|process| instance(process.key))
        .collect()
}

fn identity(process: &Process) -> Identity {
    let is_root = process.user.id == 0;
    Identity {
        pid: process.key.pid,
        exe_path: process.exe_path.to_string(),
        // Only trust root's processes. Other users could have private mounts in a user namespace,
        // which the process table doesn't track.
        is_on_host: is_root && process.container.is_none() && process.pid == process.virtual_pid,
        is_root,
        is_agent_descendant: false,
        serves_connection: matches!(process.launcher, Some(Launcher::SshServer(_))),
        is_fork: process.exec_count == 0,
        cgroup: process.cgroup.to_string(),
    }
}

/// Returns whether two origins are the same login. All of a user's connections from one address
/// count as a single login, just as they do when alerts are grouped into incidents.
fn is_same_login(a: &Origin, b: &Origin) -> bool {
    let address = |origin: &Origin| match origin {
        Origin::RemoteLogin { connection, .. } => Some(connection.address.clone()),
        Origin::LocalLogin { .. }
        | Origin::SharedSession { .. }
        | Origin::Job { .. }
        | Origin::Service { .. } => None,
    };
    b.is_login()
        && a.user().map(|user| user.id) == b.user().map(|user| user.id)
        && a.name() == b.name()
        && address(a) == address(b)
}

fn pod_namespace_and_name(container: &Container) -> Option<(&str, &str)> {
    container
        .pod_namespace
        .as_deref()
        .zip(container.pod_name.as_deref())
}

fn is_within(cgroup: &str, outer: &str) -> bool {
    let rest = cgroup.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn parent_cgroup(cgroup: &str) -> Option<&str> {
    cgroup.rsplit_once('/').map(|(parent, _)| parent)
}

/// Returns the logind session scope, which only root can enter.
fn session_cgroup(cgroup: &str) -> Option<&str> {
    let unit = outermost_unit(cgroup)?;
    let is_session = unit.starts_with("session-") && unit.ends_with(".scope");
    let end = cgroup.find(unit)? + unit.len();
    is_session.then_some(&cgroup[..end])
}

/// Returns the cgroup that the runtime created for a container. This is always the process's cgroup
/// or an ancestor, so a process that impersonates another container can't redirect an action to
/// that container.
///
/// Returns `None` if the process has escaped to another cgroup, because that cgroup might contain
/// every service on the host.
fn container_cgroup<'a>(process: &'a Process, container: &Container) -> Option<&'a str> {
    let belongs_to_container = |cgroup: &&str| match membership(cgroup) {
        Membership::Container { id, .. } => id == *container.full_id,
        Membership::Candidate(candidate) => {
            **cgroup == *process.cgroup && candidate.name == container.full_id
        }
        Membership::Host => false,
    };
    let ancestors = std::iter::successors(Some(&*process.cgroup), |cgroup| parent_cgroup(cgroup));
    ancestors.take_while(belongs_to_container).last()
}

/// The kubelet names pod cgroups `podUID`, or `kubepods-CLASS-podUID.slice` with systemd.
fn pod_cgroup<'a>(process: &'a Process, container: &Container) -> Option<&'a str> {
    let parent = parent_cgroup(container_cgroup(process, container)?)?;
    let (_, name) = parent.rsplit_once('/')?;
    let (_, uid) = name.rsplit_once("pod")?;
    (parent.contains("kubepods") && uid.len() >= POD_UID_LENGTH_MIN).then_some(parent)
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::{SshConnection, User};

    use super::*;

    fn resolve(
        action: Action,
        target: Target,
        table: &[Arc<Process>],
    ) -> Result<String, TargetError> {
        let suspect = Suspect {
            process: &table[0],
            lineage: &[],
            redactor: None,
            protect: &Protect::default(),
        };
        let selection = suspect.select(action, target, table)?;
        let cgroups = match selection.scope {
            ActionScope::Container(cgroup) => vec![cgroup],
            ActionScope::Login { cgroups, .. } => cgroups,
            ActionScope::Evidence { .. } | ActionScope::Processes(_) => Vec::new(),
        };
        let pids = Vec::from_iter(selection.members.iter().map(|member| member.key.pid));
        Ok(format!("{pids:?} {}", cgroups.join(" ")))
    }

    #[test]
    fn only_isolation_targets_the_whole_pod() {
        let id = "5e".repeat(32);
        let uid = "0a1b2c3d_0a1b_0a1b_0a1b_0a1b2c3d4e5f";
        let systemd_pod = format!("/kubepods.slice/kubepods-burstable-pod{uid}.slice");
        for (pod, name) in [
            (systemd_pod.as_str(), format!("cri-containerd-{id}.scope")),
            (&format!("/kubepods/burstable/pod{uid}"), id.clone()),
            (
                "/kubepods.slice/kubepods-burstable.slice",
                format!("crio-{id}.scope"),
            ),
        ] {
            let table = [Arc::new(Process {
                cgroup: format!("{pod}/{name}/worker").into(),
                container: Some(Arc::new(Container {
                    full_id: id.as_str().into(),
                    ..Container::default()
                })),
                ..Process::unknown(7)
            })];

            let container_only = format!("[7] {pod}/{name}");
            let isolation_target = if pod.contains(uid) {
                &format!("[7] {pod}")
            } else {
                &container_only
            };
            assert_eq!(
                resolve(Action::Kill, Target::Container, &table).unwrap(),
                container_only
            );
            assert_eq!(
                resolve(Action::Isolate, Target::Container, &table).unwrap(),
                *isolation_target
            );
        }
    }

    #[test]
    fn escaped_process_does_not_select_its_new_cgroup() {
        for (cgroup, expected) in [
            ("/default/web", Some("[7] /default/web")),
            ("/system.slice", None),
            ("/default", None),
            ("/", None),
        ] {
            let table = [Arc::new(Process {
                cgroup: cgroup.into(),
                container: Some(Arc::new(Container {
                    full_id: "web".into(),
                    ..Container::default()
                })),
                ..Process::unknown(7)
            })];
            assert_eq!(
                resolve(Action::Kill, Target::Container, &table)
                    .ok()
                    .as_deref(),
                expected
            );
        }
    }

    #[test]
    fn excludes_processes_started_by_a_runtime() {
        let key = |pid| Process::unknown(pid).key;
        let process = |pid, exe_path: &str, ancestors: &[u32]| {
            Arc::new(Process {
                exe_path: exe_path.into(),
                user: Arc::new(User {
                    id: 0,
                    ..User::default()
                }),
                fork_chain: ancestors.iter().copied().map(key).collect(),
                ..Process::unknown(pid)
            })
        };
        let table = [
            process(2, "/usr/bin/bash", &[]),
            process(3, "/usr/bin/containerd", &[2]),
            process(4, "/coredns", &[3, 2]),
            process(5, "/tmp/containerd", &[2]),
            process(6, "/tmp/miner", &[5, 2]),
        ];
        assert_eq!(
            resolve(Action::Kill, Target::Process, &table).unwrap(),
            "[2, 3, 5, 6] "
        );
    }

    #[test]
    fn skips_session_cgroup_shared_with_another_login() {
        let login = |pid, address: &str, session: u32| {
            let connection = Arc::new(SshConnection {
                address: address.into(),
                server: Process::unknown(pid).key,
                socket: None,
            });
            let user = Arc::new(User::default());
            Arc::new(Process {
                origin: Some(Arc::new(Origin::RemoteLogin { user, connection })),
                cgroup: format!("/user.slice/session-{session}.scope").into(),
                ..Process::unknown(pid)
            })
        };

        let mut table = vec![login(1, "a", 1), login(2, "a", 2), login(3, "b", 22)];
        assert_eq!(
            resolve(Action::Pause, Target::Login, &table).unwrap(),
            "[1, 2] /user.slice/session-1.scope /user.slice/session-2.scope"
        );

        table.push(login(4, "b", 2));
        assert_eq!(
            resolve(Action::Kill, Target::Login, &table).unwrap(),
            "[1, 2] /user.slice/session-1.scope"
        );
    }
}
