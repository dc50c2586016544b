//! The responder is the only agent process that can act on other processes.
//!
//! It's single-threaded, has no network access or TLS key, and can't execute programs. Its settings
//! are fixed at startup, and it rejects any request that they don't allow. [`Responder::decide`]
//! checks each request (`checks.rs`, `protection.rs`), records the intent in the ledger
//! (`ledger.rs`) and then performs the action (`executor.rs`, `evidence.rs`).

mod cgroups;
mod checks;
mod evidence;
mod executor;
mod fork;
mod ledger;
mod local;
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

use self::checks::Checks;
use self::evidence::{Collection, EvidenceStore};
pub use self::executor::preflight_errors;
use self::executor::{Executor, Plan};
use self::ledger::{ActiveAction, Ledger};
pub(super) use self::local::undo_abandoned;
pub use self::local::{list, undo_all, undo_leftovers};
use super::messages::{
    self, Cause, Command, Decision, Greeting, ReplyId, Report, Request, ResponseEntry, Status,
    Verdict,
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
    /// Each isolation's BPF links, by action ID. Closing the links lifts the isolation.
    isolations: Vec<(String, Links)>,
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

        let interval = if self.ledger.is_idle() && self.collections.is_empty() {
            IDLE_TICK_INTERVAL
        } else {
            TICK_INTERVAL
        };
        let timeout = Timespec::try_from(interval).map_err(io::Error::other)?;
        rustix::io::retry_on_intr(|| poll(&mut poll_fds, Some(&timeout)))?;
        Ok(!poll_fds[0].revents().is_empty())
    }

    fn tick(&mut self) {
        let now = boot_ns();
        let expired = self
            .ledger
            .active()
            .iter()
            .filter(|action| action.expires_boot_ns <= now);
        for record in Vec::from_iter(expired.map(|action| action.entry.record.clone())) {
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

    fn handle(&mut self, request: Request) {
        let (reply_id, is_preview) = match request.cause {
            Cause::User {
                reply_id,
                is_preview,
                ..
            } => (Some(reply_id), is_preview),
            Cause::Policy { .. } => (None, false),
        };

        let progress = self.decide(&request, is_preview);
        let entry = request.entry;
        match progress {
            Ok(Progress::Finished(verdict, receipt)) => {
                let entry = entry.with_verdict(verdict);
                self.ledger.complete(receipt, &entry);
                self.report_decision(entry, reply_id, Some(receipt));
            }
            Ok(Progress::Collecting(collection)) => {
                self.collections.push((collection, entry, reply_id))
            }
            Err(verdict) => self.send(&Report::Decision(Box::new(Decision {
                entry: entry.with_verdict(verdict),
                reply_id,
                is_preview,
                receipt: None,
            }))),
        }
    }

    /// Checks a request and performs its action. Returns `Err` with the verdict if the action
    /// wasn't attempted, as in a dry run.
    fn decide(&mut self, request: &Request, is_preview: bool) -> Result<Progress, Verdict> {
        self.checks.admit(request, &self.settings, &self.ledger)?;
        let plan = self.executor.plan(request, &self.settings.protect)?;
        let action = request.action();
        if self.ledger.is_active(action, plan.cgroups()) {
            return Err(Verdict::rejected("the action is already in effect"));
        }

        if let Some(reason) = self.dry_run_reason(request, is_preview) {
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
        let active = action.is_reversible().then(|| ActiveAction {
            entry: request.entry.clone(),
            cgroups: plan.cgroups().to_vec(),
            expires_boot_ns: boot_ns().saturating_add(duration_ns),
        });
        let receipt = self
            .ledger
            .begin(&request.entry, active)
            .map_err(Verdict::failed)?;

        let id = &request.entry.record.id;
        let verdict = match self.executor.apply(plan, &self.settings.protect) {
            Ok(result) => {
                self.isolations
                    .extend(result.links.map(|links| (id.clone(), links)));
                Verdict::new(Outcome::Applied, self.verdict_detail(action, result.detail))
            }
            Err(verdict) => {
                self.ledger.deactivate(id);
                verdict
            }
        };
        Ok(Progress::Finished(verdict, receipt))
    }

    fn verdict_detail(&self, action: Action, detail: String) -> String {
        if action.is_reversible() {
            format!("for {}", tiercel_config::TimeSpan(self.settings.duration))
        } else {
            detail
        }
    }

    /// Returns the reason, if any, to treat a valid request as a dry run.
    fn dry_run_reason(&mut self, request: &Request, is_preview: bool) -> Option<String> {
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

        let spender = Spender::of(&request.entry);
        let Some(reason) = self.budget_exhausted_reason(request.action(), &spender) else {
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

    fn budget_exhausted_reason(&self, action: Action, spender: &Spender) -> Option<String> {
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
        let records = self
            .ledger
            .active()
            .iter()
            .map(|action| action.entry.record.clone());
        for record in Vec::from_iter(records) {
            self.undo(record, Verdict::new(Outcome::Undone, reason), None);
        }
    }

    fn undo_for_user(&mut self, request: Record, reply_id: ReplyId) {
        self.undo(request, Verdict::new(Outcome::Undone, ""), Some(reply_id));
    }

    /// Undoes an active action. `request` identifies the action and the requester.
    fn undo(&mut self, request: Record, verdict: Verdict, reply_id: Option<ReplyId>) {
        self.isolations.retain(|(id, _)| *id != request.id);

        let retry_at = boot_ns() + UNDO_RETRY_DELAY_NS;
        let root = self.executor.cgroup_root();
        if let Some((receipt, entry)) = self.ledger.undo(request, verdict, root, retry_at) {
            self.report_decision(entry, reply_id, Some(receipt));
        }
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
                .or_else(|| self.budget_exhausted_reason(Action::Kill, &Spender::Users)),
            problems,
            active: active
                .map(|action| (action.entry.clone(), action.expires_boot_ns))
                .collect(),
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
