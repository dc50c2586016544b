//! The `incidents respond` and `incidents undo` commands.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, bail};
use clap::Args;
use clap::builder::PossibleValuesParser;
use tiercel_rest::{
    NewResponse, ResponseAction, ResponseOutcome, ResponseResult, ResponseTarget, RunningProcesses,
    TargetProcess, UndoRequest,
};

use super::Selection;
use crate::client::Client;
use crate::output::{Output, confirm, message};

#[derive(Debug, Args)]
pub(crate) struct RespondArguments {
    #[command(flatten)]
    selection: Selection,
    /// Action to take. The agent's `response.manual` setting must allow it.
    #[arg(value_parser = PossibleValuesParser::new(ResponseAction::NAMES))]
    action: String,
    /// PID of a running process, as shown by `incidents show`. Required for the `process` target.
    /// For other targets, chooses among several containers or tmux servers.
    #[arg(long)]
    pid: Option<u32>,
    /// Host to act on, if the incident involves several.
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Scope of the action: a process and its descendants, or the incident's login, container or
    /// entire lineage.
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

    let (hostname, process) = locate(arguments, &running)?;
    let request = NewResponse {
        hostname,
        process,
        action: arguments.action.as_str().into(),
        target: arguments.target.as_str().into(),
        reason: arguments.reason.clone().unwrap_or_default(),
        request_id: None,
        extends: None,
        preview: arguments.preview,
    };
    let path = format!("{path}/responses");

    // A lineage includes inferred links, so let the user check them first.
    if request.target == ResponseTarget::Lineage && !request.preview && io::stdin().is_terminal() {
        let preview = NewResponse {
            preview: true,
            ..request.clone()
        };
        let preview: ResponseResult = client.post(&path, &preview).await?;
        if preview.result != ResponseOutcome::WouldApply {
            return print(&preview, &ResponseOutcome::Applied, output);
        }
        for line in describe(&preview) {
            message(&tiercel_cli::escape_controls(&line));
        }
        confirm("Kill these processes?")?;
    }

    let response = client.post(&path, &request).await?;
    let expected = if arguments.preview {
        ResponseOutcome::WouldApply
    } else {
        ResponseOutcome::Applied
    };
    print(&response, &expected, output)
}

/// Returns the `hostname` and `process` for a request.
fn locate(
    arguments: &RespondArguments,
    running: &RunningProcesses,
) -> anyhow::Result<(String, Option<String>)> {
    let is_on_host =
        |hostname: &String| arguments.host.as_ref().is_none_or(|host| host == hostname);
    let candidates = running
        .processes
        .iter()
        .filter(|process| Some(process.pid) == arguments.pid && is_on_host(&process.hostname));
    match (&Vec::from_iter(candidates)[..], arguments.pid) {
        ([process], _) => return Ok((process.hostname.clone(), Some(process.id.clone()))),
        ([], _) if arguments.target != ResponseTarget::Process.as_str() => {}
        ([], Some(pid)) => bail!(
            "the incident has no running process with PID {pid}; run `incidents show` to list its \
             processes, or use `--target lineage`"
        ),
        (_, Some(pid)) => bail!("PID {pid} exists on multiple hosts; specify --host"),
        (_, None) => bail!("specify --pid, or a --target other than `process`"),
    }

    let checked = running.response.iter().map(|host| host.hostname.as_str());
    let hosts =
        Vec::from_iter(checked.chain(running.missing.iter().map(|host| host.hostname.as_str())));
    let hostname = match (&arguments.host, &hosts[..]) {
        (Some(host), _) => host.clone(),
        (None, [host]) => (*host).to_owned(),
        (None, []) => bail!("the incident has no processes"),
        (None, _) => bail!("the incident involves {}; specify --host", hosts.join(", ")),
    };
    Ok((hostname, arguments.pid.map(|pid| pid.to_string())))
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
    if response.result == ResponseOutcome::Incomplete {
        bail!("the activity may continue (result: incomplete)");
    }
    if response.result != *expected {
        bail!("no action taken (result: {})", response.result);
    }
    Ok(())
}

fn describe(response: &ResponseResult) -> Vec<String> {
    let mut lines = vec![response.text.clone()];
    lines.extend(response.affected.iter().map(process_line));

    let unlisted = (response.processes as usize).saturating_sub(response.affected.len());
    if unlisted > 0 {
        lines.push(format!("  and {unlisted} more"));
    }
    if !response.survivors.is_empty() {
        lines.push("Left running:".to_owned());
        lines.extend(response.survivors.iter().map(process_line));
    }
    if !response.open_ends.is_empty() {
        lines.push("Open ends:".to_owned());
        lines.extend(response.open_ends.iter().map(|end| format!("  {end}")));
    }
    lines.extend(response.warning.clone());
    lines
}

fn process_line(
    TargetProcess {
        pid,
        command,
        handoff,
    }: &TargetProcess,
) -> String {
    match handoff {
        Some(reason) => format!("  PID {pid} ({reason}): {command}"),
        None => format!("  PID {pid}: {command}"),
    }
}

/// Returns one line per active pause or isolation.
pub(super) fn active_lines(running: &RunningProcesses) -> Vec<String> {
    let mut lines = Vec::new();
    for host in &running.response {
        lines.extend(host.active.iter().map(|active| {
            format!(
                "{}: {} on {}, requested by {}, active until {} (ID {})",
                active.action,
                active.target.description,
                host.hostname,
                active.requester,
                active.expires_at,
                active.id
            )
        }));
    }
    lines
}
