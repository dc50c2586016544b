//! The `dead-letters` commands.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use tiercel_config::pluralize;
use tiercel_rest::{
    DeadLetter, DeadLetterSelection, DeadLetters, DiscardResult, FailureReason, ResendResult,
};

use crate::client::{Client, query};
use crate::output::{Output, optional};
use crate::table::Table;

const DEAD_LETTERS: &str = "/api/v1/dead-letters";

#[derive(Debug, Subcommand)]
pub(crate) enum DeadLettersCommand {
    /// List failed notifications, notifications that were pending in a restored backup, and alerts
    /// rejected by archives.
    List(Filter),
    /// Resend dead letters. Unless you specify IDs or --reason, pending notifications are also
    /// retried immediately.
    Resend(Selection),
    /// Delete dead letters without sending them. Their alerts remain in the history.
    Discard(Selection),
}

#[derive(Debug, Args)]
pub(crate) struct Filter {
    /// Filter by receiver.
    #[arg(long)]
    receiver: Option<String>,

    /// Filter by failure reason.
    #[arg(long, value_parser = PossibleValuesParser::new(FailureReason::NAMES))]
    reason: Option<String>,
}

#[derive(Debug, Args)]
#[group(required = true, args = ["ids", "receiver", "reason", "all"])]
pub(crate) struct Selection {
    /// IDs, as shown by `dead-letters list`.
    ids: Vec<String>,

    #[command(flatten)]
    filter: Filter,

    /// Select all dead letters.
    #[arg(long, conflicts_with_all = ["ids", "receiver", "reason"])]
    all: bool,
}

impl Selection {
    fn to_request(&self) -> DeadLetterSelection {
        DeadLetterSelection {
            ids: self.ids.clone(),
            receiver: self.filter.receiver.clone(),
            reason: self.filter.reason.as_deref().map(FailureReason::from),
            all: self.all,
        }
    }
}

pub(crate) async fn run(
    client: &Client,
    command: &DeadLettersCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        DeadLettersCommand::List(filter) => list(client, filter, output).await,
        DeadLettersCommand::Resend(selection) => {
            let path = format!("{DEAD_LETTERS}/resend");
            let response: ResendResult = client.post(&path, &selection.to_request()).await?;
            output.document(&response, |ResendResult { resent, retried }| {
                let mut lines = vec![format!("resending {}", pluralize(*resent, "dead letter"))];
                if *retried > 0 {
                    lines.push(format!(
                        "retrying {}",
                        pluralize(*retried, "pending notification")
                    ));
                }
                lines
            })
        }
        DeadLettersCommand::Discard(selection) => {
            let path = format!("{DEAD_LETTERS}/discard");
            let response: DiscardResult = client.post(&path, &selection.to_request()).await?;
            output.document(&response, |response| {
                vec![format!(
                    "discarded {}",
                    pluralize(response.discarded, "dead letter")
                )]
            })
        }
    }
}

async fn list(client: &Client, filter: &Filter, output: &mut Output) -> anyhow::Result<()> {
    let parameters = query(&[
        ("receiver", filter.receiver.as_deref()),
        ("reason", filter.reason.as_deref()),
    ]);
    let response: DeadLetters = client.get(DEAD_LETTERS, &parameters).await?;
    output.list(&response.dead_letters, table, "no dead letters")?;

    let omitted = response.total.saturating_sub(response.dead_letters.len());
    if omitted > 0 && !output.is_structured() {
        output.line(&format!("{omitted} more not shown"))?;
    }
    Ok(())
}

fn table(dead_letters: &[DeadLetter]) -> Table {
    let mut table = Table::new(&["ID", "RECEIVER", "REASON", "FAILED", "SUMMARY", "ERROR"])
        .with_wide_columns(&["ATTEMPTS", "CREATED"]);

    for dead_letter in dead_letters {
        let notification = dead_letter.notification.as_ref();
        table.row(&[
            &dead_letter.id,
            &dead_letter.receiver,
            dead_letter.reason.as_str(),
            &optional(notification.map(|notification| &notification.at)),
            notification.map_or("archive alert", |notification| &notification.summary),
            &optional(notification.and_then(|notification| notification.error.as_ref())),
            &optional(notification.map(|notification| notification.attempts)),
            &optional(notification.map(|notification| &notification.created_at)),
        ]);
    }
    table
}
