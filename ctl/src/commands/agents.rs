//! The `agents` commands.

use std::num::NonZeroU32;

use clap::Subcommand;
use tiercel_rest::{
    Agent, AgentState, AgentToken, AgentTokens, Agents, Component, ComponentState, Empty,
    NewAgentToken, TokenAdded,
};

use crate::client::{Client, encode_segment, query};
use crate::output::{Output, message, optional};
use crate::table::Table;

const AGENTS: &str = "/api/v1/agents";
const TOKENS: &str = "/api/v1/agent-tokens";

/// `agents list` truncates the rules digest to this length.
const SHORT_DIGEST_CHARS: usize = 12;

#[derive(Debug, Subcommand)]
pub(crate) enum AgentsCommand {
    /// List agents. Offline agents come first, followed by agents that differ from the rest of the
    /// fleet.
    List {
        /// Filter by state.
        #[arg(long, value_parser = ["offline", "rejected", "pending", "stopped", "connected"])]
        state: Option<String>,
    },
    /// Show one agent.
    Show {
        /// Agent name, as it appears in the certificate.
        name: String,
    },
    /// Remove decommissioned agents. An agent that is still running will register again.
    Remove {
        /// Agent names, as they appear in the certificates.
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Manage agent join tokens.
    #[command(subcommand, alias = "tokens")]
    Token(AgentTokenCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AgentTokenCommand {
    /// Create a token and print the command to run on the new host.
    Create {
        /// Kubernetes cluster that the agents belong to. Prints only the token.
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// Number of hosts that can join with the token.
        #[arg(long, default_value = "1")]
        uses: NonZeroU32,
        /// Token lifetime, up to one year.
        #[arg(long, default_value = "24h", value_name = "DURATION")]
        expires_in: String,
        /// Let the hosts power off or vanish without an alert, as in an autoscaling group.
        #[arg(long)]
        ephemeral: bool,
    },
    /// List the tokens that are valid or need attention.
    List,
    /// Revoke tokens. Agents that already joined are not affected. Revoke a token again to stop
    /// reporting the hosts that still try to use it.
    Revoke {
        /// IDs, as shown by `agents token list`.
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

pub(crate) async fn run(
    client: &Client,
    command: &AgentsCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        AgentsCommand::List { state } => list(client, state.as_deref(), output).await,
        AgentsCommand::Show { name } => show(client, name, output).await,
        AgentsCommand::Remove { names } => remove(client, names, output).await,
        AgentsCommand::Token(command) => run_token(client, command, output).await,
    }
}

async fn list(client: &Client, state: Option<&str>, output: &mut Output) -> anyhow::Result<()> {
    let response: Agents = client.get(AGENTS, &query(&[("state", state)])).await?;
    output.list(&response.agents, table, "no agents")
}

async fn show(client: &Client, name: &str, output: &mut Output) -> anyhow::Result<()> {
    let agent: Agent = client
        .get(&format!("{AGENTS}/{}", encode_segment(name.trim())), &[])
        .await?;
    output.document(&agent, details)
}

async fn remove(client: &Client, names: &[String], output: &mut Output) -> anyhow::Result<()> {
    for name in names {
        let Empty {} = client
            .delete(&format!("{AGENTS}/{}", encode_segment(name.trim())), &[])
            .await?;
        if !output.is_structured() {
            output.line(&format!("removed {}", name.trim()))?;
        }
    }
    Ok(())
}

async fn run_token(
    client: &Client,
    command: &AgentTokenCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        AgentTokenCommand::Create {
            cluster,
            uses,
            expires_in,
            ephemeral,
        } => {
            let token = NewAgentToken {
                cluster: cluster.clone(),
                uses: Some(*uses),
                expires_in: Some(expires_in.clone()),
                ephemeral: *ephemeral,
            };
            let added: TokenAdded = client.post(TOKENS, &token).await?;
            if output.is_structured() {
                return Ok(output.data(&added)?);
            }
            if let Some(cluster) = cluster {
                message(&format!(
                    "agents in cluster {cluster} can join with this token (max uses: {uses}, \
                     expires: {}):",
                    added.expires_at
                ));
                return Ok(output.line(&added.token.0)?);
            }
            print_join_command(client, &added, *uses, output).await
        }
        AgentTokenCommand::List => {
            let AgentTokens { tokens } = client.get(TOKENS, &[]).await?;
            output.list(&tokens, token_table, "no tokens")
        }
        AgentTokenCommand::Revoke { ids } => {
            for id in ids {
                let Empty {} = client.delete(&format!("{TOKENS}/{id}"), &[]).await?;
                message(&format!("revoked token {id}"));
            }
            Ok(())
        }
    }
}

/// Prints the join command to stdout and the instructions to stderr.
async fn print_join_command(
    client: &Client,
    added: &TokenAdded,
    uses: NonZeroU32,
    output: &mut Output,
) -> anyhow::Result<()> {
    message(&format!(
        "run this in a root shell on the new host, or pipe it to `ssh HOST sudo sh` (max uses: \
         {uses}, expires: {}):",
        added.expires_at
    ));

    let servers = client.join_addresses().await?.join(",");
    Ok(output.line(&tiercel_rest::agent_join_command(&servers, &added.token))?)
}

fn token_table(tokens: &[AgentToken]) -> Table {
    let mut table = Table::new(&[
        "ID",
        "USES",
        "EXPIRES",
        "STATUS",
        "EPHEMERAL",
        "CLUSTER",
        "REJECTED HOSTS",
    ]);
    for token in tokens {
        let uses = token.uses.map(|uses| uses.to_string());
        table.row(&[
            &token.id,
            uses.as_deref().unwrap_or("unlimited"),
            token.expires_at.as_deref().unwrap_or("never"),
            &token.status,
            if token.ephemeral { "yes" } else { "no" },
            &token.cluster,
            &token.rejected_hosts.join(", "),
        ]);
    }
    table
}

fn table(agents: &[Agent]) -> Table {
    let mut table = Table::new(&[
        "NAME",
        "STATE",
        "LAST HEARTBEAT",
        "VERSION",
        "RULES",
        "DROPPED",
        "NOTES",
    ])
    .with_wide_columns(&["KERNEL", "EVENTS", "ALERTS"]);

    for agent in agents {
        let rules = agent.rules_sha256.get(..SHORT_DIGEST_CHARS).unwrap_or("-");
        let bundle = agent.rule_bundle.map(|version| format!("bundle {version}"));
        table.row(&[
            &agent.name,
            agent.state.as_str(),
            last_heartbeat(agent),
            &agent.version,
            bundle.as_deref().unwrap_or(rules),
            &agent.dropped.to_string(),
            &notes(agent),
            &agent.kernel,
            &agent.events.to_string(),
            &agent.alerts.to_string(),
        ]);
    }
    table
}

/// Returns "now" for a connected agent, because the cluster records the last heartbeat time only
/// after an agent's heartbeats stop.
fn last_heartbeat(agent: &Agent) -> &str {
    if agent.state == AgentState::Connected {
        "now"
    } else {
        &agent.last_heartbeat_at
    }
}

/// Summarizes the agent's unhealthy components, missing hooks and differences from the rest of the
/// fleet.
fn notes(agent: &Agent) -> String {
    if agent.state == AgentState::Stopped && !agent.expected {
        return "the ephemeral host has gone".to_owned();
    }

    let mut notes = Vec::new();
    for (label, values) in [
        (
            "failed",
            &components_in_state(agent, ComponentState::Failed),
        ),
        (
            "degraded",
            &components_in_state(agent, ComponentState::Degraded),
        ),
        ("differs in", &agent.differences),
        ("missing hooks", &agent.missing_hooks),
    ] {
        if !values.is_empty() {
            notes.push(format!("{label}: {}", values.join(", ")));
        }
    }
    notes.join("; ")
}

fn components_in_state(agent: &Agent, state: ComponentState) -> Vec<String> {
    agent
        .components
        .iter()
        .filter(|component| component.state == state)
        .map(|component| component.name.clone())
        .collect()
}

/// Formats an agent as aligned label-value lines, followed by its component health.
fn details(agent: &Agent) -> Vec<String> {
    let mut table = Table::new(&[]);
    table.row(&["name", &agent.name]);
    table.row(&["state", agent.state.as_str()]);
    table.row(&["last heartbeat", last_heartbeat(agent)]);
    table.row(&["version", &agent.version]);
    table.row(&["kernel", &agent.kernel]);
    table.row(&["boot ID", &agent.boot_id]);
    table.row(&["rules", &agent.rules_sha256]);
    table.row(&["rule bundle", &optional(agent.rule_bundle)]);
    table.row(&["BPF programs", &agent.bpf_programs_sha256]);

    table.row(&["events", &agent.events.to_string()]);
    table.row(&["events/s", &optional(agent.events_per_second)]);
    table.row(&["dropped events", &agent.dropped.to_string()]);
    table.row(&["dropped events/s", &optional(agent.dropped_per_second)]);
    for (class, dropped) in &agent.dropped_by_class {
        table.row(&[&format!("dropped, {class}"), &dropped.to_string()]);
    }
    table.row(&["alerts", &agent.alerts.to_string()]);

    table.row(&["not monitored", &agent.not_monitored.join(", ")]);
    table.row(&["notes", &notes(agent)]);
    for Component {
        name,
        state,
        reason,
        since,
        ..
    } in &agent.components
    {
        table.row(&[name, &format!("{state} since {since}: {reason}")]);
    }
    table.body_lines()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn agent() -> Agent {
        from_value(json!({
            "name": "web-1", "state": "offline", "last_heartbeat_at": "2026-11-23T12:00:00.000Z", "version": "0.1.0",
            "kernel": "6.12", "boot_id": "b", "rules_sha256": "0123456789abcdef", "bpf_programs_sha256": "ff", "events": 9,
            "dropped": 3, "alerts": 1, "differences": ["rules"], "missing_hooks": ["io_uring", "exec"],
        }))
        .unwrap()
    }

    #[test]
    fn list_shows_how_an_agent_differs() {
        let connected =
            from_value(json!({"name": "web-2", "state": "connected", "version": "0.1.0"})).unwrap();
        let lines = table(&[agent(), connected]).without_wide_columns().lines();
        assert_eq!(
            lines[1],
            "web-1  offline    2026-11-23T12:00:00.000Z  0.1.0    0123456789ab  3        differs in: rules; missing hooks: io_uring, exec"
        );
        assert_eq!(
            lines[2],
            "web-2  connected  now                       0.1.0    -             0"
        );
    }

    #[test]
    fn details_show_full_digest() {
        let lines = details(&agent());
        assert!(
            lines.contains(&"rules             0123456789abcdef".to_owned()),
            "{lines:#?}"
        );
    }
}
