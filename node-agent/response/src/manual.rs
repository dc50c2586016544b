//! Passes the requests of people to the responder. Nothing in such a request is trusted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::boot_ns;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::response::{Action, Record, Target};
use tiercel_proto::v1;

use super::messages::{Cause, Command, Entry, Origin, Request, Verdict};
use super::targets::{Suspect, targets_of};
use super::{ResponderHandle, ResponseError};

/// Limit for the command lines in an answer, and for the ancestors of a process.
const COMMANDS_MAX: usize = 10;
const ANCESTORS_MAX: usize = 16;

/// Limit for the active actions in an offer, so that the answer has room for the processes.
const ACTIVE_SHOWN_MAX: usize = 20;

impl ResponderHandle {
    /// Returns what a person may do here, and the active actions on these origins.
    pub fn capabilities(&self, origins: &[v1::OriginFields]) -> v1::ResponseCapabilities {
        let status = match self.status() {
            Ok(status) => status,
            Err(error) => {
                return v1::ResponseCapabilities {
                    error: error.to_string(),
                    ..Default::default()
                };
            }
        };

        let now = boot_ns();
        let of_origins = status.active.into_iter();
        let of_origins =
            of_origins.filter(|(entry, _)| origins.iter().any(|it| it.fields == entry.origin));
        let active = of_origins.map(|(Entry { record, .. }, ends_boot_ns)| v1::ActiveAction {
            requester: record.requester.to_string(),
            action: record.action.into(),
            id: record.id,
            target_description: record.target,
            remaining_seconds: Duration::from_nanos(ends_boot_ns.saturating_sub(now)).as_secs(),
        });

        let settings = &self.config.settings;
        let permitted = settings
            .manual
            .iter()
            .filter(|it| settings.actions.contains(it));
        v1::ResponseCapabilities {
            ticket: Some(v1::Ticket {
                run: status.run,
                issued_boot_nanos: now,
            }),
            actions: permitted.copied().map(i32::from).collect(),
            dry_run: status.dry_run.unwrap_or_default(),
            error: status.problems.join("; "),
            active: active.take(ACTIVE_SHOWN_MAX).collect(),
        }
    }

    /// Returns the targets that this node permits for a process.
    pub fn targets_of(&self, process: &Process) -> Vec<Target> {
        let permits_host = self.config.settings.permits_host;
        let is_permitted = |target: &Target| {
            permits_host || (process.container.is_some() && *target != Target::Login)
        };
        targets_of(process).filter(is_permitted).collect()
    }

    /// Passes a person's request to the responder, which checks it and takes the action. `table`
    /// has the running processes.
    ///
    /// # Errors
    /// If there is no decision before the deadline.
    pub fn respond(
        &self,
        wanted: v1::Respond,
        table: &[Arc<Process>],
        redactor: Option<&Redactor>,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, ResponseError> {
        let action = Action::try_from(wanted.action).map_err(|_| ResponseError::UnknownAction)?;
        let target = Target::try_from(wanted.target).map_err(|_| ResponseError::UnknownTarget)?;
        let mut record = requested(wanted.id, action, wanted.requester);
        let is_preview = wanted.is_preview;

        let is_wanted = |process: &&Arc<Process>| {
            process.key.pid == wanted.pid
                && process.key.started_boot_ns == wanted.started_boot_nanos
        };
        let Some(process) = table.iter().find(is_wanted) else {
            record.target = format!("process {}", wanted.pid);
            let entry = Entry {
                record,
                origin: Origin::new(),
            };
            return Ok(self.decide_here(entry.ending(Verdict::gone()), is_preview));
        };

        let lineage = lineage_of(process, table);
        let suspect = Suspect {
            process,
            lineage: &lineage,
            redactor,
            protect: &self.config.settings.protect,
        };
        let entry = suspect.entry(record, target);
        let selection = match suspect.select(action, target, table) {
            Ok(selection) => selection,
            Err(error) => {
                return Ok(self.decide_here(entry.ending(error.into()), is_preview));
            }
        };

        let ticket = wanted.ticket.unwrap_or_default();
        let command = |reply| {
            let cause = Cause::User {
                run: ticket.run,
                issued_boot_ns: ticket.issued_boot_nanos,
                is_preview,
                reply,
            };
            let subject = suspect.subject();
            Command::Act(Box::new(Request {
                entry,
                cause,
                subject,
                reach: selection.reach,
            }))
        };
        let decided = self.ask(command, deadline)?;

        let shown = selection.members.iter().take(COMMANDS_MAX);
        Ok(v1::ResponseResult {
            commands: shown.map(|member| suspect.command(member)).collect(),
            processes: u32::try_from(selection.members.len()).unwrap_or(u32::MAX),
            warning: suspect.warning(action, target).to_owned(),
            ..result_of(&decided)
        })
    }

    /// Ends a pause or an isolation. No setting and no budget limits this.
    ///
    /// # Errors
    /// If there is no decision before the deadline.
    pub fn undo(
        &self,
        wanted: v1::Undo,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, ResponseError> {
        let mut active = self.status()?.active.into_iter();
        let (entry, _) = active
            .find(|(entry, _)| entry.record.id == wanted.id)
            .ok_or(ResponseError::NotActive)?;

        let request = Box::new(requested(wanted.id, entry.record.action, wanted.requester));
        let decided = self.ask(|reply| Command::Undo { request, reply }, deadline)?;
        Ok(result_of(&decided))
    }

    /// Suspends or resumes response, and waits until the responder has done so.
    ///
    /// # Errors
    /// If it has not before the deadline.
    pub fn suspend(&self, is_suspended: bool, deadline: Instant) -> Result<(), ResponseError> {
        const POLL_PAUSE: Duration = Duration::from_millis(10);

        let mut is_sent = false;
        while Instant::now() < deadline {
            if self.status()?.is_suspended == is_suspended {
                return Ok(());
            }
            is_sent = is_sent || self.try_send(Command::Suspend(is_suspended));
            std::thread::sleep(POLL_PAUSE);
        }
        Err(ResponseError::Unresponsive)
    }

    /// Ends a request that has nothing for the responder to check.
    fn decide_here(&self, entry: Entry, is_preview: bool) -> v1::ResponseResult {
        let result = result_of(&entry.record);
        if !is_preview {
            self.record(entry);
        }
        result
    }
}

fn requested(id: String, action: Action, requester: Option<v1::Requester>) -> Record {
    let mut record = Record::new(id, action, requester.unwrap_or_default().into());
    record.shorten();
    record
}

fn result_of(record: &Record) -> v1::ResponseResult {
    v1::ResponseResult {
        outcome: record.outcome.into(),
        text: record.describe(),
        ..v1::ResponseResult::default()
    }
}

fn lineage_of(process: &Arc<Process>, table: &[Arc<Process>]) -> Vec<Arc<Process>> {
    let parent_of =
        |child: &Arc<Process>| table.iter().find(|it| it.pid == child.parent_pid).cloned();
    std::iter::successors(parent_of(process), parent_of)
        .take(ANCESTORS_MAX)
        .collect()
}
