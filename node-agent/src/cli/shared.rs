//! Arguments and helpers shared by several commands.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tiercel_agent::config::{Config, Format};
use tiercel_agent::rules::{Artifacts, LoadedRules, PulledRules, kinds_captured_by, load_for};

#[derive(Debug, Args)]
pub(super) struct ConfigArguments {
    /// Configuration file [default: /etc/tiercel/agent.yaml if it exists]
    #[arg(long, short, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
}

impl ConfigArguments {
    pub(super) fn load(&self) -> anyhow::Result<Config> {
        Config::load(self.config.as_deref())
    }
}

/// Loads the rules that the agent would use, pulling any OCI rule artifacts that aren't cached on
/// this node. The pull result is returned separately because the rules are loaded even if the pull
/// fails.
pub(super) fn load_rules(config: &Config) -> anyhow::Result<(LoadedRules, anyhow::Result<()>)> {
    let (pulled, pull_result) = match config.rules.pull.clone() {
        Some(pull) => Artifacts::open(pull, config.state_directory()).get(),
        None => (PulledRules::NotConfigured, Ok(())),
    };
    let loaded = load_for(
        &config.rules,
        &pulled,
        kinds_captured_by(&config.capture.source),
    )?;
    Ok((loaded, pull_result))
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum OutputFormat {
    /// Falco-compatible text
    Text,
    /// Falco-compatible JSON
    Json,
}

impl From<OutputFormat> for Format {
    fn from(format: OutputFormat) -> Self {
        match format {
            OutputFormat::Text => Self::Text,
            OutputFormat::Json => Self::Json,
        }
    }
}

/// Returns stdout as a writer. Unlike `println!`, writing to it doesn't panic on a broken pipe.
pub(super) fn stdout() -> impl Write {
    io::stdout().lock()
}

pub(super) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<io::Error>()
        .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
