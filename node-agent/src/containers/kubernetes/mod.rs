//! Metadata from the Kubernetes API server: current labels and owners of pods, and containers whose runtime is not accessible.

mod documents;
mod owners;
mod pods;
#[cfg(test)]
mod tests;
mod watcher;

use std::path::PathBuf;

pub(super) use owners::follow_owners;
pub(super) use pods::SharedPods;
use tiercel_http_client::Url;
pub use watcher::node_labels;
pub(super) use watcher::watch;

/// The name of the API server among the components.
const COMPONENT: &str = "kubernetes_api";

/// Connection to an API server. The defaults are those of every pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiServer {
    /// `https://host[:port]`.
    pub url: Url,
    pub ca: PathBuf,
    /// Token of a service account that may list and watch pods. It is read before each request, because it is replaced
    /// hourly.
    pub token: PathBuf,
    /// Name of this node in Kubernetes.
    pub node: String,
}
