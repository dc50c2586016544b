//! Configuration sources for a running agent.

use std::path::PathBuf;

use tiercel_config::{ConfigErrors, KeyHashes};
use tracing::{error, warn};

use super::{Config, DEFAULT_PATH, RulesConfig};

/// A source of configuration: either `agent.yaml`, or Falco's flags and `falco.yaml`.
pub trait ConfigSource: std::fmt::Debug + Send {
    /// Returns the configuration files, so that self-protection can watch them.
    fn files(&self) -> Vec<PathBuf>;

    /// Rereads the files and logs any changes that require a restart. Returns the new rule settings
    /// if this source supports reloading them.
    ///
    /// # Errors
    /// Returns an error if the reloadable settings can't be read.
    fn reload(&self) -> anyhow::Result<Option<RulesConfig>>;
}

/// The `agent.yaml` file. Changes require a restart.
#[derive(Debug)]
pub struct AgentFile {
    /// `None` for the default file.
    pub path: Option<PathBuf>,
    /// The hash of each setting at startup, used to detect changes on reload.
    pub key_hashes: KeyHashes,
}

impl ConfigSource for AgentFile {
    fn files(&self) -> Vec<PathBuf> {
        vec![self.path.clone().unwrap_or_else(|| DEFAULT_PATH.into())]
    }

    fn reload(&self) -> anyhow::Result<Option<RulesConfig>> {
        match Config::load(self.path.as_deref()) {
            Ok(new) => {
                let changed = self.key_hashes.changed(&new.key_hashes).join(", ");
                if !changed.is_empty() {
                    warn!(
                        changed,
                        "configuration changed, but only rules are reloaded; restart the agent to \
                         apply the changes"
                    );
                }
            }
            Err(error) => {
                let lines = error
                    .downcast_ref()
                    .map_or_else(|| vec![format!("{error:#}")], ConfigErrors::lines);
                for error in lines {
                    error!(
                        error,
                        "invalid configuration; keeping the previous one, but the agent will fail \
                         to restart"
                    );
                }
            }
        }
        Ok(None)
    }
}
