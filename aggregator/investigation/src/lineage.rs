//! The roots that agents need to find an incident's lineage, and what their answers mean.

use tiercel_proto::v1::{self, OriginFields};
use tiercel_rest::{self as rest, LineageStatus, OpenEndKind};

use crate::evidence::IncidentAlert;

/// Returns the status of an incident's lineage, and the sentence that summarizes it.
pub fn assess(running: &rest::RunningProcesses) -> (LineageStatus, &'static str) {
    let rest::RunningProcesses {
        processes,
        open_ends,
        missing,
        ..
    } = running;
    let is_complete = running.alerts_complete
        && missing.is_empty()
        && open_ends.is_empty()
        && running.total == processes.len() as u64;

    if processes.iter().any(|process| process.alerted) {
        (LineageStatus::Running, "It is still running.")
    } else if !processes
        .iter()
        .all(rest::RunningProcess::is_only_entry_point)
    {
        (
            LineageStatus::Running,
            "Some of the processes involved are still running.",
        )
    } else if open_ends
        .iter()
        .any(|end| end.kind == OpenEndKind::PendingJob)
    {
        (LineageStatus::Pending, "It can start again.")
    } else if !is_complete {
        (LineageStatus::Inconclusive, "It may still be running.")
    } else if running.hosts_checked == 0 {
        (LineageStatus::NotApplicable, "")
    } else {
        (
            LineageStatus::Stopped,
            "The processes involved have exited.",
        )
    }
}

/// Returns the roots of the lineage behind one agent's alerts, which must all have a process.
pub fn roots(alerts: &[&IncidentAlert]) -> v1::LineageRoots {
    let times = alerts.iter().map(|item| item.alert.time.0 / 1_000);
    let mut roots = v1::LineageRoots {
        since_unix_micros: times.min().unwrap_or_default(),
        ..v1::LineageRoots::default()
    };

    for IncidentAlert { alert, .. } in alerts {
        // A workload's pods share an incident, but each pod has its own origin fields.
        let origin = OriginFields::from_alert(alert);
        if !roots.origins.contains(&origin) {
            roots.origins.push(origin);
        }

        let process = v1::AlertedProcess {
            pid: alert.processes[0].pid,
            started_unix_millis: alert.processes[0].started_at.0 / 1_000_000,
        };
        if !roots.alerted.contains(&process) {
            roots.alerted.push(process);
        }
    }
    roots
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_complete_check_gives_the_all_clear() {
        for (field, value, expected) in [
            ("open_ends", json!([]), "stopped"),
            ("open_ends", json!([{"kind": "pending_job"}]), "pending"),
            (
                "open_ends",
                json!([{"kind": "missing_data"}]),
                "inconclusive",
            ),
            (
                "missing",
                json!([{"hostname": "b", "reason": ""}]),
                "inconclusive",
            ),
            ("alerts_complete", json!(false), "inconclusive"),
            ("total", json!(2), "inconclusive"),
            ("processes", json!([{"relation": "handoff"}]), "running"),
            (
                "processes",
                json!([{"relation": "server", "alerted": true}]),
                "running",
            ),
        ] {
            let mut running = json!({
                "hosts_checked": 1, "alerts_complete": true,
                "processes": [{"relation": "server"}], "total": 1,
            });
            running[field] = value;
            let (status, _) = assess(&from_value(running.clone()).unwrap());
            assert_eq!(status.as_str(), expected, "{running}");
        }
    }
}
