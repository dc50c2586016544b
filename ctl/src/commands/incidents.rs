//! `incidents ...`.

use std::io::Write as _;

use clap::{Args, Subcommand};
use tiercel_rest::{
    ChangedFindings, Incident, IncidentDetails, IncidentStatus, Incidents, TargetStatus,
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
    /// Acknowledge an incident: repetitions are not notified, and a new finding opens it again.
    Acknowledge(Decision),
    /// Resolve an incident. An attack is open again with its next alert; anything else is not notified any more.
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
    let (selection, status, classification, note) = match command {
        IncidentsCommand::List {
            status,
            condition,
            limit,
        } => {
            let query = [
                ("status", status.clone()),
                ("condition", condition.clone()),
                ("limit", Some(limit.to_string())),
            ];
            return list(
                client,
                &query.map(|(name, value)| (name, value.unwrap_or_default())),
                output,
            )
            .await;
        }
        IncidentsCommand::Show(selection) => return show(client, selection, output).await,
        IncidentsCommand::Export { selection, format } => {
            return export(client, selection, format).await;
        }
        IncidentsCommand::Acknowledge(Decision { selection, note }) => {
            (selection, TargetStatus::Acknowledged, None, &**note)
        }
        IncidentsCommand::Resolve {
            decision,
            classification,
        } => (
            &decision.selection,
            TargetStatus::Resolved,
            Some(classification.as_str().into()),
            &*decision.note,
        ),
        IncidentsCommand::Reopen(selection) => (selection, TargetStatus::Open, None, ""),
    };
    let change = IncidentStatus {
        status: status.clone(),
        classification,
        note: note.to_owned(),
    };
    let changed: ChangedFindings = client
        .post(&format!("{}/status", selection.path()), &change)
        .await?;
    output.document(&changed, |changed| {
        changed
            .rules
            .iter()
            .map(|rule| format!("{status}: {rule}"))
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
    for it in incidents {
        let findings = format!(
            "{}{}",
            it.findings.len(),
            if it.has_more_findings { "+" } else { "" }
        );
        let (tactics, owner, alerts) = (
            it.tactics.len().to_string(),
            optional(it.owner.as_ref()),
            it.alerts.to_string(),
        );
        table.row(&[
            &it.id,
            it.priority.as_str(),
            it.status.as_str(),
            &it.last_seen,
            &findings,
            &tactics,
            &it.name,
            &owner,
            &it.first_seen,
            &alerts,
        ]);
    }
    table
}

async fn show(client: &Client, selection: &Selection, output: &mut Output) -> anyhow::Result<()> {
    let details: IncidentDetails = client.get(&selection.path(), &[]).await?;
    warn(details.missing.as_slice());
    output.document(
        &details,
        |IncidentDetails {
             incident,
             origin,
             notified,
             timeline,
             notes,
             ..
         }| {
            let mut table = Table::new(&["TIME", "PRIORITY", "ALERTS", "RULE", "USER", "ACTIVITY"]);
            for it in timeline {
                let (alerts, user) = (it.alerts.to_string(), optional(it.user.as_ref()));
                table.row(&[
                    it.alert.time.get(..19).unwrap_or_default(),
                    it.alert.priority.as_str(),
                    &alerts,
                    &it.alert.rule,
                    &user,
                    &it.activity,
                ]);
            }
            let mut lines = vec![
                format!(
                    "{}: {} ({})",
                    incident.priority, incident.name, incident.status
                ),
                origin.clone(),
            ];
            lines.extend(
                notified
                    .iter()
                    .map(|it| format!("{} was notified at {}.", it.receiver, it.at)),
            );
            lines.extend(
                notes
                    .iter()
                    .map(|it| format!("{} {}: {}", it.at, it.author, it.text)),
            );
            [lines, vec![String::new()], table.lines()].concat()
        },
    )
}

async fn export(client: &Client, selection: &Selection, format: &str) -> anyhow::Result<()> {
    let mut response = if format == "markdown" {
        client
            .download(&format!("{}/export", selection.path()), &[])
            .await?
    } else {
        // An unknown ID must be an error, not an empty file.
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
