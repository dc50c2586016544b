//! Caches the active shared configuration on disk for `tiercel-aggregator check`.
//!
//! If `aggregator.yaml` has no shared sections, routes and receivers exist only in the replicated
//! state. `check` can't open that state while the member is running, and it must also work when the
//! member is stopped.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use anyhow::Context as _;
use tiercel_config::ConfigWarning;
use tiercel_disk::{Durability, write_atomically};

use crate::{Config, SharedConfig, read_shared};

const FILE_NAME: &str = "shared-in-use.yaml";

/// The result of [`Config::check_active_shared`].
#[derive(Debug)]
pub enum SharedCheck {
    /// The shared sections are in the file and were validated with it.
    InFile,
    /// This member hasn't received the shared configuration yet, or failed to cache it.
    NotCached,
    /// The cached configuration is fully usable on this member.
    Valid(Vec<ConfigWarning>),
}

impl Config {
    /// Validates this member's last active shared configuration if the file has no shared sections.
    ///
    /// # Errors
    ///
    /// Fails if the current user can't use part of the configuration, for example because a
    /// receiver's secret file is unreadable.
    pub fn check_active_shared(&self) -> anyhow::Result<SharedCheck> {
        if !self.shared.is_absent() {
            return Ok(SharedCheck::InFile);
        }

        let path = self.data_dir.join(FILE_NAME);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(SharedCheck::NotCached);
            }
            result => result.with_context(|| format!("failed to read {}", path.display()))?,
        };

        let (_, errors, warnings) = read_shared("tiercelctl config show", &text, &self.directories);
        if !errors.lines().is_empty() {
            return Err(errors.into());
        }
        Ok(SharedCheck::Valid(warnings))
    }
}

/// Updates the cached copy, which is readable only by its owner because it may contain secrets. If
/// the write fails, for example on a full disk, the stale copy is removed so that `check` doesn't
/// validate the wrong configuration.
pub(crate) async fn save(config: Arc<SharedConfig>, data_dir: &Path) {
    if config.is_absent() {
        return;
    }

    let path = data_dir.join(FILE_NAME);
    let task = tokio::task::spawn_blocking(move || {
        let text = &config.source.text;
        if fs::read_to_string(&path).is_ok_and(|copy| copy == *text) {
            return Ok(());
        }
        write_atomically(&path, text.as_bytes(), Durability::Synced).inspect_err(|_| {
            // There may be no stale copy to remove. Either way, report the write error.
            drop(fs::remove_file(&path));
        })
    });

    if let Ok(Err(error)) = task.await {
        tracing::warn!(%error, "failed to cache the shared configuration in `data_dir`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_with_receiver(name: &str) -> Arc<SharedConfig> {
        let text = format!("{{receivers: [{{name: {name}}}], route: {{receiver: {name}}}}}");
        Arc::new(
            read_shared("shared.yaml", &text, &crate::Directories::default())
                .0
                .unwrap(),
        )
    }

    #[tokio::test]
    async fn failed_write_removes_stale_copy() {
        let data_dir = tempfile::tempdir().unwrap();
        let copy = data_dir.path().join(FILE_NAME);
        save(config_with_receiver("first"), data_dir.path()).await;
        assert!(fs::read_to_string(&copy).unwrap().contains("first"));

        // A directory at the temporary file's path makes the next write fail.
        fs::create_dir(copy.with_added_extension("partial")).unwrap();
        save(config_with_receiver("second"), data_dir.path()).await;
        assert!(!copy.exists());
    }
}
