//! `rules exceptions ...`.

use std::io;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::{Args, Subcommand};
use tiercel_proto::bundle::SigningKey;
use tiercel_proto::v1;
use tiercel_rest::{Empty, Exception, ExceptionSignature, ExceptionState, Exceptions};

use super::bundles::read_key;
use crate::client::{Client, segment};
use crate::output::{Output, lines, message, optional};
use crate::table::Table;

const EXCEPTIONS: &str = "/api/v1/exceptions";

#[derive(Debug, Subcommand)]
pub(crate) enum ExceptionsCommand {
    /// List the exceptions, and on how many nodes each is in force.
    List,
    /// Accept an exception, after another test against the history.
    Accept {
        /// ID, as shown by `rules exceptions list`.
        id: String,
    },
    /// Sign exceptions, which puts them in force on the agents that trust the key.
    Sign(SignArguments),
    /// Print the accepted exceptions as a rule file, for Falco or for agents without a key.
    Export,
    /// Remove an exception, also from the agents. Rule files that contain it do not change.
    Remove {
        /// ID, as shown by `rules exceptions list`.
        id: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SignArguments {
    /// IDs, as shown by `rules exceptions list`. Signing a proposed exception accepts it.
    /// Default: all that are accepted and not signed yet.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Also sign those that are signed already, as is necessary for a new key.
    #[arg(long, conflicts_with = "ids")]
    again: bool,
    /// Do not ask for confirmation, and sign whatever the cluster presents.
    #[arg(long)]
    yes: bool,
    /// Private key from `rules keygen`.
    #[arg(long, env = "TIERCEL_SIGNING_KEY", value_name = "FILE")]
    signing_key: PathBuf,
}

pub(super) async fn run(
    client: &Client,
    command: &ExceptionsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        ExceptionsCommand::List => output.list(&fetch(client).await?, table, "no exceptions"),
        ExceptionsCommand::Accept { id } => {
            let path = format!("{EXCEPTIONS}/{}/accept", segment(id));
            let response: Empty = client.post(&path, &Empty {}).await?;
            output.document(&response, |_| vec![format!("accepted {id}")])
        }
        ExceptionsCommand::Sign(arguments) => sign(client, arguments, output).await,
        ExceptionsCommand::Remove { id } => {
            let path = format!("{EXCEPTIONS}/{}", segment(id));
            let response: Empty = client.delete(&path, &[]).await?;
            output.document(&response, |_| vec![format!("removed {id}")])
        }
        ExceptionsCommand::Export => print_rule_file(client, output).await,
    }
}

async fn fetch(client: &Client) -> anyhow::Result<Vec<Exception>> {
    let Exceptions { exceptions } = client.get(EXCEPTIONS, &[]).await?;
    Ok(exceptions)
}

/// Signs exceptions after the user has seen them. One that the cluster rejects does not hold up the others.
async fn sign(
    client: &Client,
    arguments: &SignArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let key = read_key(&arguments.signing_key)?;
    let chosen = choose(fetch(client).await?, arguments)?;
    if chosen.is_empty() {
        message("no accepted exception waits for a signature");
        return Ok(());
    }

    // Exceptions are signed because the cluster is not trusted. So a person must read the
    // exceptions that the cluster has returned before they are signed.
    for exception in &chosen {
        message(&describe(exception).join("\n"));
    }
    ensure!(
        arguments.yes || is_confirmed()?,
        "nothing was signed: answer `y`, or use --yes in a script"
    );

    let mut failures = 0;
    for mut exception in chosen {
        if let Err(error) = send_signature(client, &exception, &key).await {
            message(&format!("failed to sign {}: {error:#}", exception.id));
            failures += 1;
            continue;
        }
        exception.state = ExceptionState::Signed;
        output.document(&exception, |it| vec![format!("signed {}", it.id)])?;
    }
    ensure!(failures == 0, "exceptions that were not signed: {failures}");
    Ok(())
}

/// Returns the exceptions that the arguments name.
fn choose(mut all: Vec<Exception>, arguments: &SignArguments) -> anyhow::Result<Vec<Exception>> {
    let SignArguments { ids, again, .. } = arguments;
    for id in ids {
        ensure!(
            all.iter().any(|exception| exception.id == *id),
            "no exception has the ID {id}: see `tiercelctl rules exceptions list`"
        );
    }

    all.retain(|Exception { id, state, .. }| {
        if ids.is_empty() {
            *state == ExceptionState::Accepted || (*again && *state == ExceptionState::Signed)
        } else {
            ids.contains(id)
        }
    });
    Ok(all)
}

fn is_confirmed() -> anyhow::Result<bool> {
    message("Agents will not raise the alerts that match. Sign? [y/N]");
    let mut answer = String::new();
    io::stdin()
        .read_line(&mut answer)
        .context("failed to read the answer")?;
    Ok(matches!(answer.trim(), "y" | "yes"))
}

async fn send_signature(
    client: &Client,
    exception: &Exception,
    key: &SigningKey,
) -> anyhow::Result<()> {
    let signed = v1::SignedException::new(exception.id.clone(), to_message(exception)?, key);
    let signature = ExceptionSignature {
        content: BASE64_STANDARD.encode(signed.content),
        signature: BASE64_STANDARD.encode(signed.signature),
    };
    let path = format!("{EXCEPTIONS}/{}/sign", segment(&exception.id));
    let Empty {} = client.post(&path, &signature).await?;
    Ok(())
}

/// Returns what the signature of an exception covers.
fn to_message(exception: &Exception) -> anyhow::Result<v1::Exception> {
    let mut expires_unix_millis = None;
    if let Some(end) = &exception.expires_at {
        let since_epoch = humantime::parse_rfc3339(end)?.duration_since(UNIX_EPOCH)?;
        expires_unix_millis = Some(since_epoch.as_millis().try_into()?);
    }

    Ok(v1::Exception {
        rule: exception.rule.clone(),
        condition: exception.condition.clone(),
        hosts: exception.hosts.clone(),
        expires_unix_millis,
        ..v1::Exception::default()
    })
}

fn describe(exception: &Exception) -> Vec<String> {
    let mut table = Table::new(&[]);
    table.row(&["exception", &exception.id]);
    table.row(&["rule", &exception.rule]);
    table.row(&["condition", &exception.condition]);
    table.row(&["hosts", &hosts(exception)]);
    table.row(&[
        "expires",
        exception.expires_at.as_deref().unwrap_or("never"),
    ]);
    table.row(&[""]);
    table.body_lines()
}

fn hosts(exception: &Exception) -> String {
    if exception.hosts.is_empty() {
        "all".to_owned()
    } else {
        exception.hosts.join(", ")
    }
}

/// Prints the accepted exceptions as a rule file.
async fn print_rule_file(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let (accepted, proposed): (Vec<_>, Vec<_>) = fetch(client)
        .await?
        .into_iter()
        .partition(|exception| exception.accepted_by.is_some());
    if !proposed.is_empty() {
        message(&format!(
            "{} proposed, but not accepted: see `tiercelctl rules exceptions list`",
            proposed.len()
        ));
    }

    let expiring = accepted.iter().filter(|it| it.text.is_none()).count();
    if expiring > 0 {
        message(&format!(
            "{expiring} left out, because a rule file cannot expire"
        ));
    }

    // A rule file is a YAML list, so a file without exceptions is `[]`.
    let file: String = accepted
        .iter()
        .filter_map(|exception| exception.text.as_deref())
        .collect();
    let file = if file.is_empty() { "[]" } else { &file };
    output.document(&accepted, |_| lines(file))
}

fn table(exceptions: &[Exception]) -> Table {
    let mut table = Table::new(&[
        "ID",
        "STATE",
        "IN FORCE",
        "HOSTS",
        "EXPIRES",
        "RULE",
        "REASON",
        "CONDITION",
    ])
    .with_wide(&["AUTHOR", "PROPOSED", "ACCEPTED BY"]);
    for exception in exceptions {
        table.row(&[
            &exception.id,
            exception.state.as_str(),
            &format!("{} of {}", exception.nodes_in_force, exception.nodes),
            &hosts(exception),
            &optional(exception.expires_at.as_ref()),
            &exception.rule,
            &exception.reason,
            &exception.condition,
            &exception.author,
            &exception.proposed_at,
            &optional(exception.accepted_by.as_ref()),
        ]);
    }
    table
}
