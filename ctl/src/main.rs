//! `tiercelctl`: command-line client for operators. It uses only the public REST API.

mod acknowledgements;
mod agents;
mod alerts;
mod backup;
mod bundles;
mod cli;
mod client;
mod cluster;
mod config;
mod doctor;
mod findings;
mod import;
mod login;
mod members;
mod notifications;
mod output;
mod receivers;
mod routes;
mod rules;
mod silences;
mod table;
mod tail;
mod users;
mod wait;
mod yaml;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser};

use cli::{
    AcknowledgeCommand, AgentsCommand, AlertsCommand, Cli, ClusterCommand, Command, ConfigCommand, FindingsCommand,
    NotificationsCommand, ReceiverCommand, RouteCommand, RulesCommand, SilenceCommand,
};
use client::Client;
use output::Output;
use tiercel_proto::error::Chain;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    match run(&cli).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::is_closed_pipe(&error) => ExitCode::SUCCESS,
        // The report is already printed.
        Err(error) if error.is::<doctor::Warnings>() => ExitCode::FAILURE,
        Err(error) => {
            output::message(&format!("error: {}", Chain(&*error)));
            ExitCode::FAILURE
        }
    }
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    let output = &mut Output::new(cli.output);
    if let Command::Cluster(ClusterCommand::VerifyBackup { file }) = &cli.command {
        return backup::verify(file, output);
    }
    if let Command::Config(ConfigCommand::Import(arguments)) = &cli.command {
        return import::run(arguments, output);
    }
    if let Command::Rules(RulesCommand::Keygen { file }) = &cli.command {
        return bundles::keygen(file, output);
    }
    if let Command::Generate(generate) = &cli.command {
        return Ok(generate.run(Cli::command())?);
    }
    let is_login = matches!(cli.command, Command::Login(_));
    let client = &if is_login { Client::anonymous(&cli.connection)? } else { Client::new(&cli.connection)? };
    match &cli.command {
        Command::Agents(AgentsCommand::List { state }) => agents::list(client, state.as_deref(), output).await,
        Command::Agents(AgentsCommand::Show { name }) => agents::show(client, name, output).await,
        Command::Agents(AgentsCommand::Remove { names }) => agents::remove(client, names, output).await,
        Command::Agents(AgentsCommand::Token(command)) => agents::run_token(client, command, output).await,
        Command::Alerts(AlertsCommand::List(arguments)) => alerts::list(client, arguments, output).await,
        Command::Alerts(AlertsCommand::Show { id }) => alerts::show(client, id, output).await,
        Command::Alerts(AlertsCommand::Tail(arguments)) => tail::tail(client, arguments, output).await,
        Command::Cluster(command) => members::run(client, command, output).await,
        Command::Config(ConfigCommand::Show { number }) => config::show(client, *number, output).await,
        Command::Config(ConfigCommand::Diff { file }) => config::apply(client, file, true, output).await,
        Command::Config(ConfigCommand::Apply { file, dry_run }) => config::apply(client, file, *dry_run, output).await,
        Command::Config(ConfigCommand::History) => config::history(client, output).await,
        Command::Config(ConfigCommand::Rollback { number, dry_run }) => {
            config::rollback(client, *number, *dry_run, output).await
        }
        Command::Config(ConfigCommand::Import(arguments)) => import::run(arguments, output),
        Command::Generate(generate) => Ok(generate.run(Cli::command())?),
        Command::Receiver(ReceiverCommand::List) => receivers::list(client, output).await,
        Command::Receiver(ReceiverCommand::Test { name }) => receivers::test(client, name, output).await,
        Command::Receiver(ReceiverCommand::Retry { name }) => receivers::retry(client, name, output).await,
        Command::Ack(AcknowledgeCommand::Add(arguments)) => acknowledgements::add(client, arguments, output).await,
        Command::Findings(FindingsCommand::List(arguments)) => findings::list(client, arguments, output).await,
        Command::Findings(FindingsCommand::Resolve(arguments)) => findings::resolve(client, arguments, output).await,
        Command::Findings(FindingsCommand::Reopen { fingerprints }) => {
            findings::reopen(client, fingerprints, output).await
        }
        Command::Ack(AcknowledgeCommand::List) => acknowledgements::list(client, output).await,
        Command::Ack(AcknowledgeCommand::Remove { fingerprints }) => {
            acknowledgements::remove(client, fingerprints, output).await
        }
        Command::Route(RouteCommand::List) => routes::list(client, output).await,
        Command::Route(RouteCommand::Test(arguments)) => routes::test(client, arguments, output).await,
        Command::Notifications(NotificationsCommand::List(arguments)) => {
            notifications::list(client, arguments, output).await
        }
        Command::Notifications(NotificationsCommand::Resend(arguments)) => {
            notifications::resend(client, arguments, output).await
        }
        Command::Notifications(NotificationsCommand::Held { policy }) => {
            notifications::held(client, policy, output).await
        }
        Command::Login(arguments) => login::log_in(client, &cli.connection, arguments).await,
        Command::Logout => login::log_out(client, &cli.connection).await,
        Command::User(command) => users::run(client, command, output).await,
        Command::Token(command) => users::run_token(client, command, output).await,
        Command::Rules(RulesCommand::List) => rules::list(client, output).await,
        Command::Rules(RulesCommand::Show { name }) => rules::show(client, name, output).await,
        Command::Rules(RulesCommand::Keygen { file }) => bundles::keygen(file, output),
        Command::Rules(RulesCommand::Push(arguments)) => bundles::push(client, arguments, output).await,
        Command::Rules(RulesCommand::Status) => bundles::status(client, output).await,
        Command::Rules(RulesCommand::Diff { number }) => bundles::diff(client, *number, output).await,
        Command::Rules(RulesCommand::Release { number }) => bundles::release(client, *number, output).await,
        Command::Rules(RulesCommand::Rollback { number, pool }) => {
            bundles::rollback(client, *number, *pool, output).await
        }
        Command::Silence(SilenceCommand::Add(arguments)) => silences::add(client, arguments, output).await,
        Command::Silence(SilenceCommand::List { all }) => silences::list(client, *all, output).await,
        Command::Silence(SilenceCommand::Expire { ids }) => silences::expire(client, ids, output).await,
    }
}
