//! `response`: manages the response actions on this node. These commands work without a cluster or
//! a running agent.

use std::io::Write as _;

use clap::Subcommand;
use tiercel_cli::escape_controls;

use super::shared::{ConfigArguments, stdout};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List paused and isolated targets
    List(ConfigArguments),
    /// Undo all pauses and isolations
    Undo {
        /// Confirm that you want to undo all actions
        #[arg(long, required = true)]
        all: bool,
        #[command(flatten)]
        config: ConfigArguments,
    },
    /// Run the responder for the parent agent process
    #[command(name = tiercel_agent_response::COMMAND[1], hide = true)]
    Serve,
}

pub(super) fn run(command: &Command) -> anyhow::Result<bool> {
    let lines = match command {
        Command::List(config) => tiercel_agent_response::list(&config.load()?.response_directory)?,
        Command::Undo { config, .. } => {
            vec![format!(
                "actions undone: {}",
                tiercel_agent_response::undo_all(&config.load()?.response_directory)?
            )]
        }
        Command::Serve => return tiercel_agent_response::serve().map(|()| true),
    };

    for line in lines {
        writeln!(stdout(), "{}", escape_controls(&line))?;
    }
    Ok(true)
}
