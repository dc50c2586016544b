//! `notifications list`, `notifications resend` and `notifications held`.

use clap::{Args, Subcommand};
use tiercel_rest::{HeldPolicy, Notification, Notifications, Resend, Resent, Response};

use crate::client::{Client, query};
use crate::output::{Output, optional};
use crate::table::Table;

const NOTIFICATIONS: &str = "/api/v1/notifications";

#[derive(Debug, Subcommand)]
pub(crate) enum NotificationsCommand {
    /// List pending and failed notifications.
    List(NotificationsArguments),
    /// Send failed notifications again.
    Resend(ResendArguments),
    /// Send or discard the notifications that are held after a restore from a backup.
    Held {
        /// `send` marks them as possible duplicates; `discard` counts them as cancelled.
        #[arg(value_parser = ["send", "discard"])]
        policy: String,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NotificationsArguments {
    /// Only notifications to this receiver.
    #[arg(long)]
    receiver: Option<String>,

    /// Only failed notifications.
    #[arg(long)]
    failed: bool,
}

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct ResendArguments {
    /// IDs, as shown by `notifications list`.
    ids: Vec<u64>,

    /// All failed notifications.
    #[arg(long)]
    all: bool,

    /// All failed notifications to this receiver.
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
        NotificationsCommand::Resend(arguments) => resend(client, arguments, output).await,
        NotificationsCommand::Held { policy } => held(client, policy, output).await,
    }
}

/// Lists pending and failed notifications.
async fn list(
    client: &Client,
    arguments: &NotificationsArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let filters = query(&[
        ("receiver", arguments.receiver.as_deref()),
        ("state", arguments.failed.then_some("failed")),
    ]);
    let Notifications {
        notifications,
        total,
    } = client.get(NOTIFICATIONS, &filters).await?;
    output.list(&notifications, table, "no notifications")?;

    let omitted = total.saturating_sub(notifications.len());
    if omitted > 0 && !output.is_data() {
        output.line(&format!("{omitted} more not shown"))?;
    }
    Ok(())
}

/// Sends failed notifications again.
async fn resend(
    client: &Client,
    arguments: &ResendArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let selected = Resend {
        ids: arguments.ids.clone(),
        all: arguments.all,
        receiver: arguments.receiver.clone(),
    };
    let response: Resent = client
        .post(&format!("{NOTIFICATIONS}/resend"), &selected)
        .await?;
    output.document(&response, |response| {
        vec![format!("resending {} notifications", response.resent)]
    })
}

/// Sends or discards notifications held after a restore.
async fn held(client: &Client, policy: &str, output: &mut Output) -> anyhow::Result<()> {
    let policy = HeldPolicy {
        policy: policy.into(),
    };
    let response: Response = client
        .post(&format!("{NOTIFICATIONS}/held"), &policy)
        .await?;
    output.document(&response, |response| vec![response.message.clone()])
}

fn table(notifications: &[Notification]) -> Table {
    let mut table = Table::new(&[
        "ID", "RECEIVER", "STATE", "ATTEMPTS", "CREATED", "ABOUT", "ERROR",
    ])
    .with_wide(&["REASON", "FAILED OR DUE AT"]);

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
            &notification.about,
            &error,
            &optional(notification.reason.as_ref()),
            &notification.at,
        ]);
    }
    table
}
