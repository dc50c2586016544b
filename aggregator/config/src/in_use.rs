//! A copy of the shared configuration that the node uses, for `tiercel-aggregator check`.
//!
//! If `aggregator.yaml` has no shared sections, the routes and receivers are only in the replicated
//! state. `check` cannot open that state while the node runs, and must also work while it does not.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use anyhow::Context as _;
use tiercel_config::ConfigWarning;
use tiercel_disk::{Durability, write_atomically};

use crate::{Config, SharedConfig, read_shared};

const FILE_NAME: &str = "shared-in-use.yaml";

/// What [`Config::check_shared_in_use`] has found.
#[derive(Debug)]
pub enum SharedCheck {
    /// The file has the shared sections, so they were validated with it.
    InFile,
    /// The node has not got the shared configuration from the cluster yet, or has failed to keep a
    /// copy of it.
    NoCopy,
    /// The node can use all of the shared configuration.
    Valid(Vec<ConfigWarning>),
}

impl Config {
    /// Validates the shared configuration that this node has last used, if the file has none.
    ///
    /// # Errors
    /// If the user of this process cannot use a part of it, such as a secret of a receiver.
    pub fn check_shared_in_use(&self) -> anyhow::Result<SharedCheck> {
        if !self.shared.is_absent() {
            return Ok(SharedCheck::InFile);
        }

        let path = self.data_dir.join(FILE_NAME);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(SharedCheck::NoCopy);
            }
            result => result.with_context(|| format!("failed to read {}", path.display()))?,
        };

        let (_, errors, warnings) = read_shared("tiercelctl config show", &text);
        if !errors.lines().is_empty() {
            return Err(errors.into());
        }
        Ok(SharedCheck::Valid(warnings))
    }
}

/// Writes the copy, unless it is up to date. Only the owner can read it, because the configuration
/// may contain secrets. If writing fails, as on a full disk, the outdated copy is removed, so that
/// `check` does not judge a configuration that is no longer used.
pub(crate) async fn keep_copy(config: Arc<SharedConfig>, data_dir: &Path) {
    if config.is_absent() {
        return;
    }

    let path = data_dir.join(FILE_NAME);
    let written = tokio::task::spawn_blocking(move || {
        let text = &config.source.text;
        if fs::read_to_string(&path).is_ok_and(|copy| copy == *text) {
            return Ok(());
        }
        write_atomically(&path, text.as_bytes(), Durability::Synced).inspect_err(|_| {
            // A failure to remove the outdated copy is ignored, because there may be no such copy.
            // The error of the write is reported instead.
            drop(fs::remove_file(&path));
        })
    });

    if let Ok(Err(error)) = written.await {
        tracing::warn!(%error, "failed to keep a copy of the shared configuration in `data_dir`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_receiver(name: &str) -> Arc<SharedConfig> {
        let text = format!("{{receivers: [{{name: {name}}}], route: {{receiver: {name}}}}}");
        Arc::new(read_shared("shared.yaml", &text).0.unwrap())
    }

    #[tokio::test]
    async fn copy_that_cannot_be_replaced_is_removed() {
        let data_dir = tempfile::tempdir().unwrap();
        let copy = data_dir.path().join(FILE_NAME);
        keep_copy(with_receiver("first"), data_dir.path()).await;
        assert!(fs::read_to_string(&copy).unwrap().contains("first"));

        // A directory in the place of the temporary file makes the next write fail.
        fs::create_dir(copy.with_added_extension("partial")).unwrap();
        keep_copy(with_receiver("second"), data_dir.path()).await;
        assert!(!copy.exists());
    }
}
