//! The secrets of receivers that were given to the cluster instead of being put on each member.
//!
//! Such a secret is a file with a random name in `data_dir`, and never changes. The shared
//! configuration has only its path, so the secret is in neither the Raft log nor a backup. A member
//! that lacks the file copies it from another member.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_disk::{Durability, create_private_directory, write_atomically};
use tiercel_raft::Cluster;
use tracing::{info, warn};
use uuid::Uuid;

/// A name is a UUID in hexadecimal digits.
const NAME_CHARS: usize = 32;

const FILES_MAX: usize = 1_000;

/// The minimum age at which an unused secret is deleted. A secret is stored before the
/// configuration that names it, so every new secret looks unused for a while.
const UNUSED_KEPT: Duration = Duration::from_hours(1);

/// The directory `secrets` in `data_dir`.
#[derive(Debug, Clone)]
pub struct SecretFiles {
    directory: PathBuf,
}

impl SecretFiles {
    /// The directory is created with the first secret.
    pub fn new(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join("secrets"),
        }
    }

    /// Writes a new secret, and returns its path.
    ///
    /// # Errors
    /// If the file cannot be written, or if the directory already has 1,000 files.
    pub fn store(&self, secret: &str) -> io::Result<PathBuf> {
        if self.files().count() >= FILES_MAX {
            let reason = format!("it already has {FILES_MAX} secrets");
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, reason));
        }
        self.write(&Uuid::new_v4().simple().to_string(), secret)
    }

    /// Returns the secret with this file name, for another member. No name leads out of the directory.
    pub fn read(&self, name: &str) -> Option<String> {
        if !is_name(name) {
            return None;
        }
        fs::read_to_string(self.directory.join(name)).ok()
    }

    /// Copies the missing secrets of the current configuration from the other members, and deletes
    /// the secrets that no stored version names. What stays missing is reported by its receiver.
    pub(crate) async fn synchronize(&self, cluster: &Cluster) {
        let latest_first = cluster.read(|state| {
            let versions = state.config().iter();
            Vec::from_iter(versions.filter_map(|version| version.text.clone()))
        });
        let Some(current) = latest_first.first() else {
            return;
        };

        for name in self.names_in(current) {
            if !self.directory.join(name).exists() {
                self.copy_from_members(cluster, name).await;
            }
        }
        self.delete_unless(|name| latest_first.iter().any(|text| text.contains(name)));
    }

    async fn copy_from_members(&self, cluster: &Cluster, name: &str) {
        for member in cluster.status().members {
            if member.node == cluster.node() {
                continue;
            }
            let Some(secret) = cluster.read_secret(member.node, name).await else {
                continue;
            };

            match self.write(name, &secret) {
                Ok(_) => info!(name, from = member.node, "copied a secret of a receiver"),
                Err(error) => warn!(name, %error, "failed to write a secret of a receiver"),
            }
            return;
        }
    }

    /// Returns the names of the secrets whose paths are in a configuration.
    fn names_in<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let prefix = format!("{}/", self.directory.display());
        let after_prefixes = text.split(&prefix).skip(1);
        after_prefixes
            .filter_map(|rest| rest.get(..NAME_CHARS))
            .filter(|name| is_name(name))
            .collect()
    }

    fn delete_unless(&self, is_used: impl Fn(&str) -> bool) {
        for file in self.files() {
            let name = file.file_name().to_string_lossy().into_owned();
            let written_at = file.metadata().and_then(|metadata| metadata.modified());
            let is_old = written_at.is_ok_and(|at| at.elapsed().unwrap_or_default() > UNUSED_KEPT);

            if is_name(&name) && is_old && !is_used(&name) {
                // A failure is ignored, because the next change of the configuration repeats this
                // cleanup.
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

    /// After a power failure, the file is either complete or missing.
    fn write(&self, name: &str, secret: &str) -> io::Result<PathBuf> {
        create_private_directory(&self.directory)?;

        let path = self.directory.join(name);
        write_atomically(&path, secret.as_bytes(), Durability::Synced)?;
        Ok(path)
    }
}

fn is_name(name: &str) -> bool {
    name.len() == NAME_CHARS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn member_can_read_only_secrets() {
        let data_dir = tempfile::tempdir().unwrap();
        let secrets = SecretFiles::new(data_dir.path());
        let path = secrets.store("hunter2").unwrap();
        fs::write(data_dir.path().join("other"), "private").unwrap();

        let text = format!("slack: {{url_file: {}}}", path.display());
        let names = secrets.names_in(&text);

        assert_eq!(secrets.read(names[0]).as_deref(), Some("hunter2"));
        assert_eq!(secrets.read("../other"), None);
    }

    #[test]
    fn only_old_and_unused_secrets_are_deleted() {
        let data_dir = tempfile::tempdir().unwrap();
        let secrets = SecretFiles::new(data_dir.path());
        let [used, unused, new] = ["a", "b", "c"].map(|secret| secrets.store(secret).unwrap());
        for path in [&used, &unused] {
            let long_ago = SystemTime::now() - 2 * UNUSED_KEPT;
            fs::File::open(path)
                .unwrap()
                .set_modified(long_ago)
                .unwrap();
        }

        secrets.delete_unless(|name| used.ends_with(name));

        assert_eq!(
            [&used, &unused, &new].map(|path| path.exists()),
            [true, false, true]
        );
    }
}
