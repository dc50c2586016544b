//! `cluster add`.

use clap::Args;
use tiercel_rest::{NewMember, Response};

use super::MEMBERS;
use crate::client::Client;
use crate::output::{Output, message};

/// The ports of a member that `tiercel-aggregator join --server` sets up.
const INGEST_PORT: u16 = 5050;
const RAFT_PORT: u16 = 5051;

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    /// DNS name or IP address of the new host. With --raft, the name in its certificate.
    host: String,
    /// Address for other members, of an aggregator that has its certificate and its configuration already.
    /// Only the join token is printed then.
    #[arg(long, value_name = "HOST:PORT", requires = "ingest")]
    raft: Option<String>,
    /// Address of that aggregator for agents.
    #[arg(long, value_name = "HOST:PORT", requires = "raft")]
    ingest: Option<String>,
}

/// Registers the member. Standard output gets only the join command or the join token for the new
/// host, so that it can be redirected to a file or to a shell.
pub(super) async fn add(
    client: &Client,
    arguments: &AddArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let member = member_of(arguments);
    let response: Response = client.post(MEMBERS, &member).await?;
    if output.is_data() {
        return Ok(output.data(&response)?);
    }

    let token = response.token.unwrap_or_default();
    if !member.needs_keys {
        message(&response.message);
        return Ok(output.line(&token)?);
    }

    message(&format!(
        "run this as root on {} within a day, and keep it secret: it gives access to the keys of the cluster",
        arguments.host
    ));
    // `echo` is built into the shell, so the token is in the arguments of no process.
    let server = client.server_for_others();
    Ok(output.line(&format!(
        "echo {token} | tiercel-aggregator join --server {server}"
    ))?)
}

fn member_of(arguments: &AddArguments) -> NewMember {
    let AddArguments { host, raft, ingest } = arguments;
    if let (Some(raft), Some(ingest)) = (raft, ingest) {
        return NewMember {
            name: host.clone(),
            raft: raft.clone(),
            ingest: ingest.clone(),
            needs_keys: false,
        };
    }

    // A name cannot have the colons of an IPv6 address, and an address with a port needs brackets.
    let is_ipv6 = host.parse::<std::net::Ipv6Addr>().is_ok();
    let (name, host) = if is_ipv6 {
        (host.replace(':', "-"), format!("[{host}]"))
    } else {
        (host.clone(), host.clone())
    };
    NewMember {
        name,
        raft: format!("{host}:{RAFT_PORT}"),
        ingest: format!("{host}:{INGEST_PORT}"),
        needs_keys: true,
    }
}
