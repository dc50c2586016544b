//! File receiver configuration.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::OptionError;

use super::send::{LineFile, parent_dir};
use crate::options::{BuiltReceiver, Context, Mode, NoOptions, ReceiverConfig};

/// Appends JSON lines to a file on the leader.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileConfig {
    /// Output file in /var/log/tiercel/aggregator or `directories.outputs`, created with mode 0640
    /// if it doesn't exist. It is safe to rename the file at any time, for example with logrotate.
    path: PathBuf,
}

impl ReceiverConfig for FileConfig {
    const KIND: &'static str = "file";
    const EXAMPLE: &'static str = "path: /var/log/tiercel/aggregator/alerts.jsonl";
    type Shared = NoOptions;

    // Default to archive mode, since an audit trail should be complete.
    const MODES: &'static [Mode] = &[Mode::Archive, Mode::Notify];

    fn build(self, _: NoOptions, context: &Context<'_>) -> Result<BuiltReceiver, OptionError> {
        check_appendable(&self.path).map_err(|reason| OptionError {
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

/// Checks that `path` can be appended to. Doesn't create the file, because the `check` command may
/// run as a different user than the aggregator.
fn check_appendable(path: &Path) -> Result<(), String> {
    let result = OpenOptions::new().read(true).append(true).open(path);
    match result {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let directory = parent_dir(path);
            if directory.is_dir() {
                Ok(())
            } else {
                Err(format!("directory {} does not exist", directory.display()))
            }
        }
        Err(error) => Err(format!("failed to open {}: {error}", path.display())),
    }
}
