//! Tracks the agent's current cluster and its ancestors, the clusters that it replaced.
//!
//! A recovered or restored cluster has a new ID. Members of the old cluster may still be running,
//! and would ack alerts that no user would ever see.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tiercel_disk::{Durability, write_atomically};

/// The cluster IDs that the current cluster reported, stored in the spool directory.
#[derive(Debug)]
pub(super) struct ClusterHistory {
    path: PathBuf,
    /// The current cluster, followed by its ancestors. Empty before the first connection.
    clusters: Vec<String>,
}

impl ClusterHistory {
    /// Reads the history. If the file is missing or unreadable, any cluster is accepted.
    pub(super) fn in_directory(directory: &Path) -> Self {
        let path = directory.join("cluster");
        let text = fs::read_to_string(&path).unwrap_or_default();
        Self {
            path,
            clusters: text.lines().map(str::to_owned).collect(),
        }
    }

    pub(super) fn is_replaced(&self, cluster: &str) -> bool {
        self.clusters
            .iter()
            .skip(1)
            .any(|replaced| replaced == cluster)
    }

    /// Sets the current cluster.
    pub(super) fn update(&mut self, cluster: &str, ancestors: &[String]) -> io::Result<()> {
        let clusters: Vec<String> = [cluster.to_owned()]
            .into_iter()
            .chain(ancestors.iter().cloned())
            .collect();
        if clusters == self.clusters {
            return Ok(());
        }
        self.clusters = clusters;
        write_atomically(
            &self.path,
            (self.clusters.join("\n") + "\n").as_bytes(),
            Durability::Synced,
        )
    }
}
