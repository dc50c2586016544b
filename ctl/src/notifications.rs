//! `notifications list`, `notifications resend` and `notifications held`.

use tiercel_rest::{HeldPolicy, Notification, Notifications, Resend, Resent, Response};

use crate::cli::{NotificationsArguments, ResendArguments};
use crate::client::Client;
use crate::output::{Output, optional};
use crate::table::Table;

const NOTIFICATIONS: &str = "/api/v1/notifications";

/// Lists pending and failed notifications.
pub(crate) async fn list(
    client: &Client,
    arguments: &NotificationsArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let receiver = arguments.receiver.iter().map(|receiver| ("receiver", receiver.clone()));
    let state = arguments.failed.then(|| ("state", "failed".to_owned()));
    let query: Vec<_> = receiver.chain(state).collect();
    let Notifications { notifications, total } = client.get(NOTIFICATIONS, &query).await?;
    output.list(&notifications, table, "no notifications")?;
    let omitted = total.saturating_sub(notifications.len());
    if omitted > 0 && !output.is_data() {
        output.line(&format!("{omitted} more not shown"))?;
    }
    Ok(())
}

/// Sends failed notifications again.
pub(crate) async fn resend(client: &Client, arguments: &ResendArguments, output: &mut Output) -> anyhow::Result<()> {
    let selected = Resend { ids: arguments.ids.clone(), all: arguments.all, receiver: arguments.receiver.clone() };
    let response: Resent = client.post(&format!("{NOTIFICATIONS}/resend"), &selected).await?;
    output.document(&response, |response| vec![format!("resending {} notifications", response.resent)])
}

/// Sends or discards notifications held after a restore.
pub(crate) async fn held(client: &Client, policy: &str, output: &mut Output) -> anyhow::Result<()> {
    let policy = HeldPolicy { policy: policy.to_owned() };
    let response: Response = client.post(&format!("{NOTIFICATIONS}/held"), &policy).await?;
    output.document(&response, |response| vec![response.message.clone()])
}

fn table(notifications: &[Notification]) -> Table {
    let mut table = Table::new(&["ID", "RECEIVER", "STATE", "ATTEMPTS", "CREATED", "ABOUT", "ERROR"])
        .with_wide(&["REASON", "FAILED OR DUE AT"]);
    for it in notifications {
        let id = it.id.to_string();
        let attempts = it.attempts.to_string();
        let error = optional(it.error.as_ref());
        table.row(&[
            &id,
            &it.receiver,
            &it.state,
            &attempts,
            &it.created_at,
            &it.about,
            &error,
            &optional(it.reason.as_ref()),
            &it.at,
        ]);
    }
    table
}
