//! Cluster member addresses. These persist across restarts, because every aggregator in the agent's
//! configuration may eventually be replaced.

use std::fs;
use std::path::{Path, PathBuf};

use tiercel_disk::{Durability, write_atomically};

use super::addresses::MEMBERS_MAX;

/// A file in the spool directory with one address per line.
#[derive(Debug, Clone)]
pub(super) struct KnownMembers {
    path: PathBuf,
}

impl KnownMembers {
    pub(super) fn in_directory(spool_directory: &Path) -> Self {
        Self {
            path: spool_directory.join("members"),
        }
    }

    /// Returns the addresses most recently sent by the cluster. Empty before the first connection.
    pub(super) fn read(&self) -> Vec<String> {
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        text.lines().take(MEMBERS_MAX).map(str::to_owned).collect()
    }

    /// Returns the members, followed by any configured aggregators that aren't already listed.
    pub(super) fn merged_with(&self, configured: &[String]) -> Vec<String> {
        let mut addresses = self.read();
        for address in configured {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Replaces the saved addresses. Ignores an empty list, which is what an aggregator sends
    /// before it has joined a cluster.
    pub(super) fn write(&self, addresses: &[String]) {
        if addresses.is_empty() || addresses == self.read() {
            return;
        }

        let text = addresses.join("\n") + "\n";
        if let Err(error) = write_atomically(&self.path, text.as_bytes(), Durability::Synced) {
            tracing::warn!(%error, file = %self.path.display(), "failed to save cluster member addresses");
        }
    }
}
