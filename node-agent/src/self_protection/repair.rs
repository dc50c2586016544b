//! Alerts that report that capture has restored a BPF object of the agent. The process that changed
//! the object is named in a separate alert.

use tiercel_agent_capture::Repair;
use tiercel_agent_host::internal_alert::{self, number, text};
use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_detection::OutputContext;

const RULE: &str = "Tiercel internal: agent BPF objects restored";

pub(super) fn alert(repair: Repair, now: Timestamp, context: &OutputContext) -> Alert {
    let (message, field) = match repair {
        Repair::Hook(hook) => (
            format!(
                "{RULE}. Hook {hook} had been detached, so its events of the last seconds are missing."
            ),
            text("hook", hook),
        ),
        Repair::Maps(rows) => (
            format!(
                "{RULE}. {rows} entries of the BPF maps that select the captured events had been changed."
            ),
            number("entries", rows as u64),
        ),
    };

    internal_alert::alert(
        context,
        RULE,
        Priority::Critical,
        &message,
        vec![field],
        now,
    )
}
