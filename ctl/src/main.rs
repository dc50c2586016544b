//! `tiercelctl`: the command-line client for operators.
//!
//! It reaches the cluster only through the public REST API, with the types of `tiercel-rest`. A few
//! commands need no cluster: `config import`, `rules keygen` and `cluster verify-backup`.
//!
//! Start with [`cli`], which lists the groups of commands. Each group has a module in [`commands`]
//! with its arguments. A command sends requests with [`client::Client`], and prints the response
//! with [`output::Output`], either as JSON or YAML or as a [`table::Table`]. [`import`] is a part
//! of its own: it converts the configuration of Falco, falcosidekick and Alertmanager.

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
        Err(error) if output::is_closed_pipe(&error) => ExitCode::SUCCESS,
        // `cluster doctor` has already printed the warnings.
        Err(error) if error.is::<Warnings>() => ExitCode::FAILURE,
        Err(error) => {
            output::message(&format!("error: {}", Chain(&*error)));
            ExitCode::FAILURE
        }
    }
}
