//! Detects a restart that changed which processes the agent captures.

use std::fs;

use tiercel_agent_capture::Scope;
use tiercel_agent_host::internal_alert;
use tiercel_alert::{Alert, InternalRule, Priority, Timestamp};
use tiercel_detection::OutputContext;
use tiercel_disk::{Durability, create_public_directory, write_atomically};
use tracing::warn;

use crate::config::{CaptureSource, Config};

/// The file in the state directory that describes the previous run's scope.
const FILE_NAME: &str = "capture-scope";

const WHOLE_HOST: &str = "the whole host";
const NOTHING: &str = "no processes";

/// Returns an alert if this run's scope may be narrower than the saved one.
pub(crate) fn check(config: &Config, now: Timestamp, context: &OutputContext) -> Option<Alert> {
    let previous = fs::read_to_string(config.state_directory()?.join(FILE_NAME)).ok()?;
    let current = describe(config);
    (previous != current && previous != NOTHING && current != WHOLE_HOST).then(|| {
        let rule = InternalRule::CaptureScopeChanged;
        let message = format!(
            "{rule}. The agent captured {previous}, but since its restart it captures {current}."
        );
        internal_alert::alert(context, rule, Priority::Critical, &message, Vec::new(), now)
    })
}

/// Saves this run's scope. Call this once the agent is up, so that a failed start can't swallow the
/// alert.
pub(crate) fn save(config: &Config) {
    let Some(directory) = config.state_directory() else {
        return;
    };
    let (path, scope) = (directory.join(FILE_NAME), describe(config));
    if let Err(error) = create_public_directory(&directory)
        .and_then(|_| write_atomically(&path, scope.as_bytes(), Durability::Synced))
    {
        warn!(%error, path = %path.display(), "failed to save the capture scope: a change will not be reported");
    }
}

fn describe(config: &Config) -> String {
    match (&config.capture.source, &config.capture.scope) {
        (CaptureSource::Recording(_) | CaptureSource::Disabled, _) => NOTHING.to_owned(),
        (CaptureSource::Kernel { .. }, Scope::Host) => WHOLE_HOST.to_owned(),
        (CaptureSource::Kernel { .. }, Scope::Cgroup(path)) => {
            format!("only cgroup {}", path.display())
        }
        (CaptureSource::Kernel { .. }, Scope::ProcessTree(pid)) => {
            format!("only process {pid} and its descendants")
        }
    }
}
