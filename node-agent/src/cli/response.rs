//! `response ...`: the actions of this node. These commands need no cluster and no running agent.

use std::io::Write as _;

use clap::Subcommand;
use tiercel_cli::escape_controls;

use super::shared::{ConfigArguments, stdout};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List what is paused or isolated
    List(ConfigArguments),
    /// End all pauses and isolations
    Undo {
        /// Confirms that all are meant
        #[arg(long, required = true)]
        all: bool,
        #[command(flatten)]
        config: ConfigArguments,
    },
    /// Act for the agent that has started this process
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
