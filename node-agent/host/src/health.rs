//! Agent component health.
//!
//! A *failed* component causes missed events or lost alerts and marks the agent as not ready. A
//! *degraded* component only causes alerts to be missing some information.

use std::sync::LazyLock;
use std::time::Duration;

use tiercel_health::{Components, State};

/// How often each [`Stage`] must report progress.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stage can go without progress before it's considered stalled. Allows several missed
/// heartbeats to tolerate heavy load.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

static COMPONENTS: LazyLock<Components> = LazyLock::new(Components::default);

/// A part of the agent that runs on its own thread and is monitored for stalls.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    Capture,
    Detect,
    SelfProtection,
}

impl Stage {
    pub const ALL: [Self; 3] = [Self::Capture, Self::Detect, Self::SelfProtection];

    /// Returns the name of the stage's health component.
    pub fn name(self) -> &'static str {
        match self {
            Self::Capture => "capture_loop",
            Self::Detect => "detect",
            Self::SelfProtection => "self_protection",
        }
    }

    /// Records that the stage is alive. Must be called when the stage starts, and then once per
    /// [`HEARTBEAT_INTERVAL`].
    pub fn report_progress(self) {
        components().record_progress(self.name(), PROGRESS_TIMEOUT);
    }
}

/// Returns the process-wide component health registry.
pub fn components() -> &'static Components {
    &COMPONENTS
}

/// Marks a component as degraded, or as OK if `problem` is `None`.
pub fn report_problem(name: &str, problem: Option<String>) {
    let state = if problem.is_some() {
        State::Degraded
    } else {
        State::Ok
    };
    components().set(name, state, &problem.unwrap_or_default());
}
