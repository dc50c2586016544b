//! Events for path arguments that were modified during a syscall.

use tiercel_agent_capture::kernel_event::PathChange;
use tiercel_agent_capture::syscall_kind;
use tiercel_detection::event::{Trust, kinds};

use super::{EventPayload, text, unsigned};

/// Value of `evt.asynctype`.
const ASYNC_EVENT_NAME: &str = "path_changed";

/// Builds the event for a path that changed between syscall entry and exit. The `data` parameter
/// contains the syscall name and both paths.
pub(crate) fn path_change(change: &PathChange) -> EventPayload {
    let call = syscall_kind(change.syscall).map_or("", |kind| kind.name());
    let pairs = change
        .at_entry
        .iter()
        .zip(&change.at_exit)
        .filter(|(on_entry, on_exit)| on_entry != on_exit);
    let paths: Vec<String> = pairs
        .map(|(on_entry, on_exit)| format!("{on_entry} -> {on_exit}"))
        .collect();
    EventPayload {
        kind: kinds::ASYNCEVENT,
        result: Some(change.result),
        parameters: vec![
            unsigned("plugin_id", 0),
            text("name", ASYNC_EVENT_NAME),
            text("data", format!("{call} {}", paths.join(", "))),
        ],
        fd: None,
        trust: Trust::User,
    }
}
