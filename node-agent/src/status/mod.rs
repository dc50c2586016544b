//! The status server: `/healthz`, `/readyz`, `/rules`, `/versions` and `/metrics`.

mod process;
mod server;
mod snapshots;
mod versions;

pub use process::publish_info_metrics;
pub use server::{Server, Status, serve};
pub use snapshots::start_snapshots;
