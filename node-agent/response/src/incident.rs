//! Finds the target that a user means among an incident's processes.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_agent_journal::{Lineage, process_origin, stable_origin};
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::response::{Action, Target};
use tiercel_proto::v1::{self, OriginFields, Relation};

use super::messages::{Origin, Verdict};
use super::targets::{
    describe_container, describe_login, is_exec_session, is_in_pod, is_shared_session,
    target_cgroup,
};

/// The part of an incident that is on this node.
#[derive(Debug, Clone, Copy)]
pub struct Incident<'a> {
    pub roots: &'a v1::LineageRoots,
    pub lineage: &'a Lineage,
    pub table: &'a [Arc<Process>],
    pub redactor: Option<&'a Redactor>,
}

impl<'a> Incident<'a> {
    pub(super) fn origins(self) -> Vec<Origin> {
        self.roots
            .origins
            .iter()
            .map(|origin| stable_origin(origin).fields)
            .collect()
    }

    fn first_origin(self) -> OriginFields {
        self.roots.origins.first().cloned().unwrap_or_default()
    }

    pub(super) fn is_login(self) -> bool {
        self.first_origin()
            .fields
            .get("origin.kind")
            .is_some_and(|kind| kind == "login")
    }

    fn is_exec_session(self) -> bool {
        is_exec_session(&self.first_origin().fields)
    }

    /// Returns whether a process is in the pod of the incident's exec session, which may have ended.
    fn is_in_session_pod(self, process: &Process) -> bool {
        let Some(container) = &process.container else {
            return false;
        };
        self.roots.origins.iter().any(|origin| {
            let field = |name: &str| origin.fields.get(name).map(String::as_str);
            is_exec_session(&origin.fields)
                && is_in_pod(process)
                && field("k8s.ns.name") == container.pod_namespace.as_deref()
                && field("k8s.pod.name") == container.pod_name.as_deref()
        })
    }

    /// Returns the process's origin if it's one of the incident's.
    fn own_origin(self, process: &Process) -> Option<Origin> {
        Some(process_origin(process, self.redactor).fields)
            .filter(|origin| self.origins().contains(origin))
    }

    fn relation(self, process: &Process) -> Option<Relation> {
        let mut members = self.lineage.members.iter();
        members
            .find(|member| member.process.key == process.key)
            .map(|member| member.relation)
    }

    fn contains(self, process: &Process) -> bool {
        self.relation(process).is_some() || self.own_origin(process).is_some()
    }

    /// Returns the origins that must have raised an alert for the node to act. Never empty.
    pub(super) fn justifying_origins(
        self,
        subject: Option<&Process>,
    ) -> Result<Vec<Origin>, Verdict> {
        if let Some(origin) = subject.and_then(|subject| self.own_origin(subject)) {
            return Ok(vec![origin]);
        }

        // Otherwise, one request could get around the budget by naming every origin on the node.
        let mut keys = Vec::from_iter(self.roots.origins.iter().map(|origin| {
            stable_origin(origin)
                .to_alert("")
                .identity("agent", "")
                .origin
                .key
        }));
        keys.dedup();
        if keys.len() != 1 {
            return Err(Verdict::rejected(
                "the request must have exactly one origin",
            ));
        }
        Ok(self.origins())
    }

    /// Returns the process that identifies a request's target, or `None` if the target is the
    /// incident's whole login or lineage.
    pub(super) fn find_subject(
        self,
        request: &v1::Respond,
        action: Action,
        target: Target,
    ) -> Result<Option<&'a Arc<Process>>, Verdict> {
        let named = self.table.iter().find(|process| {
            request.pid != 0
                && process.key.pid == request.pid
                && (target != Target::Process
                    || process.key.started_boot_ns == request.started_boot_nanos)
        });
        let is_eligible = |process: &Process| {
            self.contains(process) || target == Target::Container && self.is_in_session_pod(process)
        };
        if named.is_some_and(|process| !is_eligible(process)) {
            return Err(Verdict::rejected(format!(
                "PID {} is not part of this incident",
                request.pid
            )));
        }

        match target {
            Target::Process => named.map(Some).ok_or_else(Verdict::gone),
            Target::Container => named
                .map_or_else(|| self.only_container(action), Ok)
                .map(Some),
            Target::Login if !self.is_login() && !self.is_exec_session() => {
                Err(Verdict::rejected("the incident didn't start with a login"))
            }
            Target::Login => Ok(named.filter(|process| {
                is_shared_session(process) && self.own_origin(process).is_some()
            })),
            Target::Lineage => Ok(None),
        }
    }

    fn only_container(self, action: Action) -> Result<&'a Arc<Process>, Verdict> {
        match self.containers(action)[..] {
            [] => Err(Verdict::rejected(
                "no running container is known to be involved",
            )),
            [process] => Ok(process),
            ref several => {
                let choices = Vec::from_iter(several.iter().map(|process| {
                    format!(
                        "{} for {}",
                        process.key.pid,
                        describe_container(process, action)
                    )
                }));
                Err(Verdict::rejected(format!(
                    "there are several, so specify a PID: {}",
                    choices.join(", ")
                )))
            }
        }
    }

    /// Returns the oldest of the incident's processes in each container that has alerted or contains
    /// a member. Sharing the origin isn't enough, because an image's containers can share one.
    fn containers(self, action: Action) -> Vec<&'a Arc<Process>> {
        let has_alerted = |process: &&Arc<Process>| {
            let mut ids = self.lineage.alerted_containers.iter();
            let is_listed = process
                .container
                .as_deref()
                .is_some_and(|container| ids.any(|id| id.as_str() == &*container.id));

            // A pod's origin names that one pod, even after its containers have restarted.
            (is_listed || action == Action::Isolate && is_in_pod(process))
                && (self.own_origin(process).is_some() || self.is_in_session_pod(process))
        };
        let members = self.lineage.members.iter().map(|member| &member.process);
        let mut processes = Vec::from_iter(members.chain(self.table.iter().filter(has_alerted)));

        processes.sort_by_key(|process| process.key.started_boot_ns);
        let mut seen = BTreeSet::new();
        let is_first = |process: &&'a Arc<Process>| {
            target_cgroup(process, action).is_some_and(|cgroup| seen.insert(cgroup.to_owned()))
        };
        processes.retain(is_first);
        processes
    }

    /// Returns the lineage, login and containers that have running processes.
    pub(super) fn targets(self, allows_host: bool) -> Vec<v1::NamedTarget> {
        let members = || {
            self.lineage
                .members
                .iter()
                .filter(|member| member.relation != Relation::Server)
        };
        let others = self
            .lineage
            .others
            .iter()
            .filter(|other| other.is_confirmed);
        let has_lineage = members()
            .map(|member| &member.process)
            .chain(others.map(|other| &other.process))
            .any(|process| allows_host || process.container.is_some());
        let has_login = (allows_host && self.is_login() || self.is_exec_session())
            && members().next().is_some();

        let whole = [(Target::Lineage, has_lineage), (Target::Login, has_login)].into_iter();
        let whole = whole
            .filter(|(_, exists)| *exists)
            .map(|(target, _)| v1::NamedTarget {
                kind: target.into(),
                pid: 0,
                description: self.describe(target, 0),
            });
        let containers = self
            .containers(Action::Kill)
            .into_iter()
            .map(|process| v1::NamedTarget {
                kind: Target::Container.into(),
                pid: process.key.pid,
                description: describe_container(process, Action::Kill),
            });
        whole.chain(containers).collect()
    }

    /// Describes a target that no running process identifies.
    pub(super) fn describe(self, target: Target, pid: u32) -> String {
        match target {
            Target::Process => format!("process {pid}"),
            Target::Login if self.is_login() || self.is_exec_session() => {
                describe_login(&self.first_origin())
            }
            Target::Login | Target::Container => format!("the incident's {target}"),
            Target::Lineage => "the selected processes".to_owned(),
        }
    }

    /// Returns what the user should know about an action's side effects and limits.
    pub(super) fn warning(
        self,
        action: Action,
        target: Target,
        subject: Option<&Process>,
    ) -> &'static str {
        let is_in_pod = subject.is_some_and(is_in_pod);
        let is_server = subject
            .is_some_and(|process| matches!(self.relation(process), None | Some(Relation::Server)));
        match (action, target) {
            (Action::Kill, Target::Process) if is_server => {
                "This is the server itself, not something that the intrusion started. Killing it \
                 can cause an outage or data loss, and it may be restarted."
            }
            (Action::Kill, Target::Container) if is_in_pod => {
                "Kubernetes restarts killed containers."
            }
            (Action::Kill, Target::Container) => "A container with a restart policy starts again.",
            (Action::Isolate | Action::Pause, Target::Container) if is_in_pod => {
                "A replacement pod isn't covered. Kubernetes restarts the container if its \
                 liveness probe fails. Until a readiness probe fails, the pod keeps receiving its \
                 share of a Service's traffic; to take it out, remove the label that the Service \
                 selects."
            }
            (Action::Isolate | Action::Pause, Target::Container) => {
                "A restarted or replacement container isn't covered."
            }
            (_, Target::Login | Target::Lineage) if self.is_exec_session() => {
                "This doesn't prevent new exec sessions."
            }
            (_, Target::Login | Target::Lineage)
                if self.first_origin().fields.contains_key("origin.name") && self.is_login() =>
            {
                "This doesn't prevent new logins."
            }
            (_, Target::Login | Target::Lineage) if self.is_login() => {
                "This affects all of this user's sessions from this address. It doesn't prevent \
                 new logins."
            }
            (_, Target::Lineage) => "This doesn't close the entry point.",
            _ => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use tiercel_detection::event::{Container, ContainerEntry, RuntimeCommand};

    use super::*;

    #[test]
    fn pod_remains_a_target_after_its_exec_session_ends() {
        let process = |pid, pod: &str, is_init| {
            let command = RuntimeCommand {
                is_init,
                ..RuntimeCommand::default()
            };
            Arc::new(Process {
                cgroup: format!("/default/{pod}").into(),
                container: Some(Arc::new(Container {
                    id: pod.into(),
                    full_id: pod.into(),
                    pod_namespace: Some("shop".into()),
                    pod_name: Some(pod.into()),
                    ..Container::default()
                })),
                container_entry: Some(ContainerEntry::Command(command.into())),
                ..Process::unknown(pid)
            })
        };
        let incident = Incident {
            roots: &v1::LineageRoots {
                origins: vec![process_origin(&process(4, "b", false), None)],
                ..Default::default()
            },
            lineage: &Lineage::default(),
            table: &[process(2, "a", true), process(3, "b", true)],
            redactor: None,
        };
        let find = |pid, action, target| {
            let request = v1::Respond {
                pid,
                ..Default::default()
            };
            Some(
                incident
                    .find_subject(&request, action, target)
                    .ok()??
                    .key
                    .pid,
            )
        };

        assert_eq!(find(0, Action::Isolate, Target::Container), Some(3));
        assert_eq!(find(3, Action::Isolate, Target::Container), Some(3));
        assert_eq!(find(2, Action::Isolate, Target::Container), None);
        assert_eq!(find(3, Action::Kill, Target::Process), None);
    }

    #[test]
    fn replica_that_has_not_alerted_is_never_chosen() {
        let table = [(2, "a"), (3, "b")].map(|(pid, id)| {
            Arc::new(Process {
                cgroup: format!("/default/{id}").into(),
                container: Some(Arc::new(Container {
                    id: id.into(),
                    full_id: id.into(),
                    name: Some("shop".into()),
                    ..Container::default()
                })),
                ..Process::unknown(pid)
            })
        });
        let roots = v1::LineageRoots {
            origins: table
                .iter()
                .map(|process| process_origin(process, None))
                .collect(),
            ..Default::default()
        };
        let lineage = Lineage {
            alerted_containers: vec!["b".to_owned()],
            ..Lineage::default()
        };
        let choose = |table: &[Arc<Process>]| {
            let incident = Incident {
                roots: &roots,
                lineage: &lineage,
                table,
                redactor: None,
            };
            incident
                .only_container(Action::Kill)
                .ok()
                .map(|process| process.key.pid)
        };

        assert_eq!(choose(&table), Some(3));
        assert_eq!(choose(&table[..1]), None);
    }
}
