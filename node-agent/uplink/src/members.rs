//! The addresses of the cluster's members, which the agent remembers across restarts. All
//! aggregators in its configuration may be replaced some day.

use std::fs;
use std::path::{Path, PathBuf};

use tiercel_disk::{Durability, write_atomically};

/// The limit for the member addresses that are accepted from the cluster. A cluster has at most
/// five members.
const MEMBERS_MAX: usize = 16;

/// A file in the directory of the spool, with one address in each line.
#[derive(Debug, Clone)]
pub(super) struct KnownMembers {
    path: PathBuf,
}

impl KnownMembers {
    pub(super) fn of(spool_directory: &Path) -> Self {
        Self {
            path: spool_directory.join("members"),
        }
    }

    /// Returns the addresses that the cluster has sent last; none before the first connection.
    pub(super) fn read(&self) -> Vec<String> {
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        text.lines().take(MEMBERS_MAX).map(str::to_owned).collect()
    }

    /// Returns the members, followed by the configured aggregators that are not among them.
    pub(super) fn with(&self, configured: &[String]) -> Vec<String> {
        let mut addresses = self.read();
        for address in configured {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Replaces the addresses. An aggregator that is not part of a cluster yet sends none, which
    /// must not make the agent forget the others.
    pub(super) fn write(&self, addresses: &[String]) {
        if addresses.is_empty() || addresses == self.read() {
            return;
        }

        let text = addresses.join("\n") + "\n";
        if let Err(error) = write_atomically(&self.path, text.as_bytes(), Durability::Synced) {
            tracing::warn!(%error, file = %self.path.display(), "failed to write the members of the cluster");
        }
    }
}
