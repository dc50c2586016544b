//! Options of `file`.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::{LineFile, directory_of};
use crate::options::{BuiltReceiver, Context, Mode, NoOptions, ReceiverConfig};

/// Appends JSON lines to a file on the leader.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileConfig {
    /// The file is created with mode 0600 if it does not exist. It can be renamed at any time, for
    /// example by logrotate.
    path: PathBuf,
}

impl ReceiverConfig for FileConfig {
    const KIND: &'static str = "file";
    const EXAMPLE: &'static str = "path: /var/log/tiercel/alerts.jsonl";
    type Shared = NoOptions;

    // An audit trail should be complete. People who read notifications in a file choose
    // `mode: notify`.
    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, _: NoOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        check(&self.path).map_err(|reason| OptionError {
            key: "path",
            reason,
        })?;
        let file = LineFile::new(self.path);
        Ok(match context.mode {
            Mode::Archive => BuiltReceiver::Archive(Arc::new(file)),
            Mode::Notify => BuiltReceiver::Notifier(Box::new(file)),
        })
    }
}

/// Checks that the file can be appended to. Does not create it: `check` may run as another user
/// than the aggregator.
fn check(path: &Path) -> Result<(), String> {
    let opened = OpenOptions::new().read(true).append(true).open(path);
    match opened {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let directory = directory_of(path);
            if directory.is_dir() {
                Ok(())
            } else {
                Err(format!("directory {} does not exist", directory.display()))
            }
        }
        Err(error) => Err(format!("failed to open {}: {error}", path.display())),
    }
}
