//! Handles manual responses, which users request through the cluster, by forwarding them to the
//! responder. These requests are untrusted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::boot_ns;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::response::{Action, Record, Target};
use tiercel_proto::v1;

use super::messages::{Cause, Command, Origin, Request, ResponseEntry, Verdict};
use super::targets::{Suspect, applicable_targets};
use super::{ResponderHandle, ResponseError};

/// The maximum number of command lines in a result, and the maximum number of ancestors per
/// process.
const COMMANDS_SHOWN_MAX: usize = 10;
const ANCESTORS_MAX: usize = 16;

/// The maximum number of active actions to report to the cluster. The limit leaves room for the
/// list of running processes, which is sent in the same message.
const ACTIVE_SHOWN_MAX: usize = 20;

impl ResponderHandle {
    /// Returns the actions that users can request on this node, and the active actions on
    /// `origins`.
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
        let all_active = status.active.into_iter();
        let matching = all_active
            .filter(|(entry, _)| origins.iter().any(|origin| origin.fields == entry.origin));
        let active =
            matching.map(
                |(ResponseEntry { record, .. }, expires_boot_ns)| v1::ActiveAction {
                    requester: record.requester.to_string(),
                    action: record.action.into(),
                    id: record.id,
                    target_description: record.target,
                    remaining_seconds: Duration::from_nanos(expires_boot_ns.saturating_sub(now))
                        .as_secs(),
                },
            );

        let settings = &self.config.settings;
        let allowed = settings
            .manual_actions
            .iter()
            .filter(|action| settings.actions.contains(action));
        v1::ResponseCapabilities {
            ticket: Some(v1::Ticket {
                run: status.run_id,
                issued_boot_nanos: now,
            }),
            actions: allowed.copied().map(i32::from).collect(),
            dry_run: status.dry_run_reason.unwrap_or_default(),
            error: status.problems.join("; "),
            active: active.take(ACTIVE_SHOWN_MAX).collect(),
        }
    }

    /// Returns the targets that this node allows for a process.
    pub fn allowed_targets(&self, process: &Process) -> Vec<Target> {
        let allows_host = self.config.settings.allows_host;
        let is_allowed = |target: &Target| {
            allows_host || (process.container.is_some() && *target != Target::Login)
        };
        applicable_targets(process).filter(is_allowed).collect()
    }

    /// Forwards a user's request to the responder, which validates and executes it.
    ///
    /// # Errors
    /// Fails if the action or target is unknown, or if the responder doesn't reply by the deadline.
    pub fn respond(
        &self,
        request: v1::Respond,
        process_table: &[Arc<Process>],
        redactor: Option<&Redactor>,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, ResponseError> {
        let action = Action::try_from(request.action).map_err(|_| ResponseError::UnknownAction)?;
        let target = Target::try_from(request.target).map_err(|_| ResponseError::UnknownTarget)?;
        let mut record = new_record(request.id, action, request.requester);
        let is_preview = request.is_preview;

        let is_target = |process: &&Arc<Process>| {
            process.key.pid == request.pid
                && process.key.started_boot_ns == request.started_boot_nanos
        };
        let Some(process) = process_table.iter().find(is_target) else {
            record.target = format!("process {}", request.pid);
            let entry = ResponseEntry {
                record,
                origin: Origin::new(),
            };
            return Ok(self.complete_locally(entry.with_verdict(Verdict::gone()), is_preview));
        };

        let lineage = find_lineage(process, process_table);
        let suspect = Suspect {
            process,
            lineage: &lineage,
            redactor,
            protect: &self.config.settings.protect,
        };
        let entry = suspect.entry(record, target);
        let selection = match suspect.select(action, target, process_table) {
            Ok(selection) => selection,
            Err(error) => {
                return Ok(self.complete_locally(entry.with_verdict(error.into()), is_preview));
            }
        };

        let ticket = request.ticket.unwrap_or_default();
        let command = |reply_id| {
            let cause = Cause::User {
                run_id: ticket.run,
                issued_boot_ns: ticket.issued_boot_nanos,
                is_preview,
                reply_id,
            };
            let subject = suspect.subject();
            Command::Act(Box::new(Request {
                entry,
                cause,
                subject,
                scope: selection.scope,
            }))
        };
        let final_record = self.call(command, deadline)?;

        let shown = selection.members.iter().take(COMMANDS_SHOWN_MAX);
        Ok(v1::ResponseResult {
            commands: shown.map(|member| suspect.command(member)).collect(),
            processes: u32::try_from(selection.members.len()).unwrap_or(u32::MAX),
            warning: suspect.warning(action, target).to_owned(),
            ..to_result(&final_record)
        })
    }

    /// Undoes a pause or isolation. This is always allowed, regardless of the node's settings and
    /// action budget.
    ///
    /// # Errors
    /// Fails if the action is no longer active, or if the responder doesn't reply by the deadline.
    pub fn undo(
        &self,
        undo: v1::Undo,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, ResponseError> {
        let mut active = self.status()?.active.into_iter();
        let (entry, _) = active
            .find(|(entry, _)| entry.record.id == undo.id)
            .ok_or(ResponseError::NotActive)?;

        let request = Box::new(new_record(undo.id, entry.record.action, undo.requester));
        let record = self.call(|reply_id| Command::Undo { request, reply_id }, deadline)?;
        Ok(to_result(&record))
    }

    /// Suspends or resumes response, and waits for the responder to confirm.
    ///
    /// # Errors
    /// Fails if there's no confirmation by the deadline.
    pub fn set_suspended(
        &self,
        is_suspended: bool,
        deadline: Instant,
    ) -> Result<(), ResponseError> {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);

        let mut is_sent = false;
        while Instant::now() < deadline {
            if self.status()?.is_suspended == is_suspended {
                return Ok(());
            }
            is_sent = is_sent || self.try_send(Command::Suspend(is_suspended));
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(ResponseError::Unresponsive)
    }

    /// Completes a request without involving the responder.
    fn complete_locally(&self, entry: ResponseEntry, is_preview: bool) -> v1::ResponseResult {
        let result = to_result(&entry.record);
        if !is_preview {
            self.record(entry);
        }
        result
    }
}

fn new_record(id: String, action: Action, requester: Option<v1::Requester>) -> Record {
    let mut record = Record::new(id, action, requester.unwrap_or_default().into());
    record.truncate();
    record
}

fn to_result(record: &Record) -> v1::ResponseResult {
    v1::ResponseResult {
        outcome: record.outcome.into(),
        text: record.describe(),
        ..v1::ResponseResult::default()
    }
}

fn find_lineage(process: &Arc<Process>, process_table: &[Arc<Process>]) -> Vec<Arc<Process>> {
    let parent_of = |child: &Arc<Process>| {
        process_table
            .iter()
            .find(|candidate| candidate.pid == child.parent_pid)
            .cloned()
    };
    std::iter::successors(parent_of(process), parent_of)
        .take(ANCESTORS_MAX)
        .collect()
}
