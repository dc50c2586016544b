//! `rules exceptions ...`.

use clap::Subcommand;
use tiercel_rest::{Empty, Exception, Exceptions};

use crate::client::{Client, segment};
use crate::output::{Output, lines, message, optional};
use crate::table::Table;

const EXCEPTIONS: &str = "/api/v1/exceptions";

#[derive(Debug, Subcommand)]
pub(crate) enum ExceptionsCommand {
    /// List proposed and accepted exceptions.
    List,
    /// Accept an exception, after another test against the history.
    Accept {
        /// ID, as shown by `rules exceptions list`.
        id: String,
    },
    /// Remove an exception. Rule files that contain it do not change.
    Remove {
        /// ID, as shown by `rules exceptions list`.
        id: String,
    },
}

pub(super) async fn run(
    client: &Client,
    command: Option<&ExceptionsCommand>,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        Some(ExceptionsCommand::List) => output.list(&fetch(client).await?, table, "no exceptions"),
        Some(ExceptionsCommand::Accept { id }) => {
            let path = format!("{EXCEPTIONS}/{}/accept", segment(id));
            let response: Empty = client.post(&path, &Empty {}).await?;
            output.document(&response, |_| vec![format!("accepted {id}")])
        }
        Some(ExceptionsCommand::Remove { id }) => {
            let path = format!("{EXCEPTIONS}/{}", segment(id));
            let response: Empty = client.delete(&path, &[]).await?;
            output.document(&response, |_| vec![format!("removed {id}")])
        }
        None => print_rule_file(client, output).await,
    }
}

async fn fetch(client: &Client) -> anyhow::Result<Vec<Exception>> {
    let Exceptions { exceptions } = client.get(EXCEPTIONS, &[]).await?;
    Ok(exceptions)
}

/// Prints the accepted exceptions as a rule file.
async fn print_rule_file(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let (accepted, proposed): (Vec<_>, Vec<_>) = fetch(client)
        .await?
        .into_iter()
        .partition(|exception| exception.accepted_by.is_some());
    if !proposed.is_empty() {
        message(&format!(
            "{} proposed, but not accepted: see `tiercelctl rules exceptions list`",
            proposed.len()
        ));
    }

    // A rule file is a YAML list, so a file without exceptions is `[]`.
    let file: String = accepted
        .iter()
        .map(|exception| exception.text.as_str())
        .collect();
    let file = if file.is_empty() { "[]" } else { &file };
    output.document(&accepted, |_| lines(file))
}

fn table(exceptions: &[Exception]) -> Table {
    let mut table = Table::new(&["ID", "AUTHOR", "ACCEPTED BY", "RULE", "REASON", "CONDITION"])
        .with_wide(&["PROPOSED"]);
    for exception in exceptions {
        table.row(&[
            &exception.id,
            &exception.author,
            &optional(exception.accepted_by.as_ref()),
            &exception.rule,
            &exception.reason,
            &exception.condition,
            &exception.proposed_at,
        ]);
    }
    table
}
