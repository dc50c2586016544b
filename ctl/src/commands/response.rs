//! The `response` commands.

use clap::Subcommand;
use tiercel_rest::{Empty, Suspension};

use crate::client::Client;
use crate::output::Output;

const SUSPENSION: &str = "/api/v1/response/suspension";

#[derive(Debug, Subcommand)]
pub(crate) enum ResponseCommand {
    /// Switch all nodes to dry-run mode and undo active pauses and isolations.
    Suspend,
    /// Resume response actions as configured on each node.
    Resume,
    /// Show whether response actions are suspended.
    Status,
}

pub(crate) async fn run(
    client: &Client,
    command: &ResponseCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    let suspension: Suspension = match command {
        ResponseCommand::Suspend => client.post(SUSPENSION, &Empty {}).await?,
        ResponseCommand::Resume => client.delete(SUSPENSION, &[]).await?,
        ResponseCommand::Status => client.get(SUSPENSION, &[]).await?,
    };
    output.document(&suspension, describe)
}

fn describe(suspension: &Suspension) -> Vec<String> {
    let state = if suspension.suspended {
        "response actions are suspended: all actions are dry runs"
    } else {
        "response actions are not suspended: each node follows its own configuration"
    };

    let missing = suspension
        .missing
        .iter()
        .map(|host| (&host.reason, &host.hostname));
    let mut lines = vec![state.to_owned()];
    lines.extend(super::activity::group_by_reason(
        "takes effect on reconnect",
        missing,
    ));
    lines
}
