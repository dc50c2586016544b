//! The responder is the only agent process that can act on other processes.
//!
//! It's single-threaded, has no network access or TLS key, and can't execute programs. Its settings
//! are fixed at startup, and it rejects any request that they don't allow. [`Responder::decide`]
//! checks each request (`checks.rs`, `protection.rs`), records the intent in the ledger
//! (`ledger.rs`) and then performs the action (`executor.rs`, `operation.rs`, `evidence.rs`).

mod cgroups;
mod checks;
mod evidence;
mod executor;
mod fork;
mod ledger;
mod local;
mod operation;
mod processes;
pub(super) mod protection;

use std::ffi::CStr;
use std::io;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_capture::Links;
use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_host::helper::{READ_CAPABILITIES, drop_capabilities_except, init_child};
use tiercel_agent_host::host_files::own_host_pid;
use tiercel_agent_host::{memory, seccomp};
use tiercel_proto::response::{Action, Outcome, Record};

use self::cgroups::Cgroup;
use self::checks::Checks;
use self::evidence::{Collection, EvidenceStore};
pub use self::executor::preflight_errors;
use self::executor::{Executor, Plan};
use self::ledger::{ActiveAction, Ledger};
pub use self::local::{list, undo_all};
pub(super) use self::local::{undo_abandoned, undo_leftovers};
use self::operation::Operation;
use super::messages::{
    self, ActionScope, Cause, Command, Containment, Decision, Greeting, ReplyId, Report, Request,
    ResponseEntry, Selection, Status, Verdict,
};
use crate::config::ResponderSettings;
use crate::quota::Spender;

pub(super) const PROCESS_NAME: &CStr = c"tiercel-respond";

/// How often to check for expired actions and save pending ledger changes.
const TICK_INTERVAL: Duration = Duration::from_millis(500);

/// The tick interval while no action is in progress and the ledger is saved.
const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(2);

/// If a write to the agent blocks for this long, we treat the agent as dead. Otherwise, a blocked
/// write could keep a target paused indefinitely.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

const COLLECTORS_MAX: usize = 8;

const AGENT_BUSY: &str = "the agent is too busy";

const UNDO_RETRY_DELAY_NS: u64 = 60_000_000_000;

/// The responder's entry point. Runs until the agent stops.
///
/// # Errors
/// Fails if the connection to the agent is lost.
pub fn serve() -> anyhow::Result<()> {
    let socket = init_child(PROCESS_NAME)?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;

    let mut responder = match Responder::start(messages::receive(&socket)?, socket.try_clone()?) {
        Ok(responder) => responder,
        Err(error) => {
            let reason = format!("{error:#}");
            return Ok(messages::send(&socket, &Greeting::Failed { reason })?);
        }
    };

    // Never leave anything paused, no matter how the connection ends.
    let result = responder.run();
    responder.undo_all("the agent stopped");
    // Save any ledger changes made since the last tick.
    responder.ledger.maintain();
    Ok(result?)
}

#[derive(Debug)]
struct Responder {
    settings: ResponderSettings,
    agent_socket: UnixStream,
    checks: Checks,
    executor: Executor,
    ledger: Ledger,
    evidence: EvidenceStore,
    /// Each isolated cgroup's BPF links. Closing the links lifts the isolation.
    isolations: Vec<(Cgroup, Links)>,
    operations: Vec<Operation>,
    /// Policy requests whose processes had all exited. They wait for one more selection, which shows
    /// whether those processes forked first.
    deferred: Vec<Request>,
    collections: Vec<(Collection, ResponseEntry, Option<ReplyId>)>,
    /// The last status sent to the agent.
    last_status: Status,
    is_disconnected: bool,
}

/// The state of a request that passed its checks.
enum Progress {
    /// The verdict and the record's ledger receipt.
    Finished(Verdict, u64),
    Collecting(Collection),
    /// A kill or pause can start, with this receipt and, for a container, its cgroup.
    Starting(u64, Option<Cgroup>),
}

impl Responder {
    fn start(settings: ResponderSettings, agent_socket: UnixStream) -> anyhow::Result<Self> {
        let ledger = Ledger::open(&settings.directory)?;
        memory::raise_locked_memory_limit();
        let executor = Executor::open(&settings);

        drop_capabilities_except(needed_capabilities(&settings)?)?;
        fork::enable_auto_reaping()?;
        seccomp::restrict_responder()?;
        memory::trim_heap();
        memory::release_startup_code();

        Ok(Self {
            checks: Checks::new(),
            evidence: EvidenceStore::new(&settings.directory),
            settings,
            agent_socket,
            executor,
            ledger,
            isolations: Vec::new(),
            operations: Vec::new(),
            deferred: Vec::new(),
            collections: Vec::new(),
            last_status: Status::default(),
            is_disconnected: false,
        })
    }

    fn run(&mut self) -> io::Result<()> {
        self.last_status = self.status();
        let greeting = Greeting::Ready {
            pid: own_host_pid(),
            status: self.status(),
        };
        messages::send(&self.agent_socket, &greeting)?;

        // The previous run may have exited before its last records reached the spool.
        for (receipt, entry) in self.ledger.unreported() {
            self.report_decision(entry, None, Some(receipt));
        }
        self.undo_all("the responder was restarted");

        let mut ticked_at = Instant::now();
        while !self.is_disconnected {
            if self.wait_for_command()? {
                match messages::receive(&self.agent_socket)? {
                    Command::Act(request) => self.handle(*request),
                    Command::Selected(reply_id, selection) => {
                        self.resume(reply_id, selection.map(|selection| *selection))
                    }
                    Command::Undo { request, reply_id } => self.undo_for_user(*request, reply_id),
                    Command::RecordOffender(origin) => self.ledger.record_offender(&origin),
                    Command::Suspend(is_suspended) => self.set_suspended(is_suspended),
                    Command::Confirm(receipt) => self.ledger.confirm(receipt),
                    Command::Stop => break,
                }
            }

            self.finish_collections();
            if ticked_at.elapsed() >= TICK_INTERVAL {
                ticked_at = Instant::now();
                self.tick();
            }
            self.report_status();
        }
        Ok(())
    }

    /// Waits for a message from the agent or an evidence collector, for at most one tick. Returns
    /// whether the agent's socket is readable.
    fn wait_for_command(&self) -> io::Result<bool> {
        let collectors = self
            .collections
            .iter()
            .map(|(collection, _, _)| collection.socket());
        let sockets = std::iter::once(&self.agent_socket).chain(collectors);
        let mut poll_fds = Vec::from_iter(sockets.map(|socket| PollFd::new(socket, PollFlags::IN)));

        let interval =
            if self.ledger.is_idle() && self.collections.is_empty() && self.operations.is_empty() {
                IDLE_TICK_INTERVAL
            } else {
                TICK_INTERVAL
            };
        let timeout = Timespec::try_from(interval).map_err(io::Error::other)?;
        rustix::io::retry_on_intr(|| poll(&mut poll_fds, Some(&timeout)))?;
        Ok(!poll_fds[0].revents().is_empty())
    }

    fn tick(&mut self) {
        self.interrupt(Operation::is_overdue, AGENT_BUSY);
        if self.operations.is_empty() {
            self.ledger.release_all(self.executor.cgroup_root());
        }
        self.end_lapsed_actions();

        let now = boot_ns();
        let expired = self
            .ledger
            .active()
            .iter()
            .filter(|action| action.containment.expires_boot_ns <= now);
        for record in Vec::from_iter(expired.map(|action| action.record().clone())) {
            self.undo(
                record,
                Verdict::new(Outcome::Expired, "the action expired"),
                None,
            );
        }

        if let Some(_request) = local::UndoRequest::find(&self.settings.directory) {
            self.undo_all(local::UNDONE_LOCALLY);
        }
        self.evidence.delete_old();
        self.ledger.maintain();
    }

    /// Ends pauses and isolations whose cgroups no longer contain their target.
    fn end_lapsed_actions(&mut self) {
        for active in self.ledger.active().to_vec() {
            let Record { id, action, .. } = active.record();
            let origin = &active.containment.entry.origin;
            let is_changing = self
                .operations
                .iter()
                .any(|operation| operation.request.entry.origin == *origin);
            let Some(root) = self.executor.cgroup_root().filter(|_| !is_changing) else {
                continue;
            };

            let cgroups = active.cgroups.iter().cloned();
            let (populated, empty): (Vec<_>, Vec<_>) =
                cgroups.partition(|cgroup| root.is_populated(cgroup));
            let is_thawed = |cgroup: &Cgroup| *action == Action::Pause && !root.is_frozen(cgroup);
            let thawed = Vec::from_iter(populated.into_iter().filter(is_thawed));

            for (cgroups, reason) in [
                (thawed, "another program thawed its cgroup"),
                (
                    empty,
                    "its processes have ended or left its cgroup, and a replacement isn't covered",
                ),
            ] {
                if !cgroups.is_empty()
                    && let Some(record) = self.ledger.split_off(id, cgroups)
                {
                    self.undo(record, Verdict::new(Outcome::Expired, reason), None);
                }
            }
        }
    }

    fn handle(&mut self, request: Request) {
        // A policy's process has often just finished, which must not use up the budget.
        let may_have_forked = matches!(request.cause, Cause::User { .. });
        let progress = self.decide(&request, may_have_forked);

        let is_gone = progress
            .as_ref()
            .is_err_and(|verdict| verdict.outcome == Outcome::Gone);
        if is_gone && !may_have_forked && matches!(request.scope, ActionScope::Processes) {
            self.send(&Report::Select {
                reply_id: request.reply_id,
                has_started: false,
            });
            self.deferred.push(request);
        } else {
            self.proceed(request, progress);
        }
    }

    /// Continues the request that was waiting for a new selection.
    fn resume(&mut self, reply_id: ReplyId, selection: Option<Selection>) {
        let deferred = self
            .deferred
            .extract_if(.., |request| request.reply_id == reply_id)
            .next();
        if let Some(mut request) = deferred {
            let Some(selection) = selection else {
                return self.proceed(request, Err(Verdict::failed(AGENT_BUSY)));
            };
            let mut members = selection.members.iter();
            let has_forked = members.any(|member| !request.selection.knows(member.instance.pid));
            request.selection = selection;
            let progress = self.decide(&request, has_forked);
            return self.proceed(request, progress);
        }

        let is_waiting = |operation: &Operation| operation.request.reply_id == reply_id;
        let Some(selection) = selection else {
            return self.interrupt(is_waiting, AGENT_BUSY);
        };
        if let Some(index) = self.operations.iter().position(is_waiting) {
            let mut operation = self.operations.remove(index);
            operation.request.selection = selection;
            self.run_round(operation);
        }
    }

    fn proceed(&mut self, request: Request, progress: Result<Progress, Verdict>) {
        let reply_id = Some(request.reply_id);
        match progress {
            Ok(Progress::Finished(verdict, receipt)) => {
                let entry = request.entry.with_verdict(verdict);
                self.ledger.complete(receipt, &entry);
                self.report_decision(entry, reply_id, Some(receipt));
            }
            Ok(Progress::Collecting(collection)) => {
                self.collections.push((collection, request.entry, reply_id))
            }
            Ok(Progress::Starting(receipt, container)) => {
                self.run_round(Operation::new(request, receipt, container))
            }
            Err(verdict) => self.send(&Report::Decision(Box::new(Decision {
                is_preview: request.is_preview(),
                entry: request.entry.with_verdict(verdict),
                reply_id,
                receipt: None,
                result: None,
            }))),
        }
    }

    fn run_round(&mut self, mut operation: Operation) {
        if operation.run_round(&mut self.executor, &mut self.ledger) {
            self.send(&Report::Select {
                reply_id: operation.request.reply_id,
                has_started: true,
            });
            self.operations.push(operation);
        } else {
            self.finish(operation);
        }
    }

    fn interrupt(&mut self, is_affected: impl Fn(&Operation) -> bool, reason: &str) {
        let affected = Vec::from_iter(
            self.operations
                .extract_if(.., |operation| is_affected(operation)),
        );
        for mut operation in affected {
            operation.abandon(reason);
            self.finish(operation);
        }
    }

    fn finish(&mut self, mut operation: Operation) {
        let (verdict, leftovers) = operation.finish(&mut self.executor, &mut self.ledger);
        let entry = operation
            .request
            .entry
            .with_verdict(leftovers.append_to(verdict.clone()));
        self.ledger.complete(operation.receipt, &entry);
        self.lift_ended_isolations();

        self.report_status();
        self.send(&Report::Decision(Box::new(Decision {
            entry,
            reply_id: Some(operation.request.reply_id),
            is_preview: false,
            receipt: Some(operation.receipt),
            result: Some((verdict, leftovers)),
        })));
    }

    /// Checks a request and starts its action. Returns `Err` with the verdict if the action wasn't
    /// attempted, as in a dry run.
    fn decide(&mut self, request: &Request, may_have_forked: bool) -> Result<Progress, Verdict> {
        self.checks.admit(request, &self.settings, &self.ledger)?;
        let plan = self.executor.plan(request, may_have_forked, &self.ledger)?;
        let action = request.action();

        // Only users can extend an action. A policy would spend its budget on every alert.
        if matches!(request.cause, Cause::Policy { .. })
            && self.ledger.is_active(action, plan.cgroups())
        {
            return Err(Verdict::rejected("the action is already in effect"));
        }
        if let Some(reason) = self.dry_run_reason(request, plan.cgroups()) {
            return Err(Verdict::new(Outcome::WouldApply, reason));
        }
        if let Plan::Collect(source) = plan {
            let running = self
                .collections
                .iter()
                .map(|(_, entry, _)| Spender::of(entry));
            Spender::of(&request.entry)
                .check(Vec::from_iter(running).iter(), COLLECTORS_MAX)
                .map_err(|_| Verdict::rejected("too many evidence collections are in progress"))?;
            let collection = self.evidence.collect(&source)?;
            return Ok(Progress::Collecting(collection));
        }

        // Record the intent first, so that the ledger shows what was in progress if the responder
        // crashes.
        let duration_ns = u64::try_from(self.settings.duration.as_nanos()).unwrap_or(u64::MAX);
        let members = request
            .selection
            .members
            .iter()
            .map(|member| member.instance);
        let oldest = members.min_by_key(|instance| instance.started_boot_ns);
        let active = action.is_reversible().then(|| ActiveAction {
            containment: Containment {
                entry: request.entry.clone(),
                target: request.target,
                pid: oldest.map_or(0, |instance| instance.pid),
                expires_boot_ns: boot_ns().saturating_add(duration_ns),
            },
            cgroups: Vec::new(),
        });
        let receipt = self
            .ledger
            .begin(&request.entry, active)
            .map_err(Verdict::failed)?;

        Ok(match plan {
            Plan::Container(cgroup) if action == Action::Isolate => {
                Progress::Finished(self.isolate(&request.entry.record.id, &cgroup), receipt)
            }
            Plan::Container(cgroup) => Progress::Starting(receipt, Some(cgroup)),
            Plan::Collect(_) | Plan::Processes(_) => Progress::Starting(receipt, None),
        })
    }

    fn isolate(&mut self, id: &str, cgroup: &Cgroup) -> Verdict {
        if !self
            .isolations
            .iter()
            .any(|(isolated, _)| isolated == cgroup)
        {
            match self.executor.isolate(cgroup) {
                Ok(links) => self.isolations.push((cgroup.clone(), links)),
                Err(verdict) => {
                    self.ledger.deactivate(id);
                    return verdict;
                }
            }
        }

        // An isolation ends with the responder, so it's safe even if the ledger can't be saved.
        drop(self.ledger.assign(id, cgroup));
        Verdict::new(Outcome::Applied, self.executor.describe_duration())
    }

    /// Returns the reason, if any, to treat a valid request as a dry run.
    fn dry_run_reason(&mut self, request: &Request, cgroups: &[Cgroup]) -> Option<String> {
        if let Some(reason) = self.node_dry_run_reason() {
            return Some(reason);
        }
        if let Cause::Policy {
            dry_run_reason: Some(reason),
            ..
        } = &request.cause
        {
            return Some(reason.clone());
        }

        let is_preview = request.is_preview();
        let spender = Spender::of(&request.entry);
        let Some(reason) = self.budget_exhausted_reason(request.action(), cgroups, &spender) else {
            return is_preview.then(String::new);
        };
        if !is_preview && self.ledger.take_budget_alert(&reason) {
            self.send(&Report::BudgetExhausted(reason.clone()));
        }
        Some(reason)
    }

    fn node_dry_run_reason(&self) -> Option<String> {
        if !self.settings.is_enforced {
            return Some("the node's `response.mode` is `dry_run`".to_owned());
        }
        self.ledger
            .is_suspended()
            .then(|| "response is suspended in the cluster".to_owned())
    }

    fn budget_exhausted_reason(
        &self,
        action: Action,
        cgroups: &[Cgroup],
        spender: &Spender,
    ) -> Option<String> {
        let ResponderSettings {
            per_hour_max,
            active_max,
            ..
        } = self.settings;
        if action != Action::Collect
            && let Err(exhausted) = self.ledger.check_hourly_budget(spender, per_hour_max)
        {
            return Some(format!("{exhausted} of {per_hour_max} actions per hour"));
        }
        if action.is_reversible()
            && !self.ledger.is_extension(action, cgroups)
            && let Err(exhausted) = self.ledger.check_active_budget(spender, active_max)
        {
            return Some(format!("{exhausted} of {active_max} active actions"));
        }
        None
    }

    fn finish_collections(&mut self) {
        for (collection, entry, reply_id) in std::mem::take(&mut self.collections) {
            match collection.result() {
                Some(verdict) => self.report_decision(entry.with_verdict(verdict), reply_id, None),
                None => self.collections.push((collection, entry, reply_id)),
            }
        }
    }

    fn set_suspended(&mut self, is_suspended: bool) {
        self.ledger.set_suspended(is_suspended);
        if is_suspended {
            self.undo_all("response was suspended");
        }
    }

    fn undo_all(&mut self, reason: &str) {
        self.interrupt(|_| true, reason);
        self.ledger.release_all(self.executor.cgroup_root());

        let records = self
            .ledger
            .active()
            .iter()
            .map(|action| action.record().clone());
        for record in Vec::from_iter(records) {
            self.undo(record, Verdict::new(Outcome::Expired, reason), None);
        }
    }

    fn undo_for_user(&mut self, request: Record, reply_id: ReplyId) {
        self.undo(request, Verdict::new(Outcome::Undone, ""), Some(reply_id));
    }

    /// Undoes an active action. `request` identifies the action and the requester.
    fn undo(&mut self, request: Record, verdict: Verdict, reply_id: Option<ReplyId>) {
        self.interrupt(|operation| operation.id() == request.id, "it ended early");

        let retry_at = boot_ns() + UNDO_RETRY_DELAY_NS;
        let root = self.executor.cgroup_root();
        if let Some((receipt, entry)) = self.ledger.undo(request, verdict, root, retry_at) {
            self.lift_ended_isolations();
            self.report_decision(entry, reply_id, Some(receipt));
        }
    }

    fn lift_ended_isolations(&mut self) {
        self.isolations.retain(|(cgroup, _)| {
            self.ledger
                .is_active(Action::Isolate, std::slice::from_ref(cgroup))
        });
    }

    fn status(&self) -> Status {
        let mut problems = self.executor.problems(&self.settings.actions);
        problems.extend(self.ledger.problem());

        let active = self.ledger.active().iter();
        Status {
            run_id: self.checks.run_id,
            is_suspended: self.ledger.is_suspended(),
            dry_run_reason: self
                .node_dry_run_reason()
                .or_else(|| self.budget_exhausted_reason(Action::Kill, &[], &Spender::Users)),
            problems,
            active: active.map(|action| action.containment.clone()).collect(),
        }
    }

    fn report_status(&mut self) {
        let status = self.status();
        if status != self.last_status {
            self.last_status = status.clone();
            self.send(&Report::Status(status));
        }
    }

    /// Reports a decision to the agent. The status is sent first, so that the action is already
    /// listed as active when the requester gets the reply.
    fn report_decision(
        &mut self,
        entry: ResponseEntry,
        reply_id: Option<ReplyId>,
        receipt: Option<u64>,
    ) {
        self.report_status();
        let decision = Decision {
            entry,
            reply_id,
            is_preview: false,
            receipt,
            result: None,
        };
        self.send(&Report::Decision(Box::new(decision)));
    }

    fn send(&mut self, report: &Report) {
        self.is_disconnected =
            self.is_disconnected || messages::send(&self.agent_socket, report).is_err();
    }
}

/// Returns the capabilities that the allowed actions need once the BPF programs are loaded.
fn needed_capabilities(settings: &ResponderSettings) -> io::Result<CapabilitySet> {
    let has_cap_bpf = capabilities(None)?.permitted.contains(CapabilitySet::BPF);

    let mut needed = READ_CAPABILITIES | CapabilitySet::DAC_OVERRIDE | CapabilitySet::BPF;
    needed.set(CapabilitySet::SYS_ADMIN, !has_cap_bpf);
    needed.set(
        CapabilitySet::KILL,
        settings.actions.contains(&Action::Kill),
    );
    needed.set(
        CapabilitySet::NET_ADMIN,
        settings.actions.contains(&Action::Isolate),
    );
    Ok(needed)
}
