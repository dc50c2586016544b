//! `findings ...`.

use clap::{Args, Subcommand};
use tiercel_rest::{Alert, Empty, Finding, Findings, NewStatus, TargetStatus};

use crate::client::{Client, query};
use crate::output::{Output, optional};
use crate::table::Table;

const FINDINGS: &str = "/api/v1/findings";

#[derive(Debug, Subcommand)]
pub(crate) enum FindingsCommand {
    /// List findings of the last 30 days, those with the highest priority first.
    List(FindingsArguments),
    /// Acknowledge findings: no notifications until they have been inactive for the idle timeout.
    Acknowledge(AcknowledgeArguments),
    /// Resolve findings. A true positive reopens with its next alert; other findings trigger no
    /// notifications until they become more severe.
    Resolve(ResolveArguments),
    /// Reopen acknowledged and resolved findings.
    Reopen(Selection),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct FindingsArguments {
    /// Only findings with this status.
    #[arg(long, value_parser = ["open", "acknowledged", "silenced", "resolved"])]
    status: Option<String>,

    /// Only findings with an alert that matches this condition, such as 'proc.name = cat and
    /// priority <= warning'.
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
    let change = match command {
        FindingsCommand::List(arguments) => return list(client, arguments, output).await,
        FindingsCommand::Acknowledge(arguments) => NewStatus {
            fingerprints: fingerprints(client, &arguments.selection).await?,
            status: TargetStatus::Acknowledged,
            note: arguments.note.clone(),
            idle_timeout: Some(arguments.idle_timeout.clone()),
            ..NewStatus::default()
        },
        FindingsCommand::Resolve(arguments) => NewStatus {
            fingerprints: fingerprints(client, &arguments.selection).await?,
            status: TargetStatus::Resolved,
            note: arguments.note.clone(),
            classification: Some(arguments.classification.as_str().into()),
            ..NewStatus::default()
        },
        FindingsCommand::Reopen(selection) => NewStatus {
            fingerprints: fingerprints(client, selection).await?,
            status: TargetStatus::Open,
            ..NewStatus::default()
        },
    };

    let response: Empty = client.post(&format!("{FINDINGS}/status"), &change).await?;
    let summary = format!("{}: {}", change.status, change.fingerprints.join(" "));
    output.document(&response, |_| vec![summary])
}

/// Lists findings, the highest priority first.
async fn list(
    client: &Client,
    arguments: &FindingsArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let parameters = query(&[
        ("status", arguments.status.as_deref()),
        ("condition", arguments.condition.as_deref()),
        ("limit", Some(&arguments.limit.to_string())),
    ]);
    let page: Findings = client.get(FINDINGS, &parameters).await?;
    output.list(&page.findings, table, "no findings")?;

    let shown = page.findings.len();
    if !output.is_data() && (page.total > shown || !page.complete) {
        let remark = if page.complete {
            ""
        } else {
            "; the search took too long, narrow it with --condition"
        };
        output.line(&format!("{shown} of {} findings{remark}", page.total))?;
    }
    Ok(())
}

/// Returns the fingerprints of the selected findings. The ID of an alert stands for its finding.
async fn fingerprints(client: &Client, selection: &Selection) -> anyhow::Result<Vec<String>> {
    let mut fingerprints = Vec::new();
    for text in selection.findings.iter().map(|text| text.trim()) {
        let is_alert = text.contains('-');
        if is_alert {
            let alert: Alert = client.get(&format!("/api/v1/alerts/{text}"), &[]).await?;
            fingerprints.push(alert.fingerprint);
        } else {
            fingerprints.push(text.to_owned());
        }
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

    for finding in findings {
        let alerts = finding.alerts.to_string();
        let status = optional(finding.status.as_ref());
        let owner = optional(finding.owner.as_ref());
        table.row(&[
            &finding.fingerprint,
            finding.priority.as_str(),
            &status,
            &owner,
            &finding.last_seen,
            &alerts,
            &finding.rule,
            &finding.resource,
            &finding.first_seen,
            &optional(finding.status_since.as_ref()),
            &optional(finding.suppressed_alerts),
            &finding.notified.join(", "),
            &finding.note,
        ]);
    }
    table
}
