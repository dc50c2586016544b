//! Secrets that are uploaded to the cluster instead of provisioned on each member.
//!
//! Each secret is an immutable, randomly named file in `data_dir`. The shared configuration
//! contains only its path, which keeps the secret out of the Raft log and unencrypted backups. A
//! member that is missing the file copies it from a peer.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_disk::{Durability, create_private_directory, write_atomically};
use tiercel_raft::Cluster;
use tokio::task::spawn_blocking;
use tracing::{info, warn};
use uuid::Uuid;

/// File names are hex-encoded UUIDs.
const NAME_CHARS: usize = 32;

const FILES_MAX: usize = 1_000;

/// How old an unused secret must be before it is deleted. A secret is stored before the
/// configuration that references it, so every new secret briefly looks unused.
const GRACE_PERIOD: Duration = Duration::from_hours(1);

/// The `secrets` directory in `data_dir`.
#[derive(Debug, Clone)]
pub struct SecretFiles {
    pub(crate) directory: PathBuf,
}

impl SecretFiles {
    /// The directory isn't created until the first secret is stored.
    pub fn new(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join("secrets"),
        }
    }

    /// Writes a new secret and returns its path.
    ///
    /// # Errors
    ///
    /// Fails if the file can't be written or the directory already contains 1,000 files.
    pub fn store(&self, secret: &str) -> io::Result<PathBuf> {
        if self.files().count() >= FILES_MAX {
            let reason = format!("limit of {FILES_MAX} secrets reached");
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, reason));
        }
        self.write(&Uuid::new_v4().simple().to_string(), secret)
    }

    /// Writes a secret from a backup. Does nothing unless `path` is that of an uploaded secret.
    pub fn restore(&self, path: &Path, secret: &[u8]) -> io::Result<()> {
        let directory = std::path::absolute(&self.directory)?;
        let name = path.strip_prefix(directory).ok().and_then(Path::to_str);
        if let Some(name) = name.filter(|name| is_valid_name(name)) {
            self.write(name, &io::read_to_string(secret)?)?;
        }
        Ok(())
    }

    /// Reads a secret on behalf of another member. `name` is validated to prevent path traversal.
    pub fn read(&self, name: &str) -> Option<String> {
        if !is_valid_name(name) {
            return None;
        }
        fs::read_to_string(self.directory.join(name)).ok()
    }

    /// Fetches any secrets that the current configuration needs but this member doesn't have, and
    /// deletes secrets that no stored configuration version references. If no other member has a
    /// secret either, the setting that needs it reports an error.
    pub(crate) async fn synchronize(&self, cluster: &Cluster) {
        let version_texts = cluster.read(|state| {
            let versions = state.config().iter();
            Vec::from_iter(versions.filter_map(|version| version.text.clone()))
        });
        let Some(current) = version_texts.first() else {
            return;
        };

        for name in self.referenced_names(current) {
            if tokio::fs::metadata(self.directory.join(name))
                .await
                .is_err()
            {
                self.copy_from_members(cluster, name).await;
            }
        }

        let files = self.clone();
        let is_used = move |name: &str| version_texts.iter().any(|text| text.contains(name));
        drop(spawn_blocking(move || files.delete_unused(is_used)).await);
    }

    async fn copy_from_members(&self, cluster: &Cluster, name: &str) {
        for member in cluster.status().members {
            if member.member_id == cluster.member_id() {
                continue;
            }
            let Some(secret) = cluster.read_secret(member.member_id, name).await else {
                continue;
            };

            let (files, file_name) = (self.clone(), name.to_owned());
            let Ok(result) = spawn_blocking(move || files.write(&file_name, &secret)).await else {
                return;
            };
            match result {
                Ok(_) => info!(name, from = member.member_id, "copied secret"),
                Err(error) => warn!(name, %error, "failed to write secret"),
            }
            return;
        }
    }

    /// Returns the names of the secrets that a configuration references.
    fn referenced_names<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let prefix = format!("{}/", self.directory.display());
        let after_prefixes = text.split(&prefix).skip(1);
        after_prefixes
            .filter_map(|rest| rest.get(..NAME_CHARS))
            .filter(|name| is_valid_name(name))
            .collect()
    }

    fn delete_unused(&self, is_used: impl Fn(&str) -> bool) {
        for file in self.files() {
            let name = file.file_name().to_string_lossy().into_owned();
            let written_at = file.metadata().and_then(|metadata| metadata.modified());
            let is_old = written_at.is_ok_and(|at| at.elapsed().unwrap_or_default() > GRACE_PERIOD);

            if is_valid_name(&name) && is_old && !is_used(&name) {
                // Best effort: cleanup runs again on the next configuration change.
                drop(fs::remove_file(file.path()));
            }
        }
    }

    fn files(&self) -> impl Iterator<Item = fs::DirEntry> + use<> {
        fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
    }

    /// Writes a secret atomically, so a power failure can't leave a partial file.
    fn write(&self, name: &str, secret: &str) -> io::Result<PathBuf> {
        create_private_directory(&self.directory)?;

        let path = self.directory.join(name);
        write_atomically(&path, secret.as_bytes(), Durability::Synced)?;
        Ok(path)
    }
}

fn is_valid_name(name: &str) -> bool {
    name.len() == NAME_CHARS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn read_rejects_path_traversal() {
        let data_dir = tempfile::tempdir().unwrap();
        let secrets = SecretFiles::new(data_dir.path());
        let path = secrets.store("hunter2").unwrap();
        fs::write(data_dir.path().join("other"), "private").unwrap();

        let text = format!("slack: {{url_file: {}}}", path.display());
        let names = secrets.referenced_names(&text);

        assert_eq!(secrets.read(names[0]).as_deref(), Some("hunter2"));
        assert_eq!(secrets.read("../other"), None);
    }

    #[test]
    fn restore_writes_only_uploaded_secrets() {
        let data_dir = tempfile::tempdir().unwrap();
        let secrets = SecretFiles::new(data_dir.path());
        let is_restored = |name: &str| {
            let path = data_dir.path().join(name);
            secrets.restore(&path, b"hunter2").unwrap();
            path.exists()
        };

        assert!(is_restored(&format!("secrets/{}", "a".repeat(NAME_CHARS))));
        assert!(!is_restored("log.redb"));
        assert!(!is_restored("secrets/../log.redb"));
    }

    #[test]
    fn only_old_and_unused_secrets_are_deleted() {
        let data_dir = tempfile::tempdir().unwrap();
        let secrets = SecretFiles::new(data_dir.path());
        let [used, unused, new] = ["a", "b", "c"].map(|secret| secrets.store(secret).unwrap());
        for path in [&used, &unused] {
            let long_ago = SystemTime::now() - 2 * GRACE_PERIOD;
            fs::File::open(path)
                .unwrap()
                .set_modified(long_ago)
                .unwrap();
        }

        secrets.delete_unused(|name| used.ends_with(name));

        assert_eq!(
            [&used, &unused, &new].map(|path| path.exists()),
            [true, false, true]
        );
    }
}
