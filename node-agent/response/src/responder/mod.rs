//! The responder: the only process of the agent that can act on others.
//!
//! It has one thread, no network and no TLS key, and it cannot start programs. It gets its settings once,
//! so a request can only be within them or be rejected. [`Responder::decide`] is the path of a request:
//! the checks (`checks.rs`, `protection.rs`), the intent in the ledger (`ledger.rs`), and then the action
//! (`means.rs`, `evidence.rs`).

mod cgroups;
mod checks;
mod evidence;
mod fork;
mod ledger;
mod local;
mod means;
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
use tiercel_agent_host::helper::{READING, become_child, keep_only};
use tiercel_agent_host::host_files::own_host_pid;
use tiercel_agent_host::{memory, seccomp};
use tiercel_proto::response::{Action, Outcome, Record};

use self::checks::Checks;
use self::evidence::{Collection, Evidence};
use self::ledger::{Active, Ledger};
pub(super) use self::local::undo_abandoned;
pub use self::local::{list, undo_all, undo_leftovers};
pub use self::means::obstacles;
use self::means::{Means, Plan};
use super::messages::{
    self, Cause, Command, Decision, Entry, Greeting, ReplyNumber, Report, Request, Status, Verdict,
};
use crate::config::ResponderSettings;

pub(super) const PROCESS_NAME: &CStr = c"tiercel-respond";

/// How often expiries are checked, and the ledger is saved after a minor change.
const TICK: Duration = Duration::from_millis(500);

/// An agent that reads nothing for this long counts as gone, so that it cannot prolong a pause.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// An undo that has failed is tried again after this time.
const UNDO_RETRY_NS: u64 = 60_000_000_000;

/// Runs until the agent stops. This is the main function of the responder.
///
/// # Errors
/// If the connection to the agent fails.
pub fn serve() -> anyhow::Result<()> {
    let socket = become_child(PROCESS_NAME)?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;

    let mut responder = match Responder::start(messages::receive(&socket)?, socket.try_clone()?) {
        Ok(responder) => responder,
        Err(error) => {
            let reason = format!("{error:#}");
            return Ok(messages::send(&socket, &Greeting::Failed { reason })?);
        }
    };

    // However the connection ends, nothing stays paused.
    let result = responder.run();
    responder.undo_all("the agent has stopped");
    // The offenders since the last tick are not saved yet.
    responder.ledger.maintain();
    Ok(result?)
}

#[derive(Debug)]
struct Responder {
    settings: ResponderSettings,
    agent: UnixStream,
    checks: Checks,
    means: Means,
    ledger: Ledger,
    evidence: Evidence,
    /// The links of each isolation, by its ID. The isolation ends when they are closed.
    isolations: Vec<(String, Links)>,
    collections: Vec<(Collection, Entry, Option<ReplyNumber>)>,
    /// The status that the agent knows.
    reported: Status,
    has_lost_agent: bool,
}

/// What has become of a request that passed its checks.
enum Progress {
    /// With the receipt of the record in the ledger.
    Ended(Verdict, u64),
    Collecting(Collection),
}

impl Responder {
    fn start(settings: ResponderSettings, agent: UnixStream) -> anyhow::Result<Self> {
        let ledger = Ledger::open(&settings.directory)?;
        memory::raise_locked_memory_limit();
        let means = Means::open(&settings);

        keep_only(needed_capabilities(&settings)?)?;
        fork::reap_children()?;
        seccomp::restrict_responder()?;
        memory::release_free();
        memory::release_startup_code();

        Ok(Self {
            checks: Checks::new(),
            evidence: Evidence::new(&settings.directory),
            settings,
            agent,
            means,
            ledger,
            isolations: Vec::new(),
            collections: Vec::new(),
            reported: Status::default(),
            has_lost_agent: false,
        })
    }

    fn run(&mut self) -> io::Result<()> {
        self.reported = self.status();
        let greeting = Greeting::Ready {
            pid: own_host_pid(),
            status: self.status(),
        };
        messages::send(&self.agent, &greeting)?;

        // The previous run may have ended before its last records had reached the spool.
        for (receipt, entry) in self.ledger.unreported() {
            self.report(entry, None, Some(receipt));
        }
        self.undo_all("the responder was restarted");

        let mut ticked_at = Instant::now();
        while !self.has_lost_agent {
            if self.wait_for_command()? {
                match messages::receive(&self.agent)? {
                    Command::Act(request) => self.handle(*request),
                    Command::Undo { request, reply } => self.undo_for_user(*request, reply),
                    Command::NoteOffender(origin) => self.ledger.note_offender(&origin),
                    Command::Suspend(is_suspended) => self.suspend(is_suspended),
                    Command::Confirm(receipt) => self.ledger.confirm(receipt),
                    Command::Stop => break,
                }
            }

            self.finish_collections();
            if ticked_at.elapsed() >= TICK {
                ticked_at = Instant::now();
                self.tick();
            }
            self.report_status();
        }
        Ok(())
    }

    /// Waits for the agent, for a collector, or for the next tick. Returns whether the agent has written.
    fn wait_for_command(&self) -> io::Result<bool> {
        let collectors = self.collections.iter().map(|(it, _, _)| it.socket());
        let sockets = std::iter::once(&self.agent).chain(collectors);
        let mut polled = Vec::from_iter(sockets.map(|socket| PollFd::new(socket, PollFlags::IN)));

        let timeout = Timespec::try_from(TICK).map_err(io::Error::other)?;
        rustix::io::retry_on_intr(|| poll(&mut polled, Some(&timeout)))?;
        Ok(!polled[0].revents().is_empty())
    }

    fn tick(&mut self) {
        let now = boot_ns();
        let expired = self
            .ledger
            .active()
            .iter()
            .filter(|it| it.ends_boot_ns <= now);
        for record in Vec::from_iter(expired.map(|it| it.entry.record.clone())) {
            self.undo(
                record,
                Verdict::new(Outcome::Expired, "its time is over"),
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
        let (reply, is_preview) = match request.cause {
            Cause::User {
                reply, is_preview, ..
            } => (Some(reply), is_preview),
            Cause::Policy { .. } => (None, false),
        };

        let progress = self.decide(&request, is_preview);
        let entry = request.entry;
        match progress {
            Ok(Progress::Ended(verdict, receipt)) => {
                let entry = entry.ending(verdict);
                self.ledger.complete(receipt, &entry);
                self.report(entry, reply, Some(receipt));
            }
            Ok(Progress::Collecting(collection)) => {
                self.collections.push((collection, entry, reply))
            }
            Err(verdict) => self.send(&Report::Decided(Box::new(Decision {
                entry: entry.ending(verdict),
                reply,
                is_preview,
                receipt: None,
            }))),
        }
    }

    /// Checks a request, and takes its action. The error says why nothing was done.
    fn decide(&mut self, request: &Request, is_preview: bool) -> Result<Progress, Verdict> {
        self.checks.admit(request, &self.settings, &self.ledger)?;
        let plan = self.means.plan(request, &self.settings.protect)?;
        let action = request.action();
        if self.ledger.is_active(action, plan.cgroups()) {
            return Err(Verdict::rejected("that is already in effect"));
        }

        if let Some(reason) = self.dry_run_of(request, is_preview) {
            return Err(Verdict::new(Outcome::WouldApply, reason));
        }
        if let Plan::Collect(source) = plan {
            let collection = self.evidence.collect(&source, self.collections.len())?;
            return Ok(Progress::Collecting(collection));
        }

        // No action without a record: if the responder dies now, the ledger says what it was doing.
        let duration = u64::try_from(self.settings.duration.as_nanos()).unwrap_or(u64::MAX);
        let active = action.is_reversible().then(|| Active {
            entry: request.entry.clone(),
            cgroups: plan.cgroups().to_vec(),
            ends_boot_ns: boot_ns().saturating_add(duration),
        });
        let receipt = self
            .ledger
            .begin(&request.entry, active)
            .map_err(Verdict::failed)?;

        let id = &request.entry.record.id;
        let verdict = match self.means.apply(plan, &self.settings.protect) {
            Ok(applied) => {
                self.isolations
                    .extend(applied.links.map(|links| (id.clone(), links)));
                Verdict::new(Outcome::Applied, self.describe(action, applied.detail))
            }
            Err(verdict) => {
                self.ledger.deactivate(id);
                verdict
            }
        };
        Ok(Progress::Ended(verdict, receipt))
    }

    fn describe(&self, action: Action, detail: String) -> String {
        if action.is_reversible() {
            format!("for {}", tiercel_config::TimeSpan(self.settings.duration))
        } else {
            detail
        }
    }

    /// Returns why a request that has passed all checks is not carried out, if it is not.
    fn dry_run_of(&mut self, request: &Request, is_preview: bool) -> Option<String> {
        if let Some(reason) = self.dry_run_of_node() {
            return Some(reason);
        }
        if let Cause::Policy {
            dry_run: Some(reason),
            ..
        } = &request.cause
        {
            return Some(reason.clone());
        }

        let Some(reason) = self.used_up_budget(request.action()) else {
            return is_preview.then(String::new);
        };
        if !is_preview && self.ledger.take_budget_alarm() {
            self.send(&Report::BudgetUsedUp(reason.clone()));
        }
        Some(reason)
    }

    fn dry_run_of_node(&self) -> Option<String> {
        if !self.settings.is_enforced {
            return Some("`response.mode` of the node is `dry_run`".to_owned());
        }
        self.ledger
            .is_suspended()
            .then(|| "response is suspended in the cluster".to_owned())
    }

    fn used_up_budget(&self, action: Action) -> Option<String> {
        let ResponderSettings {
            per_hour_max,
            active_max,
            ..
        } = self.settings;
        if action != Action::Collect && self.ledger.spent_in_last_hour() >= per_hour_max {
            return Some(format!(
                "the node has used up its budget of {per_hour_max} actions per hour"
            ));
        }
        let is_crowded = action.is_reversible() && self.ledger.active().len() >= active_max;
        is_crowded
            .then(|| format!("the node has used up its budget of {active_max} active actions"))
    }

    fn finish_collections(&mut self) {
        for (collection, entry, reply) in std::mem::take(&mut self.collections) {
            match collection.result() {
                Some(verdict) => self.report(entry.ending(verdict), reply, None),
                None => self.collections.push((collection, entry, reply)),
            }
        }
    }

    fn suspend(&mut self, is_suspended: bool) {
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
            .map(|it| it.entry.record.clone());
        for record in Vec::from_iter(records) {
            self.undo(record, Verdict::new(Outcome::Undone, reason), None);
        }
    }

    fn undo_for_user(&mut self, request: Record, reply: ReplyNumber) {
        self.undo(request, Verdict::new(Outcome::Undone, ""), Some(reply));
    }

    /// Ends the active action with the ID of `request`, which says who has asked for that.
    fn undo(&mut self, request: Record, verdict: Verdict, reply: Option<ReplyNumber>) {
        self.isolations.retain(|(id, _)| *id != request.id);

        let retry_at = boot_ns() + UNDO_RETRY_NS;
        let root = self.means.cgroup_root();
        if let Some((receipt, entry)) = self.ledger.undo(request, verdict, root, retry_at) {
            self.report(entry, reply, Some(receipt));
        }
    }

    fn status(&self) -> Status {
        let mut problems = self.means.problems(&self.settings.actions);
        problems.extend(self.ledger.problem());

        let active = self.ledger.active().iter();
        Status {
            run: self.checks.run,
            is_suspended: self.ledger.is_suspended(),
            dry_run: self
                .dry_run_of_node()
                .or_else(|| self.used_up_budget(Action::Kill)),
            problems,
            active: active
                .map(|it| (it.entry.clone(), it.ends_boot_ns))
                .collect(),
        }
    }

    fn report_status(&mut self) {
        let status = self.status();
        if status != self.reported {
            self.reported = status.clone();
            self.send(&Report::Status(status));
        }
    }

    /// The status goes first, so that whoever gets the answer already finds the action in the list.
    fn report(&mut self, entry: Entry, reply: Option<ReplyNumber>, receipt: Option<u64>) {
        self.report_status();
        let decision = Decision {
            entry,
            reply,
            is_preview: false,
            receipt,
        };
        self.send(&Report::Decided(Box::new(decision)));
    }

    fn send(&mut self, report: &Report) {
        self.has_lost_agent = self.has_lost_agent || messages::send(&self.agent, report).is_err();
    }
}

/// Returns the capabilities for the permitted actions. The BPF programs are loaded by now.
fn needed_capabilities(settings: &ResponderSettings) -> io::Result<CapabilitySet> {
    let has_cap_bpf = capabilities(None)?.permitted.contains(CapabilitySet::BPF);

    let mut needed = READING | CapabilitySet::DAC_OVERRIDE | CapabilitySet::BPF;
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
