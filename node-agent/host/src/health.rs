//! Agent component health.
//!
//! A *failed* component causes missed events or lost alerts and marks the agent as not ready. A
//! *degraded* component only causes alerts to be missing some information.

use std::sync::LazyLock;
use std::time::Duration;

use tiercel_health::Components;
pub use tiercel_health::{Check, CheckId};

/// How often each pipeline stage must report progress.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stage can go without progress before it's considered stalled. Allows several missed
/// heartbeats to tolerate heavy load.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

static COMPONENTS: LazyLock<Components> = LazyLock::new(Components::default);

/// Records that a pipeline stage is alive. Must be called when the stage starts, and then once per
/// [`HEARTBEAT_INTERVAL`].
pub fn report_progress(stage: Check) {
    components().record_progress(stage, PROGRESS_TIMEOUT);
}

/// Returns the process-wide component health registry.
pub fn components() -> &'static Components {
    &COMPONENTS
}

/// Marks a check as degraded, or as OK if `problem` is `None`.
pub fn report_problem(check: impl Into<CheckId>, problem: Option<String>) {
    components().report_problem(check, problem);
}
