//! Renders an incident report as Markdown.

use axum::response::{IntoResponse, Response};
use tiercel_notify::escape_markdown;
use tiercel_rest as rest;

use crate::ApiError;
use crate::server::endpoint::{Describe, Operation};

pub(crate) struct Markdown(String);

impl Markdown {
    pub(super) fn render(details: &rest::IncidentDetails, assessment: &rest::Assessment) -> Self {
        let mut lines = summary(details, assessment);
        let containers = details.activity.containers.iter();
        let containers =
            containers.map(|container| format!("- {}", escape(&container.describe_with_image())));
        add_section(&mut lines, "Containers", containers.collect());
        if assessment.status != rest::AssessmentStatus::NotApplicable {
            let note = format!(
                "Checked at {}. {}",
                assessment.checked_at,
                rest::BLIND_SPOTS
            );
            add_section(&mut lines, "What is left", vec![note]);
        }
        for (title, items) in assessment.sections() {
            lines.push(format!("\n### {title}\n"));
            lines.extend(items.iter().map(|item| format!("- {}", escape(item))));
        }
        add_section(
            &mut lines,
            "Log",
            details.log.iter().map(log_line).collect(),
        );
        add_section(
            &mut lines,
            "What to do",
            details.advice.iter().map(advice_line).collect(),
        );
        add_section(&mut lines, "Related incidents", related_lines(details));

        let activity = &details.activity;
        let (background, commands): (Vec<_>, Vec<_>) = activity
            .commands
            .iter()
            .partition(|command| command.is_background());
        add_section(&mut lines, "Session", command_table(&commands, details));

        let gaps = activity.gaps.iter().map(|gap| format!("- {}", escape(gap)));
        add_section(&mut lines, "Data gaps", gaps.collect());
        add_section(
            &mut lines,
            "Indicators",
            indicator_lines(&activity.indicators),
        );
        add_section(
            &mut lines,
            "Background activity",
            command_table(&background, details),
        );

        Self(lines.join("\n") + "\n")
    }
}

/// Returns the report's title and summary list.
fn summary(details: &rest::IncidentDetails, assessment: &rest::Assessment) -> Vec<String> {
    let incident = &details.incident;
    let verdict = match &incident.classification {
        Some(classification) => format!(" as `{classification}`"),
        None => String::new(),
    };
    let since = match &incident.status_since {
        Some(time) => format!(" since {time}"),
        None => String::new(),
    };
    let tactics = incident.tactics.join(", ").replace('_', " ");

    let mut lines = vec![
        format!("# {}\n", escape(&incident.name)),
        format!(
            "{}\n",
            escape(format!("{} {}", details.summary, assessment.summary).trim())
        ),
        format!("- Priority: {}", escape(&details.describe_priority())),
        format!("- Incident: {}", incident.id),
        format!("- Status: {}{verdict}{since}", incident.status),
    ];
    if let Some(assignee) = &incident.assignee {
        lines.push(format!("- Assignee: {}", escape(assignee)));
    }
    if !details.entry_point.is_empty() {
        lines.push(format!("- Entry point: {}", escape(&details.entry_point)));
    }
    if !details.clients.is_empty() {
        lines.push(format!("- Client: {}", details.clients.join(", ")));
    }
    lines.extend([
        format!(
            "- Received: {} to {}",
            incident.first_seen, incident.last_seen
        ),
        format!("- Hosts: {}", escape(&incident.hostnames.join(", "))),
        format!("- Attack stages: {tactics}"),
    ]);
    if let Some(reason) = &details.missing {
        lines.push(format!("- **Incomplete:** {reason}"));
    }
    lines
}

/// Appends a section unless it would be empty.
fn add_section(lines: &mut Vec<String>, title: &str, items: Vec<String>) {
    if !items.is_empty() {
        lines.push(format!("\n## {title}\n"));
        lines.extend(items);
    }
}

fn command_table(commands: &[&rest::Command], details: &rest::IncidentDetails) -> Vec<String> {
    if commands.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![
        "| Time | Host | PID | Started by | User | Command | Activity | Alerts |".to_owned(),
        "|---|---|---|---|---|---|---|---|".to_owned(),
    ];
    lines.extend(commands.iter().map(|command| command_row(command, details)));
    lines
}

fn command_row(command: &rest::Command, details: &rest::IncidentDetails) -> String {
    let findings = command
        .findings
        .iter()
        .filter_map(|index| details.timeline.get(*index));
    let alerts = findings.map(|entry| {
        let rule = escape(&entry.alert.rule);
        let object = entry
            .object
            .as_deref()
            .filter(|name| !command.mentions(name));
        let object = object
            .map(|name| format!(" → {}", escape(name)))
            .unwrap_or_default();
        let silenced = if entry.silenced { ", silenced" } else { "" };
        format!(
            "**{}: {rule}**{object} ({}{silenced})",
            entry.alert.priority, entry.alerts
        )
    });

    let pid = |command: &rest::Command| command.pid.map_or_else(String::new, |pid| pid.to_string());
    let started_by = match command.parent {
        Some(parent) => pid(&details.activity.commands[parent]),
        None => escape(&command.ancestors.join(" › ")),
    };
    format!(
        "| {} | {} | {} | {started_by} | {} | {} | {} | {} |",
        command.time,
        escape(&command.hostname) + &container_suffix(command.container.as_ref()),
        pid(command),
        escape(&command.user),
        escape(&command.command),
        escape(&command.details().join("; ")),
        Vec::from_iter(alerts).join(", ")
    )
}

fn container_suffix(container: Option<&rest::Container>) -> String {
    container.map_or_else(String::new, |container| {
        format!(", in {}", escape(&container.short_name()))
    })
}

fn indicator_lines(indicators: &[rest::Indicator]) -> Vec<String> {
    let notable = indicators.iter().filter(|indicator| !indicator.routine);
    notable
        .map(|indicator| {
            format!(
                "- {} {} ({})",
                indicator.kind,
                escape(&indicator.value),
                escape(&indicator.details())
            )
        })
        .collect()
}

fn log_line(entry: &rest::LogEntry) -> String {
    let line = format!("- {} {}", entry.at, escape(&entry.text));
    if entry.note.is_empty() {
        return line;
    }
    format!("{line}: {}", escape(&entry.note))
}

fn advice_line(advice: &rest::Advice) -> String {
    format!("- **{}**: {}", escape(&advice.rule), escape(&advice.text))
}

fn related_lines(details: &rest::IncidentDetails) -> Vec<String> {
    let mut lines = Vec::new();
    for rest::RelatedIncident {
        incident, reason, ..
    } in &details.related
    {
        let name = escape(&incident.name);
        lines.push(format!(
            "- {name} ({}, {}): {}",
            incident.id,
            incident.status,
            escape(reason)
        ));
    }

    let more = details.related_total - details.related.len();
    if more > 0 {
        lines.push(format!("- and {more} more"));
    }
    lines
}

/// Escapes attacker-controlled alert text so that it can't inject markup, newlines or terminal
/// escape sequences.
fn escape(text: &str) -> String {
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
