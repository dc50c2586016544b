//! The status server: `/healthz`, `/readyz`, `/rules`, `/versions` and `/metrics`.

mod check;
mod process;
mod progress;
mod server;
mod versions;

pub use check::{Check, Probe, Readiness};
pub use process::publish_identity;
pub use progress::{HEARTBEAT, PROGRESS_TIMEOUT, Progress};
pub use server::{Server, Status, serve};
