//! An incident as a Markdown file.

use axum::response::{IntoResponse, Response};
use tiercel_notify::escape_markdown;
use tiercel_rest as rest;

use crate::ApiError;
use crate::server::endpoint::{Describe, Operation};

pub(crate) struct Markdown(String);

impl Markdown {
    pub(super) fn of(details: &rest::IncidentDetails, artifacts: &rest::Artifacts) -> Self {
        let rest::IncidentDetails {
            incident,
            origin,
            notified,
            timeline,
            tree,
            notes,
            missing,
        } = details;
        let owner = incident
            .owner
            .as_ref()
            .map(|owner| format!(" (last decision: {})", text(owner)))
            .unwrap_or_default();
        let mut lines = vec![
            format!("# {}: {}\n", incident.priority, text(&incident.name)),
            format!("{}\n", text(origin)),
            format!("- Incident: {}", incident.id),
            format!("- Status: {}{owner}", incident.status),
            format!(
                "- Received: {} to {}",
                incident.first_seen, incident.last_seen
            ),
            format!("- Hosts: {}", text(&incident.hostnames.join(", "))),
            format!(
                "- Tactics: {}",
                incident.tactics.join(", ").replace('_', " ")
            ),
        ];
        lines.extend(
            notified
                .iter()
                .map(|it| format!("- Notified: {} at {}", text(&it.receiver), it.at)),
        );
        lines.extend(
            missing
                .iter()
                .map(|reason| format!("- **Incomplete:** {reason}")),
        );
        lines.push(
            "\n## Timeline\n\n| Time | Priority | Rule | User | Activity | Alerts |\n|---|---|---|---|---|---|"
                .to_owned(),
        );
        lines.extend(timeline.iter().map(
            |rest::TimelineEntry {
                 alert,
                 user,
                 activity,
                 alerts,
                 ..
             }| {
                let cells = [&alert.rule, user.as_deref().unwrap_or_default(), activity]
                    .map(text)
                    .join(" | ");
                format!(
                    "| {} | {} | {cells} | {alerts} |",
                    alert.time, alert.priority
                )
            },
        ));
        let mut section = |title: &str, items: Vec<String>| {
            lines.extend(
                (!items.is_empty())
                    .then(|| format!("\n## {title}\n"))
                    .into_iter()
                    .chain(items),
            );
        };
        section(
            "Programs, files and addresses",
            artifacts.artifacts.iter().map(artifact).collect(),
        );
        section("Processes", processes(&tree.processes));
        section(
            "Notes",
            notes
                .iter()
                .map(|it| format!("- {} {}: {}", it.at, text(&it.author), text(&it.text)))
                .collect(),
        );
        Self(lines.join("\n") + "\n")
    }
}

fn artifact(it: &rest::Artifact) -> String {
    let since = if it.new {
        "first seen".to_owned()
    } else {
        format!("in alerts since {}", it.first_seen)
    };
    let places = [
        ("hosts", it.other_hosts, &it.other_hostnames),
        ("workloads", it.other_workloads, &it.other_workload_names),
    ];
    let places = places.iter().filter(|(_, count, _)| *count > 0);
    let places = places
        .map(|(kind, count, names)| format!("other {kind}: {count} ({})", text(&names.join(", "))));
    let places = places
        .reduce(|left, right| left + ", " + &right)
        .unwrap_or_else(|| "only here".to_owned());
    format!(
        "- {}{} {}: {since}, {places}",
        if it.written { "written " } else { "" },
        it.kind,
        text(&it.value)
    )
}

fn processes(processes: &[rest::Process]) -> Vec<String> {
    let mut depths: Vec<usize> = Vec::new();
    let line = |it: &rest::Process| {
        let depth = it.parent.map_or(0, |parent| depths[parent] + 1);
        depths.push(depth);
        let rules: String = it
            .alerts
            .iter()
            .map(|alert| format!(" **{}**", text(&alert.rule)))
            .collect();
        let gap = if it.indirect { "… " } else { "" };
        format!(
            "{}- {gap}{} (pid {}, {}){rules}",
            "  ".repeat(depth),
            text(&it.command),
            it.pid,
            text(&it.user)
        )
    };
    processes.iter().map(line).collect()
}

/// Attackers choose the text of alerts: it must not become markup, a new line, or a command for a
/// terminal.
fn text(text: &str) -> String {
    escape_markdown(&text.replace(char::is_control, "\u{fffd}"))
}

impl IntoResponse for Markdown {
    fn into_response(self) -> Response {
        ([("content-type", "text/markdown; charset=utf-8")], self.0).into_response()
    }
}

impl Describe for Result<Markdown, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        operation.returns::<String>("text/markdown");
    }
}
