//! `incidents ...`.

use std::io::Write as _;

use clap::{Args, Subcommand};
use tiercel_rest::{
    ChangedFindings, Incident, IncidentDetails, IncidentStatus, Incidents, TargetStatus,
    TimelineEntry,
};

use crate::client::Client;
use crate::output::{Output, optional, warn};
use crate::table::Table;

const INCIDENTS: &str = "/api/v1/incidents";

#[derive(Debug, Subcommand)]
pub(crate) enum IncidentsCommand {
    /// List the incidents of the last 30 days: by priority, then by the number of tactics.
    List {
        /// Only incidents with this status.
        #[arg(long, value_parser = ["open", "acknowledged", "silenced", "resolved"])]
        status: Option<String>,
        /// Only incidents with an alert that matches this condition, such as 'hostname = web-3'.
        #[arg(long)]
        condition: Option<String>,
        /// Maximum number of incidents, up to 1,000.
        #[arg(long, default_value_t = 100)]
        limit: u32,
    },
    /// Show an incident with its timeline.
    Show(Selection),
    /// Acknowledge an incident: further alerts of its findings trigger no notifications, but a new
    /// finding reopens it.
    Acknowledge(Decision),
    /// Resolve an incident. A true positive reopens with its next alert; with another
    /// classification, its findings trigger no more notifications.
    Resolve {
        #[command(flatten)]
        decision: Decision,
        /// An attack, a permitted activity, or a wrong rule.
        #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
        classification: String,
    },
    /// Reopen an acknowledged or resolved incident.
    Reopen(Selection),
    /// Print an incident as Markdown, or its alerts as NDJSON.
    Export {
        #[command(flatten)]
        selection: Selection,
        /// Format of the file.
        #[arg(long, default_value = "markdown", value_parser = ["markdown", "ndjson"])]
        format: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// ID, as shown by `incidents list`.
    id: String,
}

#[derive(Debug, Args)]
pub(crate) struct Decision {
    #[command(flatten)]
    selection: Selection,
    /// Note for other operators.
    #[arg(long, short, default_value = "")]
    note: String,
}

pub(crate) async fn run(
    client: &Client,
    command: &IncidentsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        IncidentsCommand::List {
            status,
            condition,
            limit,
        } => {
            let query = [
                ("status", status.clone().unwrap_or_default()),
                ("condition", condition.clone().unwrap_or_default()),
                ("limit", limit.to_string()),
            ];
            list(client, &query, output).await
        }
        IncidentsCommand::Show(selection) => show(client, selection, output).await,
        IncidentsCommand::Export { selection, format } => export(client, selection, format).await,
        IncidentsCommand::Acknowledge(decision) => {
            let change = IncidentStatus {
                status: TargetStatus::Acknowledged,
                classification: None,
                note: decision.note.clone(),
            };
            set_status(client, &decision.selection, &change, output).await
        }
        IncidentsCommand::Resolve {
            decision,
            classification,
        } => {
            let change = IncidentStatus {
                status: TargetStatus::Resolved,
                classification: Some(classification.as_str().into()),
                note: decision.note.clone(),
            };
            set_status(client, &decision.selection, &change, output).await
        }
        IncidentsCommand::Reopen(selection) => {
            let change = IncidentStatus {
                status: TargetStatus::Open,
                ..IncidentStatus::default()
            };
            set_status(client, selection, &change, output).await
        }
    }
}

/// Changes the status of an incident, and prints the rule of each finding that has changed.
async fn set_status(
    client: &Client,
    selection: &Selection,
    change: &IncidentStatus,
    output: &mut Output,
) -> anyhow::Result<()> {
    let path = format!("{}/status", selection.path());
    let changed: ChangedFindings = client.post(&path, change).await?;
    output.document(&changed, |changed| {
        let rules = changed.rules.iter();
        rules
            .map(|rule| format!("{}: {rule}", change.status))
            .collect()
    })
}

impl Selection {
    fn path(&self) -> String {
        format!("{INCIDENTS}/{}", self.id.trim())
    }
}

async fn list(
    client: &Client,
    query: &[(&str, String)],
    output: &mut Output,
) -> anyhow::Result<()> {
    let Incidents {
        incidents,
        total,
        complete,
        ..
    } = client.get(INCIDENTS, query).await?;
    if !complete {
        warn(&["a part of the history was not searched; narrow --condition".to_owned()]);
    }

    output.list(&incidents, table, "no incidents")?;
    if !output.is_data() && total > incidents.len() {
        output.line(&format!("{} of {total} incidents", incidents.len()))?;
    }
    Ok(())
}

fn table(incidents: &[Incident]) -> Table {
    let mut table = Table::new(&[
        "ID",
        "PRIORITY",
        "STATUS",
        "LAST SEEN",
        "FINDINGS",
        "TACTICS",
        "WHERE",
    ])
    .with_wide(&["OWNER", "FIRST SEEN", "ALERTS"]);

    for incident in incidents {
        let more = if incident.has_more_findings { "+" } else { "" };
        table.row(&[
            &incident.id,
            incident.priority.as_str(),
            incident.status.as_str(),
            &incident.last_seen,
            &format!("{}{more}", incident.findings.len()),
            &incident.tactics.len().to_string(),
            &incident.name,
            &optional(incident.owner.as_ref()),
            &incident.first_seen,
            &incident.alerts.to_string(),
        ]);
    }
    table
}

async fn show(client: &Client, selection: &Selection, output: &mut Output) -> anyhow::Result<()> {
    let details: IncidentDetails = client.get(&selection.path(), &[]).await?;
    warn(details.missing.as_slice());
    output.document(&details, report)
}

/// Formats the summary, the notifications, the notes and the timeline of an incident.
fn report(details: &IncidentDetails) -> Vec<String> {
    let incident = &details.incident;
    let title = format!(
        "{}: {} ({})",
        incident.priority, incident.name, incident.status
    );
    let mut lines = vec![title, details.origin.clone()];
    for notified in &details.notified {
        lines.push(format!(
            "{} was notified at {}.",
            notified.receiver, notified.at
        ));
    }
    for note in &details.notes {
        lines.push(format!("{} {}: {}", note.at, note.author, note.text));
    }

    lines.push(String::new());
    lines.extend(timeline_table(&details.timeline).lines());
    lines
}

fn timeline_table(timeline: &[TimelineEntry]) -> Table {
    /// Length of an RFC 3339 time without the fraction of a second and the zone.
    const TIME_CHARS: usize = "2026-01-01T00:00:00".len();

    let mut table = Table::new(&["TIME", "PRIORITY", "ALERTS", "RULE", "USER", "ACTIVITY"]);
    for entry in timeline {
        table.row(&[
            entry.alert.time.get(..TIME_CHARS).unwrap_or_default(),
            entry.alert.priority.as_str(),
            &entry.alerts.to_string(),
            &entry.alert.rule,
            &optional(entry.user.as_ref()),
            &entry.activity,
        ]);
    }
    table
}

/// Writes the report about an incident as Markdown, or its alerts as NDJSON, to standard output.
async fn export(client: &Client, selection: &Selection, format: &str) -> anyhow::Result<()> {
    let mut response = if format == "markdown" {
        client
            .download(&format!("{}/export", selection.path()), &[])
            .await?
    } else {
        // The incident is read first, so that an unknown ID is an error and not an empty file.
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

    while let Some(chunk) = response.chunk().await? {
        std::io::stdout().write_all(&chunk)?;
    }
    Ok(())
}
