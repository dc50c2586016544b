//! `run`: the daemon.

use tiercel_agent::app;
use tiercel_agent::config::AgentFile;

use super::ConfigArguments;

/// Runs the agent until a signal stops it.
pub(super) fn run(arguments: &ConfigArguments) -> anyhow::Result<bool> {
    let config = arguments.load()?;
    app::run(
        &config,
        Box::new(AgentFile {
            path: arguments.config.clone(),
            keys: config.keys.clone(),
        }),
    )?;
    Ok(true)
}
