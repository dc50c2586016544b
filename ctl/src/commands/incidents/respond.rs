//! The `incidents respond` and `incidents undo` commands.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use tiercel_rest::{
    Assessment, KillResult, NewKill, NewResponse, PreviewedProcess, ResponseAction,
    ResponseOutcome, ResponseResult, ResponseTarget, RunningProcess, TargetProcess, UndoRequest,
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
    /// Scope of the action: a process and its descendants, the incident's login or container, or
    /// the attack's processes on all of its hosts (`lineage`).
    #[arg(long, default_value = "process", value_parser = PossibleValuesParser::new(ResponseTarget::NAMES))]
    target: String,
    /// With `--target lineage`, also kill this one of the other new processes. Can be repeated.
    #[arg(long, value_name = "PID")]
    include: Vec<u32>,
    /// With `--target lineage`, spare this process. Can be repeated.
    #[arg(long, value_name = "PID")]
    exclude: Vec<u32>,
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
    let assessment: Assessment = client.get(&format!("{path}/assessment"), &[]).await?;
    if arguments.target == ResponseTarget::Lineage.as_str()
        && arguments.action == ResponseAction::Kill.as_str()
    {
        return kill_all(client, arguments, &assessment, output).await;
    }
    ensure!(
        arguments.include.is_empty() && arguments.exclude.is_empty(),
        "--include and --exclude require `kill --target lineage`"
    );

    let (hostname, process) = locate(arguments, &assessment)?;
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
    let response = client.post(&format!("{path}/responses"), &request).await?;
    let expected = if arguments.preview {
        ResponseOutcome::WouldApply
    } else {
        ResponseOutcome::Applied
    };
    print(&response, &expected, output)
}

impl RespondArguments {
    fn includes_host(&self, hostname: &str) -> bool {
        self.host.as_ref().is_none_or(|host| host == hostname)
    }

    fn is_checked(&self, process: &RunningProcess) -> bool {
        (process.checked || self.include.contains(&process.pid))
            && !self.exclude.contains(&process.pid)
    }
}

/// Kills the checked processes on all hosts, after showing them.
async fn kill_all(
    client: &Client,
    arguments: &RespondArguments,
    assessment: &Assessment,
    output: &mut Output,
) -> anyhow::Result<()> {
    let listed = assessment.tracked.iter().chain(&assessment.others);
    let listed =
        Vec::from_iter(listed.filter(|process| arguments.includes_host(&process.hostname)));
    for pid in arguments.include.iter().chain(&arguments.exclude) {
        match listed.iter().filter(|process| process.pid == *pid).count() {
            0 => bail!("PID {pid} isn't listed; run `incidents show` to list the processes"),
            1 => {}
            _ => bail!("PID {pid} exists on multiple hosts; specify --host"),
        }
    }

    let request = NewKill {
        processes: Vec::from_iter(listed.iter().map(|process| PreviewedProcess {
            hostname: process.hostname.clone(),
            id: process.id.clone(),
            checked: arguments.is_checked(process),
        })),
        reason: arguments.reason.clone().unwrap_or_default(),
        request_id: None,
    };
    let shown = listed
        .iter()
        .filter(|process| !process.routine || arguments.is_checked(process));
    let preview = Vec::from_iter(shown.map(|process| {
        let mark = if arguments.is_checked(process) {
            "kill "
        } else {
            "spare"
        };
        format!("{mark}  {}", process.describe())
    }));
    if arguments.preview {
        return output.document(&request, |_| preview);
    }
    ensure!(
        request.processes.iter().any(|process| process.checked),
        "there is nothing to kill. {} Use --include to choose other processes",
        assessment.summary
    );
    if io::stdin().is_terminal() {
        for line in &preview {
            message(&tiercel_cli::escape_controls(line));
        }
        confirm("Kill these processes?")?;
    }

    let path = format!("{}/kills", arguments.selection.path());
    let result: KillResult = client.post(&path, &request).await?;
    output.document(&result, |result| {
        let mut lines = Vec::new();
        for host in &result.hosts {
            let mut report = describe(&host.response);
            report[0].insert_str(0, &format!("{}: ", host.hostname));
            lines.append(&mut report);
        }
        lines.push(result.summary.clone());
        lines
    })?;

    let mut outcomes = result.hosts.iter().map(|host| &host.response.result);
    match outcomes
        .find(|outcome| !matches!(outcome, ResponseOutcome::Applied | ResponseOutcome::Gone))
    {
        Some(outcome) => bail!("the activity may continue (result: {outcome})"),
        None => Ok(()),
    }
}

/// Returns the `hostname` and `process` for a request.
fn locate(
    arguments: &RespondArguments,
    assessment: &Assessment,
) -> anyhow::Result<(String, Option<String>)> {
    let lists = [&assessment.tracked, &assessment.servers, &assessment.others];
    let candidates = lists.into_iter().flatten().filter(|process| {
        Some(process.pid) == arguments.pid && arguments.includes_host(&process.hostname)
    });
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

    let hosts = Vec::from_iter(assessment.hosts.iter().map(|host| host.hostname.as_str()));
    let hostname = match (&arguments.host, &hosts[..]) {
        (Some(host), _) => host.clone(),
        (None, [host]) => (*host).to_owned(),
        (None, []) => bail!(
            "no host of the incident responded. {}",
            assessment.gaps.join(" ")
        ),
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
    let assessment: Assessment = client.get(&format!("{path}/assessment"), &[]).await?;

    let mut hosts = assessment.hosts.into_iter();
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
    lines.extend(response.caveats.iter().cloned());
    lines.extend(response.warning.clone());
    lines
}

fn process_line(TargetProcess { pid, command }: &TargetProcess) -> String {
    format!("  PID {pid}: {command}")
}

/// Returns one line per active pause or isolation.
pub(super) fn active_lines(assessment: &Assessment) -> Vec<String> {
    let mut lines = Vec::new();
    for host in &assessment.hosts {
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
