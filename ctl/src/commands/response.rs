//! `response ...`.

use clap::Subcommand;
use tiercel_rest::{Empty, Suspension};

use crate::client::Client;
use crate::output::Output;

const SUSPENSION: &str = "/api/v1/response/suspension";

#[derive(Debug, Subcommand)]
pub(crate) enum ResponseCommand {
    /// Change all nodes to dry runs, and undo their pauses and isolations.
    Suspend,
    /// Let each node respond again as its own configuration says.
    Resume,
    /// Show whether response is suspended.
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
        "response is suspended: all actions are dry runs"
    } else {
        "response is not suspended: each node does what its configuration says"
    };

    let missing = suspension
        .missing
        .iter()
        .map(|it| (&it.reason, &it.hostname));
    let mut lines = vec![state.to_owned()];
    lines.extend(super::activity::by_reason(
        "follows when it is connected",
        missing,
    ));
    lines
}
