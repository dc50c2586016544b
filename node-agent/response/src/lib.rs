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
//! The agent knows which processes belong to a target (`selector.rs`) but doesn't have the
//! privileges to act on them. A helper process, the *responder* (`responder/`), has those
//! privileges but no network access. `messages.rs` defines the protocol between the two processes.
//! Start with [`Policies::evaluate`], then read `responder/mod.rs`.
//!
//! Before acting, the responder checks each request and writes it to a state file, the *ledger*. A
//! *record* describes a request and its outcome. It reaches the cluster attached to an alert, and
//! is added to the incident's log.
//!
//! Overflow policy: the detection thread never waits for the responder. Requests are rejected when
//! the responder's command queue is full, and every rejection is counted in a record.

mod config;
mod handle;
mod incident;
mod manual;
mod messages;
mod policies;
mod quota;
mod records;
mod responder;
mod selector;
mod targets;

pub use config::{Policy, Protect, ResponderSettings, ResponseConfig, RuleSelector};
pub use handle::{
    ResponderHandle, ResponderProcess, ResponseError, report_disabled, responder_pid,
    undo_leftovers,
};
pub use incident::Incident;
pub use policies::{AlertInfo, Enforcement, Policies};
pub use responder::{list, preflight_errors, serve, undo_all};
pub use selector::ProcessSource;

/// The command-line arguments that start the responder: the `response` command and its hidden
/// subcommand, which calls [`serve`].
pub const COMMAND: [&str; 2] = ["response", "serve"];
