//! The `notifications list` command.

use clap::{Args, Subcommand};
use tiercel_rest::{Notification, Notifications};

use crate::client::{Client, query};
use crate::output::{Output, optional};
use crate::table::Table;

const NOTIFICATIONS: &str = "/api/v1/notifications";

#[derive(Debug, Subcommand)]
pub(crate) enum NotificationsCommand {
    /// List pending notifications.
    List(NotificationsArguments),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NotificationsArguments {
    /// Filter by receiver.
    #[arg(long)]
    receiver: Option<String>,
}

pub(crate) async fn run(
    client: &Client,
    command: &NotificationsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        NotificationsCommand::List(arguments) => list(client, arguments, output).await,
    }
}

async fn list(
    client: &Client,
    arguments: &NotificationsArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let filters = query(&[("receiver", arguments.receiver.as_deref())]);
    let Notifications {
        notifications,
        total,
    } = client.get(NOTIFICATIONS, &filters).await?;
    output.list(&notifications, table, "no pending notifications")?;

    let omitted = total.saturating_sub(notifications.len());
    if omitted > 0 && !output.is_structured() {
        output.line(&format!("{omitted} more not shown"))?;
    }
    Ok(())
}

fn table(notifications: &[Notification]) -> Table {
    let mut table = Table::new(&[
        "ID", "RECEIVER", "STATE", "ATTEMPTS", "CREATED", "SUMMARY", "ERROR",
    ])
    .with_wide_columns(&["DUE AT"]);

    for notification in notifications {
        let id = notification.id.to_string();
        let attempts = notification.attempts.to_string();
        let error = optional(notification.error.as_ref());
        table.row(&[
            &id,
            &notification.receiver,
            notification.state.as_str(),
            &attempts,
            &notification.created_at,
            &notification.summary,
            &error,
            &notification.at,
        ]);
    }
    table
}
