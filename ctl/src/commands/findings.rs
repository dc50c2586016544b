//! `findings ...`.

use clap::{Args, Subcommand};
use tiercel_rest::{Alert, Empty, Finding, Findings, NewStatus, TargetStatus};

use crate::client::Client;
use crate::output::{Output, optional};
use crate::table::Table;

const FINDINGS: &str = "/api/v1/findings";

#[derive(Debug, Subcommand)]
pub(crate) enum FindingsCommand {
    /// List findings of the last 30 days, those with the highest priority first.
    List(FindingsArguments),
    /// Acknowledge findings: no notifications until they have been inactive for the idle timeout.
    Acknowledge(AcknowledgeArguments),
    /// Resolve findings. An attack is open again with its next alert; others are not notified until they get more severe.
    Resolve(ResolveArguments),
    /// Reopen acknowledged and resolved findings.
    Reopen(Selection),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct FindingsArguments {
    /// Only findings with this status.
    #[arg(long, value_parser = ["open", "acknowledged", "silenced", "resolved"])]
    status: Option<String>,

    /// Only findings with an alert that matches this condition, such as 'proc.name = cat and priority <= warning'.
    #[arg(long)]
    condition: Option<String>,

    /// Maximum number of findings, up to 1,000.
    #[arg(long, default_value_t = 100)]
    limit: u32,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Selection {
    /// Fingerprints, as shown by `findings list`, or IDs of any of their alerts.
    #[arg(required = true)]
    findings: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AcknowledgeArguments {
    #[command(flatten)]
    selection: Selection,

    /// Note for other operators.
    #[arg(long, short, default_value = "")]
    note: String,

    /// End the acknowledgement after the finding had no alerts for this time.
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    idle_timeout: String,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ResolveArguments {
    #[command(flatten)]
    selection: Selection,

    /// An attack, a permitted activity, or a wrong rule.
    #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
    classification: String,

    /// Note for other operators.
    #[arg(long, short, default_value = "")]
    note: String,
}

pub(crate) async fn run(
    client: &Client,
    command: &FindingsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let status = |status, note: &str| NewStatus {
        status,
        note: note.to_owned(),
        ..NewStatus::default()
    };
    let (selection, status) = match command {
        FindingsCommand::List(arguments) => return list(client, arguments, output).await,
        FindingsCommand::Acknowledge(AcknowledgeArguments {
            selection,
            note,
            idle_timeout,
        }) => (
            selection,
            NewStatus {
                idle_timeout: Some(idle_timeout.clone()),
                ..status(TargetStatus::Acknowledged, note)
            },
        ),
        FindingsCommand::Resolve(ResolveArguments {
            selection,
            classification,
            note,
        }) => (
            selection,
            NewStatus {
                classification: Some(classification.as_str().into()),
                ..status(TargetStatus::Resolved, note)
            },
        ),
        FindingsCommand::Reopen(selection) => (selection, status(TargetStatus::Open, "")),
    };
    let status = NewStatus {
        fingerprints: fingerprints(client, selection).await?,
        ..status
    };
    let changed: Empty = client.post(&format!("{FINDINGS}/status"), &status).await?;
    output.document(&changed, |_| {
        vec![format!(
            "{}: {}",
            status.status,
            status.fingerprints.join(" ")
        )]
    })
}

/// Lists findings, those with the highest priority first.
async fn list(
    client: &Client,
    arguments: &FindingsArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let status = arguments
        .status
        .iter()
        .map(|status| ("status", status.clone()));
    let condition = arguments
        .condition
        .iter()
        .map(|condition| ("condition", condition.clone()));
    let query: Vec<_> = status
        .chain(condition)
        .chain([("limit", arguments.limit.to_string())])
        .collect();
    let Findings {
        findings,
        total,
        complete,
        ..
    } = client.get(FINDINGS, &query).await?;
    output.list(&findings, table, "no findings")?;
    if !output.is_data() && (total > findings.len() || !complete) {
        let incomplete = if complete {
            ""
        } else {
            "; the search took too long, narrow it with --condition"
        };
        output.line(&format!(
            "{} of {total} findings{incomplete}",
            findings.len()
        ))?;
    }
    Ok(())
}

async fn fingerprints(client: &Client, selection: &Selection) -> anyhow::Result<Vec<String>> {
    let mut fingerprints = Vec::new();
    for text in selection.findings.iter().map(|text| text.trim()) {
        let is_alert = text.contains('/');
        fingerprints.push(if is_alert {
            client
                .get::<Alert>(&format!("/api/v1/alerts/{text}"), &[])
                .await?
                .fingerprint
        } else {
            text.to_owned()
        });
    }
    Ok(fingerprints)
}

fn table(findings: &[Finding]) -> Table {
    let mut table = Table::new(&[
        "FINGERPRINT",
        "PRIORITY",
        "STATUS",
        "OWNER",
        "LAST SEEN",
        "ALERTS",
        "RULE",
        "RESOURCE",
    ])
    .with_wide(&[
        "FIRST SEEN",
        "STATUS SINCE",
        "SUPPRESSED",
        "NOTIFIED",
        "NOTE",
    ]);
    for it in findings {
        let alerts = it.alerts.to_string();
        let status = optional(it.status.as_ref());
        let owner = optional(it.owner.as_ref());
        table.row(&[
            &it.fingerprint,
            it.priority.as_str(),
            &status,
            &owner,
            &it.last_seen,
            &alerts,
            &it.rule,
            &it.resource,
            &it.first_seen,
            &optional(it.status_since.as_ref()),
            &optional(it.suppressed_alerts),
            &it.notified.join(", "),
            &it.note,
        ]);
    }
    table
}
