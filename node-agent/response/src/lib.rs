//! Response: kills, pauses or isolates what has caused an alert, and collects evidence about it.
//!
//! Response follows the event, and prevents nothing. It is off unless `agent.yaml` has the section
//! `response`, and no message of the cluster can change that section.
//!
//! ```text
//! detection ─► Policies ─┐                    process "tiercel-respond": checks, acts, keeps the ledger
//!                        ├─► ResponderHandle ─────────────────────────►│
//! cluster ───► manual ───┘         ▲◄──────────────────────────────────┘
//!                                  └─► Records ─► detection, which sends them as alerts
//! ```
//!
//! The agent knows who belongs to a target (`targets.rs`), but has no privilege to act. The
//! *responder* (`responder/`) has that privilege, and no network. `messages.rs` is what the two
//! exchange. Start reading at [`Policies::consider`], and then at `responder/mod.rs`.
//!
//! Overflow policy: detection never waits for response. A request that finds no room is rejected, and
//! each rejection is counted in a record.

mod config;
mod handle;
mod manual;
mod messages;
mod policies;
mod records;
mod responder;
mod targets;

pub use config::{Policy, Protect, ResponderSettings, ResponseConfig, RuleSelector};
pub use handle::{ResponderHandle, ResponderProcess, ResponseError, report_problem, responder_pid};
pub use policies::{Alerted, Policies};
pub use responder::{list, obstacles, serve, undo_all, undo_leftovers};

/// The command of the agent for response, and its hidden subcommand that calls [`serve`].
pub const COMMAND: [&str; 2] = ["response", "serve"];

/// The name of the health component.
const COMPONENT: &str = "response";
