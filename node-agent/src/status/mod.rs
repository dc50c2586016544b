//! The health of the agent, and the status server: `/healthz`, `/readyz`, `/rules`, `/versions` and `/metrics`.

mod health;
mod process;
mod server;
mod snapshots;
mod versions;

pub use health::{HEARTBEAT, PROGRESS_TIMEOUT, Stage, components, report_problem};
pub use process::publish_identity;
pub use server::{Server, Status, serve};
pub use snapshots::start_snapshots;
