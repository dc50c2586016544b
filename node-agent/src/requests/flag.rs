//! Raises an alert for a journal entry that a user flagged. The alert opens an incident like any
//! other, but bypasses the response policies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use actix::Recipient;
use parking_lot::Mutex;
use tiercel_agent_host::clock::now;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_agent_response::ResponderHandle;
use tiercel_alert::{Alert, InternalRule, Priority, ProcessSummary, Timestamp, TokenBucket};
use tiercel_detection::OutputContext;
use tiercel_detection::event::{Origin, Process};
use tiercel_proto::journal::truncate_with_ellipsis;
use tiercel_proto::v1::{FlagEntry, JournalEntry, JournalExcerpt, OriginFields};
use tokio::runtime::Handle;
use tokio::time::timeout_at;
use tracing::warn;

use super::RequestError;
use crate::messages::InternalAlert;

/// Enough for an investigation, but it keeps the cluster from flooding the node's outputs.
const FLAGS_PER_HOUR: f64 = 10.0;

const AUTHOR_BYTES_MAX: usize = 200;
const ANCESTORS_MAX: usize = 8;

/// Turns flagged entries into alerts.
#[derive(Debug)]
pub struct Flagger {
    context: OutputContext,
    detect: Recipient<InternalAlert>,
    rate_limit: Mutex<TokenBucket>,
}

impl Flagger {
    pub fn new(context: OutputContext, detect: Recipient<InternalAlert>) -> Self {
        Self {
            context,
            detect,
            rate_limit: Mutex::new(TokenBucket::new(FLAGS_PER_HOUR / 3_600.0, FLAGS_PER_HOUR)),
        }
    }

    pub(super) fn flag(
        &self,
        request: FlagEntry,
        excerpt: JournalExcerpt,
        table: &[Arc<Process>],
        responder: Option<&ResponderHandle>,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let entry = excerpt
            .entries
            .iter()
            .find(|entry| entry.id() == request.entry);
        let entry = entry.ok_or(RequestError::NoSuchEntry)?;
        if !self.rate_limit.lock().take(now()) {
            return Err(RequestError::TooManyFlags);
        }

        // The round trip removes the journal's placeholder for the host origin.
        let origin = OriginFields::from_alert(&excerpt.origin.unwrap_or_default().to_alert(""));
        let alert = self.build_alert(
            entry,
            &with_open_logins(origin.clone(), table),
            ancestry(entry, &excerpt.entries, table),
            request.author,
        );

        // Send the alert first, so that no origin becomes a target without leaving a trace.
        let message = InternalAlert(Box::new(alert));
        let send = async { timeout_at(deadline.into(), self.detect.send(message)).await };
        let Ok(Ok(())) = Handle::current().block_on(send) else {
            return Err(RequestError::Busy);
        };
        if responder.is_some_and(|responder| !responder.record_offender(origin)) {
            warn!("failed to report a flagged origin to the responder");
        }
        Ok(())
    }

    fn build_alert(
        &self,
        entry: &JournalEntry,
        origin: &OriginFields,
        processes: Vec<ProcessSummary>,
        mut author: String,
    ) -> Alert {
        truncate_with_ellipsis(&mut author, AUTHOR_BYTES_MAX);
        let name = entry.command_line.split(' ').next().unwrap_or_default();
        let details: [(&str, &str); 8] = [
            ("fd.name", &entry.target),
            ("flagged_by", &author),
            ("proc.cmdline", &entry.command_line),
            ("proc.exe.sha256", &entry.exe_sha256),
            ("proc.exepath", &entry.exe_path),
            ("proc.name", name),
            ("proc.script", &entry.script),
            ("user.name", &entry.user),
        ];

        let known = details.into_iter().filter(|(_, value)| !value.is_empty());
        let mut fields = Vec::from_iter(known.map(|(name, value)| text(name, value)));
        fields.push(number("proc.pid", entry.pid));
        fields.extend(origin.fields.iter().map(|(name, value)| text(name, value)));

        let time = Timestamp(entry.time_unix_micros.saturating_mul(1_000));
        Alert {
            // Only syscall alerts have container and workload origins.
            source: "syscall".into(),
            processes,
            ..internal_alert::alert(
                &self.context,
                InternalRule::ActivityFlagged,
                Priority::Warning,
                InternalRule::ActivityFlagged.name(),
                fields,
                time,
            )
        }
    }
}

/// Adds the user's current login addresses to a shared session such as tmux. Alerts include them,
/// but the journal doesn't.
fn with_open_logins(mut origin: OriginFields, table: &[Arc<Process>]) -> OriginFields {
    let field = |name: &str| origin.fields.get(name).map(String::as_str);
    let mut is_shared = false;
    let mut addresses = BTreeSet::new();
    for other in table.iter().filter_map(|process| process.origin.as_deref()) {
        if other.user().map(|user| &*user.name) != field("origin.user") {
            continue;
        }
        if let Origin::SharedSession { program, .. } = other {
            is_shared |= field("origin.name") == Some(program.name());
        } else if let Origin::RemoteLogin { connection, .. } = other
            && table.iter().any(|process| process.key == connection.server)
        {
            addresses.insert(&*connection.address);
        }
    }

    if is_shared && !addresses.is_empty() {
        let addresses = Vec::from_iter(addresses).join(", ");
        origin.fields.insert("origin.address".to_owned(), addresses);
    }
    origin
}

/// Returns an entry's process, followed by the ancestors that are in `entries` or still running.
fn ancestry(
    entry: &JournalEntry,
    entries: &[JournalEntry],
    table: &[Arc<Process>],
) -> Vec<ProcessSummary> {
    let journaled = entries.iter().filter(|other| !other.exe_path.is_empty());
    let journaled = journaled.map(|other| (summarize(other), other.parent_pid));
    let running = table.iter().map(|process| {
        let parent_pid = u32::try_from(process.parent_pid).unwrap_or_default();
        (ProcessSummary::from(&**process), parent_pid)
    });
    let known = Vec::from_iter(running.chain(journaled));

    // PIDs are reused, so the parent is the last process with that PID to start before its child.
    let started_millis = |process: &ProcessSummary| process.started_at.0 / 1_000_000;
    let parent_of = |(child, parent_pid): &(ProcessSummary, u32)| {
        let candidates = known.iter().filter(|(other, _)| {
            other.pid == *parent_pid && started_millis(other) <= started_millis(child)
        });
        candidates
            .max_by_key(|(other, _)| started_millis(other))
            .cloned()
    };

    std::iter::successors(Some((summarize(entry), entry.parent_pid)), parent_of)
        .take(1 + ANCESTORS_MAX)
        .map(|(process, _)| process)
        .collect()
}

fn summarize(entry: &JournalEntry) -> ProcessSummary {
    ProcessSummary {
        pid: entry.pid,
        started_at: Timestamp(entry.started_unix_millis.saturating_mul(1_000_000)),
        exe_path: entry.exe_path.as_str().into(),
        command_line: entry.command_line.as_str().into(),
        user: entry.user.as_str().into(),
        tree: None,
    }
}
