//! The `cluster add` command.

use clap::Args;
use tiercel_rest::{ClusterChange, INGEST_PORT, NewMember, RAFT_PORT};

use super::MEMBERS;
use crate::client::Client;
use crate::output::{Output, message};

#[derive(Debug, Args)]
pub(crate) struct AddArguments {
    /// DNS name or IP address of the new host. With --raft, specify the name in the aggregator's
    /// certificate instead.
    host: String,
    /// Address that other members connect to. Use this option if the new aggregator already has a
    /// certificate and configuration. Prints only the join token instead of a full join command.
    #[arg(long, value_name = "HOST:PORT", requires = "ingest")]
    raft: Option<String>,
    /// Address that agents connect to; requires --raft.
    #[arg(long, value_name = "HOST:PORT", requires = "raft")]
    ingest: Option<String>,
}

/// Registers the member. Only the join command or token goes to stdout, so it can be redirected to
/// a file or piped to a shell.
pub(super) async fn add(
    client: &Client,
    arguments: &AddArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let member = new_member(arguments);
    let response: ClusterChange = client.post(MEMBERS, &member).await?;
    if output.is_structured() {
        return Ok(output.data(&response)?);
    }

    let Some(token) = response.token else {
        message(&response.message);
        return Ok(());
    };
    if !member.needs_keys {
        message(&response.message);
        return Ok(output.line(&token)?);
    }

    message(&format!(
        "this command hands over the cluster's keys and raises an alert; it works once, within 24 \
         hours\nrun it in a root shell on {0}, or pipe it to `ssh {0} sudo sh`; don't pass it as \
         an argument, which other users can read:",
        arguments.host
    ));
    // `echo` is a shell builtin, which keeps the token out of process arguments.
    let server = client.join_address().await?;
    Ok(output.line(&format!(
        "echo {token} | tiercel-aggregator join --server {server}"
    ))?)
}

fn new_member(arguments: &AddArguments) -> NewMember {
    let AddArguments { host, raft, ingest } = arguments;
    if let (Some(raft), Some(ingest)) = (raft, ingest) {
        return NewMember {
            name: host.clone(),
            raft: raft.clone(),
            ingest: ingest.clone(),
            needs_keys: false,
        };
    }

    // Member names can't contain colons, and an IPv6 address needs brackets before a port.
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
