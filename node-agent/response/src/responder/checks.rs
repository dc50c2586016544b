//! Checks a request against the node's settings, and rejects stale and duplicate requests. Checks
//! that need to inspect the target are in `executor.rs`.
//!
//! A user's request carries a *ticket*, issued earlier by the agent, that contains the responder's
//! run ID and a timestamp. Tickets keep a request from being replayed later or on another node.

use std::collections::VecDeque;
use std::time::Duration;

use tiercel_agent_host::clock::boot_ns;
use tiercel_proto::response::Target;

use super::ledger::Ledger;
use crate::config::ResponderSettings;
use crate::messages::{Cause, Request, Verdict};
use crate::targets::is_exec_session;

/// The maximum event age for automatic actions. Acting any later could affect something unrelated
/// to the event.
const EVENT_AGE_MAX: Duration = Duration::from_secs(10);

const TICKET_AGE_MAX: Duration = Duration::from_secs(60);

/// How long request IDs are kept for deduplication. This is longer than a ticket is valid, because
/// clients retry a request with a new ticket.
const ID_TTL: Duration = Duration::from_mins(15);
const IDS_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct Checks {
    /// A random ID generated each time the responder starts.
    pub(super) run_id: u64,
    /// Recent user request IDs and when they were seen, in nanoseconds since boot, oldest first.
    seen_ids: VecDeque<(String, u64)>,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self {
            run_id: rand::random(),
            seen_ids: VecDeque::new(),
        }
    }

    /// Rejects requests that are stale, duplicated or not allowed by the settings.
    pub(super) fn admit(
        &mut self,
        request: &Request,
        settings: &ResponderSettings,
        ledger: &Ledger,
    ) -> Result<(), Verdict> {
        let action = request.action();
        if !settings.actions.contains(&action) {
            return reject(&format!(
                "the node's `response.actions` does not include `{action}`"
            ));
        }

        // The executor spares any other members that run on the host.
        let mut members = request.selection.members.iter();
        let is_in_container = match &request.subject {
            _ if request.target == Target::Login => is_exec_session(&request.entry.origin),
            Some(subject) => subject.container.is_some(),
            None => members.any(|member| member.container.is_some()),
        };
        if !settings.allows_host && !is_in_container {
            return reject("the node's `response.targets` is `containers`");
        }

        match request.cause {
            Cause::Policy { event_boot_ns, .. } if age(event_boot_ns) > EVENT_AGE_MAX => {
                reject("the event is older than 10 seconds")
            }
            Cause::Policy { .. } => Ok(()),
            Cause::User { .. } if !settings.manual_actions.contains(&action) => reject(&format!(
                "the node's `response.manual` does not include `{action}`"
            )),
            Cause::User { run_id, .. } if run_id != self.run_id => {
                reject("the request is for another node, or the agent was restarted")
            }
            Cause::User { issued_boot_ns, .. } if age(issued_boot_ns) > TICKET_AGE_MAX => {
                reject("the request has expired")
            }
            Cause::User { ref origins, .. }
                if !origins.iter().all(|origin| ledger.is_offender(origin)) =>
            {
                reject("its origin has not raised an alert on this node in the last 24 hours")
            }
            Cause::User {
                is_preview: true, ..
            } => Ok(()),
            Cause::User { .. } => self.deduplicate(&request.entry.record.id, ledger),
        }
    }

    fn deduplicate(&mut self, id: &str, ledger: &Ledger) -> Result<(), Verdict> {
        self.seen_ids.retain(|(_, at)| age(*at) < ID_TTL);

        let is_active = ledger
            .active()
            .iter()
            .any(|action| action.record().id == id);
        if is_active || self.seen_ids.iter().any(|(seen, _)| seen == id) {
            return reject("the node has already handled this request");
        }
        if self.seen_ids.len() >= IDS_MAX {
            return reject("the node is receiving too many requests");
        }
        self.seen_ids.push_back((id.to_owned(), boot_ns()));
        Ok(())
    }
}

/// Treats a timestamp in the future as infinitely old.
fn age(at_boot_ns: u64) -> Duration {
    boot_ns()
        .checked_sub(at_boot_ns)
        .map_or(Duration::MAX, Duration::from_nanos)
}

fn reject(reason: &str) -> Result<(), Verdict> {
    Err(Verdict::rejected(reason))
}
