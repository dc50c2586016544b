//! Resolves a request's target and acts on it.
//!
//! If the kernel or the responder's privileges don't allow an action, it's reported as
//! `unsupported`. There are no fallbacks.

use std::collections::BTreeSet;

use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_capture::{Isolation, Links, ProcessIter, ProcessIterError};
use tiercel_agent_host::host_files::is_in_host_pid_namespace;
use tiercel_proto::error::Chain;
use tiercel_proto::response::{Action, Outcome};

use super::cgroups::{Cgroup, CgroupRoot};
use super::evidence::EvidenceSource;
use super::processes::{Processes, identify};
use super::protection::{self, OwnPids};
use crate::config::{Protect, ResponderSettings};
use crate::messages::{ActionScope, ProcessInstance, Request, Subject, Verdict};

const NO_CGROUP_KILL: &str = "killing a container requires cgroup.kill (Linux 5.14 or later)";

/// Plans and performs actions. Each `Result` field holds either a kernel facility or the reason why
/// it's unavailable.
#[derive(Debug)]
pub(super) struct Executor {
    processes: Result<Processes, Unavailable>,
    signals: Result<(), Unavailable>,
    cgroups: Result<CgroupRoot, Unavailable>,
    isolation: Result<Isolation, Unavailable>,
    own_pids: OwnPids,
}

/// Why the responder cannot use a facility.
#[derive(Debug, thiserror::Error)]
enum Unavailable {
    #[error("the agent was started without the {0} capability")]
    Capability(&'static str),
    #[error("the agent is not running in the host PID namespace")]
    HostPidNamespace,
    #[error("{}", Chain(.0))]
    ProcessIter(ProcessIterError),
    #[error("the agent has no writable cgroup v2 mount")]
    Cgroups,
    #[error("isolation is not allowed")]
    IsolationNotAllowed,
    #[error("failed to load the isolation BPF programs: {0:#}")]
    Isolation(anyhow::Error),
}

/// An action whose target exists and is not protected.
#[derive(Debug)]
pub(super) enum Plan {
    Collect(EvidenceSource),
    Isolate(Vec<Cgroup>),
    Pause(Vec<Cgroup>),
    Kill {
        cgroups: Vec<Cgroup>,
        processes: Vec<ProcessInstance>,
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
pub(super) struct ActionResult {
    pub(super) detail: String,
    /// For an isolation, the BPF links that keep it in effect.
    pub(super) links: Option<Links>,
}

/// Returns each allowed action, with an error if this node doesn't fully support it.
pub fn preflight_errors(settings: &ResponderSettings) -> Vec<(Action, Option<String>)> {
    let executor = Executor::open(settings);
    let is_cgroup_kill_missing = executor
        .cgroup_root()
        .is_some_and(|root| !root.supports_kill());

    let error_for = |action| {
        let kernel_error =
            (action == Action::Kill && is_cgroup_kill_missing).then_some(NO_CGROUP_KILL);
        let unavailable = executor.preflight_error(action).map(ToString::to_string);
        unavailable.or(kernel_error.map(str::to_owned))
    };
    settings
        .actions
        .iter()
        .map(|action| (*action, error_for(*action)))
        .collect()
}

impl Executor {
    pub(super) fn open(settings: &ResponderSettings) -> Self {
        let require = |capability, name| {
            let is_held = capabilities(None).is_ok_and(|held| held.effective.contains(capability));
            is_held.then_some(()).ok_or(Unavailable::Capability(name))
        };

        let processes = if is_in_host_pid_namespace() {
            ProcessIter::load_standalone()
                .map(Processes)
                .map_err(Unavailable::ProcessIter)
        } else {
            Err(Unavailable::HostPidNamespace)
        };
        let isolation = if settings.actions.contains(&Action::Isolate) {
            require(CapabilitySet::NET_ADMIN, "NET_ADMIN").and_then(|()| {
                Isolation::load(&settings.allowed_networks).map_err(Unavailable::Isolation)
            })
        } else {
            Err(Unavailable::IsolationNotAllowed)
        };

        Self {
            processes,
            signals: require(CapabilitySet::KILL, "KILL"),
            cgroups: CgroupRoot::find().ok_or(Unavailable::Cgroups),
            isolation,
            own_pids: OwnPids([std::os::unix::process::parent_id(), std::process::id()]),
        }
    }

    pub(super) fn cgroup_root(&self) -> Option<&CgroupRoot> {
        self.cgroups.as_ref().ok()
    }

    fn preflight_error(&self, action: Action) -> Option<&Unavailable> {
        let errors = [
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
        errors.into_iter().flatten().next()
    }

    /// Returns a message for each unsupported action in `actions`.
    pub(super) fn problems(&self, actions: &[Action]) -> Vec<String> {
        let describe = |action: &Action| {
            Some(format!(
                "`{action}` is unsupported: {}",
                self.preflight_error(*action)?
            ))
        };
        actions.iter().filter_map(describe).collect()
    }

    /// Resolves a request's target and checks that it isn't protected. Has no side effects.
    pub(super) fn plan(&mut self, request: &Request, protect: &Protect) -> Result<Plan, Verdict> {
        let action = request.action();
        let subject = &request.subject;
        let processes = require_facility(self.processes.as_mut())?;

        let candidates = match &request.scope {
            ActionScope::Processes(members)
            | ActionScope::Login {
                processes: members, ..
            } => members.as_slice(),
            ActionScope::Evidence { .. } | ActionScope::Container(_) => &[],
        };
        let source = match &request.scope {
            ActionScope::Evidence {
                ancestors,
                script,
                effective_uid,
            } => EvidenceSource::open(
                subject.instance,
                ancestors,
                script.as_deref(),
                *effective_uid,
            ),
            ActionScope::Processes(_) | ActionScope::Login { .. } | ActionScope::Container(_) => {
                None
            }
        };
        let mut alive = processes
            .alive(&[&[subject.instance], candidates].concat())
            .map_err(Verdict::failed)?;
        alive.sort_unstable();
        alive.dedup();

        let is_subject_alive = alive.contains(&subject.instance);
        self.check_subject(subject, is_subject_alive, protect)?;

        match &request.scope {
            ActionScope::Evidence { .. } => {
                let source = source.filter(|_| is_subject_alive);
                source.map(Plan::Collect).ok_or_else(Verdict::gone)
            }
            ActionScope::Processes(_) => self.plan_kill(Vec::new(), alive),
            ActionScope::Container(path) => {
                let cgroups = self.find_cgroups(std::slice::from_ref(path), is_subject_alive)?;
                self.check_no_protected_members(&cgroups, |pid| self.own_pids.protection_for(pid))?;
                if action != Action::Kill {
                    return self.plan_reversible(action, cgroups);
                }
                if !cgroups
                    .iter()
                    .all(|cgroup| self.cgroup_root().is_some_and(|root| root.can_kill(cgroup)))
                {
                    return Err(Verdict::new(Outcome::Unsupported, NO_CGROUP_KILL));
                }
                Ok(Plan::Kill {
                    cgroups,
                    processes: Vec::new(),
                })
            }
            ActionScope::Login { cgroups: paths, .. } if action == Action::Kill => {
                // If a session's cgroup contains a protected process, kill the other processes
                // individually instead of killing the cgroup.
                let mut cgroups = self.find_cgroups(paths, false).unwrap_or_default();
                cgroups.retain(|cgroup| {
                    let as_list = std::slice::from_ref(cgroup);
                    self.cgroup_root().is_some_and(|root| root.can_kill(cgroup))
                        && self
                            .check_no_protected_members(as_list, |pid| {
                                current_protection(pid, self.own_pids, protect)
                            })
                            .is_ok()
                });
                self.plan_kill(cgroups, alive)
            }
            ActionScope::Login { cgroups: paths, .. } => {
                let cgroups = self.login_cgroups(paths, alive)?;
                self.check_no_protected_members(&cgroups, |pid| {
                    current_protection(pid, self.own_pids, protect)
                })?;
                self.plan_reversible(action, cgroups)
            }
        }
    }

    /// Rejects a request if its process or container is protected. The process must be unprotected
    /// both now and at the time of the event. For example, a process that was `runc init` during
    /// the event may now be running the container's command.
    fn check_subject(
        &self,
        subject: &Subject,
        is_alive: bool,
        protect: &Protect,
    ) -> Result<(), Verdict> {
        let at_event = protection::for_process(
            &subject.identity,
            subject.parent.as_ref(),
            self.own_pids,
            protect,
        );
        let now = || {
            current_protection(subject.instance.pid, self.own_pids, protect).filter(|_| is_alive)
        };
        if let Some(kind) = at_event.or_else(now) {
            return Err(Verdict::rejected(format!(
                "the process is protected because it is {kind}"
            )));
        }

        let reason = protection::for_container(subject, protect);
        reason.map_or(Ok(()), |reason| Err(Verdict::rejected(reason)))
    }

    /// Returns the populated cgroups among `paths`. If there are none, the verdict is `Gone`, or
    /// `Unsupported` if the target still has a live process.
    fn find_cgroups(
        &self,
        paths: &[String],
        has_live_process: bool,
    ) -> Result<Vec<Cgroup>, Verdict> {
        let root = require_facility(self.cgroups.as_ref())?;
        let existing = paths.iter().filter_map(|path| root.cgroup(path));
        let populated = Vec::from_iter(existing.filter(|cgroup| root.is_populated(cgroup)));

        if !populated.is_empty() {
            Ok(populated)
        } else if has_live_process {
            Err(Verdict::new(
                Outcome::Unsupported,
                "it is not in the cgroup v2 hierarchy",
            ))
        } else {
            Err(Verdict::gone())
        }
    }

    /// Returns a login's cgroups if they contain all of its processes. Membership is read from the
    /// kernel, because the agent doesn't see logind moving processes between cgroups.
    fn login_cgroups(
        &mut self,
        paths: &[String],
        members: Vec<ProcessInstance>,
    ) -> Result<Vec<Cgroup>, Verdict> {
        let root = require_facility(self.cgroups.as_ref())?;
        let cgroups = Vec::from_iter(paths.iter().filter_map(|path| root.cgroup(path)));
        let inside = BTreeSet::from_iter(cgroups.iter().flat_map(|cgroup| root.pids(cgroup)));

        // A process missing from these cgroups may have just exited, so only count live ones.
        let unlisted = Vec::from_iter(
            members
                .into_iter()
                .filter(|member| !inside.contains(&member.pid)),
        );
        let outside = require_facility(self.processes.as_mut())?
            .alive(&unlisted)
            .map_err(Verdict::failed)?;
        if !outside.is_empty() {
            return Err(Verdict::rejected(
                "the login has no cgroup of its own, so it can only be killed",
            ));
        }
        self.find_cgroups(paths, false)
    }

    fn check_no_protected_members(
        &self,
        cgroups: &[Cgroup],
        protection: impl Fn(u32) -> Option<&'static str>,
    ) -> Result<(), Verdict> {
        let root = require_facility(self.cgroups.as_ref())?;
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

    fn plan_kill(
        &self,
        cgroups: Vec<Cgroup>,
        processes: Vec<ProcessInstance>,
    ) -> Result<Plan, Verdict> {
        require_facility(self.signals.as_ref())?;
        if cgroups.is_empty() && processes.is_empty() {
            return Err(Verdict::gone());
        }
        Ok(Plan::Kill { cgroups, processes })
    }

    fn plan_reversible(&self, action: Action, cgroups: Vec<Cgroup>) -> Result<Plan, Verdict> {
        if action == Action::Isolate {
            require_facility(self.isolation.as_ref())?;
            return Ok(Plan::Isolate(cgroups));
        }

        // Skip frozen cgroups, so that our undo doesn't lift someone else's pause, such as
        // `docker pause`.
        let root = require_facility(self.cgroups.as_ref())?;
        let running = Vec::from_iter(cgroups.into_iter().filter(|cgroup| !root.is_frozen(cgroup)));
        if running.is_empty() {
            return Err(Verdict::rejected("it is already paused"));
        }
        Ok(Plan::Pause(running))
    }

    /// Performs any action except `collect`. A failed pause or isolation is rolled back.
    pub(super) fn apply(&mut self, plan: Plan, protect: &Protect) -> Result<ActionResult, Verdict> {
        match plan {
            Plan::Collect(_) => Ok(ActionResult::default()),
            Plan::Isolate(cgroups) => self.isolate(&cgroups),
            Plan::Pause(cgroups) => self.pause(&cgroups),
            Plan::Kill { cgroups, processes } => self.kill(&cgroups, processes, protect),
        }
    }

    fn isolate(&mut self, cgroups: &[Cgroup]) -> Result<ActionResult, Verdict> {
        let root = require_facility(self.cgroups.as_ref())?;
        let isolation = require_facility(self.isolation.as_mut())?;

        let mut links = Vec::new();
        for cgroup in cgroups {
            let directory = root.open(cgroup).map_err(Verdict::failed)?;
            links.extend(isolation.attach(&directory).map_err(Verdict::failed)?);
        }
        Ok(ActionResult {
            links: Some(links),
            ..ActionResult::default()
        })
    }

    fn pause(&self, cgroups: &[Cgroup]) -> Result<ActionResult, Verdict> {
        let root = require_facility(self.cgroups.as_ref())?;
        if let Err(error) = cgroups.iter().try_for_each(|cgroup| root.freeze(cgroup)) {
            for cgroup in cgroups {
                drop(root.thaw(cgroup));
            }
            return Err(Verdict::failed(error));
        }
        Ok(ActionResult::default())
    }

    fn kill(
        &mut self,
        cgroups: &[Cgroup],
        members: Vec<ProcessInstance>,
        protect: &Protect,
    ) -> Result<ActionResult, Verdict> {
        for cgroup in cgroups {
            require_facility(self.cgroups.as_ref())?
                .kill(cgroup)
                .map_err(Verdict::failed)?;
        }

        let own_pids = self.own_pids;
        let is_spared = |pid| current_protection(pid, own_pids, protect).is_some();
        let result = require_facility(self.processes.as_mut())?
            .kill(members, is_spared)
            .map_err(Verdict::failed)?;
        if result.has_survivors {
            return Err(Verdict::failed(
                "its processes are forking faster than they can be killed",
            ));
        }
        if cgroups.is_empty() && result.killed + result.spared == 0 {
            return Err(Verdict::gone());
        }

        let detail = match (result.killed, result.spared) {
            (2.., 0) if cgroups.is_empty() => format!("{} processes", result.killed),
            (_, 0) => String::new(),
            (_, spared) => format!("protected processes still running: {spared}"),
        };
        Ok(ActionResult {
            detail,
            links: None,
        })
    }
}

/// Returns the reason that a process is currently protected, if any.
fn current_protection(pid: u32, own_pids: OwnPids, protect: &Protect) -> Option<&'static str> {
    own_pids.protection_for(pid).or_else(|| {
        let (process, parent) = identify(pid)?;
        protection::for_process(&process, parent.as_ref(), own_pids, protect)
    })
}

fn require_facility<T>(facility: Result<T, impl ToString>) -> Result<T, Verdict> {
    facility.map_err(|reason| Verdict::new(Outcome::Unsupported, reason.to_string()))
}
