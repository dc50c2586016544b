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
    let all = async || {
        client
            .get::<Exceptions>(EXCEPTIONS, &[])
            .await
            .map(|it| it.exceptions)
    };
    let (changed, text): (Empty, _) = match command {
        Some(ExceptionsCommand::List) => return output.list(&all().await?, table, "no exceptions"),
        Some(ExceptionsCommand::Accept { id }) => (
            client
                .post(&format!("{EXCEPTIONS}/{}/accept", segment(id)), &Empty {})
                .await?,
            format!("accepted {id}"),
        ),
        Some(ExceptionsCommand::Remove { id }) => (
            client
                .delete(&format!("{EXCEPTIONS}/{}", segment(id)), &[])
                .await?,
            format!("removed {id}"),
        ),
        None => {
            let (accepted, proposed): (Vec<_>, Vec<_>) = all()
                .await?
                .into_iter()
                .partition(|it| it.accepted_by.is_some());
            if !proposed.is_empty() {
                message(&format!(
                    "{} proposed, but not accepted: see `tiercelctl rules exceptions list`",
                    proposed.len()
                ));
            }
            let file: String = accepted.iter().map(|it| it.text.as_str()).collect();
            return output.document(&accepted, |_| {
                lines(if file.is_empty() { "[]" } else { &file })
            });
        }
    };
    output.document(&changed, |_| vec![text.clone()])
}

fn table(exceptions: &[Exception]) -> Table {
    let mut table = Table::new(&["ID", "AUTHOR", "ACCEPTED BY", "RULE", "REASON", "CONDITION"])
        .with_wide(&["PROPOSED"]);
    for it in exceptions {
        table.row(&[
            &it.id,
            &it.author,
            &optional(it.accepted_by.as_ref()),
            &it.rule,
            &it.reason,
            &it.condition,
            &it.proposed_at,
        ]);
    }
    table
}
