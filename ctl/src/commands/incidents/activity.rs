//! The parts of `incidents show` that come from the journals, and the running processes.

use tiercel_rest::{Activity, IncidentDetails, RunningProcess, RunningProcesses};

use super::INCIDENTS;
use crate::client::Client;
use crate::table::Table;

/// Length of an RFC 3339 time without the fraction of a second and the zone.
const TIME_CHARS: usize = "2026-01-01T00:00:00".len();

/// Asks which processes of an incident run now.
pub(super) async fn running(client: &Client, id: &str) -> anyhow::Result<RunningProcesses> {
    let path = format!("{INCIDENTS}/{id}/processes");
    Ok(client.get(&path, &[]).await?)
}

/// Returns a row for each command. What the command did and its alerts follow in rows of their own.
pub(super) fn timeline(details: &IncidentDetails) -> Table {
    let has_several_hosts = details.incident.hostnames.len() > 1;
    let mut table = Table::new(&["TIME", "USER", "COMMAND"]);

    for command in &details.activity.commands {
        let user = if has_several_hosts {
            format!("{}@{}", command.user, command.hostname)
        } else {
            command.user.clone()
        };
        let time = command.time.get(..TIME_CHARS).unwrap_or_default();
        let remark = if command.started_earlier {
            " (started earlier)"
        } else {
            ""
        };
        table.row(&[time, &user, &format!("{}{remark}", command.command)]);

        for detail in command.details() {
            table.row(&["", "", &format!("  {detail}")]);
        }
        for entry in command
            .findings
            .iter()
            .filter_map(|it| details.timeline.get(*it))
        {
            let count = match entry.alerts {
                1 => String::new(),
                alerts => format!(" ({alerts} alerts)"),
            };
            let object = entry.object.as_deref().filter(|it| !command.names(it));
            let object = object.map(|it| format!(" → {it}")).unwrap_or_default();
            let silenced = if entry.silenced { " (silenced)" } else { "" };
            let alert = format!(
                "  ! {}: {}{object}{count}{silenced}",
                entry.alert.priority, entry.alert.rule
            );
            table.row(&["", "", &alert]);
        }
    }
    table
}

pub(super) fn running_lines(running: &RunningProcesses) -> Vec<String> {
    let mut lines = Vec::from_iter(running.processes.iter().map(describe));
    let unlisted = running.total.saturating_sub(lines.len() as u64);
    if unlisted > 0 {
        lines.push(format!("and {unlisted} more"));
    }

    if running.hosts_checked > 0 {
        let result = if lines.is_empty() { "nothing, " } else { "" };
        lines.push(format!("{result}checked at {}", running.checked_at));
    }
    let missing = running.missing.iter();
    lines.extend(missing.map(|it| format!("not known for {}: {}", it.hostname, it.reason)));
    lines
}

pub(super) fn describe(process: &RunningProcess) -> String {
    let mut facts = vec![
        format!("PID {} on {}", process.pid, process.hostname),
        process.user.clone(),
    ];
    facts.extend(process.sockets.iter().cloned());
    facts.extend(process.alerted.then(|| "has alerted".to_owned()));
    format!("{} ({})", process.command, facts.join(", "))
}

/// Returns a line for each indicator that is not routine, and a last line with the number of
/// routine indicators if there are any.
pub(super) fn indicator_lines(activity: &Activity) -> Vec<String> {
    let notable = activity.indicators.iter().filter(|it| !it.routine);
    let mut lines =
        Vec::from_iter(notable.map(|it| format!("{:7}  {}  ({})", it.kind, it.value, it.source)));

    let routine = activity.indicators.len() - lines.len();
    if routine > 0 {
        lines.push(format!(
            "and {routine} routine ones, such as programs of the system; `--output json` lists them"
        ));
    }
    lines
}

pub(super) fn cleanup_lines(activity: &Activity) -> Vec<String> {
    let files = activity.cleanup.iter();
    files
        .map(|it| format!("{:7}  {} on {}", it.kind, it.path, it.hostname))
        .collect()
}
