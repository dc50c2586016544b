//! Assembles scheduled and manual backups from the replicated state and this member's files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tiercel_aggregator_config::{Directories, SharedConfig, read_shared};
use tiercel_config::pluralize;
use tiercel_raft::Backup;

use super::cluster::ClusterView;
use super::cluster_keys::ClusterKeys;

/// The maximum total size of a backup's secrets. Files that don't fit are reported as missing.
const SECRETS_BYTES_MAX: usize = 16 << 20;

const UNENCRYPTED_WARNING: &str = "this backup is not enough on its own, because it lacks the CA \
     keys and secrets; set `backup.recipients` to encrypt backups and include them";

const NO_KEYS_WARNING: &str = "this backup is not enough on its own, because this member does not \
     hold both CA keys; keep a separate copy of your CAs and certificates";

/// A backup that is ready to be stored.
pub struct BackupFile {
    pub bytes: Vec<u8>,
    /// Why the backup has no CA keys. This follows from how the cluster is set up.
    pub missing_keys: Option<&'static str>,
    /// Which secrets an encrypted backup should contain but doesn't.
    pub missing_secrets: Option<String>,
}

impl BackupFile {
    /// Wraps a backup of the replicated state. If `backup.recipients` is set, this adds the keys
    /// and secrets and encrypts the result. This function blocks.
    pub fn create(
        state: Vec<u8>,
        cluster: &dyn ClusterView,
        directories: &Directories,
        keys: Option<&ClusterKeys>,
    ) -> anyhow::Result<Self> {
        let config = stored_config(cluster, directories)?;
        let Some(config) = config.filter(|config| !config.backup_recipients.is_empty()) else {
            return Ok(Self {
                bytes: state,
                missing_keys: Some(UNENCRYPTED_WARNING),
                missing_secrets: None,
            });
        };

        let ca_files = keys.map(ClusterKeys::read_files).transpose()?;
        let (secrets, missing_secrets) = read_secrets(config.files.paths(), &config.files.errors);
        let backup = Backup {
            state,
            ca_files: ca_files.unwrap_or_default(),
            secrets,
        };

        Ok(Self {
            bytes: backup
                .encrypt(&config.backup_recipients)
                .context("failed to encrypt the backup")?,
            missing_keys: keys.is_none().then_some(NO_KEYS_WARNING),
            missing_secrets,
        })
    }

    /// Returns the reasons why this backup alone can't restore the cluster.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        [self.missing_keys, self.missing_secrets.as_deref()]
            .into_iter()
            .flatten()
    }
}

impl std::fmt::Debug for BackupFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BackupFile").finish_non_exhaustive()
    }
}

/// Parses the cluster's current configuration. The active one may still list a removed recipient.
fn stored_config(
    cluster: &dyn ClusterView,
    directories: &Directories,
) -> anyhow::Result<Option<SharedConfig>> {
    let mut text = None;
    cluster.read(&mut |state| {
        text = state
            .config()
            .current()
            .and_then(|version| version.text.clone());
    });
    let Some(text) = text else { return Ok(None) };

    let (config, _) = read_shared("current version", &text, directories);
    config
        .map(Some)
        .context("this member cannot parse the shared configuration")
}

/// Returns the readable files and a warning about the rest. One broken receiver must not prevent
/// backups.
fn read_secrets<'a>(
    paths: impl Iterator<Item = &'a Path>,
    config_errors: &[String],
) -> (BTreeMap<PathBuf, Vec<u8>>, Option<String>) {
    let mut secrets = BTreeMap::new();
    let mut errors = config_errors.to_vec();
    let mut free_bytes = SECRETS_BYTES_MAX;

    for path in paths {
        let mut add = || -> io::Result<()> {
            let secret = tiercel_disk::read(path)?;
            free_bytes = free_bytes
                .checked_sub(secret.len())
                .ok_or(io::ErrorKind::FileTooLarge)?;
            secrets.insert(std::path::absolute(path)?, secret);
            Ok(())
        };
        if let Err(error) = add() {
            errors.push(format!("failed to read {}: {error}", path.display()));
        }
    }

    let warning = errors.first().map(|first| {
        let count = pluralize(errors.len(), "secret");
        format!("the backup is missing {count}: {first}")
    });
    (secrets, warning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_secret_is_reported_and_the_rest_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let [missing, present] = ["missing", "present"].map(|name| directory.path().join(name));
        std::fs::write(&present, "hunter2").unwrap();

        let (secrets, warning) = read_secrets([&*missing, &*present].into_iter(), &[]);

        assert_eq!(secrets, BTreeMap::from([(present, b"hunter2".to_vec())]));
        let expected = format!("missing 1 secret: failed to read {}", missing.display());
        assert!(warning.unwrap().contains(&expected));
    }
}
