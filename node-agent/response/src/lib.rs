//! Response actions: kill, pause or isolate the source of an alert, or collect evidence from it.
//!
//! Actions run after the event, so they can't prevent it. Response is disabled unless `agent.yaml`
//! has a `response` section, which the cluster can't change.
//!
//! ```text
//! detection ─► Policies ─┐              "tiercel-respond" process: checks, acts, keeps the ledger
//!                        ├─► ResponderHandle ─────────────────────────►│
//! cluster ───► manual ───┘         ▲◄──────────────────────────────────┘
//!                                  └─► Records ─► detection, which sends them as alerts
//! ```
//!
//! The agent knows which processes belong to a target (`targets.rs`) but doesn't have the
//! privileges to act on them. The *responder* (`responder/`) has those privileges but no network
//! access. `messages.rs` defines the protocol between them. Start with [`Policies::evaluate`], then
//! read `responder/mod.rs`.
//!
//! The responder checks each request and writes it to the ledger before acting. The resulting
//! record reaches the cluster as a typed attachment to an alert, and is added to the incident's
//! log.
//!
//! Overflow policy: detection never blocks on response. Requests are rejected when the queue is
//! full, and every rejection is counted in a record.

mod config;
mod handle;
mod manual;
mod messages;
mod policies;
mod records;
mod responder;
mod targets;

pub use config::{Policy, Protect, ResponderSettings, ResponseConfig, RuleSelector};
pub use handle::{
    ResponderHandle, ResponderProcess, ResponseError, report_disabled, responder_pid,
};
pub use policies::{AlertInfo, Policies};
pub use responder::{list, preflight_errors, serve, undo_all, undo_leftovers};

/// The agent's response command and the hidden subcommand that calls [`serve`].
pub const COMMAND: [&str; 2] = ["response", "serve"];

/// The name of the health component.
const COMPONENT: &str = "response";
