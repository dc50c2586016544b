//! The `incidents respond` and `incidents undo` commands.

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
    /// Action to take. The agent's `response.manual` setting must allow it.
    #[arg(value_parser = PossibleValuesParser::new(ResponseAction::NAMES))]
    action: String,
    /// PID of a running process, as shown by `incidents show`.
    #[arg(long)]
    pid: u32,
    /// Host that the process runs on, if the PID is ambiguous.
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Scope of the action: the process and its descendants, its login, or its container.
    #[arg(long, default_value = "process", value_parser = PossibleValuesParser::new(ResponseTarget::NAMES))]
    target: String,
    /// Reason to record in the audit log and incident log.
    #[arg(long, required_unless_present = "preview")]
    reason: Option<String>,
    /// Show the affected processes without taking action.
    #[arg(long)]
    preview: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UndoArguments {
    #[command(flatten)]
    selection: Selection,
    /// ID of the pause or isolation, as shown by `incidents show`.
    action_id: String,
    /// Reason to record in the audit log and incident log.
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
    let candidates = running
        .processes
        .iter()
        .filter(|process| process.pid == arguments.pid && is_on_host(&process.hostname));
    let process = match Vec::from_iter(candidates)[..] {
        [process] => process,
        [] => bail!(
            "the incident has no running process with PID {}; run `incidents show` to list its \
             processes",
            arguments.pid
        ),
        _ => bail!(
            "PID {} exists on multiple hosts; specify --host",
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
    let response = client.post(&format!("{path}/responses"), &request).await?;
    let expected = if arguments.preview {
        ResponseOutcome::WouldApply
    } else {
        ResponseOutcome::Applied
    };
    print(&response, &expected, output)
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
                .any(|active| active.id == arguments.action_id)
        })
        .context(
            "the incident has no active action with this ID; run `incidents show` to list active \
             actions",
        )?;

    let request = UndoRequest {
        hostname: host.hostname,
        id: arguments.action_id.clone(),
        reason: arguments.reason.clone(),
    };
    let response = client
        .post(&format!("{path}/responses/undo"), &request)
        .await?;
    print(&response, &ResponseOutcome::Undone, output)
}

/// Prints the result of a response action. Fails if the outcome differs from `expected`, so that
/// scripts get a nonzero exit status.
fn print(
    response: &ResponseResult,
    expected: &ResponseOutcome,
    output: &mut Output,
) -> anyhow::Result<()> {
    output.document(response, describe)?;
    if response.result != *expected {
        bail!("no action taken (result: {})", response.result);
    }
    Ok(())
}

fn describe(response: &ResponseResult) -> Vec<String> {
    let mut lines = vec![response.text.clone()];
    lines.extend(
        response
            .commands
            .iter()
            .map(|command| format!("  {command}")),
    );

    let unlisted = (response.processes as usize).saturating_sub(response.commands.len());
    if unlisted > 0 {
        lines.push(format!("  and {unlisted} more"));
    }
    lines.extend(response.warning.clone());
    lines
}

/// Returns one line per active pause or isolation.
pub(super) fn active_lines(running: &RunningProcesses) -> Vec<String> {
    let mut lines = Vec::new();
    for host in &running.response {
        lines.extend(host.active.iter().map(|active| {
            format!(
                "{}: {} on {}, requested by {}, active until {} (ID {})",
                active.action,
                active.target,
                host.hostname,
                active.requester,
                active.expires_at,
                active.id
            )
        }));
    }
    lines
}
