//! The `receiver` commands.

mod add;
pub(super) mod draft;
mod remove;

use anyhow::ensure;
use clap::Subcommand;
use tiercel_rest::{Empty, MemberTest, Receiver, ReceiverTest, Receivers};

use crate::client::{Client, encode_segment};
use crate::output::{Output, optional};
use crate::table::Table;

const RECEIVERS: &str = "/api/v1/receivers";

#[derive(Debug, Subcommand)]
pub(crate) enum ReceiverCommand {
    /// Add a receiver, its secret and a route, and then send a test alert. If the receiver exists,
    /// change only the secret and the settings that you specify.
    Add(add::AddArguments),
    /// Remove a receiver and its routes.
    Remove {
        /// Receiver name.
        name: String,
    },
    /// List receivers with their pending and delivered notification counts.
    List,
    /// Send a test notification from every member, and show the receiver's responses.
    Test {
        /// Receiver name.
        name: String,
    },
}

pub(crate) async fn run(
    client: &Client,
    command: &ReceiverCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        ReceiverCommand::Add(arguments) => add::add(client, arguments, output).await,
        ReceiverCommand::Remove { name } => remove::remove(client, name, output).await,
        ReceiverCommand::List => list(client, output).await,
        ReceiverCommand::Test { name } => test(client, name, output).await,
    }
}

async fn list(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let response: Receivers = client.get(RECEIVERS, &[]).await?;
    output.list(&response.receivers, table, "no receivers")
}

/// Sends a test notification and prints each member's result.
async fn test(client: &Client, name: &str, output: &mut Output) -> anyhow::Result<()> {
    let result: ReceiverTest = client
        .post(
            &format!("{RECEIVERS}/{}/test", encode_segment(name)),
            &Empty {},
        )
        .await?;
    if output.is_structured() {
        output.data(&result)?;
    }

    let mut failures = Vec::new();
    for test in &result.members {
        if !test.delivered && !test.skipped {
            failures.push(describe_test(test));
        } else if !output.is_structured() {
            output.line(&describe_test(test))?;
        }
    }
    ensure!(failures.is_empty(), failures.join("\n"));
    Ok(())
}

fn describe_test(test: &MemberTest) -> String {
    let MemberTest {
        member,
        duration_ms,
        ..
    } = test;

    match (&test.error, test.reference.as_deref()) {
        (Some(error), _) if test.skipped => format!("{member} was not tested: {error}"),
        (Some(error), _) => format!(
            "{member} failed to deliver the test notification after {duration_ms} ms: {error}"
        ),
        (None, None | Some("")) => {
            format!("{member} delivered a test notification in {duration_ms} ms")
        }
        (None, Some(id)) => {
            format!("{member} delivered a test notification in {duration_ms} ms (message ID {id})")
        }
    }
}

fn table(receivers: &[Receiver]) -> Table {
    let mut table = Table::new(&[
        "NAME",
        "TYPE",
        "STATE",
        "PENDING",
        "NEXT ATTEMPT",
        "DELIVERED",
        "LATENCY P99",
        "LAST ERROR",
    ])
    .with_wide_columns(&[
        "SINCE",
        "LAST FAILED AT",
        "SENDING",
        "RETRYABLE",
        "PERMANENT",
        "TARGET",
    ]);

    for receiver in receivers {
        let attempts = receiver.local_attempts;
        let latency = receiver.latency_p99_ms.map(|ms| format!("{ms} ms"));
        table.row(&[
            &receiver.name,
            &receiver.kind,
            &optional(receiver.health.as_ref().map(|health| &health.state)),
            &receiver.pending.to_string(),
            &optional(receiver.next_attempt_at.as_ref()),
            // An archive counts stored alerts instead of delivered notifications.
            &(receiver.delivered + receiver.archived).to_string(),
            &optional(latency),
            &optional(receiver.last_error.as_ref()),
            &optional(receiver.health.as_ref().map(|health| &health.since)),
            &optional(receiver.last_error_at.as_ref()),
            &receiver.sending.to_string(),
            &attempts.retryable.to_string(),
            &attempts.permanent.to_string(),
            &receiver.target,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failing_receiver_shows_its_last_error() {
        let pager = serde_json::from_value(json!({
            "name": "pager", "kind": "webhook", "target": "https://p", "pending": 3, "sending": 1,
            "delivered": 7, "latency_p99_ms": 190, "last_error": "HTTP 503", "health": {"state": "failed"},
            "last_error_at": "2026-11-23T10:33:20Z",
        }))
        .unwrap();
        let lines = table(&[pager]).without_wide_columns().lines();
        assert_eq!(
            lines[1],
            "pager  webhook  failed  3        -             7          190 ms       HTTP 503"
        );
    }
}
