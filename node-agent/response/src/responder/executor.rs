//! Resolves a request's target and acts on it.
//!
//! If the kernel or the responder's privileges don't allow an action, it's reported as
//! `unsupported`. There are no fallbacks.

use std::collections::BTreeSet;

use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_capture::{Isolation, Links, ProcessIter, ProcessIterError};
use tiercel_agent_host::host_files::is_in_host_pid_namespace;
use tiercel_proto::error::Chain;
use tiercel_proto::response::{Action, Outcome, Target};

use super::cgroups::{Cgroup, CgroupRoot};
use super::evidence::EvidenceSource;
use super::ledger::Ledger;
use super::processes::{Processes, Running, identify};
use super::protection::{self, OwnPids};
use crate::config::ResponderSettings;
use crate::messages::{ActionScope, Cause, Member, Request, Selection, Subject, Verdict};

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
    settings: ResponderSettings,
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
    Container(Cgroup),
    /// Kills or pauses the selected processes. For a pause, holds the cgroups found so far.
    Processes(Vec<Cgroup>),
}

impl Plan {
    pub(super) fn cgroups(&self) -> &[Cgroup] {
        match self {
            Self::Collect(_) => &[],
            Self::Container(cgroup) => std::slice::from_ref(cgroup),
            Self::Processes(cgroups) => cgroups,
        }
    }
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
            settings: settings.clone(),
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

    pub(super) fn require_cgroups(&self) -> Result<&CgroupRoot, Verdict> {
        require_facility(self.cgroups.as_ref())
    }

    pub(super) fn running(&mut self) -> Result<Running, Verdict> {
        require_facility(self.processes.as_mut())?
            .running()
            .map_err(Verdict::failed)
    }

    pub(super) fn describe_duration(&self) -> String {
        format!("for {}", tiercel_config::TimeSpan(self.settings.duration))
    }

    /// Resolves a request's target and checks that it isn't protected. Has no side effects.
    ///
    /// If `may_have_forked` is set, the target counts as present even if all of the selected
    /// processes have exited.
    pub(super) fn plan(
        &mut self,
        request: &Request,
        may_have_forked: bool,
        ledger: &Ledger,
    ) -> Result<Plan, Verdict> {
        // Open the evidence before checking that the process still owns its PID.
        let source = match (&request.scope, &request.subject) {
            (
                ActionScope::Evidence {
                    ancestors,
                    script,
                    credentials,
                },
                Some(subject),
            ) => EvidenceSource::open(subject.instance, ancestors, script.as_deref(), *credentials),
            _ => None,
        };
        let running = self.running()?;
        let is_subject_alive = request
            .subject
            .as_ref()
            .is_some_and(|subject| running.contains(&subject.instance));
        if let Some(subject) = &request.subject {
            self.check_subject(request, subject, is_subject_alive)?;
        }

        let plan = match &request.scope {
            ActionScope::Evidence { .. } => {
                let source = source.filter(|_| is_subject_alive);
                source.map(Plan::Collect).ok_or_else(Verdict::gone)?
            }
            ActionScope::Container(path) => {
                self.plan_container(request.action(), path, is_subject_alive)?
            }
            ActionScope::Processes => self.plan_processes(request, may_have_forked, &running)?,
        };

        if request.action() == Action::Pause && !plan.cgroups().is_empty() {
            let root = self.require_cgroups()?;
            if !plan
                .cgroups()
                .iter()
                .any(|cgroup| ledger.may_pause(cgroup, root))
            {
                return Err(Verdict::rejected("it is already paused"));
            }
        }
        Ok(plan)
    }

    /// Rejects a request if its process or container is protected. The process must be unprotected
    /// both now and at the time of the event. For example, a process that was `runc init` during
    /// the event may now be running the container's command.
    fn check_subject(
        &self,
        request: &Request,
        subject: &Subject,
        is_alive: bool,
    ) -> Result<(), Verdict> {
        let protect = &self.settings.protect;
        let at_event = protection::for_process(
            &subject.identity,
            subject.parent.as_ref(),
            self.own_pids,
            protect,
        );
        let now = || self.protection(subject.instance.pid).filter(|_| is_alive);

        let only_identifies_target =
            request.target != Target::Process && matches!(request.cause, Cause::User { .. });
        if !only_identifies_target && let Some(kind) = at_event.or_else(now) {
            return Err(Verdict::rejected(format!(
                "the process is protected because it is {kind}"
            )));
        }

        let reason = protection::for_container(
            subject.container.as_ref(),
            &subject.identity.cgroup,
            protect,
        );
        reason.map_or(Ok(()), |reason| Err(Verdict::rejected(reason)))
    }

    fn plan_container(
        &self,
        action: Action,
        path: &str,
        has_live_process: bool,
    ) -> Result<Plan, Verdict> {
        let root = self.require_cgroups()?;
        let cgroup = match root.cgroup(path).filter(|cgroup| root.is_populated(cgroup)) {
            Some(cgroup) => cgroup,
            None if has_live_process => {
                return Err(Verdict::new(
                    Outcome::Unsupported,
                    "it is not in the cgroup v2 hierarchy",
                ));
            }
            None => return Err(Verdict::gone()),
        };

        let mut pids = root.pids(&cgroup).into_iter();
        if let Some(kind) = pids.find_map(|pid| self.own_pids.protection_for(pid)) {
            return Err(Verdict::rejected(format!(
                "it contains a process that is {kind}"
            )));
        }
        if action == Action::Kill && !root.can_kill(&cgroup) {
            return Err(Verdict::new(Outcome::Unsupported, NO_CGROUP_KILL));
        }
        if action == Action::Isolate {
            require_facility(self.isolation.as_ref())?;
        }
        Ok(Plan::Container(cgroup))
    }

    fn plan_processes(
        &mut self,
        request: &Request,
        may_have_forked: bool,
        running: &Running,
    ) -> Result<Plan, Verdict> {
        let selection = &request.selection;
        let is_alive = |member: &Member| running.contains(&member.instance);
        let has_unseen_members = may_have_forked && !selection.members.iter().all(is_alive);
        let has_live_members = selection.members.iter().any(is_alive);
        let has_leftovers = matches!(request.cause, Cause::User { .. })
            && (!selection.caveats.is_empty() || selection.excluded.iter().any(is_alive));
        if !has_live_members && !has_unseen_members && !has_leftovers {
            return Err(Verdict::gone());
        }

        if request.action() == Action::Kill {
            require_facility(self.signals.as_ref())?;
            return Ok(Plan::Processes(Vec::new()));
        }

        let cgroups = self.exclusive_cgroups(selection)?;
        if cgroups.is_empty() && has_live_members && selection.members.iter().all(is_alive) {
            return Err(Verdict::rejected(
                "the login has no cgroup of its own, so it can only be killed",
            ));
        }
        Ok(Plan::Processes(cgroups))
    }

    /// Returns the cgroups that contain nothing but unprotected members and their new children.
    /// Membership is read from the kernel, because the agent doesn't see processes being moved.
    pub(super) fn exclusive_cgroups(
        &mut self,
        selection: &Selection,
    ) -> Result<Vec<Cgroup>, Verdict> {
        let allowed = Vec::from_iter(
            selection
                .members
                .iter()
                .filter(|member| self.is_allowed(member)),
        );
        let root = self.require_cgroups()?;
        let cgroups = root.containing(&allowed.iter().map(|member| member.instance.pid).collect());
        let contents = Vec::from_iter(
            cgroups
                .into_iter()
                .map(|cgroup| (root.pids(&cgroup), cgroup)),
        );

        let running = self.running()?;
        let alive = allowed
            .iter()
            .filter(|member| running.contains(&member.instance));
        let members = BTreeSet::from_iter(alive.map(|member| member.instance.pid));

        let is_exclusive = |pids: &BTreeSet<u32>| {
            running.among(pids).all(|process| {
                let is_new_child =
                    || !selection.knows(process.pid) && pids.contains(&process.parent_pid);
                (members.contains(&process.pid) || is_new_child())
                    && self.protection(process.pid).is_none()
            })
        };
        let exclusive = contents.into_iter().filter(|(pids, _)| is_exclusive(pids));
        Ok(exclusive.map(|(_, cgroup)| cgroup).collect())
    }

    /// Returns whether the node's settings allow acting on a member's container, or on the host.
    pub(super) fn is_allowed(&self, member: &Member) -> bool {
        let container = member.container.as_ref();
        (self.settings.allows_host || container.is_some())
            && protection::for_container(container, &member.cgroup, &self.settings.protect)
                .is_none()
    }

    /// Returns the reason that a process is currently protected, if any.
    pub(super) fn protection(&self, pid: u32) -> Option<&'static str> {
        current_protection(pid, self.own_pids, &self.settings)
    }

    /// Returns the BPF links that keep the isolation in effect.
    pub(super) fn isolate(&mut self, cgroup: &Cgroup) -> Result<Links, Verdict> {
        let directory = self
            .require_cgroups()?
            .open(cgroup)
            .map_err(Verdict::failed)?;
        let isolation = require_facility(self.isolation.as_mut())?;
        isolation.attach(&directory).map_err(Verdict::failed)
    }

    /// Kills the unprotected members and any children that the agent hasn't seen yet. Returns the
    /// PIDs that were signaled.
    pub(super) fn kill(
        &mut self,
        members: &[Member],
        bystanders: &BTreeSet<u32>,
    ) -> Result<Vec<u32>, Verdict> {
        let disallowed = members.iter().filter(|member| !self.is_allowed(member));
        let disallowed = BTreeSet::from_iter(disallowed.map(|member| member.instance.pid));
        let is_spared = |pid: u32| {
            bystanders.contains(&pid)
                || disallowed.contains(&pid)
                || current_protection(pid, self.own_pids, &self.settings).is_some()
        };

        let roots = members.iter().map(|member| member.instance).collect();
        require_facility(self.processes.as_mut())?
            .kill(roots, is_spared)
            .map_err(Verdict::failed)
    }
}

fn current_protection(
    pid: u32,
    own_pids: OwnPids,
    settings: &ResponderSettings,
) -> Option<&'static str> {
    own_pids.protection_for(pid).or_else(|| {
        let (process, parent) = identify(pid)?;
        protection::for_process(&process, parent.as_ref(), own_pids, &settings.protect)
    })
}

fn require_facility<T>(facility: Result<T, impl ToString>) -> Result<T, Verdict> {
    facility.map_err(|reason| Verdict::new(Outcome::Unsupported, reason.to_string()))
}
