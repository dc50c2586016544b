//! The checks of a request that need no look at its target.

use std::collections::VecDeque;
use std::time::Duration;

use tiercel_agent_host::clock::boot_ns;

use super::ledger::Ledger;
use crate::config::ResponderSettings;
use crate::messages::{Cause, Reach, Request, Verdict};

/// After this time, an automatic action could hit something that has nothing to do with the event.
const EVENT_AGE_MAX: Duration = Duration::from_secs(10);

const TICKET_AGE_MAX: Duration = Duration::from_secs(60);

/// How long the ID of a request is remembered. A client repeats a request with a new ticket.
const ID_KEPT: Duration = Duration::from_mins(15);
const IDS_MAX: usize = 4_096;

#[derive(Debug)]
pub(super) struct Checks {
    /// Identifies this start of this responder in tickets.
    pub(super) run: u64,
    /// The IDs of the requests of people, the oldest first, each with its time since boot.
    seen: VecDeque<(String, u64)>,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self {
            run: rand::random(),
            seen: VecDeque::new(),
        }
    }

    /// Refuses a request that is stale or repeated, or that the settings do not permit.
    pub(super) fn admit(
        &mut self,
        request: &Request,
        settings: &ResponderSettings,
        ledger: &Ledger,
    ) -> Result<(), Verdict> {
        let action = request.action();
        if !settings.actions.contains(&action) {
            return reject(&format!("`response.actions` of the node lacks `{action}`"));
        }

        let is_in_container =
            request.subject.container.is_some() && !matches!(request.reach, Reach::Login { .. });
        if !settings.permits_host && !is_in_container {
            return reject("`response.targets` of the node is `containers`");
        }

        match request.cause {
            Cause::Policy { event_boot_ns, .. } if age(event_boot_ns) > EVENT_AGE_MAX => {
                reject("the event is older than 10 seconds")
            }
            Cause::Policy { .. } => Ok(()),
            Cause::User { .. } if !settings.manual.contains(&action) => {
                reject(&format!("`response.manual` of the node lacks `{action}`"))
            }
            Cause::User { run, .. } if run != self.run => {
                reject("the request is for another node, or the agent was restarted")
            }
            Cause::User { issued_boot_ns, .. } if age(issued_boot_ns) > TICKET_AGE_MAX => {
                reject("the request has expired")
            }
            Cause::User { .. } if !ledger.has_offended(&request.entry.origin) => {
                reject("its origin has raised no alert on this node within 24 hours")
            }
            Cause::User {
                is_preview: true, ..
            } => Ok(()),
            Cause::User { .. } => self.remember(&request.entry.record.id, ledger),
        }
    }

    fn remember(&mut self, id: &str, ledger: &Ledger) -> Result<(), Verdict> {
        self.seen.retain(|(_, at)| age(*at) < ID_KEPT);

        let is_active = ledger.active().iter().any(|it| it.entry.record.id == id);
        if is_active || self.seen.iter().any(|(seen, _)| seen == id) {
            return reject("the node has already handled this request");
        }
        if self.seen.len() >= IDS_MAX {
            return reject("the node gets too many requests");
        }
        self.seen.push_back((id.to_owned(), boot_ns()));
        Ok(())
    }
}

/// A time in the future counts as very old.
fn age(at_boot_ns: u64) -> Duration {
    boot_ns()
        .checked_sub(at_boot_ns)
        .map_or(Duration::MAX, Duration::from_nanos)
}

fn reject(reason: &str) -> Result<(), Verdict> {
    Err(Verdict::rejected(reason))
}
