//! The sections of `incidents show` that cover journal activity and what is left.

use tiercel_rest::{Activity, Assessment, IncidentDetails};

use super::INCIDENTS;
use crate::client::Client;
use crate::commands::activity::user_in;
use crate::output::warn;
use crate::table::Table;

/// The length of an RFC 3339 timestamp without fractional seconds or a time zone.
const TIME_CHARS: usize = "2026-01-01T00:00:00".len();

pub(super) async fn assess_or_warn(client: &Client, id: &str) -> Option<Assessment> {
    let assessment = client
        .get(&format!("{INCIDENTS}/{id}/assessment"), &[])
        .await;
    assessment
        .inspect_err(|error| warn(&[format!("failed to check what is left: {error:#}")]))
        .ok()
}

/// Returns one row per command, each followed by rows for the command's activity and alerts.
pub(super) fn timeline(details: &IncidentDetails) -> Table {
    let has_several_hosts = details.incident.hostnames.len() > 1;
    let mut table = Table::new(&["TIME", "USER", "COMMAND"]);

    let commands = details.activity.commands.iter();
    let (background, commands): (Vec<_>, Vec<_>) =
        commands.partition(|command| command.is_background());
    for command in commands {
        let user = if has_several_hosts && command.container.is_none() {
            format!("{}@{}", command.user, command.hostname)
        } else {
            user_in(&command.user, command.container.as_ref())
        };
        let time = command.time.get(..TIME_CHARS).unwrap_or_default();
        let suffix = if command.started_earlier {
            " (started earlier)"
        } else {
            ""
        };
        table.row(&[time, &user, &format!("{}{suffix}", command.command)]);

        for detail in command.details() {
            table.row(&["", "", &format!("  {detail}")]);
        }
        for entry in command
            .findings
            .iter()
            .filter_map(|index| details.timeline.get(*index))
        {
            let count = match entry.alerts {
                1 => String::new(),
                alerts => format!(" ({alerts} alerts)"),
            };
            let object = entry
                .object
                .as_deref()
                .filter(|object| !command.mentions(object));
            let object = object
                .map(|object| format!(" → {object}"))
                .unwrap_or_default();
            let silenced = if entry.silenced { " (silenced)" } else { "" };
            let alert = format!(
                "  ! {}: {}{object}{count}{silenced}",
                entry.alert.priority, entry.alert.rule
            );
            table.row(&["", "", &alert]);
        }
    }

    if !background.is_empty() {
        let count = background.len();
        let hint = format!("and {count} more (background activity); see `incidents export`");
        table.row(&["", "", &hint]);
    }
    table
}

/// Returns one line per indicator, except that routine indicators, such as system binaries, are
/// only counted.
pub(super) fn indicator_lines(activity: &Activity) -> Vec<String> {
    let notable = activity
        .indicators
        .iter()
        .filter(|indicator| !indicator.routine);
    let mut lines = Vec::from_iter(notable.map(|indicator| {
        format!(
            "{:7}  {}  ({})",
            indicator.kind,
            indicator.value,
            indicator.details()
        )
    }));

    let routine = activity.indicators.len() - lines.len();
    if routine > 0 {
        lines.push(format!(
            "and {routine} more (routine, such as system binaries); use `--output json` to list \
             them"
        ));
    }
    lines
}
