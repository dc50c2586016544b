//! Events about paths that were changed during a system call.

use tiercel_agent_capture::kernel_event::PathChange;
use tiercel_agent_capture::kind_of;
use tiercel_detection::event::{Trust, kinds};

use super::{Built, text, unsigned};

/// Value of `evt.asynctype`.
const NAME: &str = "path_changed";

/// Builds the event for a path that differed between the start and the end of a system call. The
/// parameter `data` contains the name of the system call and both paths.
pub(crate) fn path_change(change: &PathChange) -> Built {
    let call = kind_of(change.syscall).map_or("", |kind| kind.name());
    let pairs = change
        .then
        .iter()
        .zip(&change.now)
        .filter(|(then, now)| then != now);
    let paths: Vec<String> = pairs
        .map(|(then, now)| format!("{then} -> {now}"))
        .collect();
    Built {
        kind: kinds::ASYNCEVENT,
        result: Some(change.result),
        parameters: vec![
            unsigned("plugin_id", 0),
            text("name", NAME),
            text("data", format!("{call} {}", paths.join(", "))),
        ],
        fd: None,
        trust: Trust::User,
    }
}
