//! `agents revoke`, `clients revoke`, `cluster revoke` and `revocations`.

use clap::{Args, Subcommand};
use tiercel_rest::{Empty, NewRevocation, Revocation, Revocations};

use crate::client::{Client, segment};
use crate::output::{Output, message};
use crate::table::Table;

#[derive(Debug, Subcommand)]
pub(crate) enum ClientsCommand {
    /// Revoke all certificates of a client, also for open connections.
    Revoke(RevokeArguments),
}

#[derive(Debug, Args)]
pub(crate) struct RevokeArguments {
    /// Name in the certificates.
    name: String,
    /// For the audit log.
    #[arg(long)]
    reason: Option<String>,
    /// Revoke them even if the cluster does not know the name.
    #[arg(long)]
    force: bool,
}

pub(crate) async fn revoke_agent(
    client: &Client,
    arguments: &RevokeArguments,
) -> anyhow::Result<()> {
    let hint = "the node can join again with a new token, or in Kubernetes as a new node; revoke \
                the tokens that it had, which still admit other names";
    revoke(client, "agents", arguments, hint).await
}

pub(crate) async fn revoke_client(
    client: &Client,
    arguments: &RevokeArguments,
) -> anyhow::Result<()> {
    let hint = "a new one is accepted if `tiercel-certs` issues it more than 5 minutes from now";
    revoke(client, "clients", arguments, hint).await
}

pub(crate) async fn revoke_member(
    client: &Client,
    arguments: &RevokeArguments,
) -> anyhow::Result<()> {
    let hint =
        "agents and clients still trust them as servers, and the node had a copy of all data";
    revoke(client, "aggregators", arguments, hint).await
}

/// Revokes the certificates of a name. `kind` is the segment of the API path that names their role.
/// `hint` tells the user what follows from the revocation.
async fn revoke(
    client: &Client,
    kind: &str,
    arguments: &RevokeArguments,
    hint: &str,
) -> anyhow::Result<()> {
    let name = arguments.name.trim();
    let revocation = NewRevocation {
        reason: arguments.reason.clone().unwrap_or_default(),
        force: arguments.force,
    };
    let path = format!("/api/v1/{kind}/{}/revoke", segment(name));
    let Empty {} = client.post(&path, &revocation).await?;
    message(&format!("revoked all certificates of {name}; {hint}"));
    Ok(())
}

pub(crate) async fn list(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let Revocations { revocations } = client.get("/api/v1/revocations", &[]).await?;
    output.list(&revocations, table, "no revocations")
}

fn table(revocations: &[Revocation]) -> Table {
    let mut table = Table::new(&["ROLE", "NAME", "REVOKED", "BY", "REASON"]);
    for Revocation {
        role,
        name,
        revoked_at,
        author,
        reason,
    } in revocations
    {
        table.row(&[role.as_str(), name, revoked_at, author, reason]);
    }
    table
}
