//! Finds the processes and the cgroups of a target in the process table.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_agent_journal::{masked, origin_of};
use tiercel_alert::Redactor;
use tiercel_detection::event::cgroup::{
    Membership, is_managed_by_user, membership, outermost_unit,
};
use tiercel_detection::event::{Container, Launcher, Origin, Process, ProcessKey};
use tiercel_proto::journal::shorten;
use tiercel_proto::response::{Action, Record, Target};
use tiercel_proto::v1::OriginFields;

use super::config::Protect;
use super::messages::{ContainerNames, Entry, Identity, Instance, Reach, Subject, Verdict};
use super::responder::protection;

/// Limit for a command line in the description of a target.
const COMMAND_BYTES_MAX: usize = 120;

/// The length of the UID of a pod, without its dashes.
const POD_UID_LENGTH_MIN: usize = 32;

/// The process that a request is about.
#[derive(Debug, Clone, Copy)]
pub(super) struct Suspect<'a> {
    pub(super) process: &'a Arc<Process>,
    /// Its ancestors, the parent first.
    pub(super) lineage: &'a [Arc<Process>],
    pub(super) redactor: Option<&'a Redactor>,
    pub(super) protect: &'a Protect,
}

/// Why an action cannot hit the requested target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TargetError {
    #[error("this action cannot target a {0}")]
    WrongKind(Target),
    #[error("the process is in no container")]
    NoContainer,
    #[error("the process belongs to no login")]
    NoLogin,
    #[error("the process has left the cgroup of its container; kill the process itself")]
    LeftCgroup,
    #[error("an image of the pod is in `response.protect.images`")]
    ProtectedPod,
}

impl From<TargetError> for Verdict {
    fn from(error: TargetError) -> Self {
        Self::rejected(error.to_string())
    }
}

/// What an action would hit.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) reach: Reach,
    /// The processes of the target that the table knows.
    pub(super) members: Vec<Arc<Process>>,
}

/// Returns the targets that make sense for a process.
pub(super) fn targets_of(process: &Process) -> impl Iterator<Item = Target> {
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
    /// Adds the origin and the description of the target to a record.
    pub(super) fn entry(self, mut record: Record, target: Target) -> Entry {
        let origin = origin_of(self.process, self.redactor);
        record.target = self.describe(record.action, target, &origin);
        record.shorten();
        Entry {
            record,
            origin: origin.fields,
        }
    }

    fn describe(self, action: Action, target: Target, origin: &OriginFields) -> String {
        let process = self.process;
        match (target, &process.container) {
            (Target::Container, Some(container)) => {
                let name = container.name.as_ref().unwrap_or(&container.id);
                let Some((namespace, pod)) = pod_of(container) else {
                    return format!("container {name}");
                };
                if action == Action::Isolate && pod_cgroup(process, container).is_some() {
                    format!("pod {namespace}/{pod}")
                } else {
                    format!("container {name} of the pod {namespace}/{pod}")
                }
            }
            (Target::Login, _) if targets_of(process).any(|it| it == Target::Login) => {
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

    /// Returns the beginning of a masked command line.
    pub(super) fn command(self, process: &Process) -> String {
        let mut command = masked(&process.command_line, self.redactor);
        shorten(&mut command, COMMAND_BYTES_MAX);
        command
    }

    pub(super) fn subject(self) -> Subject {
        // A user can give a cgroup the name of any container, and must not gain its protection.
        let is_believed = !is_managed_by_user(&self.process.cgroup);
        let container = self
            .process
            .container
            .as_ref()
            .map(|container| ContainerNames {
                namespace: believed(container.pod_namespace.as_deref(), is_believed),
                image: believed(container.image_repository.as_deref(), is_believed),
            });

        Subject {
            instance: instance(self.process.key),
            identity: Identity {
                is_below_agent: self
                    .lineage
                    .iter()
                    .any(|it| it.key.pid == std::process::id()),
                ..identity(self.process)
            },
            parent: self.lineage.first().map(|parent| identity(parent)),
            container,
        }
    }

    /// Finds what an action would hit.
    pub(super) fn select(
        self,
        action: Action,
        target: Target,
        table: &[Arc<Process>],
    ) -> Result<Selection, TargetError> {
        if !action.can_hit(target) {
            return Err(TargetError::WrongKind(target));
        }
        match (target, &self.process.container) {
            _ if action == Action::Collect => Ok(self.evidence()),
            (Target::Process, _) => Ok(self.with_descendants(table)),
            (Target::Login, _) => self.login(table),
            (Target::Container, Some(container)) => self.container(action, container, table),
            (Target::Container, None) => Err(TargetError::NoContainer),
        }
    }

    fn evidence(self) -> Selection {
        let mut ancestors = String::new();
        for process in self.process.summarise(self.lineage) {
            let command = masked(&process.command_line, self.redactor);
            let texts = [&*process.user, &process.exe_path, &command];
            ancestors += &format!("{} {texts:?}\n", process.pid);
        }

        let script = self.process.script.as_deref().map(str::to_owned);
        Selection {
            reach: Reach::Evidence {
                ancestors,
                script,
                user: self.process.user.id,
            },
            members: vec![Arc::clone(self.process)],
        }
    }

    /// Selects the process and its descendants, including those that have left their parents, as
    /// daemons do. If the process has once started a server such as sshd or cron, the logins and
    /// jobs of that server are not selected.
    fn with_descendants(self, table: &[Arc<Process>]) -> Selection {
        let root = self.process;
        let is_descendant = |other: &&Arc<Process>| {
            let is_of_others = matches!(
                other.origin.as_deref(),
                Some(Origin::RemoteLogin { .. } | Origin::LocalLogin { .. } | Origin::Job { .. })
            ) && other.origin != root.origin;
            other.forebears.contains(&root.key) && !is_of_others
        };

        let descendants = table.iter().filter(is_descendant);
        let members =
            self.without_wards(std::iter::once(root).chain(descendants).cloned().collect());
        Selection {
            reach: Reach::Processes(instances(&members)),
            members,
        }
    }

    fn login(self, table: &[Arc<Process>]) -> Result<Selection, TargetError> {
        let origin = self.process.origin.as_deref().filter(|it| it.is_login());
        let origin = origin.ok_or(TargetError::NoLogin)?;
        let is_member = |process: &Process| {
            let other = process.origin.as_deref();
            other.is_some_and(|other| is_same_login(origin, other))
        };

        // The cgroup of a session is hit as a whole only if each process in it belongs to this
        // login or to a shared session such as tmux.
        let is_own = |session: &&str| {
            let mut inside = table.iter().filter(|it| is_within(&it.cgroup, session));
            inside.all(|process| {
                is_member(process)
                    || matches!(
                        process.origin.as_deref(),
                        Some(Origin::SharedSession { .. })
                    )
            })
        };
        let known = table
            .iter()
            .filter(|it| is_member(it))
            .chain([self.process]);
        let sessions = BTreeSet::from_iter(known.filter_map(|it| session_cgroup(&it.cgroup)));
        let cgroups = Vec::from_iter(sessions.into_iter().filter(is_own).map(str::to_owned));

        let is_inside = |process: &Process| cgroups.iter().any(|it| is_within(&process.cgroup, it));

        let members = table.iter().filter(|it| is_member(it) || is_inside(it));
        let members = self.without_wards(members.cloned().collect());
        let processes = instances(&members);
        Ok(Selection {
            reach: Reach::Login { processes, cgroups },
            members,
        })
    }

    /// Removes what a protected process has started, such as the containers of a runtime. The protected
    /// process itself stays, so that the responder reports it.
    fn without_wards(self, mut members: Vec<Arc<Process>>) -> Vec<Arc<Process>> {
        let is_protected = |process: &&Arc<Process>| {
            protection::of_program(&identity(process), None, self.protect).is_some()
        };
        let protected = Vec::from_iter(members.iter().filter(is_protected).map(|it| it.key));

        members.retain(|member| {
            member.key == self.process.key
                || !protected.iter().any(|key| member.forebears.contains(key))
        });
        members
    }

    /// The containers of a pod share loopback, so they are isolated together.
    fn container(
        self,
        action: Action,
        container: &Container,
        table: &[Arc<Process>],
    ) -> Result<Selection, TargetError> {
        let of_pod = pod_cgroup(self.process, container).filter(|_| action == Action::Isolate);
        let cgroup = of_pod.or_else(|| container_cgroup(self.process, container));
        let cgroup = cgroup.ok_or(TargetError::LeftCgroup)?;

        let members = Vec::from_iter(
            table
                .iter()
                .filter(|it| is_within(&it.cgroup, cgroup))
                .cloned(),
        );

        let mut images = members
            .iter()
            .filter_map(|it| it.container.as_ref()?.image_repository.as_deref());
        if of_pod.is_some() && images.any(|image| self.protect.images.iter().any(|it| it == image))
        {
            return Err(TargetError::ProtectedPod);
        }
        Ok(Selection {
            reach: Reach::Container(cgroup.to_owned()),
            members,
        })
    }

    /// Returns what a person should know before taking an action.
    pub(super) fn warning(self, action: Action, target: Target) -> &'static str {
        let is_in_pod = self.process.container.as_deref().and_then(pod_of).is_some();
        match (action, target) {
            (Action::Kill, _) if is_in_pod => "Kubernetes restarts a container that was killed.",
            (Action::Isolate | Action::Pause, _) if is_in_pod => {
                "Kubernetes restarts the container if its liveness probe fails."
            }
            (Action::Isolate, Target::Login) => {
                "The SSH connection itself stays open, because its socket belongs to the server."
            }
            (Action::Kill | Action::Pause, Target::Login) => {
                "This hits all sessions of this user from this address."
            }
            _ => "",
        }
    }
}

fn believed(name: Option<&str>, is_believed: bool) -> Option<String> {
    if is_believed {
        name.map(str::to_owned)
    } else {
        Some(String::new())
    }
}

fn instance(key: ProcessKey) -> Instance {
    Instance {
        pid: key.pid,
        started_boot_ns: key.started_boot_ns,
    }
}

fn instances(processes: &[Arc<Process>]) -> Vec<Instance> {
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
        // Only a process of root counts. Another user could have mounts of its own in a user
        // namespace, and the process table does not record user namespaces.
        is_of_host: is_root && process.container.is_none() && process.pid == process.virtual_pid,
        is_root,
        is_below_agent: false,
        serves_connection: matches!(process.launcher, Some(Launcher::SshServer(_))),
        is_fork: process.exec_count == 0,
        cgroup: process.cgroup.to_string(),
    }
}

/// As for incidents, all connections of a user from one address are one login.
fn is_same_login(one: &Origin, other: &Origin) -> bool {
    let address = |origin: &Origin| match origin {
        Origin::RemoteLogin { connection, .. } => Some(connection.address.clone()),
        Origin::LocalLogin { .. }
        | Origin::SharedSession { .. }
        | Origin::Job { .. }
        | Origin::Service { .. } => None,
    };
    other.is_login()
        && one.user().map(|user| user.id) == other.user().map(|user| user.id)
        && one.name() == other.name()
        && address(one) == address(other)
}

fn pod_of(container: &Container) -> Option<(&str, &str)> {
    container
        .pod_namespace
        .as_deref()
        .zip(container.pod_name.as_deref())
}

fn is_within(cgroup: &str, outer: &str) -> bool {
    let rest = cgroup.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn parent_of(cgroup: &str) -> Option<&str> {
    cgroup.rsplit_once('/').map(|(parent, _)| parent)
}

/// Returns the scope that logind has created for a session, which only root can enter.
fn session_cgroup(cgroup: &str) -> Option<&str> {
    let unit = outermost_unit(cgroup)?;
    let is_session = unit.starts_with("session-") && unit.ends_with(".scope");
    let end = cgroup.find(unit)? + unit.len();
    is_session.then_some(&cgroup[..end])
}

/// Returns the cgroup that the runtime has created. It is always the cgroup of the process or one above
/// it, so a process that imitates the name of another container only hits its own cgroup.
///
/// Returns `None` for a process that has escaped into another cgroup, which may be that of all services.
fn container_cgroup<'a>(process: &'a Process, container: &Container) -> Option<&'a str> {
    let is_of_container = |cgroup: &&str| match membership(cgroup) {
        Membership::Container { id, .. } => id == *container.full_id,
        Membership::Candidate(candidate) => {
            **cgroup == *process.cgroup && candidate.name == container.full_id
        }
        Membership::Host => false,
    };
    let upwards = std::iter::successors(Some(&*process.cgroup), |cgroup| parent_of(cgroup));
    upwards.take_while(is_of_container).last()
}

/// The kubelet names the cgroup of a pod `podUID`, or `kubepods-CLASS-podUID.slice` with systemd.
fn pod_cgroup<'a>(process: &'a Process, container: &Container) -> Option<&'a str> {
    let parent = parent_of(container_cgroup(process, container)?)?;
    let (_, name) = parent.rsplit_once('/')?;
    let (_, uid) = name.rsplit_once("pod")?;
    (parent.contains("kubepods") && uid.len() >= POD_UID_LENGTH_MIN).then_some(parent)
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::{SshConnection, User};

    use super::*;

    fn reach(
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
        let cgroups = match selection.reach {
            Reach::Container(cgroup) => vec![cgroup],
            Reach::Login { cgroups, .. } => cgroups,
            Reach::Evidence { .. } | Reach::Processes(_) => Vec::new(),
        };
        let pids = Vec::from_iter(selection.members.iter().map(|it| it.key.pid));
        Ok(format!("{pids:?} {}", cgroups.join(" ")))
    }

    #[test]
    fn isolation_hits_the_pod_and_other_actions_the_container() {
        let id = "5e".repeat(32);
        let uid = "0a1b2c3d_0a1b_0a1b_0a1b_0a1b2c3d4e5f";
        let by_systemd = format!("/kubepods.slice/kubepods-burstable-pod{uid}.slice");
        for (pod, name) in [
            (by_systemd.as_str(), format!("cri-containerd-{id}.scope")),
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

            let of_container = format!("[7] {pod}/{name}");
            let isolated = if pod.contains(uid) {
                &format!("[7] {pod}")
            } else {
                &of_container
            };
            assert_eq!(
                reach(Action::Kill, Target::Container, &table).unwrap(),
                of_container
            );
            assert_eq!(
                reach(Action::Isolate, Target::Container, &table).unwrap(),
                *isolated
            );
        }
    }

    #[test]
    fn process_that_has_left_its_container_takes_no_other_cgroup_with_it() {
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
                reach(Action::Kill, Target::Container, &table)
                    .ok()
                    .as_deref(),
                expected
            );
        }
    }

    #[test]
    fn what_a_runtime_has_started_is_no_descendant() {
        let key = |pid| Process::unknown(pid).key;
        let process = |pid, exe_path: &str, forebears: &[u32]| {
            Arc::new(Process {
                exe_path: exe_path.into(),
                user: Arc::new(User {
                    id: 0,
                    ..User::default()
                }),
                forebears: forebears.iter().copied().map(key).collect(),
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
            reach(Action::Kill, Target::Process, &table).unwrap(),
            "[2, 3, 5, 6] "
        );
    }

    #[test]
    fn session_that_contains_another_login_is_not_hit_as_a_whole() {
        let login = |pid, address: &str, session: u32| {
            let connection = Arc::new(SshConnection {
                address: address.into(),
                server: Process::unknown(pid).key,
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
            reach(Action::Pause, Target::Login, &table).unwrap(),
            "[1, 2] /user.slice/session-1.scope /user.slice/session-2.scope"
        );

        table.push(login(4, "b", 2));
        assert_eq!(
            reach(Action::Kill, Target::Login, &table).unwrap(),
            "[1, 2] /user.slice/session-1.scope"
        );
    }
}
