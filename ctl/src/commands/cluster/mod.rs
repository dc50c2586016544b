//! `cluster ...`.

mod add;
mod backup;
mod doctor;
mod status;
mod wait;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::{Args, Subcommand};
use serde::Serialize;
use tiercel_rest::{
    Addresses, AuditEntry, AuditLog, AuthorKind, ConfirmedTime, Empty, Force, Replacement,
    Response, Snapshot, Status, TimeConfirmation, TransferTarget,
};

use crate::client::{Client, Connection, RequestError, query};
use crate::output::{Output, message};
use crate::table::Table;
pub(crate) use doctor::Warnings;

const MEMBERS: &str = "/api/v1/cluster/members";

/// Interval between two attempts with `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show members, log positions and counters.
    Status,
    /// Wait until there is a leader and all members are reachable and up to date, so that the next
    /// one can be stopped.
    Wait {
        /// Fail after this time.
        #[arg(long, default_value = "2m", value_parser = humantime::parse_duration, value_name = "DURATION")]
        timeout: Duration,
    },
    /// Register a new member, and print the command that sets up its host. It is valid for one day.
    Add(add::AddArguments),
    /// Make a learner a voter.
    Promote {
        /// Name or ID.
        member: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Remove a member permanently, or revoke a join token.
    Remove {
        /// Name or ID.
        member: String,
        /// Remove the member even if too few others are reachable. The cluster may lose its quorum.
        #[arg(long)]
        force: bool,
    },
    /// Replace a voter with a learner in one step.
    Replace {
        /// Name or ID of the member to remove.
        member: String,
        /// Name or ID of the learner.
        #[arg(long, value_name = "MEMBER")]
        with: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Change the addresses of a member. It keeps its ID, data and vote.
    Update {
        /// Name or ID.
        member: String,
        /// New address for other members.
        #[arg(long, value_name = "HOST:PORT")]
        raft: String,
        /// New address for agents.
        #[arg(long, value_name = "HOST:PORT")]
        ingest: String,
        /// Change the addresses even if too few members are reachable. The cluster may lose its
        /// quorum.
        #[arg(long)]
        force: bool,
    },
    /// Transfer leadership to another voter.
    TransferLeadership {
        /// Name or ID [default: the voter with the most recent log].
        member: Option<String>,
    },
    /// Enable the features of the new version after all members have been upgraded. Prevents a
    /// downgrade.
    FinalizeUpgrade,
    /// Confirm that the clocks of the members are right after a jump or an outage. The cluster then
    /// follows them at once, and deletes what is older than its retention.
    ConfirmTime,
    /// Write a snapshot on the connected member, so that it can truncate its log.
    Snapshot,
    /// Back up the replicated state to a file and verify it.
    Backup {
        /// New file; existing files are not overwritten.
        file: PathBuf,
        /// Back up the state of the connected member without a quorum. Recent changes may be missing.
        #[arg(long)]
        stale: bool,
    },
    /// Verify a backup file. Needs no connection.
    VerifyBackup {
        /// Backup file.
        file: PathBuf,
    },
    /// Check latency, clocks, disks, certificates, versions and quorum of all members. Exits with 1
    /// if there are warnings.
    Doctor,
    /// Show the audit log, newest entry first.
    Audit {
        /// Only changes by this user, certificate or token.
        #[arg(long, value_name = "NAME")]
        author: Option<String>,
        /// Only changes since an RFC 3339 time, or an age such as 15m or 7days.
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ChangeArguments {
    /// Wait until the learner has joined and is up to date.
    #[arg(long)]
    wait: bool,

    /// Stop waiting after this time.
    #[arg(long, requires = "wait", default_value = "10m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    timeout: Duration,

    /// Apply the change even if too few members are reachable. The cluster may lose its quorum.
    #[arg(long)]
    force: bool,
}

/// Runs `cluster ...`. `member_path` returns the API path of the member that the user named.
/// `retry` posts a request, and with `--wait` repeats it until it succeeds.
pub(crate) async fn run(
    connection: &Connection,
    command: &ClusterCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    // This command must work without credentials, so it runs before the client is created. Its arm
    // in the `match` below is never reached.
    if let ClusterCommand::VerifyBackup { file } = command {
        return backup::verify(file, output);
    }

    let client = &Client::new(connection)?;
    let response: Response = match command {
        // These commands print their own results.
        ClusterCommand::Add(arguments) => return add::add(client, arguments, output).await,
        ClusterCommand::Status => return status::status(client, output).await,
        ClusterCommand::Audit { author, since } => {
            return audit(client, author.as_deref(), since.as_deref(), output).await;
        }
        ClusterCommand::Doctor => return doctor::check(client, output).await,
        ClusterCommand::Wait { timeout } => return wait::wait(client, *timeout, output).await,
        ClusterCommand::Backup { file, stale } => {
            return backup::fetch(client, file, *stale, output).await;
        }
        ClusterCommand::VerifyBackup { file } => return backup::verify(file, output),
        ClusterCommand::ConfirmTime => {
            let time = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();
            let confirmed: ConfirmedTime = client
                .post("/api/v1/cluster/confirm-time", &TimeConfirmation { time })
                .await?;
            return output.document(&confirmed, |confirmed| {
                vec![format!("the time of the cluster is {}", confirmed.time)]
            });
        }
        ClusterCommand::Snapshot => {
            let snapshot: Snapshot = client.post("/api/v1/cluster/snapshot", &Empty {}).await?;
            return output.document(&snapshot, |snapshot| vec![snapshot.message.clone()]);
        }

        // These commands change the cluster, and all get the same kind of response.
        ClusterCommand::FinalizeUpgrade => {
            let path = "/api/v1/cluster/finalize-upgrade";
            client.post(path, &Empty {}).await?
        }
        ClusterCommand::Promote { member, change } => {
            let path = member_path(client, member).await? + "/promote";
            let body = Force {
                force: change.force,
            };
            retry(client, change, &path, &body).await?
        }
        ClusterCommand::Replace {
            member,
            with,
            change,
        } => {
            let path = member_path(client, member).await? + "/replace";
            let body = Replacement {
                with: member_id(client, with).await?,
                force: change.force,
            };
            retry(client, change, &path, &body).await?
        }
        ClusterCommand::Remove { member, force } => {
            let path = member_path(client, member).await?;
            client
                .delete(&path, &[("force", force.to_string())])
                .await?
        }
        ClusterCommand::Update {
            member,
            raft,
            ingest,
            force,
        } => {
            let path = member_path(client, member).await? + "/addresses";
            let body = Addresses {
                raft: raft.clone(),
                ingest: ingest.clone(),
                force: *force,
            };
            client.post(&path, &body).await?
        }
        ClusterCommand::TransferLeadership { member } => {
            let to = match member {
                Some(member) => Some(member_id(client, member).await?),
                None => None,
            };
            let path = "/api/v1/cluster/transfer-leadership";
            client.post(path, &TransferTarget { to }).await?
        }
    };
    output.document(&response, |response| vec![response.message.clone()])
}

/// Returns the path in the API of a member given by ID or name.
async fn member_path(client: &Client, member: &str) -> anyhow::Result<String> {
    Ok(format!("{MEMBERS}/{}", member_id(client, member).await?))
}

/// Returns the ID of a member given by ID or name.
async fn member_id(client: &Client, member: &str) -> anyhow::Result<u64> {
    match member.parse() {
        Ok(id) => Ok(id),
        Err(_) => find(&client.get("/api/v1/status", &[]).await?, member),
    }
}

/// Returns the ID of the member with this name, which may not have joined yet.
fn find(status: &Status, name: &str) -> anyhow::Result<u64> {
    let members = status
        .members
        .iter()
        .map(|member| (member.id, &member.name));
    let joining = status
        .joining
        .iter()
        .map(|member| (member.id, &member.name));
    let all: Vec<_> = members.chain(joining).collect();
    if let Some((id, _)) = all.iter().find(|(_, known)| *known == name) {
        return Ok(*id);
    }

    let names: Vec<&str> = all.iter().map(|(_, name)| name.as_str()).collect();
    bail!(
        "unknown node `{name}`: expected an ID or one of {}",
        names.join(", ")
    )
}

/// Sends a request. With `--wait`, repeats it until it succeeds or the timeout has passed.
async fn retry(
    client: &Client,
    change: &ChangeArguments,
    path: &str,
    body: &impl Serialize,
) -> Result<Response, RequestError> {
    let started_at = Instant::now();
    let mut last_reason = String::new();
    loop {
        let error = match client.post(path, body).await {
            Ok(response) => return Ok(response),
            Err(error) if !change.wait || started_at.elapsed() >= change.timeout => {
                return Err(error);
            }
            Err(error) => error.to_string(),
        };

        // The second line of the error is left out: it is a hint that suggests `--wait`.
        let reason = error.lines().next().unwrap_or_default();
        if reason != last_reason {
            message(&format!("waiting: {reason}"));
            last_reason = reason.to_owned();
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn audit(
    client: &Client,
    author: Option<&str>,
    since: Option<&str>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let filters = query(&[("author", author), ("since", since)]);
    let log: AuditLog = client.get("/api/v1/audit", &filters).await?;
    output.list(&log.entries, audit_table, "no entries")
}

fn audit_table(entries: &[AuditEntry]) -> Table {
    let mut table = Table::new(&["TIME", "AUTHOR", "ACTION", "OBJECT", "BEFORE", "AFTER"]);
    for entry in entries {
        let author = if entry.author.kind == AuthorKind::Certificate {
            entry.author.name.clone()
        } else {
            format!("{} {}", entry.author.kind, entry.author.name)
        };
        table.row(&[
            &entry.at,
            &author,
            &entry.action,
            &entry.object,
            &entry.before,
            &entry.after,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn joining_nodes_are_found_by_name() {
        let status =
            json!({"members": [{"id": 2, "name": "two"}], "joining": [{"id": 4, "name": "four"}]});
        let status = from_value(status).unwrap();
        assert_eq!(find(&status, "two").unwrap(), 2);
        assert_eq!(find(&status, "four").unwrap(), 4);
        assert_eq!(
            find(&status, "three").unwrap_err().to_string(),
            "unknown node `three`: expected an ID or one of two, four"
        );
    }
}
