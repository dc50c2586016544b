//! `dead-letters list`, `resend` and `discard`.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use tiercel_rest::{
    DeadLetter, DeadLetterSelection, DeadLetters, DiscardResult, FailureReason, ResendResult,
};

use crate::client::{Client, query};
use crate::output::{Output, optional};
use crate::table::Table;

const DEAD_LETTERS: &str = "/api/v1/dead-letters";

#[derive(Debug, Subcommand)]
pub(crate) enum DeadLettersCommand {
    /// List failed notifications, those pending in a restored backup, and alerts that archives
    /// rejected.
    List(Filter),
    /// Send dead letters again. Without IDs or --reason, also retry pending notifications now.
    Resend(Selection),
    /// Delete dead letters without sending them. Their alerts stay in the history.
    Discard(Selection),
}

#[derive(Debug, Args)]
pub(crate) struct Filter {
    /// Only this receiver's dead letters.
    #[arg(long)]
    receiver: Option<String>,

    /// Only dead letters with this reason.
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

    /// All dead letters.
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
                let mut lines = vec![format!("resending {resent} dead letters")];
                if *retried > 0 {
                    lines.push(format!("retrying {retried} pending notifications"));
                }
                lines
            })
        }
        DeadLettersCommand::Discard(selection) => {
            let path = format!("{DEAD_LETTERS}/discard");
            let response: DiscardResult = client.post(&path, &selection.to_request()).await?;
            output.document(&response, |response| {
                vec![format!("discarded {} dead letters", response.discarded)]
            })
        }
    }
}

async fn list(client: &Client, filter: &Filter, output: &mut Output) -> anyhow::Result<()> {
    let parameters = query(&[
        ("receiver", filter.receiver.as_deref()),
        ("reason", filter.reason.as_deref()),
    ]);
    let found: DeadLetters = client.get(DEAD_LETTERS, &parameters).await?;
    output.list(&found.dead_letters, table, "no dead letters")?;

    let omitted = found.total.saturating_sub(found.dead_letters.len());
    if omitted > 0 && !output.is_data() {
        output.line(&format!("{omitted} more not shown"))?;
    }
    Ok(())
}

fn table(letters: &[DeadLetter]) -> Table {
    let mut table = Table::new(&["ID", "RECEIVER", "REASON", "FAILED", "SUMMARY", "ERROR"])
        .with_wide(&["ATTEMPTS", "CREATED"]);

    for letter in letters {
        let notification = letter.notification.as_ref();
        table.row(&[
            &letter.id,
            &letter.receiver,
            letter.reason.as_str(),
            &optional(notification.map(|it| &it.at)),
            notification.map_or("archive alert", |it| &it.summary),
            &optional(notification.and_then(|it| it.error.as_ref())),
            &optional(notification.map(|it| it.attempts)),
            &optional(notification.map(|it| &it.created_at)),
        ]);
    }
    table
}
