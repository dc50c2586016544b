//! `incidents respond` and `incidents undo`.

use anyhow::{Context as _, bail};
use clap::Args;
use clap::builder::PossibleValuesParser;
use tiercel_rest::{
    NewResponse, ResponseAction, ResponseOutcome, ResponseResult, ResponseTarget, RunningProcesses,
    UndoRequest,
};

use super::Selection;
use crate::client::Client;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct RespondArguments {
    #[command(flatten)]
    selection: Selection,
    /// What to do. The node must permit it in `response.manual`.
    #[arg(value_parser = PossibleValuesParser::new(ResponseAction::NAMES))]
    action: String,
    /// A running process, as shown by `incidents show`.
    #[arg(long)]
    pid: u32,
    /// The host of the process, if several have this PID.
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// What to hit: the process with its descendants, its login, or its container.
    #[arg(long, default_value = "process", value_parser = PossibleValuesParser::new(ResponseTarget::NAMES))]
    target: String,
    /// Why, for the audit log and the log of the incident.
    #[arg(long, required_unless_present = "preview")]
    reason: Option<String>,
    /// Only show what would be hit.
    #[arg(long)]
    preview: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UndoArguments {
    #[command(flatten)]
    selection: Selection,
    /// The ID of the pause or isolation, as shown by `incidents show`.
    action: String,
    /// Why, for the audit log and the log of the incident.
    #[arg(long, default_value = "")]
    reason: String,
}

pub(super) async fn respond(
    client: &Client,
    arguments: &RespondArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let path = arguments.selection.path();
    let running: RunningProcesses = client.get(&format!("{path}/processes"), &[]).await?;

    let is_on_host =
        |hostname: &String| arguments.host.as_ref().is_none_or(|host| host == hostname);
    let found = running
        .processes
        .iter()
        .filter(|it| it.pid == arguments.pid && is_on_host(&it.hostname));
    let process = match Vec::from_iter(found)[..] {
        [process] => process,
        [] => bail!(
            "PID {} is not among the running processes that `incidents show` lists",
            arguments.pid
        ),
        _ => bail!(
            "several hosts have a process with the PID {}; add --host",
            arguments.pid
        ),
    };

    let request = NewResponse {
        hostname: process.hostname.clone(),
        process: process.id.clone(),
        action: arguments.action.as_str().into(),
        target: arguments.target.as_str().into(),
        reason: arguments.reason.clone().unwrap_or_default(),
        request_id: None,
        preview: arguments.preview,
    };
    let decided = client.post(&format!("{path}/responses"), &request).await?;
    let expected = if arguments.preview {
        ResponseOutcome::WouldApply
    } else {
        ResponseOutcome::Applied
    };
    print(&decided, &expected, output)
}

pub(super) async fn undo(
    client: &Client,
    arguments: &UndoArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let path = arguments.selection.path();
    let running: RunningProcesses = client.get(&format!("{path}/processes"), &[]).await?;

    let mut hosts = running.response.into_iter();
    let host = hosts
        .find(|host| {
            host.active
                .iter()
                .any(|active| active.id == arguments.action)
        })
        .context("no active action of the incident has this ID; `incidents show` lists them")?;

    let request = UndoRequest {
        hostname: host.hostname,
        id: arguments.action.clone(),
        reason: arguments.reason.clone(),
    };
    let decided = client
        .post(&format!("{path}/responses/undo"), &request)
        .await?;
    print(&decided, &ResponseOutcome::Undone, output)
}

/// Prints what the node has decided about a response. Then fails if the result is not `expected`,
/// so that a script notices.
fn print(
    decided: &ResponseResult,
    expected: &ResponseOutcome,
    output: &mut Output,
) -> anyhow::Result<()> {
    output.document(decided, describe)?;
    if decided.result != *expected {
        bail!("nothing was done: the result is {}", decided.result);
    }
    Ok(())
}

fn describe(decided: &ResponseResult) -> Vec<String> {
    let mut lines = vec![decided.text.clone()];
    lines.extend(
        decided
            .commands
            .iter()
            .map(|command| format!("  {command}")),
    );

    let unlisted = (decided.processes as usize).saturating_sub(decided.commands.len());
    if unlisted > 0 {
        lines.push(format!("  and {unlisted} more"));
    }
    lines.extend(decided.warning.clone());
    lines
}

/// Returns a line for each pause and isolation.
pub(super) fn active_lines(running: &RunningProcesses) -> Vec<String> {
    let mut lines = Vec::new();
    for host in &running.response {
        lines.extend(host.active.iter().map(|it| {
            format!(
                "{}: {} on {}, by {} until {} (ID {})",
                it.action, it.target, host.hostname, it.requester, it.expires_at, it.id
            )
        }));
    }
    lines
}
