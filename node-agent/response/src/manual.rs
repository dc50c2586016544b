//! Handles manual responses, which users request through the cluster, by forwarding them to the
//! responder. These requests are untrusted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_journal::Tracer;
use tiercel_detection::event::{Process, ProcessKey};
use tiercel_proto::journal::truncate_with_ellipsis;
use tiercel_proto::response::{Action, Record, Target};
use tiercel_proto::v1;

use super::incident::Incident;
use super::messages::{
    ActionScope, Cause, Command, Decision, Leftovers, Member, Origin, Request, ResponseEntry,
    Subject, Verdict,
};
use super::selector::Selector;
use super::targets::{Extent, Suspect};
use super::{ResponderHandle, ResponseError};

/// Limits that make a result fit in one message.
const PROCESSES_SHOWN_MAX: usize = 50;
const CAVEATS_SHOWN_MAX: usize = 20;
const REASON_BYTES_MAX: usize = 300;

const ANCESTORS_MAX: usize = 16;

/// The maximum number of active actions or targets to report. The limit leaves room for the
/// list of running processes, which is sent in the same message.
const ACTIVE_SHOWN_MAX: usize = 20;

struct ResolvedTarget {
    subject: Option<Subject>,
    scope: ActionScope,
    extent: Extent,
    origins: Vec<Origin>,
    warning: &'static str,
}

impl ResponderHandle {
    /// Returns the actions that users can request on this node, and an incident's targets and
    /// active actions.
    pub fn capabilities(&self, incident: Incident<'_>) -> v1::ResponseCapabilities {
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
        let origins = incident.origins();
        let all_active = status.active.into_iter();
        let matching = all_active.filter(|active| origins.contains(&active.entry.origin));
        let active = matching.map(|active| v1::ActiveAction {
            requester: active.entry.record.requester.to_string(),
            action: active.entry.record.action.into(),
            id: active.entry.record.id,
            target: Some(v1::NamedTarget {
                kind: active.target.into(),
                pid: active.pid,
                description: active.entry.record.target,
            }),
            remaining_seconds: Duration::from_nanos(active.expires_boot_ns.saturating_sub(now))
                .as_secs(),
        });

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
            targets: incident
                .targets(settings.allows_host)
                .into_iter()
                .take(ACTIVE_SHOWN_MAX)
                .collect(),
        }
    }

    /// Returns the targets that a process can identify on this node.
    pub fn allowed_targets(&self, process: &Process) -> Vec<Target> {
        match process.container {
            Some(_) => vec![Target::Process, Target::Container],
            None if self.config.settings.allows_host => vec![Target::Process],
            None => Vec::new(),
        }
    }

    /// Forwards a user's request to the responder, which validates and executes it.
    ///
    /// # Errors
    /// Fails if the action or target is unknown, or if the responder doesn't reply by the deadline.
    pub fn respond(
        &self,
        request: &v1::Respond,
        incident: Incident<'_>,
        tracer: Tracer,
        deadline: Instant,
    ) -> Result<v1::ResponseResult, ResponseError> {
        let action = Action::try_from(request.action).map_err(|_| ResponseError::UnknownAction)?;
        let target = Target::try_from(request.target).map_err(|_| ResponseError::UnknownTarget)?;
        let mut entry = ResponseEntry {
            record: new_record(request.id.clone(), action, request.requester.clone()),
            origin: incident.origins().into_iter().next().unwrap_or_default(),
        };
        entry.record.target = incident.describe(target, request.pid);

        let resolved = match self.resolve(request, target, incident, &mut entry) {
            Ok(resolved) => resolved,
            Err(verdict) => {
                return Ok(self.complete_locally(entry.with_verdict(verdict), request.is_preview));
            }
        };
        let mut selector = Selector::for_user(resolved.extent, tracer);
        let selection = selector.select(
            incident.table,
            incident.redactor,
            &self.config.settings.protect,
        );

        let ticket = request.ticket.unwrap_or_default();
        let cause = Cause::User {
            run_id: ticket.run,
            issued_boot_ns: ticket.issued_boot_nanos,
            is_preview: request.is_preview,
            origins: resolved.origins,
        };
        let command = |reply_id| {
            Command::Act(Box::new(Request {
                entry,
                cause,
                reply_id,
                target,
                subject: resolved.subject,
                scope: resolved.scope,
                selection: selection.clone(),
            }))
        };
        let Decision { entry, result, .. } = self.call(command, Some(selector), deadline)?;

        // The result lists the leftovers separately, so its text doesn't repeat them.
        let (entry, leftovers) = match result {
            Some((verdict, leftovers)) => (entry.with_verdict(verdict), leftovers),
            None => (
                entry,
                Leftovers {
                    survivors: selection.excluded,
                    caveats: selection.caveats,
                },
            ),
        };
        Ok(v1::ResponseResult {
            processes: u32::try_from(selection.members.len()).unwrap_or(u32::MAX),
            affected: list_processes(selection.members),
            survivors: list_processes(leftovers.survivors),
            caveats: list_caveats(leftovers.caveats),
            warning: resolved.warning.to_owned(),
            ..to_result(&entry.record)
        })
    }

    /// Finds a request's target, and updates `entry` to describe it.
    fn resolve(
        &self,
        request: &v1::Respond,
        target: Target,
        incident: Incident<'_>,
        entry: &mut ResponseEntry,
    ) -> Result<ResolvedTarget, Verdict> {
        let action = entry.record.action;
        if !action.supports_target(target) {
            return Err(Verdict::rejected(format!(
                "this action cannot target a {target}"
            )));
        }
        let process = incident.find_subject(request, action, target)?;
        let mut resolved = ResolvedTarget {
            subject: None,
            scope: ActionScope::Processes,
            extent: if target == Target::Login {
                Extent::Login
            } else {
                Extent::Lineage {
                    is_login: incident.is_login(),
                    previewed: request.previewed.iter().map(previewed_process).collect(),
                }
            },
            origins: incident.justifying_origins(process.map(Arc::as_ref))?,
            warning: incident.warning(action, target, process.map(Arc::as_ref)),
        };
        entry.origin.clone_from(&resolved.origins[0]);

        if let Some(process) = process {
            let suspect = Suspect {
                process,
                lineage: &find_ancestors(process, incident.table),
                redactor: incident.redactor,
                protect: &self.config.settings.protect,
            };
            entry.record = suspect.entry(entry.record.clone(), target).record;
            resolved.subject = Some(suspect.subject());
            (resolved.scope, resolved.extent) = suspect.resolve(action, target, incident.table)?;
        }
        entry.record.truncate();
        Ok(resolved)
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
        let mut active = self.status()?.active.into_iter().map(|active| active.entry);
        let entry = active
            .find(|entry| entry.record.id == undo.id)
            .ok_or(ResponseError::NotActive)?;

        let request = Box::new(new_record(undo.id, entry.record.action, undo.requester));
        let decision = self.call(
            |reply_id| Command::Undo { request, reply_id },
            None,
            deadline,
        )?;
        Ok(to_result(&decision.entry.record))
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

fn previewed_process(process: &v1::PreviewedProcess) -> (ProcessKey, bool) {
    let key = ProcessKey {
        pid: process.pid,
        started_boot_ns: process.started_boot_nanos,
    };
    (key, process.is_checked)
}

fn list_processes(members: Vec<Member>) -> Vec<v1::TargetProcess> {
    let shown = members.into_iter().take(PROCESSES_SHOWN_MAX);
    shown
        .map(|member| v1::TargetProcess {
            pid: member.instance.pid,
            command_line: member.command,
        })
        .collect()
}

fn list_caveats(mut caveats: Vec<String>) -> Vec<String> {
    if caveats.len() > CAVEATS_SHOWN_MAX {
        let omitted = caveats.split_off(CAVEATS_SHOWN_MAX).len();
        caveats.push(format!("and {omitted} more"));
    }
    caveats.into_iter().map(truncate_reason).collect()
}

fn truncate_reason(mut reason: String) -> String {
    truncate_with_ellipsis(&mut reason, REASON_BYTES_MAX);
    reason
}

fn find_ancestors(process: &Arc<Process>, process_table: &[Arc<Process>]) -> Vec<Arc<Process>> {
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
