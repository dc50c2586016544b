//! Describes the target that a process identifies: the process itself, its login or its container.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_journal::{mask_secrets, process_origin};
use tiercel_alert::Redactor;
use tiercel_detection::event::cgroup::{Membership, is_managed_by_user, membership};
use tiercel_detection::event::{Container, Launcher, Origin, Process, ProcessKey};
use tiercel_proto::journal::truncate_with_ellipsis;
use tiercel_proto::response::{Action, Record, Target};
use tiercel_proto::v1::OriginFields;

use super::config::Protect;
use super::messages::{
    ActionScope, ContainerNames, Identity, Member, ProcessInstance, ResponseEntry, Subject, Verdict,
};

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

/// Defines which processes belong to a target.
#[derive(Debug)]
pub(super) enum Extent {
    Single(ProcessKey),
    /// A process and its descendants.
    Tree(Arc<Process>),
    /// The login or exec session that a process belongs to.
    LoginOf(Arc<Process>),
    Cgroup(String),
    /// The incident's login, which consists of its tracked processes.
    Login,
    Lineage {
        is_login: bool,
        /// Whether the user checked each process that they saw. If empty, the target is all tracked
        /// processes.
        previewed: BTreeMap<ProcessKey, bool>,
    },
}

/// The reason that an action can't be applied to the requested target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TargetError {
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
        match target {
            Target::Process => format!(
                "process {} ({})",
                process.key.pid,
                command(process, self.redactor)
            ),
            Target::Container => describe_container(process, action),
            Target::Login if is_login(process) => describe_login(origin),
            Target::Login | Target::Lineage => {
                format!("the {target} of process {}", process.key.pid)
            }
        }
    }

    pub(super) fn subject(self) -> Subject {
        let parent = self.lineage.first().map(Arc::as_ref);
        Subject {
            instance: instance(self.process.key),
            identity: Identity {
                is_agent_descendant: self
                    .lineage
                    .iter()
                    .any(|ancestor| ancestor.key.pid == std::process::id()),
                ..identity(self.process, parent)
            },
            parent: parent.map(|parent| identity(parent, None)),
            container: container_names(self.process),
        }
    }

    /// Determines what an action would affect.
    pub(super) fn resolve(
        self,
        action: Action,
        target: Target,
        table: &[Arc<Process>],
    ) -> Result<(ActionScope, Extent), TargetError> {
        let process = Arc::clone(self.process);
        match target {
            _ if action == Action::Collect => {
                Ok((self.evidence_scope(), Extent::Single(process.key)))
            }
            Target::Process => Ok((ActionScope::Processes, Extent::Tree(process))),
            Target::Login if is_login(&process) => {
                Ok((ActionScope::Processes, Extent::LoginOf(process)))
            }
            Target::Login | Target::Lineage => Err(TargetError::NoLogin),
            Target::Container => {
                let cgroup = self.unprotected_cgroup(action, table)?;
                Ok((
                    ActionScope::Container(cgroup.clone()),
                    Extent::Cgroup(cgroup),
                ))
            }
        }
    }

    fn evidence_scope(self) -> ActionScope {
        let mut ancestors = String::new();
        for process in self.process.summarize(self.lineage) {
            let command = mask_secrets(&process.command_line, self.redactor);
            let fields = [&*process.user, &process.exe_path, &command];
            ancestors += &format!("{} {fields:?}\n", process.pid);
        }

        let script = self.process.script.as_deref().map(str::to_owned);
        ActionScope::Evidence {
            ancestors,
            script,
            credentials: Credentials::of(self.process),
        }
    }

    fn unprotected_cgroup(
        self,
        action: Action,
        table: &[Arc<Process>],
    ) -> Result<String, TargetError> {
        let container = self
            .process
            .container
            .as_deref()
            .ok_or(TargetError::NoContainer)?;
        let cgroup = target_cgroup(self.process, action).ok_or(TargetError::LeftCgroup)?;

        let members = table
            .iter()
            .filter(|process| is_within(&process.cgroup, cgroup));
        let mut images =
            members.filter_map(|member| member.container.as_ref()?.image_repository.as_deref());
        if pod_cgroup(self.process, container) == Some(cgroup)
            && images.any(|image| {
                self.protect
                    .images
                    .iter()
                    .any(|protected| protected == image)
            })
        {
            return Err(TargetError::ProtectedPod);
        }
        Ok(cgroup.to_owned())
    }
}

/// Returns the cgroup of a process's container. For isolation, returns the whole pod's instead,
/// because its containers share a loopback interface.
pub(super) fn target_cgroup(process: &Process, action: Action) -> Option<&str> {
    let container = process.container.as_deref()?;
    let pod = pod_cgroup(process, container).filter(|_| action == Action::Isolate);
    pod.or_else(|| container_cgroup(process, container))
}

pub(super) fn describe_container(process: &Process, action: Action) -> String {
    let Some(container) = &process.container else {
        return format!("the container of process {}", process.key.pid);
    };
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

/// Omits the logins of a shared session's user, which aren't targeted.
pub(super) fn describe_login(origin: &OriginFields) -> String {
    let origin = origin.to_alert("").identity("agent", "").origin;
    match origin.describe_shared_session() {
        Some(session) => format!("the alerting part of the {session}"),
        None => format!("the {}", origin.describe()),
    }
}

pub(super) fn member(process: &Process, redactor: Option<&Redactor>) -> Member {
    Member {
        instance: instance(process.key),
        cgroup: process.cgroup.to_string(),
        container: container_names(process),
        command: command(process, redactor),
    }
}

/// Returns a masked and truncated command line.
fn command(process: &Process, redactor: Option<&Redactor>) -> String {
    let mut command = mask_secrets(&process.command_line, redactor);
    truncate_with_ellipsis(&mut command, COMMAND_BYTES_MAX);
    command
}

fn container_names(process: &Process) -> Option<ContainerNames> {
    // A user can name their own cgroup after a protected container. Processes in that cgroup must
    // not get the container's protection.
    let is_trusted = !is_managed_by_user(&process.cgroup);
    process.container.as_ref().map(|container| ContainerNames {
        namespace: name_if_trusted(container.pod_namespace.as_deref(), is_trusted),
        image: name_if_trusted(container.image_repository.as_deref(), is_trusted),
    })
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

pub(super) fn identity(process: &Process, parent: Option<&Process>) -> Identity {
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
        // `container_started_at` is inherited until the first exec inside the container.
        runs_host_program: process.exec_count == 0
            && process.is_installed
            && parent
                .is_some_and(|parent| parent.container_started_at == process.container_started_at),
        cgroup: process.cgroup.to_string(),
    }
}

fn is_login(process: &Process) -> bool {
    process.exec_session().is_some() || process.origin.as_deref().is_some_and(Origin::is_login)
}

pub(super) fn is_exec_session(origin: &super::messages::Origin) -> bool {
    origin.get("origin.kind").is_some_and(|kind| kind == "exec")
}

pub(super) fn is_shared_session(process: &Process) -> bool {
    process.exec_session().is_none()
        && matches!(
            process.origin.as_deref(),
            Some(Origin::SharedSession { .. })
        )
}

pub(super) fn is_in_pod(process: &Process) -> bool {
    process
        .container
        .as_deref()
        .and_then(pod_namespace_and_name)
        .is_some()
}

fn pod_namespace_and_name(container: &Container) -> Option<(&str, &str)> {
    container
        .pod_namespace
        .as_deref()
        .zip(container.pod_name.as_deref())
}

pub(super) fn is_within(cgroup: &str, outer: &str) -> bool {
    let rest = cgroup.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn parent_cgroup(cgroup: &str) -> Option<&str> {
    cgroup.rsplit_once('/').map(|(parent, _)| parent)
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
    use tiercel_alert::Timestamp;

    use super::*;
    use crate::selector::Selector;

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
        let (ActionScope::Container(cgroup), extent) = suspect.resolve(action, target, table)?
        else {
            panic!("expected a container");
        };
        let selection = Selector::for_policy(extent, None).select(table, None, suspect.protect);
        let pids = Vec::from_iter(selection.members.iter().map(|member| member.instance.pid));
        Ok(format!("{pids:?} {cgroup}"))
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
    fn program_executed_in_a_container_is_not_a_host_program() {
        let fork = |container_started_at, is_installed| Process {
            container_started_at: Timestamp(container_started_at),
            is_installed,
            ..Process::unknown(7)
        };
        let runtime = fork(1, true);
        let runs_host_program =
            |process: Process| identity(&process, Some(&runtime)).runs_host_program;

        assert!(runs_host_program(fork(1, true)));
        assert!(!runs_host_program(fork(2, true)));
        assert!(!runs_host_program(fork(1, false)));
    }
}
