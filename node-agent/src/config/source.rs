//! Where the configuration of a running agent comes from.

use std::path::PathBuf;

use tiercel_config::{ConfigErrors, KeyHashes};
use tracing::{error, warn};

use super::{Config, DEFAULT_PATH, RulesConfig};

/// The origin of the configuration: `agent.yaml`, or Falco's flags and `falco.yaml`.
pub trait ConfigSource: std::fmt::Debug + Send {
    /// Returns the configuration files, so that self-protection can watch them.
    fn files(&self) -> Vec<PathBuf>;

    /// Reads the files again, and logs the changes that need a restart. Returns the new settings of
    /// the rules if this source can apply them without a restart.
    ///
    /// # Errors
    /// If settings that need no restart cannot be read.
    fn reload(&self) -> anyhow::Result<Option<RulesConfig>>;
}

/// The file `agent.yaml`. Changes of the file take effect only at the next start.
#[derive(Debug)]
pub struct AgentFile {
    /// `None` for the default file.
    pub path: Option<PathBuf>,
    /// The hash of each setting when the agent started. A reload compares the file with these
    /// hashes to find the changed settings.
    pub keys: KeyHashes,
}

impl ConfigSource for AgentFile {
    fn files(&self) -> Vec<PathBuf> {
        vec![self.path.clone().unwrap_or_else(|| DEFAULT_PATH.into())]
    }

    fn reload(&self) -> anyhow::Result<Option<RulesConfig>> {
        match Config::load(self.path.as_deref()) {
            Ok(new) => {
                let changed = self.keys.changed(&new.keys).join(", ");
                if !changed.is_empty() {
                    warn!(
                        changed,
                        "configuration has changed, but only rules are reloaded: restart the agent"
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
                        "configuration is invalid: keeping the previous one, but the next start will fail"
                    );
                }
            }
        }
        Ok(None)
    }
}
