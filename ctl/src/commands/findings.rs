//! The `findings` commands.

use clap::{Args, Subcommand};
use tiercel_rest::{Finding, Findings};

use crate::client::{Client, query};
use crate::output::{Output, optional};
use crate::table::Table;

const FINDINGS: &str = "/api/v1/findings";

#[derive(Debug, Subcommand)]
pub(crate) enum FindingsCommand {
    /// List findings from the alert history, highest priority first. To triage a finding, use the
    /// `incidents` commands on its incident.
    List(FindingsArguments),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct FindingsArguments {
    /// Include only alerts from incidents with this status.
    #[arg(long, value_parser = ["open", "acknowledged", "resolved", "expired"])]
    status: Option<String>,

    /// Show only findings with an alert that matches this condition, such as 'proc.name = cat and
    /// priority <= warning'.
    #[arg(long)]
    condition: Option<String>,

    /// Maximum number of findings, up to 1,000.
    #[arg(long, default_value_t = 100)]
    limit: u32,
}

pub(crate) async fn run(
    client: &Client,
    command: &FindingsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        FindingsCommand::List(arguments) => list(client, arguments, output).await,
    }
}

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
    if !output.is_structured() && (page.total > shown || !page.complete) {
        let suffix = if page.complete {
            ""
        } else {
            " (some alerts are no longer stored or the search timed out; narrow the search)"
        };
        output.line(&format!("{shown} of {} findings{suffix}", page.total))?;
    }
    Ok(())
}

fn table(findings: &[Finding]) -> Table {
    let mut table = Table::new(&[
        "FINGERPRINT",
        "PRIORITY",
        "INCIDENT",
        "STATUS",
        "LAST SEEN",
        "ALERTS",
        "RULE",
        "RESOURCE",
    ])
    .with_wide_columns(&["FIRST SEEN", "ASSIGNEE", "ORIGIN"]);

    for finding in findings {
        let incident = finding.incident.as_ref();
        let status = match finding.silence {
            Some(_) => "silenced".to_owned(),
            None => optional(incident.and_then(|incident| incident.status.as_ref())),
        };

        table.row(&[
            &finding.fingerprint,
            finding.priority.as_str(),
            &optional(incident.map(|incident| &incident.id)),
            &status,
            &finding.last_seen,
            &finding.alerts.to_string(),
            &finding.rule,
            &finding.resource,
            &finding.first_seen,
            &optional(incident.and_then(|incident| incident.assignee.as_ref())),
            &optional(incident.map(|incident| &incident.name)),
        ]);
    }
    table
}
