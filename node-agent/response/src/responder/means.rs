//! Looks at the target of a request, and acts on it with the means that this node has.
//!
//! What the kernel or the privileges do not permit is `unsupported`. There are no fallbacks.

use std::collections::BTreeSet;

use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_capture::{Isolation, Links, ProcessIter, ProcessIterError};
use tiercel_agent_host::host_files::has_host_pids;
use tiercel_proto::error::Chain;
use tiercel_proto::response::{Action, Outcome};

use super::cgroups::{Cgroup, CgroupRoot};
use super::evidence::Source;
use super::processes::{Processes, identify};
use super::protection::{self, OwnPids};
use crate::config::{Protect, ResponderSettings};
use crate::messages::{Instance, Reach, Request, Subject, Verdict};

const NO_CGROUP_KILL: &str = "killing a container needs cgroup.kill (Linux 5.14)";

/// The facilities of the node with which the responder acts. If the node lacks a facility, its
/// field is an error with the reason.
#[derive(Debug)]
pub(super) struct Means {
    processes: Result<Processes, Unavailable>,
    signals: Result<(), Unavailable>,
    cgroups: Result<CgroupRoot, Unavailable>,
    isolation: Result<Isolation, Unavailable>,
    own: OwnPids,
}

/// Why the responder cannot use a facility.
#[derive(Debug, thiserror::Error)]
enum Unavailable {
    #[error("the agent was started without the capability {0}")]
    Capability(&'static str),
    #[error("the agent does not run in the PID namespace of the host")]
    HostPids,
    #[error("{}", Chain(.0))]
    ProcessIter(ProcessIterError),
    #[error("the agent has no writable mount of cgroup v2")]
    Cgroups,
    #[error("isolation is not permitted")]
    IsolationNotPermitted,
    #[error("failed to load the programs for isolation: {0:#}")]
    Isolation(anyhow::Error),
}

/// An action whose target exists and is not protected.
#[derive(Debug)]
pub(super) enum Plan {
    Collect(Source),
    Isolate(Vec<Cgroup>),
    Pause(Vec<Cgroup>),
    Kill {
        cgroups: Vec<Cgroup>,
        processes: Vec<Instance>,
    },
}

impl Plan {
    pub(super) fn cgroups(&self) -> &[Cgroup] {
        match self {
            Self::Collect(_) => &[],
            Self::Isolate(cgroups) | Self::Pause(cgroups) | Self::Kill { cgroups, .. } => cgroups,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Applied {
    pub(super) detail: String,
    /// Set for an isolation.
    pub(super) links: Option<Links>,
}

/// Returns each permitted action, with the reason if it cannot work here or only in part.
pub fn obstacles(settings: &ResponderSettings) -> Vec<(Action, Option<String>)> {
    let means = Means::open(settings);
    let lacks_cgroup_kill = means.cgroup_root().is_some_and(|root| !root.can_kill_any());

    let obstacle = |action| {
        let of_kernel = (action == Action::Kill && lacks_cgroup_kill).then_some(NO_CGROUP_KILL);
        let unavailable = means.obstacle(action).map(ToString::to_string);
        unavailable.or(of_kernel.map(str::to_owned))
    };
    settings
        .actions
        .iter()
        .map(|action| (*action, obstacle(*action)))
        .collect()
}

impl Means {
    pub(super) fn open(settings: &ResponderSettings) -> Self {
        let holds = |capability, name| {
            let is_held = capabilities(None).is_ok_and(|held| held.effective.contains(capability));
            is_held.then_some(()).ok_or(Unavailable::Capability(name))
        };

        let processes = if has_host_pids() {
            ProcessIter::load_alone()
                .map(Processes)
                .map_err(Unavailable::ProcessIter)
        } else {
            Err(Unavailable::HostPids)
        };
        let isolation = if settings.actions.contains(&Action::Isolate) {
            holds(CapabilitySet::NET_ADMIN, "NET_ADMIN").and_then(|()| {
                Isolation::load(&settings.allowed_networks).map_err(Unavailable::Isolation)
            })
        } else {
            Err(Unavailable::IsolationNotPermitted)
        };

        Self {
            processes,
            signals: holds(CapabilitySet::KILL, "KILL"),
            cgroups: CgroupRoot::find().ok_or(Unavailable::Cgroups),
            isolation,
            own: OwnPids([std::os::unix::process::parent_id(), std::process::id()]),
        }
    }

    pub(super) fn cgroup_root(&self) -> Option<&CgroupRoot> {
        self.cgroups.as_ref().ok()
    }

    fn obstacle(&self, action: Action) -> Option<&Unavailable> {
        let needed = [
            self.processes.as_ref().err(),
            self.signals
                .as_ref()
                .err()
                .filter(|_| action == Action::Kill),
            self.cgroups
                .as_ref()
                .err()
                .filter(|_| action != Action::Collect),
            self.isolation
                .as_ref()
                .err()
                .filter(|_| action == Action::Isolate),
        ];
        needed.into_iter().flatten().next()
    }

    /// Returns a sentence for each of these actions that cannot work.
    pub(super) fn problems(&self, actions: &[Action]) -> Vec<String> {
        let describe = |action: &Action| {
            Some(format!(
                "`{action}` is unsupported: {}",
                self.obstacle(*action)?
            ))
        };
        actions.iter().filter_map(describe).collect()
    }

    /// Finds the target of a request, and checks that it may be hit. This changes nothing.
    pub(super) fn plan(&mut self, request: &Request, protect: &Protect) -> Result<Plan, Verdict> {
        let action = request.action();
        let subject = &request.subject;
        let processes = available(self.processes.as_mut())?;

        let alive = match &request.reach {
            Reach::Processes(members)
            | Reach::Login {
                processes: members, ..
            } => members.as_slice(),
            Reach::Evidence { .. } | Reach::Container(_) => &[],
        };
        let source = match &request.reach {
            Reach::Evidence {
                ancestors,
                script,
                user,
            } => Source::open(subject.instance, ancestors, script.as_deref(), *user),
            Reach::Processes(_) | Reach::Login { .. } | Reach::Container(_) => None,
        };
        let mut alive = processes
            .alive(&[&[subject.instance], alive].concat())
            .map_err(Verdict::failed)?;
        alive.sort_unstable();
        alive.dedup();

        let is_subject_alive = alive.contains(&subject.instance);
        self.check_subject(subject, is_subject_alive, protect)?;

        match &request.reach {
            Reach::Evidence { .. } => {
                let source = source.filter(|_| is_subject_alive);
                source.map(Plan::Collect).ok_or_else(Verdict::gone)
            }
            Reach::Processes(_) => self.plan_kill(Vec::new(), alive),
            Reach::Container(path) => {
                let cgroups = self.find_cgroups(std::slice::from_ref(path), is_subject_alive)?;
                self.check_members(&cgroups, |pid| self.own.protects(pid))?;
                if action != Action::Kill {
                    return self.plan_reversible(action, cgroups);
                }
                if !cgroups
                    .iter()
                    .all(|it| self.cgroup_root().is_some_and(|root| root.can_kill(it)))
                {
                    return Err(Verdict::new(Outcome::Unsupported, NO_CGROUP_KILL));
                }
                Ok(Plan::Kill {
                    cgroups,
                    processes: Vec::new(),
                })
            }
            Reach::Login { cgroups: paths, .. } if action == Action::Kill => {
                // The cgroup of a session is not killed as a whole if it contains a protected
                // process. The other processes of that session are then killed one by one.
                let mut cgroups = self.find_cgroups(paths, false).unwrap_or_default();
                cgroups.retain(|cgroup| {
                    let as_list = std::slice::from_ref(cgroup);
                    self.cgroup_root().is_some_and(|root| root.can_kill(cgroup))
                        && self
                            .check_members(as_list, |pid| protection_of(pid, self.own, protect))
                            .is_ok()
                });
                self.plan_kill(cgroups, alive)
            }
            Reach::Login { cgroups: paths, .. } => {
                let cgroups = self.cgroups_of_login(paths, alive)?;
                self.check_members(&cgroups, |pid| protection_of(pid, self.own, protect))?;
                self.plan_reversible(action, cgroups)
            }
        }
    }

    /// Refuses a request if its process or container is protected. The process is checked both as
    /// it is now and as it was at the event, because a process that was `runc init` at the event
    /// may run the container's command by now.
    fn check_subject(
        &self,
        subject: &Subject,
        is_alive: bool,
        protect: &Protect,
    ) -> Result<(), Verdict> {
        let at_event = protection::of_process(
            &subject.identity,
            subject.parent.as_ref(),
            self.own,
            protect,
        );
        let now = || protection_of(subject.instance.pid, self.own, protect).filter(|_| is_alive);
        if let Some(kind) = at_event.or_else(now) {
            return Err(Verdict::rejected(format!(
                "the process is protected, because it is {kind}"
            )));
        }

        let reason = protection::of_container(subject, protect);
        reason.map_or(Ok(()), |reason| Err(Verdict::rejected(reason)))
    }

    /// Returns those of the cgroups that have processes. If none has, the target is gone, unless
    /// `is_expected` says that a process of the target still runs: then the action is unsupported.
    fn find_cgroups(&self, paths: &[String], is_expected: bool) -> Result<Vec<Cgroup>, Verdict> {
        let root = available(self.cgroups.as_ref())?;
        let found = paths.iter().filter_map(|path| root.cgroup(path));
        let populated = Vec::from_iter(found.filter(|cgroup| root.is_populated(cgroup)));

        if !populated.is_empty() {
            Ok(populated)
        } else if is_expected {
            Err(Verdict::new(
                Outcome::Unsupported,
                "it has no cgroup in the hierarchy of version 2",
            ))
        } else {
            Err(Verdict::gone())
        }
    }

    /// Returns the cgroups of a login, if they contain all of its processes. The kernel is asked, because
    /// the agent does not see that logind moves a process.
    fn cgroups_of_login(
        &mut self,
        paths: &[String],
        members: Vec<Instance>,
    ) -> Result<Vec<Cgroup>, Verdict> {
        let root = available(self.cgroups.as_ref())?;
        let cgroups = Vec::from_iter(paths.iter().filter_map(|path| root.cgroup(path)));
        let inside = BTreeSet::from_iter(cgroups.iter().flat_map(|cgroup| root.pids(cgroup)));

        // A member that is missing in these cgroups may just have exited, so only the members that
        // are still alive count as outside.
        let others = Vec::from_iter(members.into_iter().filter(|it| !inside.contains(&it.pid)));
        let outside = available(self.processes.as_mut())?
            .alive(&others)
            .map_err(Verdict::failed)?;
        if !outside.is_empty() {
            return Err(Verdict::rejected(
                "the login has no cgroup of its own, so it can only be killed",
            ));
        }
        self.find_cgroups(paths, false)
    }

    fn check_members(
        &self,
        cgroups: &[Cgroup],
        protection: impl Fn(u32) -> Option<&'static str>,
    ) -> Result<(), Verdict> {
        let root = available(self.cgroups.as_ref())?;
        match cgroups
            .iter()
            .flat_map(|cgroup| root.pids(cgroup))
            .find_map(protection)
        {
            Some(kind) => Err(Verdict::rejected(format!(
                "it contains a process that is {kind}"
            ))),
            None => Ok(()),
        }
    }

    fn plan_kill(&self, cgroups: Vec<Cgroup>, processes: Vec<Instance>) -> Result<Plan, Verdict> {
        available(self.signals.as_ref())?;
        if cgroups.is_empty() && processes.is_empty() {
            return Err(Verdict::gone());
        }
        Ok(Plan::Kill { cgroups, processes })
    }

    fn plan_reversible(&self, action: Action, cgroups: Vec<Cgroup>) -> Result<Plan, Verdict> {
        if action == Action::Isolate {
            available(self.isolation.as_ref())?;
            return Ok(Plan::Isolate(cgroups));
        }

        // An undo must not end the pause of somebody else, such as `docker pause`.
        let root = available(self.cgroups.as_ref())?;
        let running = Vec::from_iter(cgroups.into_iter().filter(|it| !root.is_frozen(it)));
        if running.is_empty() {
            return Err(Verdict::rejected("it is already paused"));
        }
        Ok(Plan::Pause(running))
    }

    /// Takes an action other than `collect`. A pause or an isolation that fails leaves nothing behind.
    pub(super) fn apply(&mut self, plan: Plan, protect: &Protect) -> Result<Applied, Verdict> {
        match plan {
            Plan::Collect(_) => Ok(Applied::default()),
            Plan::Isolate(cgroups) => self.isolate(&cgroups),
            Plan::Pause(cgroups) => self.pause(&cgroups),
            Plan::Kill { cgroups, processes } => self.kill(&cgroups, processes, protect),
        }
    }

    fn isolate(&mut self, cgroups: &[Cgroup]) -> Result<Applied, Verdict> {
        let root = available(self.cgroups.as_ref())?;
        let isolation = available(self.isolation.as_mut())?;

        let mut links = Vec::new();
        for cgroup in cgroups {
            let directory = root.open(cgroup).map_err(Verdict::failed)?;
            links.extend(isolation.attach(&directory).map_err(Verdict::failed)?);
        }
        Ok(Applied {
            links: Some(links),
            ..Applied::default()
        })
    }

    fn pause(&self, cgroups: &[Cgroup]) -> Result<Applied, Verdict> {
        let root = available(self.cgroups.as_ref())?;
        if let Err(error) = cgroups.iter().try_for_each(|cgroup| root.freeze(cgroup)) {
            for cgroup in cgroups {
                drop(root.thaw(cgroup));
            }
            return Err(Verdict::failed(error));
        }
        Ok(Applied::default())
    }

    fn kill(
        &mut self,
        cgroups: &[Cgroup],
        members: Vec<Instance>,
        protect: &Protect,
    ) -> Result<Applied, Verdict> {
        for cgroup in cgroups {
            available(self.cgroups.as_ref())?
                .kill(cgroup)
                .map_err(Verdict::failed)?;
        }

        let own = self.own;
        let is_spared = |pid| protection_of(pid, own, protect).is_some();
        let result = available(self.processes.as_mut())?
            .kill(members, is_spared)
            .map_err(Verdict::failed)?;
        if result.truncated {
            return Err(Verdict::failed(
                "its processes multiply faster than they are killed",
            ));
        }
        if cgroups.is_empty() && result.killed + result.spared == 0 {
            return Err(Verdict::gone());
        }

        let detail = match (result.killed, result.spared) {
            (2.., 0) if cgroups.is_empty() => format!("{} processes", result.killed),
            (_, 0) => String::new(),
            (_, spared) => format!("protected processes that still run: {spared}"),
        };
        Ok(Applied {
            detail,
            links: None,
        })
    }
}

/// Returns what a process is now, if that is protected.
fn protection_of(pid: u32, own: OwnPids, protect: &Protect) -> Option<&'static str> {
    own.protects(pid).or_else(|| {
        let (process, parent) = identify(pid)?;
        protection::of_process(&process, parent.as_ref(), own, protect)
    })
}

fn available<T>(part: Result<T, impl ToString>) -> Result<T, Verdict> {
    part.map_err(|reason| Verdict::new(Outcome::Unsupported, reason.to_string()))
}
