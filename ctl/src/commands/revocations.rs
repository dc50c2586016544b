//! The `revoke` and `revocations` commands.

use clap::{Args, ValueEnum};
use tiercel_rest::{CertificateRole, Empty, NewRevocation, Revocation, Revocations};

use crate::client::Client;
use crate::output::{Output, message};
use crate::table::Table;

const REVOCATIONS: &str = "/api/v1/revocations";

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Role {
    Agent,
    Aggregator,
    Client,
}

#[derive(Debug, Args)]
pub(crate) struct RevokeArguments {
    /// Certificate role. Remove an aggregator from the cluster before revoking its certificates.
    role: Role,
    /// Name of the agent, aggregator or client, as it appears in the certificate.
    name: String,
    /// Reason to record in the audit log.
    #[arg(long)]
    reason: Option<String>,
    /// Revoke even if the name is unknown to the cluster.
    #[arg(long)]
    force: bool,
}

pub(crate) async fn revoke(client: &Client, arguments: &RevokeArguments) -> anyhow::Result<()> {
    let (role, hint) = match arguments.role {
        Role::Agent => (
            CertificateRole::Agent,
            "the node can rejoin with a new token (or, in Kubernetes, as a new node); also revoke \
             any join tokens it had, because they can still enroll agents under other names",
        ),
        Role::Aggregator => (
            CertificateRole::Aggregator,
            "note that agents and clients still accept them as server certificates, and that the \
             member had a copy of all cluster data",
        ),
        Role::Client => (
            CertificateRole::Client,
            "wait more than 5 minutes before issuing a replacement with `tiercel-certs`",
        ),
    };

    let name = arguments.name.trim();
    let revocation = NewRevocation {
        role,
        name: name.to_owned(),
        reason: arguments.reason.clone().unwrap_or_default(),
        force: arguments.force,
    };
    let Empty {} = client.post(REVOCATIONS, &revocation).await?;
    message(&format!("revoked all certificates for {name}; {hint}"));
    Ok(())
}

pub(crate) async fn list(client: &Client, output: &mut Output) -> anyhow::Result<()> {
    let Revocations { revocations } = client.get(REVOCATIONS, &[]).await?;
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
