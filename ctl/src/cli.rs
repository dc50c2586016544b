//! The top-level commands. Their arguments are defined in `commands/`.

use clap::{CommandFactory as _, Parser, Subcommand};
use tiercel_cli::Generate;

use crate::client::{Client, Connection};
use crate::commands::{
    activity, agents, alerts, cluster, config, dead_letters, incidents, login, receivers, response,
    revocations, routes, rules, silences, users, watches,
};
use crate::output::{Format, Output};

const EXAMPLES: &str = "\
Examples:
  export TIERCEL_CA=ca.pem TIERCEL_CERT=client-ada.pem TIERCEL_KEY=client-ada.key
  tiercelctl alerts list --priority warning --since 1h
  tiercelctl alerts tail --rule 'Read sensitive*' --hostname 'web-*'
  tiercelctl alerts show 7pSo2b9TNg1cedavCe7z-7-1-42
  tiercelctl -o json alerts list --text /etc/shadow | jq .output_fields
  tiercelctl incidents queue
  tiercelctl incidents resolve 7pSo2b9TNg1cedavCe7z-7-1-42 --classification benign --silence 30days
  tiercelctl activity search evil.example
  tiercelctl silence add 'rule = Read sensitive file' 'proc.name = backup' --duration 2h --comment 'nightly backup'
  tiercelctl route test 7pSo2b9TNg1cedavCe7z-7-1-42
  tiercelctl receiver add chat slack --secret url --priority error
  tiercelctl agents list --state offline
  tiercelctl agents token create | ssh root@web-2 sh
  tiercelctl rules push rules.d --builtin --signing-key rules.key --canary canary=true --wait
  tiercelctl config import falcosidekick config.yaml > receivers.yaml
  tiercelctl user add ada --role analyst
  tiercelctl token create ci --user ada --expires-in 30days > token
  tiercelctl --server https://aggregator-2:2802 cluster status
  tiercelctl cluster add aggregator-4.example.org | ssh root@aggregator-4.example.org sh
  tiercelctl cluster replace aggregator-1 --with aggregator-4 --wait --timeout 10m

Command group names can be singular or plural: `agent list`, `agents list`.";

/// Manage a Tiercel cluster: alerts, agents, silences, receivers and members.
#[derive(Debug, Parser)]
#[command(name = "tiercelctl", version, after_help = EXAMPLES, propagate_version = true, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    connection: Connection,

    /// Output format: a table, a table with additional columns, or one JSON or YAML document per
    /// item.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table, env = "TIERCEL_OUTPUT")]
    output: Format,

    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Search process activity on all nodes.
    #[command(subcommand)]
    Activity(activity::ActivityCommand),
    /// Watch for an attack's indicators on all nodes.
    #[command(subcommand, alias = "watches")]
    Watch(watches::WatchCommand),
    /// Suspend or resume response actions on all nodes.
    #[command(subcommand)]
    Response(response::ResponseCommand),
    /// List, show, add and remove agents.
    #[command(subcommand, alias = "agent")]
    Agents(agents::AgentsCommand),
    /// Search, show and follow alerts.
    #[command(subcommand, alias = "alert")]
    Alerts(alerts::AlertsCommand),
    /// Manage cluster members and backups.
    #[command(subcommand, alias = "clusters")]
    Cluster(cluster::ClusterCommand),
    /// Add, remove, list and test receivers.
    #[command(subcommand, alias = "receivers")]
    Receiver(receivers::ReceiverCommand),
    /// Revoke all certificates for an agent, client or former member, and close its connections.
    Revoke(revocations::RevokeArguments),
    /// List the agents, clients and members whose certificates were revoked.
    Revocations,
    /// Show and distribute detection rules.
    #[command(subcommand, alias = "rule")]
    Rules(rules::RulesCommand),
    /// Manage silences.
    #[command(subcommand, alias = "silences")]
    Silence(silences::SilenceCommand),
    /// View the incident queue, and inspect, export and triage incidents.
    #[command(subcommand, alias = "incident")]
    Incidents(incidents::IncidentsCommand),
    /// List routes and test how an alert is routed.
    #[command(subcommand, alias = "routes")]
    Route(routes::RouteCommand),
    /// List, resend and discard undeliverable notifications and alerts.
    #[command(subcommand, alias = "dead-letter")]
    DeadLetters(dead_letters::DeadLettersCommand),
    /// Manage the shared cluster configuration, and import configuration from other tools.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage web UI and API users.
    #[command(subcommand, alias = "users")]
    User(users::UserCommand),
    /// Manage API tokens.
    #[command(subcommand, alias = "tokens")]
    Token(users::TokenCommand),
    /// Log in with a password or --token-file, and save the session for later commands.
    Login(login::LoginArguments),
    /// Log out of the current session.
    Logout,
    #[command(flatten)]
    Generate(Generate),
}

impl Cli {
    /// Runs the subcommand. Command groups that include offline commands take `connection` and
    /// create a client only when they need one.
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        let connection = &self.connection.clone().with_member_defaults();
        let client = || Client::new(connection);
        let output = &mut Output::new(self.output);
        match &self.command {
            Command::Activity(command) => activity::run(&client()?, command, output).await,
            Command::Watch(command) => watches::run(&client()?, command, output).await,
            Command::Response(command) => response::run(&client()?, command, output).await,
            Command::Agents(command) => agents::run(&client()?, command, output).await,
            Command::Alerts(command) => alerts::run(&client()?, command, output).await,
            Command::Revoke(arguments) => revocations::revoke(&client()?, arguments).await,
            Command::Revocations => revocations::list(&client()?, output).await,
            Command::Cluster(command) => cluster::run(connection, command, output).await,
            Command::Receiver(command) => receivers::run(&client()?, command, output).await,
            Command::Rules(command) => rules::run(connection, command, output).await,
            Command::Silence(command) => silences::run(&client()?, command, output).await,
            Command::Incidents(command) => incidents::run(&client()?, command, output).await,
            Command::Route(command) => routes::run(&client()?, command, output).await,
            Command::DeadLetters(command) => dead_letters::run(&client()?, command, output).await,
            Command::Config(command) => config::run(connection, command, output).await,
            Command::User(command) => users::run(&client()?, command, output).await,
            Command::Token(command) => users::run_token(&client()?, command, output).await,
            Command::Login(arguments) => {
                login::log_in(&Client::anonymous(connection)?, connection, arguments).await
            }
            Command::Logout => login::log_out(&client()?, connection).await,
            Command::Generate(generate) => Ok(generate.run(Self::command())?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parses(arguments: &str) -> bool {
        Cli::try_parse_from(["tiercelctl"].into_iter().chain(arguments.split(' '))).is_ok()
    }

    #[test]
    fn command_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn invalid_values_are_rejected() {
        assert!(!parses("alerts list --priority loud"));
        assert!(!parses("alerts tail --interval 1ms"));
        assert!(parses("alerts tail --interval 500ms"));
        assert!(!parses("cluster promote aggregator-4 --timeout 1m"));
        assert!(parses("cluster promote aggregator-4"));
        assert!(parses("cluster promote aggregator-4 --wait --timeout 1m"));
        assert!(
            parses("login ada")
                && parses("login --token-file t")
                && parses("-o yaml cluster audit --author ada")
        );
    }

    #[test]
    fn acknowledge_needs_either_ids_or_a_group() {
        assert!(parses("incidents acknowledge a-1-1-7 b-1-1-2@3"));
        assert!(parses("incidents acknowledge --group 1f"));
        assert!(!parses("incidents acknowledge"));
        assert!(!parses("incidents acknowledge a-1-1-7 --group 1f"));
    }

    #[test]
    fn hosts_flag_requires_silence_flag() {
        let resolve = "incidents resolve --group 1f --classification benign --hosts *";
        assert!(!parses(resolve));
        assert!(parses(&format!("{resolve} --silence 30days")));
        assert!(parses(&format!("{resolve} --silence forever")));
    }

    #[test]
    fn dead_letters_need_an_explicit_selection() {
        assert!(!parses("dead-letters discard"));
        assert!(!parses("dead-letters discard 7 --all"));
        assert!(parses("dead-letters discard --all"));
        assert!(parses("dead-letters resend --reason restored"));
        assert!(parses("dead-letters resend a-1-1-7 --receiver logs"));
    }

    #[test]
    fn user_update_rejects_missing_or_conflicting_flags() {
        assert!(!parses("user update ada"));
        assert!(!parses("user update ada --disable --enable"));
        assert!(parses("user update ada --role analyst --enable"));
    }

    #[test]
    fn groups_accept_singular_and_plural() {
        let commands = [
            "agent list",
            "alert list",
            "receiver list",
            "silence list",
            "user list",
            "token list",
        ];
        for command in commands {
            let plural = command.replacen(' ', "s ", 1);
            assert!(parses(command) && parses(&plural), "{command}, {plural}");
        }
    }
}
