//! `tiercelctl`: the command-line client for operators.
//!
//! It talks to the cluster only through the public REST API, using the `tiercel-rest` types. A few
//! commands work offline: `config import`, `rules keygen` and `cluster verify-backup`.
//!
//! Start with [`cli`], which lists the command groups. Each group has a module in [`commands`] that
//! defines its arguments. A command sends requests with [`client::Client`] and prints the response
//! with [`output::Output`] as JSON, YAML or a [`table::Table`]. The self-contained [`import`]
//! module converts Falco, falcosidekick and Alertmanager configuration.
//!
//! Rule bundles are built in `commands/rules`, which reads the rule files, signs them and pushes
//! them to the cluster.

mod cli;
mod client;
mod commands;
mod import;
mod output;
mod table;

use std::process::ExitCode;

use clap::Parser as _;
use tiercel_proto::error::Chain;

use cli::Cli;
use commands::cluster::Warnings;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match Cli::parse().run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::is_broken_pipe(&error) => ExitCode::SUCCESS,
        // `cluster doctor` has already printed the warnings.
        Err(error) if error.is::<Warnings>() => ExitCode::FAILURE,
        Err(error) => {
            output::message(&format!("error: {}", Chain(&*error)));
            ExitCode::FAILURE
        }
    }
}
