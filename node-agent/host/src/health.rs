//! The components of the agent and their states.
//!
//! A component has *failed* if it makes the agent miss events or lose alerts; the agent is then
//! not ready. A component is *degraded* if the alerts only lack some information.

use std::sync::LazyLock;
use std::time::Duration;

use tiercel_health::{Components, State};

/// How often each actor must report progress.
pub const HEARTBEAT: Duration = Duration::from_secs(1);

/// Time without progress after which an actor counts as stalled: several missed heartbeats, to
/// tolerate a loaded machine.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

static COMPONENTS: LazyLock<Components> = LazyLock::new(Components::default);

/// An actor with a thread of its own.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    Capture,
    Detect,
    SelfProtection,
}

impl Stage {
    pub const ALL: [Self; 3] = [Self::Capture, Self::Detect, Self::SelfProtection];

    /// Returns the name of the health component of the stage.
    pub fn name(self) -> &'static str {
        match self {
            Self::Capture => "capture_loop",
            Self::Detect => "detect",
            Self::SelfProtection => "self_protection",
        }
    }

    /// Records that the stage is alive. Must be called when the stage starts, and then once per
    /// [`HEARTBEAT`].
    pub fn report_progress(self) {
        components().progress(self.name(), PROGRESS_TIMEOUT);
    }
}

/// Returns the health of all components. Like the metrics, it is global to the process.
pub fn components() -> &'static Components {
    &COMPONENTS
}

/// Makes a component degraded, or ok if there is no problem.
pub fn report_problem(name: &str, problem: Option<String>) {
    let state = if problem.is_some() {
        State::Degraded
    } else {
        State::Ok
    };
    components().set(name, state, &problem.unwrap_or_default());
}
