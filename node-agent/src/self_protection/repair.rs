//! Alerts raised when the agent restores one of its BPF objects. A separate alert names the process
//! that tampered with the object.

use tiercel_agent_capture::Repair;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, InternalRule, Priority, Timestamp};
use tiercel_detection::OutputContext;

pub(super) fn alert(repair: Repair, now: Timestamp, context: &OutputContext) -> Alert {
    let rule = InternalRule::BpfObjectsRestored;
    let (message, field) = match repair {
        Repair::Hook(hook) => (
            format!(
                "{rule}. Hook {hook} was detached, so its events from the last few seconds were \
                 lost."
            ),
            text("hook", hook),
        ),
        Repair::Maps(entries) => (
            format!("{rule}. The BPF maps that control event capture were modified."),
            number("entries", entries as u64),
        ),
    };

    internal_alert::alert(
        context,
        rule,
        Priority::Critical,
        &message,
        vec![field],
        now,
    )
}
