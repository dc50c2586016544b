//! The `incidents` commands.

mod activity;
mod decide;
mod respond;

use clap::{Args, Subcommand};
use tiercel_rest::{
    Assessment, AssessmentStatus, BLIND_SPOTS, DecisionAction, Incident, IncidentDetails,
    IncidentGroup, Incidents, Queue,
};

use self::decide::{DecisionArguments, ResolveArguments};
use crate::client::{Client, query};
use crate::output::{Output, lines, optional, warn};
use crate::table::Table;

const INCIDENTS: &str = "/api/v1/incidents";

const INCOMPLETE_SEARCH_WARNING: &str =
    "incidents may be missing because some alerts are no longer stored or the search timed out";

#[derive(Debug, Subcommand)]
pub(crate) enum IncidentsCommand {
    /// Show incidents that need triage, most urgent first. Incidents with the same activity on
    /// different hosts are grouped.
    Queue(QueueArguments),
    /// List current and past incidents, newest first.
    List(ListArguments),
    /// Show an incident's commands, alerts, running processes, indicators and files to clean up.
    Show(Selection),
    /// Acknowledge incidents. This stops notifications for known findings, but a new finding
    /// reopens the incident.
    Acknowledge(DecisionArguments),
    /// Resolve incidents. The next alert from the same origin opens a new incident, unless you use
    /// --silence.
    Resolve(ResolveArguments),
    /// Reopen acknowledged, resolved or expired incidents.
    Reopen(DecisionArguments),
    /// Assign incidents without changing their status.
    Assign {
        #[command(flatten)]
        decision: DecisionArguments,
        /// Assignee. Use an empty string to unassign.
        #[arg(long, value_name = "NAME")]
        to: String,
    },
    /// Add the --note text to each incident's log.
    Comment(DecisionArguments),
    /// Kill, pause, isolate or collect evidence from one of an incident's running processes.
    Respond(respond::RespondArguments),
    /// Undo a pause or isolation.
    Undo(respond::UndoArguments),
    /// Print an incident as Markdown, or its alerts as NDJSON.
    Export {
        #[command(flatten)]
        selection: Selection,
        /// Export format.
        #[arg(long, default_value = "markdown", value_parser = ["markdown", "ndjson"])]
        format: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct QueueArguments {
    /// Show only incidents with an alert that matches this condition, such as 'hostname = web-3'.
    #[arg(long)]
    condition: Option<String>,
    /// Maximum number of groups per status (open and acknowledged), up to 1,000.
    #[arg(long, default_value_t = 50)]
    limit: u32,
}

#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    /// Filter by status (comma-separated).
    #[arg(long, value_delimiter = ',', value_parser = ["open", "acknowledged", "resolved", "expired"])]
    status: Vec<String>,
    /// Filter resolved incidents by classification.
    #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
    classification: Option<String>,
    /// Filter by assignee.
    #[arg(long, value_name = "NAME")]
    assignee: Option<String>,
    /// Filter by incident group, as shown by `incidents queue`.
    #[arg(long, value_name = "KEY")]
    group: Option<String>,
    /// Show only incidents with an alert that matches this condition, such as 'origin.address =
    /// 192.0.2.7'.
    #[arg(long)]
    condition: Option<String>,
    /// Show only incidents active at or after this time: an RFC 3339 timestamp, or an age such as
    /// 24h.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show only incidents that started before this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Sort order: `last_seen` puts the incident with the most recent alert first; `priority` uses
    /// the same order as `incidents queue`.
    #[arg(long, default_value = "last_seen", value_parser = ["last_seen", "priority"])]
    sort: String,
    /// Maximum number of incidents, up to 1,000.
    #[arg(long, default_value_t = 100)]
    limit: u32,
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Incident ID, as shown by `incidents list`.
    id: String,
}

pub(crate) async fn run(
    client: &Client,
    command: &IncidentsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let decision = match command {
        IncidentsCommand::Queue(arguments) => return queue(client, arguments, output).await,
        IncidentsCommand::List(arguments) => return list(client, arguments, output).await,
        IncidentsCommand::Show(selection) => return show(client, selection, output).await,
        IncidentsCommand::Export { selection, format } => {
            return export(client, selection, format, output).await;
        }
        IncidentsCommand::Respond(arguments) => {
            return respond::respond(client, arguments, output).await;
        }
        IncidentsCommand::Undo(arguments) => return respond::undo(client, arguments, output).await,
        IncidentsCommand::Resolve(arguments) => {
            return decide::resolve(client, arguments, output).await;
        }
        IncidentsCommand::Acknowledge(arguments) => {
            arguments
                .prepare(client, DecisionAction::Acknowledge)
                .await?
        }
        IncidentsCommand::Reopen(arguments) => {
            arguments.prepare(client, DecisionAction::Reopen).await?
        }
        IncidentsCommand::Comment(arguments) => {
            arguments.prepare(client, DecisionAction::Comment).await?
        }
        IncidentsCommand::Assign { decision, to } => {
            let mut decision = decision.prepare(client, DecisionAction::Assign).await?;
            decision.assignee = Some(to.clone());
            decision
        }
    };
    decide::submit(client, &decision, output).await
}

impl Selection {
    /// Returns the incident's API path, ignoring any `@REVISION` suffix.
    fn path(&self) -> String {
        let id = self.id.trim().split('@').next().unwrap_or_default();
        format!("{INCIDENTS}/{id}")
    }
}

async fn queue(
    client: &Client,
    arguments: &QueueArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let parameters = query(&[
        ("condition", arguments.condition.as_deref()),
        ("limit", Some(&arguments.limit.to_string())),
    ]);
    let queue: Queue = client.get("/api/v1/queue", &parameters).await?;
    if !queue.complete {
        warn(&[INCOMPLETE_SEARCH_WARNING.to_owned()]);
    }

    output.list(&queue.groups, queue_table, "no incidents need triage")?;
    let total = queue.open.groups + queue.acknowledged.groups;
    if !output.is_structured() && total > queue.groups.len() {
        output.line(&format!("{} of {total} groups", queue.groups.len()))?;
    }
    Ok(())
}

fn queue_table(groups: &[IncidentGroup]) -> Table {
    let mut table = Table::new(&[
        "GROUP",
        "PRIORITY",
        "STATUS",
        "LAST SEEN",
        "INCIDENTS",
        "ORIGIN",
        "RULE",
    ])
    .with_wide_columns(&["ASSIGNEES", "FIRST INCIDENT", "SUMMARY"]);

    for group in groups {
        table.row(&[
            &group.key,
            group.priority.as_str(),
            group.status.as_str(),
            &group.last_seen,
            &group.total.to_string(),
            &group.name,
            &group.rule,
            &group.assignees.join(", "),
            &optional(group.incidents.first().map(|incident| &incident.id)),
            &group.summary,
        ]);
    }
    table
}

async fn list(
    client: &Client,
    arguments: &ListArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let parameters = query(&[
        ("status", Some(&arguments.status.join(","))),
        ("classification", arguments.classification.as_deref()),
        ("assignee", arguments.assignee.as_deref()),
        ("group", arguments.group.as_deref()),
        ("condition", arguments.condition.as_deref()),
        ("since", arguments.since.as_deref()),
        ("until", arguments.until.as_deref()),
        ("sort", Some(&arguments.sort)),
        ("limit", Some(&arguments.limit.to_string())),
    ]);
    let page: Incidents = client.get(INCIDENTS, &parameters).await?;
    if !page.complete {
        warn(&[INCOMPLETE_SEARCH_WARNING.to_owned()]);
    }

    output.list(&page.incidents, table, "no incidents")?;
    if !output.is_structured() && page.total > page.incidents.len() {
        output.line(&format!(
            "{} of {} incidents",
            page.incidents.len(),
            page.total
        ))?;
    }
    Ok(())
}

fn table(incidents: &[Incident]) -> Table {
    let mut table = Table::new(&[
        "ID",
        "PRIORITY",
        "STATUS",
        "VERDICT",
        "ASSIGNEE",
        "LAST SEEN",
        "FINDINGS",
        "ORIGIN",
    ])
    .with_wide_columns(&["FIRST SEEN", "ALERTS", "TACTICS", "REVISION", "GROUP"]);

    for incident in incidents {
        table.row(&[
            &incident.id,
            incident.priority.as_str(),
            incident.status.as_str(),
            &optional(incident.classification.as_ref()),
            &optional(incident.assignee.as_ref()),
            &incident.last_seen,
            &incident.findings.to_string(),
            &incident.name,
            &incident.first_seen,
            &incident.alerts.to_string(),
            &incident.tactics.len().to_string(),
            &incident.revision.to_string(),
            &incident.group,
        ]);
    }
    table
}

/// Formats an incident's status, classification and assignee.
fn format_status(incident: &Incident) -> String {
    let mut text = incident.status.to_string();
    if let Some(classification) = &incident.classification {
        text.push_str(&format!(" as {classification}"));
    }
    if let Some(assignee) = &incident.assignee {
        text.push_str(&format!(", assigned to {assignee}"));
    }
    text
}

async fn show(client: &Client, selection: &Selection, output: &mut Output) -> anyhow::Result<()> {
    let details: IncidentDetails = client.get(&selection.path(), &[]).await?;
    warn(details.missing.as_slice());

    // Show the incident even if it can't be assessed.
    let mut assessment = None;
    if !output.is_structured() {
        assessment = activity::assess_or_warn(client, &details.incident.id).await;
    }
    output.document(&details, |details| {
        format_report(details, assessment.as_ref())
    })
}

fn format_report(details: &IncidentDetails, assessment: Option<&Assessment>) -> Vec<String> {
    let status = assessment.map_or("It may still be running.", |assessment| &assessment.summary);
    let incident = &details.incident;
    let mut lines = vec![
        format!("{} {status}", details.summary).trim().to_owned(),
        String::new(),
        format!("Incident: {}", incident.name),
        format!("ID: {}@{}", incident.id, incident.revision),
        format!("Priority: {}", details.describe_priority()),
        format!("Status: {}", format_status(incident)),
    ];
    if !details.entry_point.is_empty() {
        lines.push(format!("Entry point: {}", details.entry_point));
    }
    if !details.clients.is_empty() {
        lines.push(format!("Client: {}", details.clients.join(", ")));
    }
    let containers = details
        .activity
        .containers
        .iter()
        .map(tiercel_rest::Container::describe_with_image);
    add_section(&mut lines, "Containers", containers.collect());

    lines.push(String::new());
    lines.extend(activity::timeline(details).lines());

    let activity = &details.activity;
    add_section(&mut lines, "Data gaps", activity.gaps.clone());
    if let Some(assessment) =
        assessment.filter(|found| found.status != AssessmentStatus::NotApplicable)
    {
        let note = format!("Checked at {}. {BLIND_SPOTS}", assessment.checked_at);
        add_section(&mut lines, "What is left", vec![note]);
        for (title, items) in assessment.sections() {
            add_section(&mut lines, title, items);
        }
        add_section(
            &mut lines,
            "Active responses",
            respond::active_lines(assessment),
        );
    }
    add_section(
        &mut lines,
        "Indicators",
        activity::indicator_lines(activity),
    );

    let advice = details
        .advice
        .iter()
        .map(|advice| format!("{}: {}", advice.rule, advice.text));
    add_section(&mut lines, "What to do", advice.collect());
    add_section(&mut lines, "Related incidents", related_lines(details));

    let log = details.log.iter().map(|entry| {
        let separator = if entry.note.is_empty() { "" } else { ": " };
        format!("{}  {}{separator}{}", entry.at, entry.text, entry.note)
    });
    add_section(&mut lines, "Log", log.collect());
    lines
}

fn related_lines(details: &IncidentDetails) -> Vec<String> {
    let mut lines = Vec::new();
    for related in &details.related {
        let Incident {
            id, status, name, ..
        } = &related.incident;
        lines.push(format!("{id}  {name} ({status}): {}", related.reason));
    }

    if details.related_total > lines.len() {
        lines.push(format!("and {} more", details.related_total - lines.len()));
    }
    lines
}

/// Adds a heading and its indented items, unless there are no items.
fn add_section(lines: &mut Vec<String>, title: &str, items: Vec<String>) {
    if !items.is_empty() {
        lines.extend([String::new(), format!("{title}:")]);
        lines.extend(items.into_iter().map(|item| format!("  {item}")));
    }
}

/// Writes an incident report as Markdown, or the incident's alerts as NDJSON, to stdout.
async fn export(
    client: &Client,
    selection: &Selection,
    format: &str,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut response = if format == "markdown" {
        client
            .download(&format!("{}/export", selection.path()), &[])
            .await?
    } else {
        // Fetch the incident first, so that an unknown ID produces an error instead of an empty
        // file.
        let IncidentDetails {
            incident, missing, ..
        } = client.get(&selection.path(), &[]).await?;
        warn(missing.as_slice());
        let query = [
            ("condition", format!("incident = {}", incident.id)),
            ("since", incident.first_seen),
            ("format", format.to_owned()),
        ];
        client.download("/api/v1/alerts/export", &query).await?
    };

    // Buffer partial lines: a chunk can end in the middle of a character, and control characters
    // are escaped line by line.
    let mut buffer = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        buffer.extend_from_slice(&chunk);
        if let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') {
            output.lines(&lines(str::from_utf8(&buffer[..=end])?))?;
            buffer.drain(..=end);
        }
    }
    output.lines(&lines(str::from_utf8(&buffer)?))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn resolved_report_shows_classification_time_and_note() {
        let details = from_value(json!({
            "incident": {
                "id": "a-1-1-7", "revision": 3, "name": "web-1, service apache2", "priority": "Critical",
                "status": "resolved", "classification": "true_positive", "assignee": "ada",
            },
            "summary": "Apache on web-1 started a shell.",
            "entry_point": "apache2, CGI program lookup, as www-data",
            "related": [{"incident": {"id": "b-1-1-2", "name": "db-1", "status": "open"}, "reason": "login from web-1"}],
            "related_total": 2,
            "log": [
                {"at": "2026-11-23T10:00:00.000Z", "text": "pager was notified"},
                {"at": "2026-11-23T10:30:00.000Z", "text": "ada resolved it as an attack", "note": "reinstalled"},
            ],
        }));

        let expected = [
            "Apache on web-1 started a shell. It may still be running.",
            "",
            "Incident: web-1, service apache2",
            "ID: a-1-1-7@3",
            "Priority: Critical",
            "Status: resolved as true_positive, assigned to ada",
            "Entry point: apache2, CGI program lookup, as www-data",
            "",
            "TIME  USER  COMMAND",
            "",
            "Related incidents:",
            "  b-1-1-2  db-1 (open): login from web-1",
            "  and 1 more",
            "",
            "Log:",
            "  2026-11-23T10:00:00.000Z  pager was notified",
            "  2026-11-23T10:30:00.000Z  ada resolved it as an attack: reinstalled",
        ];
        assert_eq!(format_report(&details.unwrap(), None), expected);
    }
}
