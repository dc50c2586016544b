//! `run`: the daemon.

use tiercel_agent::app;
use tiercel_agent::config::AgentFile;

use super::shared::ConfigArguments;

/// Runs the agent until a signal stops it.
pub(super) fn run(arguments: &ConfigArguments) -> anyhow::Result<bool> {
    let config = arguments.load()?;
    let source = AgentFile {
        path: arguments.config.clone(),
        key_hashes: config.key_hashes.clone(),
    };
    app::run(&config, Box::new(source))?;
    Ok(true)
}
