//! Caches the active shared configuration on disk for `tiercel-aggregator check`.
//!
//! `check` can't open the replicated state while the member is running, and it must also work when
//! the member is stopped.

use std::path::Path;
use std::{fs, io};

use anyhow::Context as _;
use tiercel_config::ConfigWarning;
use tiercel_disk::{Durability, write_atomically};
use tiercel_state::ConfigOwner;

use crate::{BackupSchedule, Config, SharedConfig};

const FILE_NAME: &str = "shared-in-use.yaml";

// The copy's first line. It takes the place of the `version` line in `tiercelctl config show`, so
// the line numbers in errors match that output.
const API_HEADER: &str = "# Owned by the API\n";
const FILE_HEADER: &str = "# Owned by a file\n";

/// The result of [`Config::check_shared`].
#[derive(Debug, Default)]
pub struct SharedCheck {
    /// False if this member has neither a `cluster.config_file` nor a cached copy.
    pub is_checked: bool,
    /// Whether `cluster.config_file` is set although the API owns the configuration.
    pub is_file_ignored: bool,
    pub warnings: Vec<ConfigWarning>,
}

impl SharedCheck {
    fn add(&mut self, config: SharedConfig) -> anyhow::Result<()> {
        if let Some(BackupSchedule { directory, .. }) = &config.backups {
            let is_usable = directory.is_dir() || !directory.exists();
            anyhow::ensure!(is_usable, "{} is not a directory", directory.display());
        }

        self.is_checked = true;
        self.warnings.extend(config.warnings);
        Ok(())
    }
}

impl Config {
    /// Validates `cluster.config_file`. Unless that file is the owner, also validates this member's
    /// last active shared configuration.
    ///
    /// # Errors
    ///
    /// Fails if the current user can't use part of the configuration, for example because a
    /// receiver's secret file is unreadable.
    pub fn check_shared(&self) -> anyhow::Result<SharedCheck> {
        let path = self.data_dir.join(FILE_NAME);
        let cached = fs::read_to_string(&path);
        let mut check = SharedCheck::default();

        if let Some(file) = &self.cluster.config_file {
            check.add(SharedConfig::load(file, &self.directories)?)?;
            check.is_file_ignored = cached
                .as_ref()
                .is_ok_and(|text| text.starts_with(API_HEADER));
            if !check.is_file_ignored {
                return Ok(check);
            }
        }

        let text = match cached {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(check),
            result => result.with_context(|| format!("failed to read {}", path.display()))?,
        };
        check.add(SharedConfig::parse(
            "tiercelctl config show",
            &text,
            &self.directories,
        )?)?;
        Ok(check)
    }
}

/// Updates the cached copy, which is readable only by its owner because it may contain secrets. If
/// the write fails, for example on a full disk, the stale copy is removed so that `check` doesn't
/// validate the wrong configuration.
pub(crate) async fn save(text: &str, owner: &ConfigOwner, data_dir: &Path) {
    let text = match owner {
        ConfigOwner::Api => format!("{API_HEADER}{text}"),
        ConfigOwner::File { .. } => format!("{FILE_HEADER}{text}"),
    };

    let path = data_dir.join(FILE_NAME);
    let task = tokio::task::spawn_blocking(move || {
        if fs::read_to_string(&path).is_ok_and(|copy| copy == text) {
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

    #[tokio::test]
    async fn failed_write_removes_stale_copy() {
        let data_dir = tempfile::tempdir().unwrap();
        let copy = data_dir.path().join(FILE_NAME);
        save("first", &ConfigOwner::Api, data_dir.path()).await;
        assert!(fs::read_to_string(&copy).unwrap().contains("first"));

        // A directory at the temporary file's path makes the next write fail.
        fs::create_dir(copy.with_added_extension("partial")).unwrap();
        save("second", &ConfigOwner::Api, data_dir.path()).await;
        assert!(!copy.exists());
    }
}
