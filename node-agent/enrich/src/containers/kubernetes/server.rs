//! Kubernetes API server connection settings.

use std::path::PathBuf;

use tiercel_http_client::Url;

/// API server connection settings. The defaults are the in-cluster address and credentials that
/// Kubernetes provides to every pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiServer {
    /// `https://host[:port]`.
    pub url: Url,
    pub ca_file: PathBuf,
    /// The token file for a service account that can list and watch pods. It is reread before each
    /// request because the token is rotated hourly.
    pub token_file: PathBuf,
    /// This node's name in Kubernetes.
    pub node_name: String,
}
