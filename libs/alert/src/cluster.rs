//! Kubernetes cluster names. An agent in a named cluster is called `NODE@CLUSTER`, so everything
//! that is keyed by agent or hostname keeps clusters apart.

use super::Alert;

/// The output field that holds the name of an alert's Kubernetes cluster.
pub const CLUSTER_FIELD: &str = "k8s.cluster.name";

/// Splits `NAME@CLUSTER`. The cluster is empty if there is no `@`.
pub fn split_cluster(name: &str) -> (&str, &str) {
    name.split_once('@').unwrap_or((name, ""))
}

/// The inverse of [`split_cluster`].
pub fn with_cluster(name: &str, cluster: &str) -> String {
    match cluster {
        "" => name.to_owned(),
        _ => format!("{name}@{cluster}"),
    }
}

impl Alert {
    /// Returns the name of the alert's Kubernetes cluster, or an empty string.
    pub fn cluster(&self) -> &str {
        self.text(CLUSTER_FIELD).unwrap_or_default()
    }
}
