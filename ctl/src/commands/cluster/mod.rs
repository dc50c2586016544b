//! The `cluster` commands.

mod add;
mod address;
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
    AuditEntry, AuditLog, AuthorKind, ClusterChange, ConfirmedTime, Empty, MembershipOptions,
    Replacement, Status, TimeConfirmation, TransferTarget,
};

use crate::client::{Client, Connection, RequestError, query};
use crate::output::{Output, message, warn};
use crate::table::Table;
pub(crate) use doctor::Warnings;

const MEMBERS: &str = "/api/v1/cluster/members";

/// The delay between attempts with `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show members, log positions and counters.
    Status,
    /// Wait until it is safe to stop a member: the cluster has a leader, and all members are
    /// reachable and up to date.
    Wait {
        /// Maximum time to wait.
        #[arg(long, default_value = "2m", value_parser = humantime::parse_duration, value_name = "DURATION")]
        timeout: Duration,
    },
    /// Register a new member and print the join command to run on its host. The join command is
    /// valid for 24 hours.
    Add(add::AddArguments),
    /// Promote a learner to voter.
    Promote {
        /// Name or ID.
        member: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Remove a member permanently. If it hasn't joined yet, revoke its join token.
    Remove {
        /// Name or ID.
        member: String,
        /// Remove the member even if too few other members are reachable. The cluster may lose its
        /// quorum.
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
    /// Change a member's address, along with its certificate and `external_url` if necessary. The
    /// member keeps its ID, data and vote.
    Update(address::UpdateArguments),
    /// Transfer leadership to another voter.
    TransferLeadership {
        /// Name or ID [default: the most up-to-date voter].
        member: Option<String>,
    },
    /// Enable the new version's features after upgrading all members. You can't downgrade
    /// afterward.
    FinalizeUpgrade,
    /// Confirm that the members' clocks are correct after a clock jump or outage. The cluster
    /// adopts the new time immediately and deletes data that is past its retention period.
    ConfirmTime,
    /// Back up the replicated state to a file and verify it.
    Backup {
        /// Output file; must not already exist.
        file: PathBuf,
        /// Back up the state of the member that you are connected to, without requiring a quorum.
        /// Recent changes may be missing.
        #[arg(long)]
        stale: bool,
    },
    /// Verify a backup file offline.
    VerifyBackup {
        /// Backup file.
        file: PathBuf,
    },
    /// End a restored cluster's hold, so that it accepts agents, notifies receivers and writes
    /// scheduled backups. The original members must be stopped. Don't run this in a rehearsal.
    Resume,
    /// Check the quorum and each member's latency, clock, disk, certificate and version. Exits with
    /// status 1 if there are warnings.
    Doctor,
    /// Show the audit log, newest entry first.
    Audit {
        /// Filter by the user, certificate or token that made the change.
        #[arg(long, value_name = "NAME")]
        author: Option<String>,
        /// Start of the time range: an RFC 3339 timestamp, or an age such as 15m or 7days.
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ChangeArguments {
    /// Wait until the learner has joined and is up to date.
    #[arg(long)]
    wait: bool,

    /// Maximum time to wait.
    #[arg(long, requires = "wait", default_value = "10m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    timeout: Duration,

    /// Apply the change even if too few members are reachable. The cluster may lose its quorum.
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(
    connection: &Connection,
    command: &ClusterCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    // `verify-backup` must work without credentials, so handle it before creating the client. Its
    // `match` arm below is unreachable.
    if let ClusterCommand::VerifyBackup { file } = command {
        return backup::verify_and_print(file, output);
    }

    let client = &Client::new(connection)?;
    let response: ClusterChange = match command {
        // These commands print their own results.
        ClusterCommand::Add(arguments) => return add::add(client, arguments, output).await,
        ClusterCommand::Update(arguments) => {
            return address::update(client, arguments, output).await;
        }
        ClusterCommand::Status => return status::status(client, output).await,
        ClusterCommand::Audit { author, since } => {
            return audit(client, author.as_deref(), since.as_deref(), output).await;
        }
        ClusterCommand::Doctor => return doctor::check(client, output).await,
        ClusterCommand::Wait { timeout } => return wait::wait(client, *timeout, output).await,
        ClusterCommand::Backup { file, stale } => {
            return backup::download(client, file, *stale, output).await;
        }
        ClusterCommand::VerifyBackup { file } => return backup::verify_and_print(file, output),
        ClusterCommand::ConfirmTime => {
            let time = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();
            let confirmed: ConfirmedTime = client
                .post("/api/v1/cluster/confirm-time", &TimeConfirmation { time })
                .await?;
            return output.document(&confirmed, |confirmed| {
                vec![format!("cluster time is {}", confirmed.time)]
            });
        }

        // These commands modify the cluster and share a response type.
        ClusterCommand::Resume => client.post("/api/v1/cluster/resume", &Empty {}).await?,
        ClusterCommand::FinalizeUpgrade => {
            let path = "/api/v1/cluster/finalize-upgrade";
            client.post(path, &Empty {}).await?
        }
        ClusterCommand::Promote { member, change } => {
            let path = member_path(client, member).await? + "/promote";
            let body = MembershipOptions {
                force: change.force,
            };
            post_with_retry(client, change, &path, &body).await?
        }
        ClusterCommand::Replace {
            member,
            with,
            change,
        } => {
            let warning = address::removal_warning(client, member).await?;
            let path = member_path(client, member).await? + "/replace";
            let body = Replacement {
                with: member_id(client, with).await?,
                force: change.force,
            };
            let response = post_with_retry(client, change, &path, &body).await?;
            warn(warning.as_slice());
            response
        }
        ClusterCommand::Remove { member, force } => {
            let warning = address::removal_warning(client, member).await?;
            let path = member_path(client, member).await?;
            let response = client
                .delete(&path, &[("force", force.to_string())])
                .await?;
            warn(warning.as_slice());
            response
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

/// Resolves a member name or ID to its API path.
async fn member_path(client: &Client, member: &str) -> anyhow::Result<String> {
    Ok(format!("{MEMBERS}/{}", member_id(client, member).await?))
}

/// Resolves a member name or ID to its ID.
async fn member_id(client: &Client, member: &str) -> anyhow::Result<u64> {
    match member.parse() {
        Ok(id) => Ok(id),
        Err(_) => find_member(&client.get("/api/v1/status", &[]).await?, member),
    }
}

/// Looks up a member ID by name, including members that haven't joined yet.
fn find_member(status: &Status, name: &str) -> anyhow::Result<u64> {
    let members = status
        .members
        .iter()
        .map(|member| (member.id, &member.name));
    let joining = status
        .joining
        .iter()
        .map(|member| (member.id, &member.name));
    let all: Vec<_> = members.chain(joining).collect();
    if let Some((id, _)) = all.iter().find(|(_, candidate)| *candidate == name) {
        return Ok(*id);
    }

    let names: Vec<&str> = all.iter().map(|(_, name)| name.as_str()).collect();
    bail!(
        "unknown member `{name}`: expected an ID or one of {}",
        names.join(", ")
    )
}

/// Sends a request. With `--wait`, retries until it succeeds or times out.
async fn post_with_retry(
    client: &Client,
    change: &ChangeArguments,
    path: &str,
    body: &impl Serialize,
) -> Result<ClusterChange, RequestError> {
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

        // Drop the hint on the error's second line, which may suggest using `--wait`.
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
    fn finds_joining_members_by_name() {
        let status =
            json!({"members": [{"id": 2, "name": "two"}], "joining": [{"id": 4, "name": "four"}]});
        let status = from_value(status).unwrap();
        assert_eq!(find_member(&status, "two").unwrap(), 2);
        assert_eq!(find_member(&status, "four").unwrap(), 4);
        assert_eq!(
            find_member(&status, "three").unwrap_err().to_string(),
            "unknown member `three`: expected an ID or one of two, four"
        );
    }
}
